//! Unreachable candidates, crash loops, work that fails, and the outages that they leave.

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::{Fault, Worker};
use coterie_simulator::plan::injected_bug::InjectedBug;

use super::{AT, END, MS, Timeline, WORKER, plan_of, with_default_lease, with_short_lease};
use crate::scenario::{SEEDS, assert_found};

/// A healthy service and a healthy registered instance.
const HEALTHY: u8 = 0b110_0011;

/// Returns `plan` with a lease that outlasts the faults that follow [`AT`].
fn with_long_lease(mut plan: Plan) -> Plan {
    plan.swarm.lease = 10_000 * MS;
    plan
}

fn kill(peer: usize) -> Fault {
    Fault::Kill(Host::Peer(peer))
}

#[test]
fn instances_of_a_killed_member_are_withdrawn_before_its_lease_ends() {
    let plan = with_long_lease(plan_of([
        (2_000, Fault::Advertise(2, HEALTHY)),
        (AT, kill(2)),
        (AT + 300, Fault::Advertise(0, HEALTHY)),
    ]));
    Timeline::of(&plan);
    assert_found(
        &plan,
        InjectedBug::MarksIgnored,
        "unreachable_members",
        "sends requests to the unreachable",
    );
    assert_found(&plan, InjectedBug::MarksWithoutProbe, "unreachable_members", "was set, but only seeds {}");
}

/// The member never loses its lease, so it keeps its shards and their tokens.
#[test]
fn mark_is_cleared_when_the_member_answers_again() {
    let plan = with_long_lease(with_default_lease([
        (2_000, Fault::Advertise(2, HEALTHY)),
        (AT + 6_000, Fault::Pause(Host::Peer(2), 3_000 * MS)),
        (AT + 9_000, Fault::Heal),
    ]));
    let timeline = Timeline::of(&plan);
    assert!(timeline.grants.iter().all(|it| it.at < AT && it.lost_at.is_none()), "{:?}", timeline.grants);
    assert_found(&plan, InjectedBug::MarksNeverCleared, "unreachable_members", "is still marked");
}

#[test]
fn mark_is_not_cleared_without_answers() {
    let plan = with_long_lease(plan_of([(AT, kill(2)), (AT + 500, kill(3))]));
    assert_found(
        &plan,
        InjectedBug::MarksClearedWithoutProbe,
        "unreachable_members",
        "was cleared, but only",
    );
}

#[test]
fn unreachable_candidate_keeps_its_shards_and_gets_no_more() {
    let plan =
        with_long_lease(with_default_lease([(AT, kill(2)), (AT + 500, Fault::WithdrawFromGroup(1, 0))]));
    assert_eq!(Timeline::of(&plan).counts(AT + 1_400), [8, 0]);
    assert_found(&plan, InjectedBug::MarksIgnored, "shard_placement", "was granted to the unreachable");
}

#[test]
fn successor_of_a_crashed_worker_takes_no_further_share() {
    let plan = with_long_lease(with_default_lease([
        (1_500, Fault::TakeSharedName(2)),
        (1_500, Fault::Leave(3)),
        (AT, kill(2)),
        (AT + 500, Fault::Start(Host::Peer(3))),
        (AT + 1_500, Fault::TakeSharedName(3)),
        (AT + 2_000, Fault::JoinGroup(3, WORKER)),
    ]));
    let timeline = Timeline::of(&plan);
    assert_eq!((timeline.counts(AT + 2_900), timeline.shards_of(3, AT + 2_900)), ([4, 4], vec![]));
    assert_eq!(timeline.shards_of(3, END).len(), 4);
    assert_found(&plan, InjectedBug::MarksIgnored, "shard_placement", "whose namesakes hold a share");
}

#[test]
fn shards_of_a_failing_worker_reach_healthy_ones_and_return() {
    let failure = [(AT, Fault::FailWork(2, u32::MAX, 20_000 * MS)), (AT + 20_000, Fault::Heal)];
    for plan in [with_default_lease(failure.clone()), with_short_lease(failure)] {
        let timeline = Timeline::of(&plan);
        let working = (AT..AT + 20_000).step_by(100).filter(|at| timeline.counts(*at) == [6, 6, 0]).count();
        assert!(working >= 180, "healthy workers had all shards in {working} of 200 samples");
        // Four quick retries, and then one after each of the pauses of 1, 2, 4 and 8 s.
        let retries =
            timeline.grants_since(AT).iter().filter(|it| it.peer == 2 && it.at < AT + 20_000).count();
        assert!((4 * 7..=4 * 8).contains(&retries), "{retries}");
        assert_eq!(timeline.shards_of(2, END), timeline.shards_of(2, AT - 1));
        assert_found(&plan, InjectedBug::DeclinesIgnored, "shard_placement", "which declines it");
    }
}

#[test]
fn shard_that_fails_everywhere_delays_only_itself() {
    let failures = (0..3).map(|peer| (AT, Fault::FailWork(peer, 1 << 7, 10_000 * MS)));
    let timeline = Timeline::of(&with_default_lease(failures.chain([(AT + 10_000, Fault::Heal)])));
    let grants = timeline.grants_since(AT);
    assert!(grants.iter().all(|it| it.shard == 7) && (15..40).contains(&grants.len()), "{grants:?}");
    assert_eq!(timeline.counts(END), [4, 4, 4]);
}

/// Peers 0, 1 and 2 each own the only shard of a group. Peer 3 works in a fourth group, and then joins theirs.
#[test]
fn worker_of_several_groups_takes_small_groups_from_their_first_owners() {
    // The names decide the ranks. Peer 3 ranks first in at least one of these groups.
    let join = |peer, group: usize| Fault::JoinGroup(peer, Worker { group: group + 4, shards: 1, ..WORKER });
    let first = (0..4).map(|peer| (2_000, join(peer, peer)));
    let plan = plan_of(first.chain((0..3).map(|group| (AT + 500 * group as u64, join(3, group)))));
    assert!(Timeline::of(&plan).grants_since(AT).iter().any(|it| it.peer == 3));
    assert_found(&plan, InjectedBug::OtherGroupsIgnored, "shard_placement", "which ranks first");
}

#[test]
fn sole_failing_candidate_keeps_retrying() {
    let plan = plan_of([
        (2_000, Fault::JoinGroup(0, Worker { shards: 1, ..WORKER })),
        (AT, Fault::FailWork(0, 1, 10_000 * MS)),
        (AT + 10_000, Fault::Heal),
    ]);
    let timeline = Timeline::of(&plan);
    assert!((7..=9).contains(&timeline.grants_since(AT).len()), "{:?}", timeline.grants);
    assert_eq!(timeline.counts(END), [1]);
}

#[test]
fn group_stays_visible_after_its_failing_worker_has_withdrawn() {
    let plan = plan_of([
        (2_000, Fault::JoinGroup(0, WORKER)),
        (AT, Fault::FailWork(0, u32::MAX, 5_000 * MS)),
        (AT + 900, Fault::WithdrawFromGroup(0, 0)),
    ]);
    Timeline::of(&plan);
    assert_found(&plan, InjectedBug::FailuresIgnored, "stopped_work", "shard group g0 has vanished");
}

/// Restarted seeds wait for the grants that they have forgotten, so the member itself reports the loss.
#[test]
fn election_stays_visible_after_its_leader_has_lost_its_lease() {
    let starts = (0..SEEDS).map(|seed| (AT + 1_500, Fault::Start(Host::Seed(seed))));
    let mut plan =
        plan_of([(2_000, Fault::Campaign(0, 0)), (AT, Fault::KillAllSeeds)].into_iter().chain(starts));
    plan.swarm.lease = 1_000 * MS;
    Timeline::of(&plan);
    assert_found(&plan, InjectedBug::FailuresIgnored, "stopped_work", "election e0 has vanished");
}

/// The failures end when each worker has a pause of a minute, or of half that with the injected bug.
#[test]
fn recovered_workers_take_the_idle_shards_during_their_pauses() {
    let crashes = (0..3).map(|peer| (AT, Fault::FailWorkers(peer, 45_000 * MS)));
    let plan = with_short_lease(crashes.chain([(AT + 110_000, Fault::Heal)]));
    assert_eq!(Timeline::of(&plan).counts::<3>(AT + 46_500).iter().sum::<usize>(), 12);
    assert_found(&plan, InjectedBug::PausesIgnoreVacancy, "idle_shards", "has been idle");
}
