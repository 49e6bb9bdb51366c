//! All seeds are restored from an older backup while the peers keep running.

use std::time::Duration;

use coterie_simulator::check::marks::Marks;
use coterie_simulator::model::host::Host;
use coterie_simulator::model::latency::Latency;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;

const MS: Duration = Duration::from_millis(1);

const PEERS: usize = 4;

fn plan(mut faults: Vec<(u64, Fault)>) -> Plan {
    faults.sort_by_key(|(at, _)| *at);
    Plan::new(0, Swarm { chaos: 8_000 * MS, start_within: 500 * MS, ..Swarm::calm(3, PEERS) }, faults)
}

/// Returns a plan with a backup of all seeds at 2 s, a restore at 4 s, and the given faults.
fn restore_with(faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let restore = [(2_000, Fault::BackUpSeeds), (4_000, Fault::RestoreSeeds(100 * MS))];
    plan(restore.into_iter().chain(faults).collect())
}

fn marks(plan: &Plan) -> Marks {
    run(plan, None).unwrap_or_else(|violation| panic!("{violation}")).marks
}

/// Asserts that `invariant` finds `bug` and that its message contains `message`.
fn assert_found(plan: &Plan, bug: InjectedBug, invariant: &str, message: &str) {
    let violation = run(&Plan { injected_bug: Some(bug), ..plan.clone() }, Some(invariant)).unwrap_err();
    assert!(violation.invariant == invariant && violation.message.contains(message), "{violation}");
}

/// After the backup one member dies, one restarts and one changes its tags.
#[test]
fn peers_ahead_of_the_restored_seeds_rejoin() {
    let plan = restore_with([
        (2_500, Fault::Kill(Host::Peer(0))),
        (2_600, Fault::Kill(Host::Peer(1))),
        (2_700, Fault::Start(Host::Peer(1))),
        (3_000, Fault::SetTags(2)),
    ]);
    assert_eq!(marks(&plan).get("epoch_resets"), 3);
    assert_found(&plan, InjectedBug::ResetsAreNotReported, "followers", "its events add up to");
}

/// Peer 0 is cut off until the restored seeds have passed its epoch. Only the member list shows that it has tags
/// which the new history lacks.
#[test]
fn peer_behind_restored_seeds_detects_the_restore() {
    let seeds = (0..3).map(Host::Seed).collect();
    let mut faults = vec![
        (2_500, Fault::SetTags(0)),
        (3_900, Fault::Partition(seeds, vec![Host::Peer(0)])),
        (6_500, Fault::Heal),
    ];
    faults.extend((0..3).map(|change| (6_000 + 100 * change, Fault::SetTags(2))));
    let plan = restore_with(faults);
    assert_eq!(marks(&plan).get("epoch_resets"), PEERS as u64);
    for bug in [InjectedBug::HistoryIsNotChecked, InjectedBug::ListsAreNotCompared] {
        assert_found(&plan, bug, "restores", "the seeds have");
    }
}

/// Peer 0 returns to distant seeds while the other peers keep changing their services. Its view lacks their new
/// incarnations, so it discards every push. It is killed while the changes continue, and must have reset by then.
#[test]
fn distant_peer_detects_the_restore_under_steady_changes() {
    const PEERS: usize = 6;
    let seeds = (0..3).map(Host::Seed).collect();
    let mut faults = vec![
        (6_000, Fault::BackUpSeeds),
        (13_900, Fault::Partition(seeds, vec![Host::Peer(0)])),
        (14_000, Fault::RestoreSeeds(100 * MS)),
        (25_000, Fault::Heal),
        (29_000, Fault::Kill(Host::Peer(0))),
    ];
    faults.extend((0..30).map(|turn| (6_100 + 200 * turn as u64, Fault::SetTags(turn % PEERS))));
    faults.extend((0..350).map(|turn| {
        let services = [0b01, 0b11][turn / (PEERS - 1) % 2];
        (22_000 + 20 * turn as u64, Fault::Advertise(1 + turn % (PEERS - 1), services))
    }));
    faults.sort_by_key(|(at, _)| *at);
    let swarm = Swarm {
        chaos: 30_000 * MS,
        latency: Latency::Uniform(50 * MS, 50 * MS),
        // The seeds must keep peer 0, because a rejoiner finds the rollback in its admission.
        pause_tolerances: [(0, 20_000 * MS)].into(),
        ..Swarm::calm(3, PEERS)
    };
    let marks = marks(&Plan::new(0, swarm, faults));
    assert_eq!(marks.get("epoch_resets"), PEERS as u64);
    assert!(marks.get("session_gaps") > 0, "no peer has discarded a push");
}

/// Peer 0 reconnects while it leaves, and gets a whole view without the tags that it set after the backup. No list of
/// changes leads to that view, so the `followers` invariant fails if the peer accepts it.
#[test]
fn leaving_peer_ignores_a_contradicting_view() {
    let seeds = (0..3).map(Host::Seed).collect();
    let mut faults = vec![
        (2_500, Fault::SetTags(0)),
        (3_900, Fault::Partition(seeds, vec![Host::Peer(0)])),
        (6_499, Fault::Leave(0)),
        (6_500, Fault::Heal),
    ];
    faults.extend((0..8).map(|change| (5_600 + 100 * change, Fault::SetTags(2))));
    let mut plan = restore_with(faults);
    // The seeds keep few changes, so they send whole views.
    plan.swarm.is_crowded = true;
    let marks = marks(&plan);
    assert!(marks.get("views_whole") > 0);
    assert_eq!(marks.get("epoch_resets"), PEERS as u64 - 1);
}

#[test]
fn restore_that_loses_nothing_causes_no_rejoin() {
    let marks = marks(&restore_with([]));
    assert_eq!(marks.get("history_checks"), PEERS as u64);
    assert_eq!((marks.get("epoch_resets"), marks.get("rejoins")), (0, 0));
}

#[test]
fn restart_of_all_seeds_causes_no_rejoin() {
    let starts = (0..3).map(|seed| (4_100, Fault::Start(Host::Seed(seed))));
    let plan = plan(starts.chain([(3_000, Fault::SetTags(0)), (4_000, Fault::KillAllSeeds)]).collect());
    let marks = marks(&plan);
    assert_eq!(marks.get("history_checks"), PEERS as u64);
    assert_eq!((marks.get("epoch_resets"), marks.get("rejoins")), (0, 0));
    assert_found(&plan, InjectedBug::ReadsAreStale, "restores", "reset its epochs");
    assert_found(&plan, InjectedBug::ReadsDenyMembership, "restores", "no committed entry has removed it");
    assert_found(&plan, InjectedBug::UpdatesAreNotReported, "followers", "its events add up to");
}
