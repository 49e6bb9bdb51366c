//! Bugs that the simulator can inject, to show that the invariants detect them.
//!
//! The bugs are applied outside the cores, so the cores need no test hooks. For example, removing a change from a push
//! in transit is indistinguishable from a seed that omits it.

use std::fmt;
use std::str::FromStr;

use super::swarm::SMALL_CACHE;

/// A bug to inject. The variant names are the values of `--inject`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InjectedBug {
    /// Seeds omit the last change from a push with several changes.
    PushLeavesOneOut,
    /// A change of leader discards the last committed entry.
    CommittedEntryLost,
    /// In a secure cluster, a leader can sign votes for other seeds.
    LeaderForgesVotes,
    /// In a secure cluster, peers neither sign nor verify broadcasts.
    BroadcastsNotVerified,
    /// Seeds vote for a death regardless of their own probe.
    VoteWithoutProbe,
    /// Seeds' probes use one connection and a hundredth of the timeout, so a lost packet looks like silence.
    ProbeTimeoutTooShort,
    /// The leader proposes only deaths that a peer reported.
    AbsenceIsIgnored,
    /// Seeds do not notify a member of its removal.
    RemovalNotSent,
    /// Requests to change tags are dropped.
    TagUpdatesDropped,
    /// A forwarded broadcast gets a new sequence number.
    GossipRenumbered,
    /// Peers do not forward broadcasts.
    GossipNotForwarded,
    /// Summaries omit the origin's statement of its numbers, so a peer cannot know that it lacks an evicted broadcast.
    SummariesOmitHead,
    /// A seed installs a snapshot that is older than its registry.
    OldSnapshot,
    /// A push adds a dead member again.
    DeadMemberResurrected,
    /// A death record swaps the times at which the ballot was opened and proposed.
    BallotTimesSwapped,
    /// Every `HELLO` claims to repair the overlay.
    EveryHelloClaimsRepair,
    /// Seeds' requests to repair the overlay are dropped.
    OverlayRepairsDropped,
    /// A leaving peer exits at once, without notifying any node.
    LeaveNotAnnounced,
    /// One peer's clock runs 1,000 times too fast.
    ClockTooFast,
    /// A seed that lost its data directory votes again.
    WipedSeedVotes,
    /// Seeds accept a seed that runs on an old copy of its data directory.
    StaleDirectoryAccepted,
    /// Seeds accept seeds of another cluster.
    ForeignSeedAccepted,
    /// Both ends of a session assume that the other belongs to their cluster.
    ForeignSessionAccepted,
    /// Nodes log no warnings.
    WarningsNotLogged,
    /// Seeds do not notify a reporter that its report was rejected.
    RejectionNotSent,
    /// A duplicate link is closed without a `CLOSE` message.
    DuplicateLinkClosedSilently,
    /// A removal applies to a newer member that joined at the same address in the same push.
    RemovalsIgnoreIncarnation,
    /// Reports and votes about a former member apply to the current member at its address.
    SuspicionsIgnoreIncarnation,
    /// A node counts its own stall as the silence of others, and jurors and seeds always vote dead.
    StalledReporterTrusted,
    /// A `PONG` on a link matches no ping.
    PongsMatchNoPing,
    /// Nodes immediately forget that a suspect was found alive.
    NoCoolDown,
    /// A node's health score recovers immediately.
    NoHealthScore,
    /// A node counts its own stall as the silence of others.
    NoStallDetection,
    /// Timeouts do not adapt to round-trip times.
    NoAdaptiveTimeouts,
    /// The budgets for probes and vote requests are unlimited.
    NoProbeBudgets,
    /// Recent traffic from a suspect does not count as evidence that it is alive.
    RecentTrafficIgnored,
    /// A node blames its neighbours even if nearly all of them fall silent together.
    NoIsolationDetection,
    /// Seeds do not slow down removals when many members that were removed as silent rejoin.
    NoRemovalSlowdown,
    /// Seeds vote for removals despite the leases that they have granted.
    VotesIgnoreLeases,
    /// Seeds grant leases to members whose removal they have voted for.
    GrantsIgnoreVotes,
    /// A restarted seed votes for removals without waiting for its forgotten grants to expire.
    RestartsIgnoreLeases,
    /// Members count a lease from the arrival of the grant, not from their request.
    LeaseStartsAtGrant,
    /// Seeds grant leases while a change of voters is in their log but not applied.
    GrantsIgnoreVoterChanges,
    /// A seed votes for a death despite a lease that it granted, if its probe was refused or another process answered.
    RefusalsEndLeases,
    /// A seed votes for a replacing join despite a lease that it granted.
    JoinsIgnoreLeases,
    /// A seed forwards a revocation despite a lease that it granted.
    RevocationsIgnoreLeases,
    /// A peer's history check, which detects that the seeds were restored from a backup, always succeeds.
    HistoryIsNotChecked,
    /// A peer's history check makes the linearizable read but does not compare the member list.
    ListsAreNotCompared,
    /// A seed answers a linearizable read with an older epoch.
    ReadsAreStale,
    /// A seed answers a linearizable read with a newer epoch and denies that the peer is a member.
    ReadsDenyMembership,
    /// Peers start both steps of the history check without the random delay.
    ChecksAreNotSpread,
    /// A peer does not report a reset of its epochs to the application.
    ResetsAreNotReported,
    /// A peer does not report changes of tags to the application.
    UpdatesAreNotReported,
    /// Seeds assume that every other seed supports the latest version.
    SeedsAssumeLatestVersion,
    /// Seeds ignore the versions that other seeds state.
    SeedVersionsIgnored,
    /// One seed skips the entries that raise the cluster version.
    UpgradeSkipped,
    /// Peers state only their highest version, and not the older ones that they support.
    PeersStateOneVersion,
    /// Seeds cannot decode the frames and pongs of a peer that does not support the cluster version.
    OldPeersNotUnderstood,
    /// Seeds name the latest campaign of an election as its leader.
    LatestCampaignLeads,
    /// A new campaign leads at once if the known leaders name an earlier campaign of the same member.
    CampaignNumbersIgnored,
    /// A peer lists each campaign twice in its updates, so that one entry adds both. The registry makes that harmless.
    CampaignsShareToken,
    /// A leader does not check its lease.
    LeadershipIgnoresLease,
    /// An application that resigns leads until the seeds have confirmed the resignation.
    ResignsBeforeStopping,
    /// `--force-new-cluster` does not wait for the leases of the lost seeds to end.
    RecoveryIgnoresLeases,
    /// `--force-new-cluster` waits only for the lease that the survivor's log records.
    RecoveryIgnoresConfiguredLease,
    /// `--force-new-cluster` raises the log index by a fixed amount.
    RecoveryIgnoresClock,
    /// A seed answers a linearizable read at once, so it handles a revocation before it has caught up.
    ReadsSkipTheLeader,
    /// The seeds end the campaigns of the leaders as soon as a peer's outgoing connections are cut.
    LapsesIgnoreLeases,
    /// A new leader of the seeds ends the campaigns of the leaders.
    LapsesIgnoreOutages,
    /// The entries that end the campaigns of a member without a lease are dropped.
    LapsesDropped,
    /// Updates that end the last campaign of a member are dropped.
    ResignationsDropped,
    /// Seeds omit the last member from the services that belong to a push, and all registered instances.
    CatalogLeavesOneOut,
    /// Updates that start maintenance mode are dropped.
    DrainsDropped,
    /// Seeds push every shard with the same token.
    GrantsShareToken,
    /// A peer releases a shard as soon as that is requested, while the application still works on it.
    ReleasesBeforeStopping,
    /// An owner of a shard does not check its lease.
    ShardsIgnoreLease,
    /// A peer gives up its lost shards at once, although the application may act until the deadline that it has read.
    LossesIgnoreDeadline,
    /// Updates that release shards are dropped.
    ReleasesDropped,
    /// A request to release some shards makes the application release all.
    RebalancesReleaseAll,
    /// Seeds omit the last owner from each push of changes to a shard group.
    ShardPushLeavesOneOut,
    /// The leader marks a suspected member as unreachable with votes that no probe supports.
    MarksWithoutProbe,
    /// The leader clears a mark as soon as it is set, without probes.
    MarksClearedWithoutProbe,
    /// The entries that clear a mark are dropped.
    MarksNeverCleared,
    /// The registry ignores the entries that mark a member as unreachable.
    MarksIgnored,
    /// The registry ignores the shards that a candidate declines.
    DeclinesIgnored,
    /// A failing worker waits for its whole pause, although no other worker can take the shards.
    PausesIgnoreVacancy,
    /// The registry treats a failed candidacy or campaign as one that has ended on purpose.
    FailuresIgnored,
    /// The registry sees only the newest candidacy of a member, so it does not spread small groups.
    OtherGroupsIgnored,
    /// The signature of a vote does not cover the joiner's token, so a leader can remove the token from the entry.
    VotesOmitToken,
    /// Seeds apply the default quotas instead of those of a token.
    QuotasIgnored,
    /// A leader can sign other seeds' votes on a member's new token.
    LeaderForgesRenewals,
    /// The entries that record a member's new token are dropped.
    RenewalsDropped,
    /// Seeds vote for the death of a member without waiting for its pause tolerance.
    VotesIgnoreTolerance,
    /// A withheld vote does not say when the grant ends, so the leader keeps repeating the ballot.
    VotesOmitGrantEnd,
    /// Seeds grant a lease before the log names the member as a holder.
    GrantsPrecedeRecord,
    /// Seeds grant their own length to a holder whose record has a shorter one.
    GrantsExceedRecord,
    /// A witness reports the exit of a process that is only paused or cut off.
    LiveProcessReported,
    /// A seed also lists an heir's work in the next heir's inheritance, and the program reclaims it at both peers.
    WorkInheritedTwice,
    /// An heir gives up the work that no program has reclaimed, without waiting for its renewal.
    HeirsIgnoreRenewals,
    /// The seeds move the work of an heir when its own lease ends, although its predecessor's was longer.
    HeirsInheritNoLease,
    /// A peer with programs signs an ordinary exit statement.
    ProgramsEndWithPeer,
}

impl InjectedBug {
    /// Returns the knobs that disable a mechanism for this bug, each with its multiplier.
    pub fn forced_knobs(self) -> &'static [(&'static str, f64)] {
        match self {
            InjectedBug::NoCoolDown => &[
                ("PROBE_REUSE_TIME", 0.0),
                ("COOL_DOWN_MIN", 1e-6),
                ("COOL_DOWN_MAX", 1e-6),
                ("RECHECK_INTERVAL", 0.0),
            ],
            InjectedBug::NoHealthScore => &[("DECAY_INTERVAL", 1e-6)],
            InjectedBug::NoStallDetection | InjectedBug::StalledReporterTrusted => {
                &[("STALL_THRESHOLD", 1e6), ("LATENESS_HALF_LIFE", 1e-6)]
            }
            InjectedBug::NoAdaptiveTimeouts => &[("SAMPLE_MAX", 0.001)],
            InjectedBug::NoProbeBudgets => &[
                ("ALLOWANCE", 1e4),
                ("SEED_PROBES", 1e4),
                ("WAITING_REQUESTS_MAX", 1e4),
                ("PROBES_PER_REQUESTER_MAX", 1e4),
            ],
            InjectedBug::RecentTrafficIgnored => &[("RECENT_FRAME", 0.0), ("RECENT_TRAFFIC_WINDOW", 0.0)],
            InjectedBug::NoRemovalSlowdown => &[("REJOINS_MIN", 1e6)],
            InjectedBug::HeirsInheritNoLease => &[("INHERITED_FOR", 0.0)],
            InjectedBug::RestartsIgnoreLeases => &[("FORGOTTEN_FOR", 0.0)],
            InjectedBug::PausesIgnoreVacancy => &[("VACANT_WORK_PACE", 1e3)],
            InjectedBug::VotesIgnoreTolerance => &[("TOLERATED_PERCENT", 0.0)],
            InjectedBug::NoIsolationDetection => &[("SILENT_LINKS_MIN", 1e6)],
            InjectedBug::ChecksAreNotSpread => &[("READS_PER_SECOND", 1e3), ("LISTED_PER_SECOND", 1e3)],
            InjectedBug::SummariesOmitHead => &[SMALL_CACHE],
            _ => &[],
        }
    }

    /// The bugs that random runs detect, each with the invariant that detects it. The other bugs need specific
    /// scenarios, such as those in `testing/simulator/tests/long/races.rs`.
    pub const ALL: [(InjectedBug, &'static str); 51] = [
        (InjectedBug::PushLeavesOneOut, "agreement"),
        (InjectedBug::CommittedEntryLost, "durability"),
        (InjectedBug::VoteWithoutProbe, "no_unilateral_death"),
        (InjectedBug::LeaderForgesVotes, "no_unilateral_death"),
        (InjectedBug::BroadcastsNotVerified, "delivered_as_sent"),
        (InjectedBug::ProbeTimeoutTooShort, "accuracy"),
        (InjectedBug::VotesIgnoreTolerance, "pause_tolerance"),
        (InjectedBug::AbsenceIsIgnored, "completeness"),
        (InjectedBug::RemovalNotSent, "comeback"),
        (InjectedBug::TagUpdatesDropped, "comeback"),
        (InjectedBug::GossipRenumbered, "delivered_once"),
        (InjectedBug::GossipNotForwarded, "delivered_to_all"),
        (InjectedBug::SummariesOmitHead, "delivered_or_missed"),
        (InjectedBug::OldSnapshot, "epochs"),
        (InjectedBug::DeadMemberResurrected, "no_resurrection"),
        (InjectedBug::BallotTimesSwapped, "evidence"),
        (InjectedBug::EveryHelloClaimsRepair, "limits"),
        (InjectedBug::OverlayRepairsDropped, "overlay"),
        (InjectedBug::LeaveNotAnnounced, "departures"),
        (InjectedBug::ClockTooFast, "proportion"),
        (InjectedBug::WipedSeedVotes, "seed_directories"),
        (InjectedBug::StaleDirectoryAccepted, "one_history"),
        (InjectedBug::ForeignSeedAccepted, "one_history"),
        (InjectedBug::ForeignSessionAccepted, "one_history"),
        (InjectedBug::WarningsNotLogged, "not_silent"),
        (InjectedBug::RejectionNotSent, "calm"),
        (InjectedBug::HistoryIsNotChecked, "restores"),
        (InjectedBug::ReadsAreStale, "restores"),
        (InjectedBug::ReadsDenyMembership, "restores"),
        (InjectedBug::ResetsAreNotReported, "followers"),
        (InjectedBug::UpdatesAreNotReported, "followers"),
        (InjectedBug::SeedsAssumeLatestVersion, "upgrades"),
        (InjectedBug::SeedVersionsIgnored, "bootstrap_version"),
        (InjectedBug::UpgradeSkipped, "cluster_version"),
        (InjectedBug::PeersStateOneVersion, "old_members"),
        (InjectedBug::OldPeersNotUnderstood, "old_members"),
        (InjectedBug::LatestCampaignLeads, "leaders_agree"),
        (InjectedBug::CampaignNumbersIgnored, "leaders_agree"),
        (InjectedBug::LeadershipIgnoresLease, "leaders_exclusive"),
        (InjectedBug::ResignationsDropped, "leaders_elected"),
        (InjectedBug::CatalogLeavesOneOut, "catalogs"),
        (InjectedBug::DrainsDropped, "catalogs"),
        (InjectedBug::GrantsShareToken, "shard_tokens"),
        (InjectedBug::ReleasesBeforeStopping, "shards_kept"),
        (InjectedBug::ShardsIgnoreLease, "shards_exclusive"),
        (InjectedBug::ReleasesDropped, "shards_assigned"),
        (InjectedBug::RebalancesReleaseAll, "shard_moves"),
        (InjectedBug::ShardPushLeavesOneOut, "shard_watchers"),
        (InjectedBug::VotesOmitToken, "scopes"),
        (InjectedBug::QuotasIgnored, "scopes"),
        (InjectedBug::LiveProcessReported, "leases"),
    ];

    /// The bugs that each let two leaders or two owners overlap. The scenarios in `testing/simulator/tests/elections.rs`
    /// and `testing/simulator/tests/shard_groups` detect them.
    pub const HANDOVER_RULES: [InjectedBug; 3] = [
        InjectedBug::ResignsBeforeStopping,
        InjectedBug::RecoveryIgnoresLeases,
        InjectedBug::LossesIgnoreDeadline,
    ];

    /// The bugs that each omit one rule of an inheritance. The scenarios in `testing/simulator/tests/programs.rs` detect them.
    pub const INHERITANCE_RULES: [InjectedBug; 4] = [
        InjectedBug::WorkInheritedTwice,
        InjectedBug::HeirsIgnoreRenewals,
        InjectedBug::HeirsInheritNoLease,
        InjectedBug::ProgramsEndWithPeer,
    ];

    /// The bugs that each omit one rule of a recovery. The scenarios in `testing/simulator/tests/recoveries.rs` detect
    /// them.
    pub const RECOVERY_RULES: [InjectedBug; 2] =
        [InjectedBug::RecoveryIgnoresConfiguredLease, InjectedBug::RecoveryIgnoresClock];

    /// The bugs that each omit one rule for ending the campaigns of a member without a lease. The scenarios in
    /// `testing/simulator/tests/lapses.rs` detect them.
    pub const LAPSE_RULES: [InjectedBug; 3] =
        [InjectedBug::LapsesIgnoreLeases, InjectedBug::LapsesIgnoreOutages, InjectedBug::LapsesDropped];

    /// The bugs that each omit one rule for unreachable members, failing work or small groups. The scenarios in
    /// `testing/simulator/tests/shard_groups/failing_workers.rs` detect them.
    pub const FAILURE_RULES: [InjectedBug; 8] = [
        InjectedBug::MarksWithoutProbe,
        InjectedBug::MarksClearedWithoutProbe,
        InjectedBug::MarksNeverCleared,
        InjectedBug::MarksIgnored,
        InjectedBug::DeclinesIgnored,
        InjectedBug::PausesIgnoreVacancy,
        InjectedBug::FailuresIgnored,
        InjectedBug::OtherGroupsIgnored,
    ];

    /// The bugs that each omit one rule of token renewals. The scenario in `testing/simulator/tests/renewals.rs` detects
    /// them.
    pub const RENEWAL_RULES: [InjectedBug; 2] =
        [InjectedBug::LeaderForgesRenewals, InjectedBug::RenewalsDropped];

    /// The bugs that each disable one mechanism that limits the cost of suspicions. The scenarios in
    /// `testing/simulator/tests/long/suspicions.rs` detect them.
    pub const MECHANISMS: [InjectedBug; 8] = [
        InjectedBug::NoCoolDown,
        InjectedBug::NoHealthScore,
        InjectedBug::NoStallDetection,
        InjectedBug::NoAdaptiveTimeouts,
        InjectedBug::NoProbeBudgets,
        InjectedBug::RecentTrafficIgnored,
        InjectedBug::NoIsolationDetection,
        InjectedBug::NoRemovalSlowdown,
    ];

    /// The bugs that each omit one lease rule. The scenarios in `testing/simulator/tests/long/leases.rs` and
    /// `testing/simulator/tests/leases.rs` detect them.
    pub const LEASE_RULES: [InjectedBug; 11] = [
        InjectedBug::GrantsPrecedeRecord,
        InjectedBug::GrantsExceedRecord,
        InjectedBug::VotesIgnoreLeases,
        InjectedBug::GrantsIgnoreVotes,
        InjectedBug::RestartsIgnoreLeases,
        InjectedBug::LeaseStartsAtGrant,
        InjectedBug::GrantsIgnoreVoterChanges,
        InjectedBug::RefusalsEndLeases,
        InjectedBug::JoinsIgnoreLeases,
        InjectedBug::RevocationsIgnoreLeases,
        InjectedBug::ReadsSkipTheLeader,
    ];

    /// The bugs that make ballots too frequent while they wait for a lease. A scenario in
    /// `testing/simulator/tests/leases.rs` detects them.
    pub const LEASE_WAIT_RULES: [InjectedBug; 1] = [InjectedBug::VotesOmitGrantEnd];

    /// The bugs that each omit one part of the history check. The scenarios in `testing/simulator/tests/restores.rs`
    /// and `testing/simulator/tests/long/history_load.rs` detect them.
    pub const HISTORY_CHECK: [InjectedBug; 2] =
        [InjectedBug::ListsAreNotCompared, InjectedBug::ChecksAreNotSpread];
}

impl fmt::Display for InjectedBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl FromStr for InjectedBug {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let scenario_bugs = || {
            InjectedBug::MECHANISMS
                .into_iter()
                .chain(InjectedBug::LEASE_RULES)
                .chain(InjectedBug::LEASE_WAIT_RULES)
                .chain(InjectedBug::HISTORY_CHECK)
                .chain(InjectedBug::HANDOVER_RULES)
                .chain(InjectedBug::INHERITANCE_RULES)
                .chain(InjectedBug::RECOVERY_RULES)
                .chain(InjectedBug::LAPSE_RULES)
                .chain(InjectedBug::FAILURE_RULES)
                .chain(InjectedBug::RENEWAL_RULES)
        };
        let all = || InjectedBug::ALL.into_iter().map(|(bug, _)| bug).chain(scenario_bugs());
        all().find(|bug| bug.to_string() == text).ok_or_else(|| {
            let all: Vec<String> = all().map(|bug| bug.to_string()).collect();
            format!("unknown bug {text}; choose one of {}", all.join(", "))
        })
    }
}
