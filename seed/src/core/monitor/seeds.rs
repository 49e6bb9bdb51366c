//! Combines the seeds' reports: which members have a lease, and which seeds can be stopped.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::health::problems::{Problem, kinds};
use coterie_common::health::wording::{counted, listed};
use coterie_common::wire::message::{LateGrant, Observations, SeedId, SeedReport};
use coterie_common::{MemberId, majority};

/// The setting of the lease, and its value on a seed that grants none. That is possible only at cluster version 8.
pub(crate) const LEASE: &str = "--lease";
pub(crate) const NO_LEASE: &str = "none";

/// The number of elections and groups that an answer names.
const NAMED_WORK_MAX: usize = 8;

/// The leaders and shard owners, each with the names of its work, such as `election cron`.
pub(crate) type Holders = BTreeMap<MemberId, BTreeSet<String>>;

/// One seed, as the answering seed sees it.
pub(crate) struct SeedState<'a> {
    pub(crate) id: SeedId,
    pub(crate) name: &'a str,
    pub(crate) is_voter: bool,
    pub(crate) is_available: bool,
    /// `None` if the seed is unavailable or has only just connected.
    pub(crate) report: Option<&'a SeedReport>,
    /// `None` if the seed is unavailable. A seed that has not reported yet is not ready.
    pub(crate) observations: Option<Observations>,
}

impl SeedState<'_> {
    /// Returns whether the seed runs with a lease, if it has reported that.
    fn has_lease_option(&self) -> Option<bool> {
        Some(self.report?.settings.get(LEASE)? != NO_LEASE)
    }

    pub(crate) fn late_grant(&self, member: MemberId) -> Option<LateGrant> {
        self.observations.as_ref()?.late.get(&member).copied()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_available && self.observations.as_ref().is_some_and(|it| it.is_ready)
    }

    pub(crate) fn reaches(&self, other: SeedId) -> bool {
        self.observations.as_ref().is_none_or(|it| it.reaches.contains(&other))
    }

    /// Returns the members whose lease the seed does not renew.
    fn late(&self) -> impl Iterator<Item = &MemberId> {
        self.observations.iter().flat_map(|it| it.late.keys())
    }

    /// Returns whether the seed renews the lease of every holder that is not [`late`](Self::late).
    fn renews_others(&self) -> bool {
        let omits_holders = self.observations.as_ref().is_some_and(|it| it.omits_holders);
        self.is_available && self.has_lease_option() != Some(false) && !omits_holders
    }

    fn denies(&self, member: MemberId) -> bool {
        self.late_grant(member).is_some_and(|it| it.has_ended) || self.has_lease_option() == Some(false)
    }
}

/// All seeds, as the answering seed sees them.
pub(crate) struct Seeds<'a> {
    pub(crate) all: Vec<SeedState<'a>>,
    /// The voters. There are two sets during a change.
    pub(crate) voter_sets: &'a [BTreeSet<SeedId>],
}

impl<'a> Seeds<'a> {
    pub(crate) fn reports(&self) -> impl Iterator<Item = &SeedReport> {
        self.all.iter().filter_map(|seed| seed.report)
    }

    pub(crate) fn observations(&self) -> impl Iterator<Item = &Observations> {
        self.all.iter().filter_map(|seed| seed.observations.as_ref())
    }

    fn are_leases_on(&self) -> bool {
        self.all.iter().any(|seed| seed.has_lease_option() == Some(true))
    }

    /// Returns whether at least half of the voters that report have no grant for `member`.
    pub(crate) fn lacks_lease(&self, member: MemberId) -> bool {
        let reporting = || self.all.iter().filter(|seed| seed.is_voter && seed.report.is_some());
        2 * reporting().filter(|seed| seed.denies(member)).count() >= reporting().count().max(1)
            && self.are_leases_on()
    }

    /// Returns whether `member` may have a lease, if the seeds without a report grant it.
    pub(crate) fn may_have_lease(&self, member: MemberId) -> bool {
        let granting = |set: &BTreeSet<SeedId>| {
            self.all.iter().filter(|it| set.contains(&it.id) && !it.denies(member)).count()
        };
        self.voter_sets.iter().all(|set| granting(set) >= majority(set.len())) || !self.are_leases_on()
    }

    /// Returns whether the seeds other than `stopped` that pass `test` are a majority of each set of voters.
    fn is_majority_without(&self, stopped: SeedId, test: impl Fn(&SeedState<'a>) -> bool) -> bool {
        let passing: BTreeSet<_> =
            self.all.iter().filter(|it| it.id != stopped && test(it)).map(|it| it.id).collect();
        self.voter_sets.iter().all(|set| set.intersection(&passing).count() >= majority(set.len()))
    }

    /// Returns why `seed` must not be stopped now. `holders` are those that work at present.
    pub(crate) fn obstacle(&self, seed: SeedId, holders: &Holders) -> Option<String> {
        let with_work = |text: String, members: &dyn Fn(MemberId) -> bool| {
            let work: BTreeSet<_> =
                holders.iter().filter(|(it, _)| members(**it)).flat_map(|(_, work)| work).collect();
            match Vec::from_iter(work) {
                work if work.is_empty() || !self.are_leases_on() => text,
                work => format!("{text}; that would stop {}", listed(&work, NAMED_WORK_MAX)),
            }
        };
        let can_lead = |leader: &SeedState<'_>| {
            let follows =
                |it: &SeedState<'_>| it.is_ready() && it.reaches(leader.id) && leader.reaches(it.id);
            leader.id != seed && leader.is_ready() && self.is_majority_without(seed, follows)
        };
        if !self.all.iter().any(can_lead) {
            let voters = self.voter_sets.iter().map(BTreeSet::len).max().unwrap_or(1);
            let needed = format!("a quorum needs {} of {}", majority(voters), counted(voters, "voting seed"));
            return Some(with_work(format!("{needed}, and too few others are ready and connected"), &|_| {
                true
            }));
        }
        if !self.are_leases_on() {
            return None;
        }
        if !self.is_majority_without(seed, |it| it.is_available && it.has_lease_option() != Some(false)) {
            return Some(with_work("too few other seeds grant leases".to_owned(), &|_| true));
        }
        let late: BTreeSet<&MemberId> = self.all.iter().flat_map(SeedState::late).collect();
        let others_lose = !self.is_majority_without(seed, SeedState::renews_others);
        let would_lose = |member: MemberId| {
            let renews = |it: &SeedState<'_>| it.renews_others() && it.late().all(|late| *late != member);
            others_lose || late.contains(&member) && !self.is_majority_without(seed, renews)
        };
        let losers: Vec<_> = holders.keys().filter(|it| would_lose(**it)).map(|it| it.address).collect();
        let text = || format!("too few other seeds renew the lease of {}", listed(&losers, 3));
        (!losers.is_empty()).then(|| with_work(text(), &would_lose))
    }
}

/// Returns the problem for the seeds in `stops` that must not be stopped, if there are any.
pub(crate) fn of_stops(stops: &BTreeMap<String, Option<String>>) -> Option<Problem> {
    let obstacle = stops.values().flatten().next()?;
    let needed: Vec<_> = stops.iter().filter(|(_, it)| it.is_some()).map(|(name, _)| name.as_str()).collect();
    let detail = format!("{NOT_TOLERANT}: without {}, {obstacle}", needed.join(" or "));
    Some(Problem::new(&kinds::NO_FAULT_TOLERANCE, "", NOT_TOLERANT).with_detail(&detail))
}

/// The summary of the problem `no_fault_tolerance`.
pub(super) const NOT_TOLERANT: &str = "the cluster would not survive the loss of one more seed";

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation};

    use super::*;

    fn leader() -> MemberId {
        MemberId { address: Address::new([10, 0, 0, 7].into(), 1), incarnation: Incarnation(1) }
    }

    /// Returns each seed's obstacle and whether the leader lacks a lease, after `change` to three healthy seeds.
    fn judge(lease: &str, change: impl FnOnce(&mut [Observations; 3])) -> (Vec<Option<String>>, bool) {
        let voters = [BTreeSet::from([0, 1, 2].map(SeedId))];
        let report =
            SeedReport { settings: [(LEASE.to_owned(), lease.to_owned())].into(), ..SeedReport::default() };
        let healthy = Observations { is_ready: true, reaches: voters[0].clone(), ..Observations::default() };
        let mut observations = [(); 3].map(|()| healthy.clone());
        change(&mut observations);
        let state = |(id, it)| SeedState {
            id: SeedId(id),
            name: "seed",
            is_voter: true,
            is_available: true,
            report: Some(&report),
            observations: Some(it),
        };
        let seeds = Seeds { all: (0..).zip(observations).map(state).collect(), voter_sets: &voters };
        let holders = [(leader(), ["election cron".to_owned()].into())].into();
        (voters[0].iter().map(|id| seeds.obstacle(*id, &holders)).collect(), seeds.lacks_lease(leader()))
    }

    fn spare(lease: &str, change: impl FnOnce(&mut [Observations; 3])) -> Vec<bool> {
        judge(lease, change).0.iter().map(Option::is_none).collect()
    }

    #[test]
    fn quorum_needs_seeds_that_are_ready_and_reach_each_other() {
        assert_eq!(spare("10s", |_| {}), [true; 3]);
        assert_eq!(spare("10s", |seeds| seeds[1].is_ready = false), [false, true, false]);
        assert_eq!(spare("none", |seeds| _ = seeds[0].reaches.remove(&SeedId(1))), [true, true, false]);
    }

    #[test]
    fn lease_needs_seeds_that_renew_it() {
        let late = |has_ended| {
            BTreeMap::from([(leader(), LateGrant { has_ended, is_heard: false, is_stalled: false })])
        };
        let text = "too few other seeds renew the lease of 10.0.0.7:1; that would stop election cron";
        let obstacles = vec![Some(text.to_owned()), Some(text.to_owned()), None];
        assert_eq!(judge("10s", |seeds| seeds[2].late = late(true)), (obstacles, false));
        assert_eq!(spare("10s", |seeds| seeds[2].omits_holders = true), [false, false, true]);
        for has_ended in [false, true] {
            let (_, lacks_lease) =
                judge("10s", |seeds| seeds[1..].iter_mut().for_each(|it| it.late = late(has_ended)));
            assert_eq!(lacks_lease, has_ended);
        }
        assert_eq!(judge("none", |_| {}), (vec![None; 3], false));
    }
}
