//! Races that other membership systems have shipped. Each test shows that the race is harmless here, and that it causes
//! harm with an injected bug. Three tests inject the original bug. The other two also disable the probes by which other
//! nodes verify a suspicion.

use std::time::Duration;

use coterie_simulator::check::marks::Marks;
use coterie_simulator::check::report::Violation;
use coterie_simulator::model::host::Host;
use coterie_simulator::model::latency::Latency;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;

/// The number of runs per race. The runs differ in start times, latencies and choice of neighbours.
const RUNS: u64 = 20;

const MS: Duration = Duration::from_millis(1);

/// Returns options for 3 seeds and 9 peers without random faults.
fn swarm() -> Swarm {
    Swarm { chaos: Duration::from_secs(20), ..Swarm::calm(3, 9) }
}

/// Returns the combined marks of all runs of a race, or the first violation.
fn race(swarm: &Swarm, faults: &[(u64, Fault)], bug: Option<InjectedBug>) -> Result<Marks, Violation> {
    let mut marks = Marks::default();
    for number in 0..RUNS {
        let mut plan = Plan::new(number, swarm.clone(), faults.to_vec());
        plan.injected_bug = bug;
        marks.merge(&run(&plan, None)?.marks);
    }
    Ok(marks)
}

/// Infinispan 15834: two nodes dial each other at once, one connection is closed, and that is mistaken for a death.
/// Here a peer sends its reason for closing, and only an unexplained close raises a suspicion.
#[test]
fn crossed_dials_cause_no_suspicion() {
    let all_at_once = Swarm { start_within: MS, ..swarm() };
    let marks = race(&all_at_once, &[], None).unwrap();
    assert!(marks.get("links_duplicate") > 0, "no dials crossed");
    assert_eq!(marks.suspicions(), 0);
    let unexplained = race(&all_at_once, &[], Some(InjectedBug::DuplicateLinkClosedSilently)).unwrap();
    assert!(unexplained.suspicions() > 0);
}

/// Elasticsearch 67873: a node rejoins while its removal is still being published, and the late removal hits the new
/// member. Here a removal names the incarnation that it removes.
#[test]
fn late_removal_spares_rejoined_member() {
    // The pauses are long enough for removal. One seed's pushes are so slow that the peers have rejoined by then.
    let mut faults = vec![(7_000, Fault::Slow(Host::Seed(2), 700 * MS))];
    faults.extend((1..4).map(|peer| (8_000, Fault::Pause(Host::Peer(peer), 3_100 * MS))));
    let marks = race(&swarm(), &faults, None).unwrap();
    assert!(marks.get("rejoins") > 0, "no peer was removed and rejoined");
    let found = race(&swarm(), &faults, Some(InjectedBug::RemovalsIgnoreIncarnation)).unwrap_err();
    assert_eq!(found.invariant, "agreement");
}

/// etcd 15247: a stalled leader resumed and revoked all leases before it learned of the new leader. Here a stalled node
/// reads its pending input before it checks timeouts, and no single node can remove a member.
#[test]
fn resumed_node_removes_no_member() {
    // Pause each seed in turn, to include the leader, and one peer. No pause is long enough for a removal.
    let sleepers = [Host::Seed(0), Host::Seed(1), Host::Seed(2), Host::Peer(4)];
    let faults: Vec<(u64, Fault)> = (0..)
        .zip(sleepers)
        .map(|(index, host)| (6_000 + 3_000 * index, Fault::Pause(host, 900 * MS)))
        .collect();
    let marks = race(&swarm(), &faults, None).unwrap();
    assert!(marks.get("loops_late") > 0, "no node stalled");
    assert_eq!(marks.get("rejoins"), 0, "a peer was removed and rejoined");
    let found = race(&swarm(), &faults, Some(InjectedBug::StalledReporterTrusted)).unwrap_err();
    assert_eq!(found.invariant, "no_unilateral_death", "{found:?}");
}

/// ScyllaDB 16410: on a link with 150 ms of latency and some jitter, every pong came after the timeout and nodes
/// flapped. Here the timeout adapts to the pongs, including late ones.
#[test]
fn long_round_trips_cause_no_suspicion() {
    // The round-trip time is 130 to 170 ms.
    let far =
        Swarm { latency: Latency::Uniform(65 * MS, 85 * MS), chaos: Duration::from_secs(60), ..swarm() };
    let marks = race(&far, &[], None).unwrap();
    assert_eq!(marks.suspicions(), 0);
    let unlearnt = race(&far, &[], Some(InjectedBug::PongsMatchNoPing)).unwrap_err();
    assert_eq!(unlearnt.invariant, "proportion", "{unlearnt:?}");
}

/// memberlist 311: a node that restarted at its old address was mistaken for its predecessor, whose death was still
/// being gossiped. Here every message about a member names its run ID or incarnation.
#[test]
fn restarted_peer_is_not_mistaken_for_predecessor() {
    // Latency is up to 60 ms, so the peers restart while links are still breaking and juries are still voting.
    let back = |peer: usize, after: u64| {
        [(7_000, Fault::Kill(Host::Peer(peer))), (7_000 + after, Fault::Start(Host::Peer(peer)))]
    };
    let mut faults: Vec<(u64, Fault)> = (0..6).flat_map(|peer| back(peer, 30 + 70 * peer as u64)).collect();
    faults.push((6_000, Fault::Slow(Host::Seed(2), 700 * MS)));
    let slow = Swarm { latency: Latency::Uniform(5 * MS, 60 * MS), ..swarm() };
    let marks = race(&slow, &faults, None).unwrap();
    assert!(marks.suspicions() > 0, "no suspicion was raised");
    assert!(marks.get("replacements") > 0, "no peer restarted before its predecessor was removed");
    assert_eq!(marks.get("rejoins"), 0, "a new member was removed in place of its predecessor");
    let found = race(&slow, &faults, Some(InjectedBug::SuspicionsIgnoreIncarnation)).unwrap_err();
    assert_eq!(found.invariant, "no_unilateral_death", "{found:?}");
}
