//! The state of one shard group, as `coterie status`, `top` and `doctor` describe it.

use crate::Address;
use crate::health::wording::{UNCONFIRMED, counted, listed, listed_of};
use crate::state::shard_group::GroupSummary;
use crate::wire::message::{Failures, IdleShards};

/// The maximum number of candidates that a description names for one problem.
const NAMED_CANDIDATES_MAX: usize = 3;

/// The maximum number of failing shards that a description names.
const NAMED_SHARDS_MAX: usize = 8;

/// A group, with the failures that concern it.
#[derive(Debug)]
pub struct GroupState {
    /// The shards and the candidates.
    pub summary: GroupSummary,
    /// The candidates that decline shards, each with the number of those shards.
    pub failing_candidates: Vec<(Address, u32)>,
    /// The shards that have no owner because their work fails.
    pub failing_shards: Vec<u32>,
    /// The unreachable candidates that own shards, each with the number of those shards.
    pub unreachable_owners: Vec<(Address, u32)>,
    /// The shards that a reachable owner does not serve. Only a seed's list of problems has them.
    pub idle: IdleShards,
}

impl GroupState {
    /// Picks the failures that concern the group.
    pub fn new(summary: GroupSummary, failures: &Failures) -> Self {
        let own = failures.of_group(&summary.name);
        let failing = own.iter().flat_map(|it| &it.candidates);
        let owners = summary.candidates.iter().filter(|it| it.owned > 0);
        let unreachable = owners.filter(|it| failures.unreachable.binary_search(&it.id.member).is_ok());
        GroupState {
            failing_candidates: failing.map(|(id, shards)| (id.member.address, *shards)).collect(),
            failing_shards: own.map_or_default(|it| it.unowned.clone()),
            unreachable_owners: unreachable.map(|it| (it.id.member.address, it.owned)).collect(),
            idle: IdleShards::default(),
            summary,
        }
    }

    /// Returns the number of unserved shards.
    pub fn unserved(&self) -> u32 {
        let unreachable = self.unreachable_owners.iter().map(|(_, shards)| *shards);
        let all = unreachable.chain([self.idle.without_lease, self.idle.failing]);
        all.fold(self.summary.unowned, u32::saturating_add).min(self.summary.shards)
    }

    /// Returns the first cause of an outage, as the object of "has".
    pub fn outage(&self) -> Option<&'static str> {
        if self.summary.unowned > 0 {
            Some("shards without an owner")
        } else if !self.unreachable_owners.is_empty() {
            Some("an unreachable owner")
        } else if self.idle.without_lease > 0 {
            Some("an owner without a lease")
        } else if self.idle.failing > 0 {
            Some("shards whose work keeps failing")
        } else {
            self.summary.hanging().map(|_| "a hanging release")
        }
    }

    /// Returns whether a candidate declines a shard. That alone is no outage, because another candidate may own the shard.
    pub fn has_failing_candidate(&self) -> bool {
        !self.failing_candidates.is_empty()
    }

    /// Describes the outage, or else the owners, and then the failures. `is_confirmed` is false without a quorum.
    pub fn describe(&self, is_confirmed: bool) -> String {
        let GroupSummary { shards, unowned, .. } = self.summary;
        let state = self.describe_outage().or_else(|| is_confirmed.then(|| self.describe_owners()));
        let parts = [
            state,
            (!is_confirmed && unowned < shards).then(|| format!("owners are {UNCONFIRMED}")),
            name_candidates("unreachable owner", &self.unreachable_owners),
            name_all("failing shard", &self.failing_shards, NAMED_SHARDS_MAX),
            name_candidates("failing candidate", &self.failing_candidates),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }

    fn describe_owners(&self) -> String {
        let group = &self.summary;
        let state = format!(
            "{} on {}",
            counted(group.shards as usize, "shard"),
            counted(group.candidates.len(), "candidate")
        );
        match group.releasing() {
            0 => state,
            releasing => format!("{state}, {releasing} moving"),
        }
    }

    /// Describes the unserved shards, and the oldest hanging release. Returns `None` if the group has neither.
    fn describe_outage(&self) -> Option<String> {
        let group = &self.summary;
        let unowned = (group.unowned > 0).then(|| {
            format!("no owner for {} of {}", group.unowned, counted(group.shards as usize, "shard"))
        });
        let hanging = group.hanging().map(|it| {
            format!("a release by {} has hung for {} s", it.id.member.address, it.releasing_for.as_secs())
        });
        let IdleShards { without_lease, owners, failing, first_failing, .. } = &self.idle;
        let without_lease = (*without_lease > 0).then(|| {
            let owners = listed_of(&owners.first, owners.count as usize, NAMED_CANDIDATES_MAX);
            format!("no lease for {} of {owners}", counted(*without_lease as usize, "shard"))
        });
        let failing = (*failing > 0).then(|| {
            let plural = if *failing == 1 { "" } else { "s" };
            let shards = listed_of(first_failing, *failing as usize, NAMED_SHARDS_MAX);
            format!("the work on shard{plural} {shards} keeps failing")
        });
        [unowned, without_lease, failing, hanging]
            .into_iter()
            .flatten()
            .reduce(|first, second| format!("{first}, and {second}"))
    }
}

/// Lists up to `max` of `items` after `noun`. Returns `None` if there are none.
fn name_all(noun: &str, items: &[impl ToString], max: usize) -> Option<String> {
    let plural = if items.len() == 1 { "" } else { "s" };
    (!items.is_empty()).then(|| format!("{noun}{plural} {}", listed(items, max)))
}

fn name_candidates(noun: &str, candidates: &[(Address, u32)]) -> Option<String> {
    let name =
        |(address, shards): &(Address, u32)| format!("{address} ({})", counted(*shards as usize, "shard"));
    name_all(noun, &candidates.iter().map(name).collect::<Vec<_>>(), NAMED_CANDIDATES_MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::state::shard_group::{CandidateId, CandidateSummary};
    use crate::wire::message::GroupFailures;
    use crate::{Epoch, Incarnation, MemberId};

    use super::*;

    fn candidate(port: u16) -> CandidateId {
        let address = Address::new([10, 0, 0, 1].into(), port);
        CandidateId { member: MemberId { address, incarnation: Incarnation(1) }, number: 1 }
    }

    /// Returns a group of 12 shards, whose candidates have the ports from 1 and own `shares`.
    fn group(shares: &[u32], failures: &Failures) -> GroupState {
        let candidates = (1..).zip(shares).map(|(port, owned)| CandidateSummary {
            id: candidate(port),
            owned: *owned,
            releasing: 0,
            releasing_for: Duration::ZERO,
            is_withdrawing: false,
        });
        let summary = GroupSummary {
            programs: [].into(),
            name: "jobs".to_owned(),
            epoch: Epoch(9),
            shards: 12,
            unowned: 12 - shares.iter().sum::<u32>(),
            candidates: candidates.collect(),
        };
        GroupState::new(summary, failures)
    }

    fn declining(name: &str, candidates: u16, shards: u32, unowned: Vec<u32>) -> Failures {
        let candidates = (1..=candidates).map(|port| (candidate(port), shards)).collect();
        let group = GroupFailures { name: name.to_owned(), candidates, unowned };
        Failures { shard_groups: vec![group], ..Failures::default() }
    }

    #[test]
    fn failing_candidate_is_named_and_is_no_outage() {
        let state = group(&[0, 12], &declining("jobs", 1, 6, Vec::new()));
        assert_eq!((state.outage(), state.has_failing_candidate()), (None, true));
        assert_eq!(
            state.describe(true),
            "12 shards on 2 candidates; failing candidate 10.0.0.1:1 (6 shards)"
        );
        assert_eq!(
            state.describe(false),
            "owners are unconfirmed without a quorum; failing candidate 10.0.0.1:1 (6 shards)"
        );
        assert!(!group(&[0, 12], &declining("mail", 1, 6, Vec::new())).has_failing_candidate());
    }

    #[test]
    fn lists_of_failing_shards_and_candidates_are_bounded() {
        let state = group(&[0, 0, 0, 0, 2], &declining("jobs", 4, 10, (0..10).collect()));
        assert_eq!(state.outage(), Some("shards without an owner"));
        assert_eq!(
            state.describe(true),
            "no owner for 10 of 12 shards; failing shards 0, 1, 2, 3, 4, 5, 6, 7 and 2 more; failing candidates \
             10.0.0.1:1 (10 shards), 10.0.0.1:2 (10 shards), 10.0.0.1:3 (10 shards) and 1 more"
        );
    }

    #[test]
    fn idle_shards_are_an_outage() {
        let mut state = group(&[4, 8], &Failures::default());
        (state.idle.failing, state.idle.first_failing) = (3, vec![5, 6]);
        assert_eq!((state.outage(), state.unserved()), (Some("shards whose work keeps failing"), 3));
        state.idle.without_lease = 4;
        state.idle.owners.add(candidate(1).member.address);
        assert_eq!((state.outage(), state.unserved()), (Some("an owner without a lease"), 7));
        assert_eq!(
            state.describe(true),
            "no lease for 4 shards of 10.0.0.1:1, and the work on shards 5, 6 and 1 more keeps failing"
        );
    }

    #[test]
    fn unreachable_candidate_is_an_outage_only_if_it_owns_shards() {
        let failures = Failures { unreachable: vec![candidate(1).member], ..Failures::default() };
        assert_eq!(group(&[0, 12], &failures).outage(), None);
        let state = group(&[1, 11], &failures);
        assert_eq!(state.outage(), Some("an unreachable owner"));
        assert_eq!(state.describe(true), "12 shards on 2 candidates; unreachable owner 10.0.0.1:1 (1 shard)");
    }
}
