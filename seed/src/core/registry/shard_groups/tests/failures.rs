//! Candidates that decline shards, and candidacies that end by a failure.

use coterie_common::state::shard_group::FailingCandidacies;
use rand::{RngExt, SeedableRng};

use super::*;

impl Log {
    pub(super) fn shards_of(&self, port: u16) -> Vec<u32> {
        (0..).zip(self.ports()).filter(|(_, owner)| *owner == port).map(|(shard, _)| shard).collect()
    }

    /// Sets the shards that a member declines. It releases those of them that it owns, and all that are requested.
    fn decline(&mut self, port: u16, declined: &[u32]) {
        let table = &self.subscriber.1;
        let released = table.owners().filter(|(shard, owner)| {
            owner.candidate.member == member(port).id
                && (owner.is_release_requested || declined.contains(shard))
        });
        let released = released.map(|(shard, owner)| (shard, owner.token)).collect();
        let record = FailingCandidacies {
            candidacies: vec![Candidacy { released, ..candidacy(1, "jobs", table.count()) }],
            declined: vec![(1, declined.to_vec())],
            failed: Vec::new(),
        };
        self.send(&member(port), &Record::FailingShardGroups(Box::new(record)));
    }

    /// Returns the failing members with their numbers of shards, and the declined shards without an owner.
    fn failures(&self) -> (Vec<(u16, u32)>, Vec<u32>) {
        let describe = |(id, count): (CandidateId, u32)| (id.member.address.port(), count);
        let group = self.store.failures().pop();
        group.map_or_default(|it| (it.candidates.into_iter().map(describe).collect(), it.unowned))
    }
}

#[test]
fn declined_shards_are_lent_and_return_after_the_pause() {
    let mut log = Log::balanced(12, 3);
    let (before, own) = (log.ports(), log.shards_of(1));
    log.decline(1, &own);
    assert_eq!((log.counts(), log.requested()), (vec![0, 6, 6], vec![]));
    assert_eq!(log.failures(), (vec![(1, 4)], vec![]));
    log.decline(1, &[]);
    assert_eq!(log.requested().iter().map(|(shard, _)| *shard).collect::<Vec<_>>(), own);
    log.release_requested();
    assert_eq!(log.ports(), before);
    assert_eq!(log.store.declines(), BTreeMap::new());
}

#[test]
fn declined_shard_returns_to_its_owner_if_shares_are_unequal() {
    for (shards, members) in [(1, 4), (3, 2), (5, 4), (7, 5)] {
        let mut log = Log::balanced(shards, members);
        let before = log.ports();
        for (shard, port) in (0..).zip(&before) {
            log.decline(*port, &[shard]);
            log.decline(*port, &[]);
            log.release_requested();
            assert_eq!(log.ports(), before, "shard {shard} of {shards}");
        }
    }
}

#[test]
fn sole_candidate_gets_its_shards_again_after_the_pause() {
    let mut log = Log::balanced(3, 1);
    log.decline(1, &[0, 2]);
    assert_eq!((log.ports(), log.failures()), (vec![0, 1, 0], (vec![(1, 2)], vec![0, 2])));
    log.decline(1, &[2]);
    assert_eq!(log.ports(), [1, 1, 0]);
}

#[test]
fn shard_that_fails_everywhere_visits_three_candidates_and_moves_no_other() {
    for (shards, members) in [(12, 3), (13, 3), (2, 2), (5, 8), (40, 7)] {
        let mut log = Log::balanced(shards, members);
        let others = |log: &Log| {
            log.subscriber
                .1
                .owners()
                .skip_while(|(shard, _)| *shard == 0)
                .map(|(_, it)| *it)
                .collect::<Vec<_>>()
        };
        let before = others(&log);
        let mut failed = Vec::new();
        for _ in 0..4 {
            while let port @ 1.. = log.ports()[0] {
                failed.push(port);
                log.decline(port, &[0]);
            }
            assert_eq!((failed.len(), log.failures().1), (usize::from(members.min(3)), vec![0]));
            log.decline(failed.remove(0), &[]);
            assert_ne!(log.ports()[0], 0);
        }
        assert_eq!(others(&log), before);
    }
}

#[test]
fn healthy_candidate_comes_before_those_that_fail_on_everything() {
    let mut log = Log::balanced(6, 6);
    let mut declined = vec![Vec::new(); 6];
    while let Some(port) = (1..=5).find(|port| !log.shards_of(*port).is_empty()) {
        let own = &mut declined[usize::from(port)];
        own.extend(log.shards_of(port));
        own.sort_unstable();
        log.decline(port, own);
    }
    // A shard may have met three failing candidates before they were known. The end of one pause frees it.
    for shard in log.shards_of(0) {
        let port = log.store.decliners("jobs", shard)[1].member.address.port();
        declined[usize::from(port)].retain(|other| *other != shard);
        log.decline(port, &declined[usize::from(port)]);
    }
    assert_eq!(log.ports(), [6; 6]);
}

#[test]
fn lent_shards_stay_when_the_failing_candidate_leaves() {
    let mut log = Log::balanced(12, 3);
    log.decline(1, &log.shards_of(1));
    let lent = log.subscriber.1.clone();
    log.kill(1);
    assert_eq!((&log.subscriber.1, log.store.declines()), (&lent, BTreeMap::new()));
}

#[test]
fn candidate_cannot_decline_the_shard_of_another() {
    let mut log = Log::balanced(4, 2);
    let before = log.store.clone();
    log.decline(1, &[log.shards_of(2), vec![4, 9_999]].concat());
    assert_eq!(log.store, before);
}

#[test]
fn group_stays_only_if_its_last_candidacy_has_failed() {
    for (failed, stays) in [(vec![1], true), (vec![2], true), (vec![7], false)] {
        let mut log = Log::default();
        log.update(1, [candidacy(1, "jobs", 2), candidacy(2, "jobs", 2)]);
        let record = FailingCandidacies { failed, ..FailingCandidacies::default() };
        log.send(&member(1), &Record::FailingShardGroups(Box::new(record)));
        assert_eq!(log.ports(), if stays { vec![0, 0] } else { vec![] });
    }
}

/// Mixes joins, deaths, marks, failures and releases. Afterwards, the group must settle without any trace of them.
#[test]
fn balance_returns_after_any_series_of_failures() {
    for seed in 0..150 {
        let mut rng = rand::rngs::ChaCha8Rng::seed_from_u64(seed);
        let shards = rng.random_range(1..20);
        let mut log = Log::balanced(shards, 1);
        let mut declined: BTreeMap<u16, BTreeSet<u32>> = [(1, BTreeSet::new())].into();
        for _ in 0..60 {
            let port = rng.random_range(1..7);
            let own = declined.entry(port).or_default();
            match rng.random_range(0..8) {
                0 if port != 1 => {
                    declined.remove(&port);
                    log.marks.remove_member(member(port).id);
                    log.kill(port);
                    continue;
                }
                1 => log.mark(&member(port), rng.random()),
                2 | 3 => own.extend(log.shards_of(port).into_iter().filter(|_| rng.random())),
                4 => own.retain(|_| rng.random()),
                _ => {}
            }
            log.decline(port, &declined[&port].iter().copied().collect::<Vec<_>>());
            for (shard, owner) in log.subscriber.1.owners().filter(|(_, it)| it.token == log.index) {
                assert!(!log.store.decliners("jobs", shard).contains(&owner.candidate), "seed {seed}");
            }
        }
        for port in declined.keys() {
            log.mark(&member(*port), true);
            log.decline(*port, &[]);
        }
        for _ in 0..3 {
            declined.keys().for_each(|port| log.decline(*port, &[]));
        }
        log.assert_balanced();
        assert_eq!((log.requested(), log.store.declines()), (vec![], BTreeMap::new()), "seed {seed}");
    }
}
