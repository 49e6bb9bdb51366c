mod failures;
mod unreachable;

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::base::limits::{CANDIDACIES_PER_MEMBER_MAX, GROUP_SHARDS_MAX};
use coterie_common::state::shard_group::Owner;
use coterie_common::{Address, Incarnation, RunId, Tags, Version, Wire};

use super::*;
use crate::core::registry::Marks;

/// A store with the index and the clock of a log, and a subscriber that receives only the changes of the group `jobs`.
#[derive(Default)]
struct Log {
    store: ShardGroups,
    index: u64,
    now: Timestamp,
    /// `None` for the latest version.
    version: Option<Version>,
    marks: Marks,
    subscriber: (Option<Epoch>, ShardTable),
}

fn member(port: u16) -> Member {
    let id = MemberId { address: Address::new([10, 0, 0, 1].into(), port), incarnation: Incarnation(1) };
    Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(1) }
}

fn candidacy(number: u64, group: &str, shards: u32) -> Candidacy {
    Candidacy { number, group: group.to_owned(), shards, is_withdrawing: false, released: Vec::new() }
}

impl Log {
    /// Returns a log in which the members 1 to `members` own the balanced `shards` of `jobs`.
    fn balanced(shards: u32, members: u16) -> Self {
        Log::balanced_at(Version::LATEST, shards, members)
    }

    fn balanced_at(version: Version, shards: u32, members: u16) -> Self {
        let mut log = Log { version: Some(version), ..Log::default() };
        (1..=members).for_each(|port| log.update(port, vec![candidacy(1, "jobs", shards)]));
        log.release_requested();
        log
    }

    fn entry(&mut self, change: impl FnOnce(&mut ShardGroups, u64)) {
        self.index += 1;
        change(&mut self.store, self.index);
        let version = self.version.unwrap_or(Version::LATEST);
        self.store.finish_entry(EntryContext {
            index: self.index,
            at: self.now,
            version,
            marks: &self.marks,
        });
        assert_eq!(self.store.check(&|_| true), Ok(()));
        let epoch = self.store.epoch("jobs");
        assert!(Some(epoch) >= self.subscriber.0, "the epoch fell");
        if self.subscriber.0 != Some(epoch) {
            match self.store.changes("jobs", self.subscriber.0.replace(epoch)).unwrap() {
                (None, all) => self.subscriber.1 = ShardTable::new(all.shards().0),
                (Some(_), changes) => self.subscriber.1.apply(changes.shards().0),
            }
        }
        assert_eq!(self.subscriber.1, self.store.table("jobs"));
    }

    fn update(&mut self, port: u16, candidacies: impl AsRef<[Candidacy]>) {
        self.send(&member(port), &Record::ShardGroups(candidacies.as_ref().to_vec()));
    }

    fn send(&mut self, member: &Member, record: &Record) {
        self.entry(|store, index| store.update(index, member, record, None));
    }

    fn kill(&mut self, port: u16) {
        self.entry(|store, index| store.remove_member(index, member(port).id, false));
    }

    fn release(&mut self, port: u16, shard: u32, token: u64) {
        let shards = self.subscriber.1.count();
        self.update(port, vec![Candidacy { released: vec![(shard, token)], ..candidacy(1, "jobs", shards) }]);
    }

    fn requested(&self) -> Vec<(u32, Owner)> {
        let owners = self.subscriber.1.owners().filter(|(_, owner)| owner.is_release_requested);
        owners.map(|(shard, owner)| (shard, *owner)).collect()
    }

    /// Releases each requested shard in an entry of its own. No release may cause a further request.
    fn release_requested(&mut self) {
        for (shard, owner) in self.requested() {
            self.release(owner.candidate.member.address.port(), shard, owner.token);
        }
        assert_eq!(self.requested(), []);
    }

    /// Returns the port of each shard's owner, or 0.
    fn ports(&self) -> Vec<u16> {
        let table = &self.subscriber.1;
        (0..table.count())
            .map(|it| table.owner(it).map_or(0, |it| it.candidate.member.address.port()))
            .collect()
    }

    fn counts(&self) -> Vec<u32> {
        self.store.summaries(self.now)[0].candidates.iter().map(|candidate| candidate.owned).collect()
    }

    fn assert_balanced(&self) {
        let counts = self.counts();
        assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
        assert!(!self.ports().contains(&0));
    }

    fn refusal(&self, port: u16) -> Option<(RejectReason, String)> {
        self.store.refusals(member(port).id, &[], None).pop().map(|(_, it)| (it.reason, it.detail))
    }
}

#[test]
fn one_join_or_departure_moves_only_the_shards_of_that_member() {
    let sizes = (1..=26).flat_map(|shards| (1..=8).map(move |members| (shards, members)));
    // The second pair is a group that was balanced before an upgrade.
    let versions = [(5, 5), (5, 6), (6, 6)];
    for ((shards, members), (first, then)) in sizes.flat_map(|size| versions.map(|it| (size, it))) {
        let mut log = Log::balanced_at(Version(first), shards, members);
        log.version = Some(Version(then));
        log.assert_balanced();
        let before = log.ports();
        // With a second group, the newcomer also competes for the remainder.
        log.update(99, [candidacy(1, "jobs", shards), candidacy(2, "other", 1)]);
        log.release_requested();
        log.assert_balanced();
        assert!(before.iter().zip(log.ports()).all(|(old, new)| new == *old || new == 99));

        let before = log.ports();
        log.kill(1);
        assert_eq!(log.requested(), []);
        log.assert_balanced();
        assert!(before.iter().zip(log.ports()).all(|(old, new)| new == *old || *old == 1));
    }
}

/// Returns how many shards each of six members owns in 60 groups of `shards`, which the members have joined one by one.
fn totals_of_many_groups(shards: u32) -> [u32; 6] {
    let mut totals = [0; 6];
    for name in (0..60).map(|number| format!("group{number}")) {
        let mut log = Log::default();
        for port in 1..=6 {
            log.update(port, [candidacy(1, &name, shards), candidacy(2, "other", 1)]);
            for (shard, owner) in log.store.table(&name).owners().filter(|(_, it)| it.is_release_requested) {
                let release =
                    Candidacy { released: vec![(shard, owner.token)], ..candidacy(1, &name, shards) };
                log.update(owner.candidate.member.address.port(), [release]);
            }
        }
        log.assert_balanced();
        totals.iter_mut().zip(log.counts()).for_each(|(total, count)| *total += count);
    }
    totals
}

#[test]
fn remainders_of_small_groups_spread() {
    for shards in [1, 4, 7] {
        let totals = totals_of_many_groups(shards);
        assert!(totals.iter().all(|total| total.abs_diff(10 * shards) <= 9), "{shards} shards: {totals:?}");
    }
}

#[test]
fn standby_of_a_single_group_displaces_no_owner() {
    let mut log = Log::balanced(1, 1);
    (2..=50).for_each(|port| log.update(port, [candidacy(1, "jobs", 1)]));
    assert_eq!((log.ports(), log.requested()), (vec![1], vec![]));
}

#[test]
fn removal_grants_the_shards_under_its_own_index() {
    let mut log = Log::balanced(6, 2);
    log.update(3, vec![candidacy(1, "jobs", 6)]);
    let before = log.ports();
    assert!(log.requested().iter().any(|(shard, _)| before[*shard as usize] == 1));
    log.kill(1);
    for (shard, owner) in log.subscriber.1.owners() {
        assert_eq!(owner.token == log.index, before[shard as usize] == 1);
    }
}

#[test]
fn release_completes_after_the_newcomer_has_died() {
    let mut log = Log::balanced(4, 1);
    log.update(2, vec![candidacy(1, "jobs", 4)]);
    let requested = log.requested();
    log.kill(2);
    assert_eq!(log.requested(), requested);
    log.release_requested();
    assert_eq!(log.ports(), [1; 4]);
    assert!(requested.iter().all(|(shard, old)| log.subscriber.1.owner(*shard).unwrap().token > old.token));
}

#[test]
fn hanging_release_delays_only_its_shard() {
    let mut log = Log::balanced(8, 1);
    log.update(2, vec![candidacy(1, "jobs", 8)]);
    for (shard, owner) in log.requested().into_iter().skip(1) {
        log.release(1, shard, owner.token);
    }
    assert_eq!(log.counts(), [5, 3]);
    let stuck = log.store.summaries(log.now.after(Duration::from_secs(40)))[0].candidates[0];
    assert_eq!((stuck.releasing, stuck.releasing_for.as_secs()), (1, 40));
}

#[test]
fn repeated_or_foreign_release_has_no_effect() {
    let mut log = Log::balanced(1, 2);
    let (port, first) = (log.ports()[0], log.subscriber.1.owner(0).unwrap().token);
    log.release(3 - port, 0, first);
    assert_eq!(log.subscriber.1.owner(0).unwrap().token, first);
    log.release(port, 0, first);
    let second = *log.subscriber.1.owner(0).unwrap();
    assert!(second.token > first);
    log.release(log.ports()[0], 0, first);
    assert_eq!(log.subscriber.1.owner(0), Some(&second));
}

#[test]
fn withdrawing_candidate_releases_all_and_gets_none() {
    let mut log = Log::balanced(6, 2);
    log.update(1, vec![Candidacy { is_withdrawing: true, ..candidacy(1, "jobs", 6) }]);
    assert_eq!(log.requested().len(), 3);
    log.kill(2);
    log.release_requested();
    assert_eq!(log.ports(), [0; 6]);
    log.update(3, vec![candidacy(1, "jobs", 6)]);
    assert_eq!(log.ports(), [3; 6]);
}

#[test]
fn lapsed_or_recovered_candidacy_never_returns() {
    let ends: [fn(&mut ShardGroups, u64); 2] =
        [|store, index| store.end_leased(index, member(1).id), |store, index| store.continue_at(index)];
    for end in ends {
        let mut log = Log::balanced(2, 1);
        log.entry(end);
        assert_eq!(log.store.lease_holders(), []);
        log.update(1, vec![candidacy(1, "jobs", 2)]);
        assert_eq!(log.subscriber.1.owners().count(), 0);
        assert_eq!(log.refusal(1).unwrap().0, RejectReason::Ended);
        log.update(1, vec![candidacy(2, "jobs", 2)]);
        assert_eq!((log.ports(), log.refusal(1)), (vec![1, 1], None));
    }
}

#[test]
fn fleet_that_starts_together_moves_each_shard_at_most_once() {
    let mut log = Log::default();
    (1..=20).for_each(|port| log.update(port, vec![candidacy(1, "jobs", 200)]));
    assert_eq!(log.requested().len(), 190);
    log.release_requested();
    assert_eq!(log.counts(), [10; 20]);
}

/// Checks the manual's table for a rolling update. Each step stops some of six workers, and starts some new ones.
#[test]
fn rolling_update_moves_fewest_shards_if_all_new_workers_start_first() {
    let moves = |steps: &[(Vec<u16>, Vec<u16>)]| {
        let mut log = Log::balanced(120, 6);
        let mut moves = 0;
        for (stopped, started) in steps {
            let before = log.ports();
            log.entry(|store, index| {
                stopped.iter().for_each(|port| store.remove_member(index, member(*port).id, true));
            });
            started.iter().for_each(|port| log.update(*port, [candidacy(1, "jobs", 120)]));
            log.release_requested();
            moves += before.iter().zip(log.ports()).filter(|(old, new)| *old != new).count();
        }
        moves
    };
    assert_eq!(moves(&[(vec![], (11..=16).collect()), ((1..=6).collect(), vec![])]), 120);
    let one_by_one: Vec<_> =
        (1..=6).flat_map(|port| [(vec![], vec![10 + port]), (vec![port], vec![])]).collect();
    assert!((180..=240).contains(&moves(&one_by_one)), "{}", moves(&one_by_one));
}

#[test]
fn shards_return_to_a_restarted_member() {
    let mut log = Log::balanced(240, 5);
    let owned = |log: &Log| -> BTreeSet<usize> { (0..240).filter(|it| log.ports()[*it] == 3).collect() };
    let before = owned(&log);
    log.kill(3);
    log.update(3, vec![candidacy(1, "jobs", 240)]);
    log.release_requested();
    assert_eq!(owned(&log), before);
}

#[test]
fn other_count_is_refused_until_the_group_is_empty() {
    let mut log = Log::balanced(4, 1);
    log.update(2, vec![candidacy(1, "jobs", 8), candidacy(2, "mail", 2)]);
    assert_eq!(
        log.refusal(2).unwrap().1,
        "shard group jobs has 4 shards, but this member expects 8; to change the number, stop all its candidates first"
    );
    assert_eq!(log.store.table("mail").owners().count(), 2);
    log.kill(1);
    log.update(2, vec![candidacy(3, "jobs", 8)]);
    assert_eq!(log.ports(), [2; 8]);
}

#[test]
fn only_a_failed_group_stays_and_only_for_an_hour() {
    let mut log = Log::balanced(2, 1);
    log.entry(|store, index| store.remove_member(index, member(1).id, true));
    assert_eq!(log.store.summaries(log.now), []);

    let mut log = Log::balanced(2, 1);
    log.kill(1);
    log.now = log.now.after(EMPTY_GROUP_KEPT_FOR - Duration::from_secs(1));
    log.entry(|_, _| {});
    assert_eq!(log.store.summaries(log.now)[0].unowned, 2);
    log.now = log.now.after(Duration::from_secs(1));
    assert_eq!(log.store.summaries(log.now), []);
    log.entry(|_, _| {});
    assert!(log.store.groups.is_empty());
}

/// Applies an update without the checks of `Log`, which are slow for large groups. Returns the details of the refusals.
fn refusals(store: &mut ShardGroups, port: u16, candidacies: impl AsRef<[Candidacy]>) -> Vec<String> {
    store.update(u64::from(port), &member(port), &Record::ShardGroups(candidacies.as_ref().to_vec()), None);
    store.refusals(member(port).id, &[], None).into_iter().map(|(_, rejection)| rejection.detail).collect()
}

#[test]
fn groups_are_limited_and_empty_ones_give_way() {
    let mut store = ShardGroups::default();
    for port in 1..=SHARD_GROUPS_MAX as u16 {
        assert_eq!(refusals(&mut store, port, vec![candidacy(1, &format!("g{port}"), 1)]), [""; 0]);
    }
    let refused = refusals(&mut store, 999, vec![candidacy(1, "new", 1), candidacy(2, "g1", 1)]);
    assert_eq!(refused, ["the cluster already has the maximum of 256 shard groups"]);
    store.end_leased(1_000, member(2).id);
    assert_eq!(refusals(&mut store, 1_001, vec![candidacy(1, "new", 1)]), [""; 0]);
    assert_eq!(store.groups.len(), SHARD_GROUPS_MAX);
}

#[test]
fn shards_of_all_groups_are_limited() {
    let full = u64::from(ALL_GROUP_SHARDS_MAX / GROUP_SHARDS_MAX);
    let mut candidacies: Vec<_> =
        (0..full).map(|it| candidacy(it, &format!("g{it}"), GROUP_SHARDS_MAX)).collect();
    candidacies.push(candidacy(full, "last", 1));
    let refused = refusals(&mut ShardGroups::default(), 1, candidacies);
    assert_eq!(refused, ["all shard groups together would have 131073 shards; the limit is 131072"]);
}

#[test]
fn candidacies_of_all_groups_are_limited() {
    let mut store = ShardGroups::default();
    let many: Vec<_> = (0..CANDIDACIES_PER_MEMBER_MAX as u64).map(|it| candidacy(it, "jobs", 1)).collect();
    for port in 1..=(ALL_CANDIDACIES_MAX / CANDIDACIES_PER_MEMBER_MAX) as u16 {
        assert_eq!(refusals(&mut store, port, many.clone()), [""; 0]);
    }
    let refused = refusals(&mut store, 9_999, vec![candidacy(1, "jobs", 1)]);
    assert_eq!(refused, ["the shard groups already have the maximum of 32768 candidates"]);
    assert!(
        to_bytes(&store.summaries(Timestamp::default())).len()
            < coterie_common::base::limits::MESSAGE_BYTES_MAX
    );
}
