//! The table of features, with the version that adds each.
//!
//! Code asks whether a version [supports](Version::supports) a feature, and names no version itself. Only the code that
//! defines an encoding does, such as `Message::version`.

use super::Version;

/// Defines `Feature` from groups of variants, each after the version that adds them.
macro_rules! features {
    ($($version:ident { $($(#[$doc:meta])+ $feature:ident,)+ })+) => {
        /// A set of messages or rules that older nodes lack.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($($(#[$doc])+ $feature,)+)+
        }

        impl Feature {
            /// Returns the first version that has this feature.
            pub const fn version(self) -> Version {
                match self {
                    $($(Feature::$feature)|+ => Version::$version,)+
                }
            }
        }
    };
}

features! {
    SECOND {
        /// A grant outlasts the session that it came on.
        LastingLeases,
        /// A seed exports its registry.
        Backups,
        /// A member sends the digest of its view.
        ViewDigests,
    }
    THIRD {
        /// Members campaign in leader elections.
        Elections,
    }
    FOURTH {
        /// Members advertise services, and the seeds push the catalog.
        Services,
        /// One join token admits several members.
        ReusableTokens,
        /// An operator drains a member or changes its tags.
        MemberChanges,
    }
    FIFTH {
        /// The seeds assign shards to candidates.
        ShardGroups,
        /// Members register instances, and compare their catalog with the seed's.
        Instances,
        /// Scoped and read-only tokens, and the list of tokens.
        RestrictedTokens,
        /// Each member has an allowance of tags, and the view has a limit in bytes.
        TagAllowances,
        /// An operator raises the limits of the view, and a seed reports their use.
        LargeViews,
        /// A seed pushes changes in their compact form.
        CompactPushes,
        /// The seeds end the campaigns of a member that has no lease.
        Lapses,
        /// A seed reports the outages that the catalog and the leaders do not show.
        Outages,
        /// A drain can also resign the member's work.
        ResigningDrains,
    }
    SIXTH {
        /// Each leader of an election gets a higher fencing token than the last, whatever the members send.
        RisingTokens,
        /// Peers confirm broadcasts, and fetch the ones that they have missed.
        BroadcastRepair,
        /// Updates and pushes carry only the instances that have changed.
        InstanceChanges,
        /// Instances and scopes may have Consul's names, fields and sizes.
        ConsulFields,
        /// The seeds mark a member as unreachable while its removal waits.
        Marks,
        /// Candidates report failures, and the seeds stop elections and move shards for them.
        FailedWork,
        /// A member replaces its join token.
        TokenRenewals,
        /// The seeds keep a history of events, and name the operator behind each.
        History,
        /// A member states why it made a change, and why a service is unhealthy.
        Reasons,
        /// A seed reports the seeds' keys, for a seed list.
        SeedListExport,
    }
    SEVENTH {
        /// A joining peer fetches its view once.
        FetchedAdmissions,
        /// A seed compresses long messages.
        Compression,
        /// A peer checks for a rollback with a digest, before it downloads the list.
        RollbackDigests,
        /// A client compares the seeds' state.
        StateDigests,
        /// A member may pause without being removed. Peers distinguish a timeout from a broken link, and seeds
        /// report a member's return.
        PauseTolerance,
        /// A seed sends the number of marked members to its peers.
        MarkCounts,
        /// Operators' tokens and permits, the causes of drains and of changed tags, and the queues of elections.
        Operators,
        /// A revocation also withdraws a renewed token, and a join that was already voted on cannot use it.
        WithdrawnTokens,
        /// The seeds record their own observations in the log, such as their outages.
        Notes,
        /// The seeds compute the list of problems, from their own and their members' warnings.
        Problems,
        /// The placement of shards remembers failed and unreachable names.
        StablePlacement,
    }
    EIGHTH {
        /// A witness reports that a member's process has ended, and the seeds then do not wait for its lease.
        ProvedExits,
        /// The seeds record tokens of every kind before their first use, and can keep those of a removed seed valid.
        RecordedTokens,
    }
}

impl Version {
    /// Returns whether this version has `feature`.
    pub fn supports(self, feature: Feature) -> bool {
        self >= feature.version()
    }
}

impl From<Feature> for Version {
    fn from(feature: Feature) -> Self {
        feature.version()
    }
}
