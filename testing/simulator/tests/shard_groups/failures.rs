//! Failures of owners, of newcomers and of the seeds.

use coterie_peer::core::LossReason;
use coterie_simulator::model::host::Host;
use coterie_simulator::plan::fault::{Fault, Worker};
use coterie_simulator::plan::injected_bug::InjectedBug;

use super::{
    AT, END, MS, Timeline, WORKER, assert_all_granted_again, with_default_lease, with_short_lease, with_third,
};
use crate::scenario::{SEEDS, assert_found, cut_off};

fn losses(timeline: &Timeline, reason: LossReason) -> u64 {
    timeline.marks.get(&format!("shards_lost_{reason}"))
}

/// The owner has renewed its lease of one second within the last half second.
#[test]
fn shards_of_a_dead_owner_move_after_its_lease() {
    let kill = [(AT, Fault::Kill(Host::Peer(2)))];
    for (plan, earliest) in [(with_default_lease(kill.clone()), AT), (with_short_lease(kill), AT + 500)] {
        let timeline = Timeline::of(&plan);
        assert_eq!((timeline.counts(AT - 1), timeline.counts(END)), ([4, 4, 4], [6, 6, 0]));
        let moved = timeline.grants_since(AT);
        assert!(moved.len() == 4 && moved.iter().all(|grant| grant.at >= earliest), "{moved:?}");
        assert_found(&plan, InjectedBug::GrantsShareToken, "shard_tokens", "the log never granted");
    }
}

#[test]
fn owner_that_dies_while_releasing_blocks_no_shard() {
    let plan = with_short_lease([(AT, Fault::JoinGroup(3, WORKER)), (AT + 500, Fault::Kill(Host::Peer(2)))]);
    let timeline = Timeline::of(&with_third(Worker { hangs: true, ..WORKER }, plan));
    assert_eq!((timeline.counts(AT + 499), timeline.counts(END)), ([3, 3, 4, 2], [4, 4, 0, 4]));
}

#[test]
fn releases_complete_after_the_newcomer_has_died() {
    let timeline = Timeline::of(&with_default_lease([
        (AT, Fault::JoinGroup(3, WORKER)),
        (AT + 40, Fault::Kill(Host::Peer(3))),
    ]));
    let released = timeline.grants.iter().filter(|grant| grant.released_at > Some(AT + 40));
    assert_eq!((released.count(), timeline.counts(END)), (3, [4, 4, 4, 0]));
}

#[test]
fn paused_or_cut_off_owner_stops_before_its_successors_start() {
    for fault in [Fault::Pause(Host::Peer(2), 7_000 * MS), cut_off(2)] {
        let plan = with_short_lease([(AT, fault.clone()), (AT + 7_000, Fault::Heal)]);
        let timeline = Timeline::of(&plan);
        assert_eq!((timeline.counts(AT + 6_999), timeline.counts(END)), ([6, 6], [4, 4, 4]));
        assert_eq!(losses(&timeline, LossReason::LeaseLapsed), 1);
        if let Fault::Pause(..) = fault {
            assert_found(&plan, InjectedBug::ShardsIgnoreLease, "shards_exclusive", "both act on shard");
        }
    }
}

/// The seeds have no quorum, but a renewal needs no Raft.
#[test]
fn owners_continue_while_the_seeds_cannot_reach_each_other() {
    let split = (1..SEEDS)
        .map(|seed| (AT, Fault::Partition(vec![Host::Seed(seed)], (0..seed).map(Host::Seed).collect())));
    let timeline = Timeline::of(&with_short_lease(split.chain([(AT + 7_000, Fault::Heal)])));
    assert_eq!((timeline.counts(AT + 6_999), losses(&timeline, LossReason::LeaseLapsed)), ([4, 4, 4], 0));
}

#[test]
fn owner_whose_lease_lapses_gets_shards_under_new_tokens() {
    let timeline = Timeline::of(&with_short_lease([
        (AT, Fault::Pause(Host::Peer(2), 950 * MS)),
        (AT + 2_000, Fault::Heal),
    ]));
    assert_eq!((losses(&timeline, LossReason::LeaseLapsed), timeline.marks.get("rejoins")), (1, 0));
    let granted: Vec<u32> = timeline.grants_since(AT).iter().map(|grant| grant.shard).collect();
    assert!(timeline.shards_of(2, AT - 1).iter().all(|shard| granted.contains(shard)), "{granted:?}");
    assert_eq!(timeline.counts(END), [4, 4, 4]);
}

/// The application keeps working until the deadline that it has read, which is later than the loss.
#[test]
fn early_loss_delays_the_next_owner_until_the_deadline() {
    let plan = with_third(
        Worker { release_delay: 3_000 * MS, ..WORKER },
        with_short_lease([(AT, Fault::ExpireShardLease(2))]),
    );
    let moved = Timeline::of(&plan).grants_since(AT);
    assert!(moved.len() == 4 && moved.iter().all(|it| (AT + 500..AT + 3_000).contains(&it.at)), "{moved:?}");
    assert_found(&plan, InjectedBug::LossesIgnoreDeadline, "shards_exclusive", "both act on shard");
}

#[test]
fn owner_that_cannot_open_connections_is_replaced() {
    let plan = with_short_lease([(AT, Fault::CutOutgoing(2, (0..SEEDS).map(Host::Seed).collect()))]);
    let timeline = Timeline::of(&plan);
    assert_eq!(timeline.marks.get("rejoins"), 0);
    let first = timeline.grants_since(AT)[0];
    assert!(first.at < AT + 10_000 && timeline.counts(first.at + 50) == [6, 6, 0], "{first:?}");
    assert_found(&plan, InjectedBug::LapsesDropped, "shards_assigned", "no owner works on shard");
}

/// The grants to the newcomer wait in its sockets while its lease runs out.
#[test]
fn grant_that_arrives_after_a_lapse_starts_no_work() {
    let resumed = AT + 1_090;
    let pause = Fault::Pause(Host::Peer(3), 1_050 * MS);
    let mut plan =
        with_short_lease([(AT, Fault::JoinGroup(3, WORKER)), (AT + 40, pause), (resumed, Fault::Heal)]);
    plan.swarm.pause_tolerances.insert(3, 5_000 * MS);
    let timeline = Timeline::of(&plan);
    let released =
        timeline.grants.iter().filter(|it| it.released_at.is_some_and(|at| (AT..resumed).contains(&at)));
    assert_eq!((released.count(), timeline.marks.get("rejoins")), (3, 0));
    let own: Vec<_> = timeline.grants.iter().filter(|grant| grant.peer == 3).collect();
    assert!(own.iter().all(|grant| grant.at > resumed && grant.lost_at.is_none()), "{own:?}");
    assert_eq!(timeline.counts(END), [3, 3, 3, 3]);
}

#[test]
fn work_stops_without_a_quorum_and_resumes_under_new_tokens() {
    let outage = (1..SEEDS)
        .map(Host::Seed)
        .flat_map(|seed| [(AT, Fault::Kill(seed)), (AT + 3_000, Fault::Start(seed))]);
    let timeline = Timeline::of(&with_short_lease(outage.clone()));
    assert_eq!((timeline.counts(AT + 1_050), timeline.counts(END)), ([0, 0, 0], [4, 4, 4]));
    assert_all_granted_again(&timeline, AT);
    assert!(
        Timeline::of(&with_default_lease(outage)).grants.iter().all(|it| it.at < AT && it.lost_at.is_none())
    );
}

#[test]
fn recovery_ends_all_ownerships() {
    let recovery = [(AT, Fault::ForceNewCluster)];
    for plan in [with_default_lease(recovery.clone()), with_short_lease(recovery)] {
        let timeline = Timeline::of(&plan);
        assert_eq!(timeline.counts(END), [4, 4, 4]);
        assert_all_granted_again(&timeline, AT);
    }
}

/// The second survivor knows nothing of the tokens that the first successor has issued.
#[test]
fn tokens_rise_across_a_recovery_from_a_second_survivor() {
    // The changes of tags raise the tokens. More releases in a row would count as failing work.
    let change = |step| if step < 56 { Fault::SetTags(0) } else { Fault::DropShard(0) };
    let changes = (0..60).map(|step| (AT + 7_000 + 50 * step, change(step)));
    let plan = with_short_lease(changes.chain([
        (AT, Fault::RecoverFrom(0)),
        (AT + 11_000, Fault::RecoverFrom(1)),
        (AT + 11_000, Fault::Kill(Host::Peer(0))),
        (AT + 11_000, Fault::Start(Host::Peer(0))),
        (AT + 18_000, Fault::Heal),
    ]));
    let timeline = Timeline::of(&plan);
    assert_eq!(timeline.marks.get("shards_dropped"), 4);
    assert_all_granted_again(&timeline, AT + 11_000);
    assert_found(&plan, InjectedBug::RecoveryIgnoresClock, "shard_tokens", "without a higher token");
}

/// The restore discards a withdrawal and its grants, but no change of the view.
#[test]
fn owners_notice_a_restore_of_all_seeds() {
    let mut plan = with_default_lease([
        (AT, Fault::BackUpSeeds),
        (AT, Fault::WatchGroup(3, 0)),
        (AT + 200, Fault::WithdrawFromGroup(2, 0)),
        (AT + 1_000, Fault::RestoreSeeds(100 * MS)),
    ]);
    // Both owners and the watcher have the discarded table. A peer needs no reset if the new history has overtaken that
    // table before its check, and the checks have random delays.
    let resets = (0..8).map(|rng_seed| {
        plan.rng_seed = rng_seed;
        let timeline = Timeline::of(&plan);
        assert_eq!((timeline.counts(AT + 999), timeline.counts(END)), ([6, 6, 0], [6, 6, 0]));
        assert!(losses(&timeline, LossReason::ClusterChanged) + losses(&timeline, LossReason::Removed) > 0);
        timeline.marks.get("epoch_resets")
    });
    assert_eq!(resets.max(), Some(3));
}
