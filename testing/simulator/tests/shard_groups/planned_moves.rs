//! Joins, withdrawals, drains and leaves, and the pushes and errors that belong to them.

use coterie_common::base::limits::{RELEASE_WARNING_AFTER, RELEASES_PER_UPDATE_MAX};
use coterie_simulator::model::host::Host;
use coterie_simulator::plan::fault::{DRAINING, Fault, Worker};
use coterie_simulator::plan::injected_bug::InjectedBug;

use super::{AT, END, MS, Timeline, WORKER, plan_of, with_default_lease, with_short_lease, with_third};
use crate::scenario::assert_found;

const HANGING: Worker = Worker { hangs: true, ..WORKER };

/// Asserts that no shard was lost, and that each owner released its shard before the next one got it.
fn assert_handed_over(timeline: &Timeline) {
    let mut latest = std::collections::BTreeMap::new();
    for grant in &timeline.grants {
        assert_eq!(grant.lost_at, None, "{grant:?}");
        if let Some(previous) = latest.insert(grant.shard, grant) {
            assert!(previous.released_at.is_some_and(|at| at <= grant.at), "{grant:?} follows {previous:?}");
        }
    }
}

#[test]
fn join_moves_shards_only_to_the_newcomer() {
    let plan = with_default_lease([(AT, Fault::JoinGroup(3, WORKER))]);
    let timeline = Timeline::of(&plan);
    assert_handed_over(&timeline);
    assert_eq!(timeline.grants_since(AT).iter().map(|grant| grant.peer).collect::<Vec<_>>(), [3, 3, 3]);
    assert_found(&plan, InjectedBug::RebalancesReleaseAll, "shard_moves", "after a change of");
    assert_found(&plan, InjectedBug::ReleasesBeforeStopping, "shards_kept", "which still works on it");
    assert_found(&plan, InjectedBug::ReleasesDropped, "shards_assigned", "not converged");
}

#[test]
fn each_candidacy_of_a_member_gets_a_share() {
    let timeline = Timeline::of(&with_default_lease([(AT, Fault::JoinGroup(0, WORKER))]));
    assert_handed_over(&timeline);
    assert_eq!(timeline.counts(END), [6, 3, 3]);
}

#[test]
fn withdrawal_drain_and_leave_hand_over_first() {
    for departure in [Fault::WithdrawFromGroup(2, 0), Fault::Advertise(2, DRAINING), Fault::Leave(2)] {
        let timeline = Timeline::of(&with_short_lease([(AT, departure.clone())]));
        assert_handed_over(&timeline);
        assert_eq!((timeline.grants_since(AT).len(), timeline.counts(AT + 500)), (4, [6, 6, 0]));
        assert_eq!(timeline.leaves.is_empty(), departure != Fault::Leave(2));
        assert!(timeline.leaves.iter().all(|(at, _)| *at >= AT + 100), "{:?}", timeline.leaves);
    }
}

#[test]
fn member_gets_shards_again_after_a_drain() {
    for pause in [10, 1_000] {
        let timeline = Timeline::of(&with_default_lease([
            (AT, Fault::Advertise(2, DRAINING)),
            (AT + pause, Fault::Advertise(2, 0)),
        ]));
        assert_handed_over(&timeline);
        assert_eq!(timeline.counts(END), [4, 4, 4]);
    }
}

/// The simulated peers wait four seconds for the releases.
#[test]
fn leave_that_cannot_wait_lets_the_lease_expire() {
    let plan = with_third(HANGING, with_short_lease([(AT, Fault::Leave(2)), (AT + 6_000, Fault::Heal)]));
    let timeline = Timeline::of(&plan);
    assert_eq!((timeline.leaves.len(), timeline.marks.get("exits_without_leave")), (0, 1));
    let moved = timeline.grants_since(AT);
    assert!(moved.len() == 4 && moved[2].at < AT + 500 && moved[3].at > AT + 4_400, "{moved:?}");
}

#[test]
fn hanging_release_delays_one_shard_and_causes_a_warning() {
    let warns_from = AT + RELEASE_WARNING_AFTER.as_millis() as u64 * 97 / 100;
    let until = warns_from + 8_000;
    let timeline = Timeline::of(&with_third(
        HANGING,
        with_short_lease([(AT, Fault::JoinGroup(3, WORKER)), (until, Fault::Heal)]),
    ));
    assert_handed_over(&timeline);
    assert_eq!((timeline.counts(until), timeline.counts(END)), ([3, 3, 4, 2], [3, 3, 3, 3]));
    let warning = timeline.warnings.iter().find(|(.., text)| text.starts_with("a release of a shard hangs"));
    let (at, peer, text) = warning.unwrap();
    assert!(
        *peer == 2 && (warns_from..until).contains(at) && text.contains("of g0 for over 30 s"),
        "{warning:?}"
    );
}

#[test]
fn late_release_clears_its_warning() {
    let slow = Worker { release_delay: RELEASE_WARNING_AFTER + 10_000 * MS, ..WORKER };
    let until = AT + slow.release_delay.as_millis() as u64 + 8_000;
    let plan =
        with_third(slow, with_default_lease([(AT, Fault::JoinGroup(3, WORKER)), (until, Fault::Heal)]));
    let warnings = Timeline::of(&plan).warnings;
    let of_releases = warnings.iter().filter(|(.., text)| text.starts_with("a release of a shard hangs"));
    let cleared: Vec<_> =
        of_releases.map(|(_, peer, text)| (*peer, text.contains("cleared after"))).collect();
    assert_eq!(cleared, [(2, false), (2, true)], "{warnings:?}");
}

/// The only candidate gets each shard back under a new token.
#[test]
fn repeated_release_does_not_end_a_later_ownership() {
    let faults = [
        (2_000, Fault::JoinGroup(0, WORKER)),
        (AT, Fault::DropShard(0)),
        (AT + 500, Fault::RepeatReleases(0)),
    ];
    let timeline = Timeline::of(&plan_of(faults));
    assert_eq!((timeline.grants_since(AT).len(), timeline.counts(END)), (1, [12]));
    assert!(timeline.updates.iter().all(|(at, ..)| *at < AT + 500), "{:?}", timeline.updates);
}

/// The newcomer withdraws while it is paused, so it handles the withdrawal before the grants.
#[test]
fn grant_after_a_withdrawal_starts_no_work() {
    let timeline = Timeline::of(&with_default_lease([
        (AT, Fault::JoinGroup(3, WORKER)),
        (AT + 40, Fault::Pause(Host::Peer(3), 200 * MS)),
        (AT + 41, Fault::WithdrawFromGroup(3, 0)),
    ]));
    assert_handed_over(&timeline);
    assert!(timeline.logged_owners.contains(&3) && timeline.grants.iter().all(|grant| grant.peer != 3));
    assert_eq!(timeline.counts(END), [4, 4, 4, 0]);
}

#[test]
fn fleet_starts_and_stops_with_moves_in_proportion_to_the_shards() {
    let worker = Worker { shards: 64, ..WORKER };
    let starts = (0..8).map(|peer| (2_000, Fault::JoinGroup(peer, worker)));
    let mut plan = plan_of(starts.chain((0..8).map(|peer| (AT, Fault::Leave(peer)))));
    plan.swarm.peers = 8;
    let timeline = Timeline::of(&plan);
    assert_handed_over(&timeline);
    assert_eq!((timeline.counts(AT - 1), timeline.grants_since(AT).len()), ([8; 8], 0));
    assert!(timeline.grants.len() < 2 * 64, "{} grants", timeline.grants.len());
}

/// Each of the two candidacies of peer 0 releases more shards at once than one update holds.
#[test]
fn many_releases_take_several_updates() {
    let worker = Worker { shards: 5_000, release_delay: std::time::Duration::ZERO, ..WORKER };
    let joins = [(2_000, 0), (2_000, 0), (AT, 1), (AT, 1), (AT, 1)];
    let timeline = Timeline::of(&plan_of(joins.map(|(at, peer)| (at, Fault::JoinGroup(peer, worker)))));
    assert_handed_over(&timeline);
    assert_eq!(timeline.counts(AT + 900), [2_000, 3_000]);
    assert_eq!(timeline.updates.iter().map(|(.., releases)| *releases).max(), Some(RELEASES_PER_UPDATE_MAX));
}

#[test]
fn pushes_reach_only_candidates_and_watchers() {
    let plan = with_default_lease([
        (AT, Fault::WatchGroup(3, 0)),
        (AT + 200, Fault::WithdrawFromGroup(2, 0)),
        (AT + 1_000, Fault::UnwatchGroup(3, 0)),
        (AT + 1_200, Fault::WithdrawFromGroup(1, 0)),
    ]);
    let pushes = Timeline::of(&plan).pushes;
    let times = |peer| pushes.iter().filter(move |(_, to)| *to == peer).map(|(at, _)| *at);
    assert!(times(3).any(|at| at > AT + 200) && times(3).all(|at| (AT..AT + 1_000).contains(&at)));
    assert!(times(2).all(|at| at < AT + 1_000) && times(0).any(|at| at > AT + 1_200));
}

#[test]
fn watcher_follows_every_move() {
    let plan = with_default_lease([(1_000, Fault::WatchGroup(3, 0))]);
    assert!(Timeline::of(&plan).pushes.iter().any(|(at, peer)| *peer == 3 && *at > 2_800));
    assert_found(&plan, InjectedBug::ShardPushLeavesOneOut, "shard_watchers", "but the log has");
}

#[test]
fn later_member_with_another_count_is_rejected() {
    let timeline =
        Timeline::of(&with_default_lease([(AT, Fault::JoinGroup(3, Worker { shards: 16, ..WORKER }))]));
    let (peer, detail) = &timeline.rejections[0];
    assert!(*peer == 3 && detail.contains("has 12 shards, but this member expects 16"), "{detail}");
    assert_eq!((timeline.grants_since(AT).len(), timeline.counts(END)), (0, [4, 4, 4, 0]));
}
