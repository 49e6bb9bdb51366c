//! The rules that the cluster versions below [`Version::OLDEST`] lack.
//!
//! A seed applies its log again at each start, and an entry must keep the meaning that it had when it was committed.
//! Fencing tokens would otherwise change. No node runs at these versions, so the registry uses an old rule only for the
//! entries before the upgrade. `seed/tests/stored/replay.rs` has a recorded log on each side of every rule.

use coterie_common::Version;

/// A rule of the registry that an old log may lack.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    /// A reusable token has a record of its own. Without the rule, it is recorded like any other.
    ReusableTokens,
    /// Each member has an allowance of tags. Without the rule, all tags share one limit.
    TagAllowances,
    /// The registry records each token that has admitted a member.
    KnownTokens,
    /// Each leader of an election gets a higher fencing token than the last.
    RisingTokens,
    /// An election is stopped after its last candidate has failed.
    StoppedElections,
    /// `planner` places the shards. Without the rule, `planner_v5` does.
    SecondPlanner,
    /// The registry keeps a history of events.
    History,
    /// The registry records the causes of drains and of changed tags.
    StatedCauses,
    /// A revocation also withdraws a renewed token, and a join that was already voted on cannot use it.
    WithdrawnTokens,
    /// The placement of shards remembers failed and unreachable names.
    StablePlacement,
    /// The registry lists the members that have renewed to a token which is revoked.
    RevokedRenewals,
}

impl Rule {
    /// Returns whether the rule applies to the entries at cluster `version`.
    pub(super) fn applies_at(self, version: Version) -> bool {
        let first = match self {
            Rule::ReusableTokens => 4,
            Rule::TagAllowances | Rule::KnownTokens => 5,
            Rule::RisingTokens | Rule::StoppedElections | Rule::SecondPlanner | Rule::History => 6,
            Rule::StatedCauses | Rule::WithdrawnTokens | Rule::StablePlacement => 7,
            Rule::RevokedRenewals => 8,
        };
        version >= Version(first)
    }
}
