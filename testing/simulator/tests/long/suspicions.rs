//! Each mechanism that limits the cost of suspicions has a scenario here. Disabling the mechanism raises the cost,
//! usually several times over, or gets live members suspected.

use std::time::Duration;

use coterie_simulator::check::marks::Marks;
use coterie_simulator::model::host::Host;
use coterie_simulator::model::machine::CpuModel;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::plan::trigger::Trigger;
use coterie_simulator::run::run;

/// The number of runs per scenario.
const RUNS: u64 = 3;

const MS: Duration = Duration::from_millis(1);

/// The time of the faults in milliseconds. By then the cluster is idle.
const AT: u64 = 15_000;

fn swarm(peers: usize) -> Swarm {
    Swarm { chaos: Duration::from_secs(50), ..Swarm::calm(3, peers) }
}

/// Returns the number of suspicions and of probe connections in `RUNS` runs. Checks only `no_unilateral_death`, because
/// a disabled mechanism may violate other invariants.
fn cost(swarm: &Swarm, faults: &[(u64, Fault)], bug: Option<InjectedBug>) -> (u64, u64) {
    cost_in(RUNS, swarm, faults, bug)
}

fn cost_in(runs: u64, swarm: &Swarm, faults: &[(u64, Fault)], bug: Option<InjectedBug>) -> (u64, u64) {
    let mut marks = Marks::default();
    for number in 0..runs {
        let mut plan = Plan::new(number, swarm.clone(), faults.to_vec());
        plan.injected_bug = bug;
        marks.merge(&run(&plan, Some("no_unilateral_death")).unwrap().marks);
    }
    let causes = ["connection_lost", "pings_missed", "connect_refused", "deaf"];
    let suspicions = causes.iter().map(|cause| marks.get(&format!("cause_{cause}"))).sum();
    (suspicions, marks.get("connections_of_probes"))
}

/// Returns a scenario in which all nodes share two single-core machines. The CPUs are slowed down for 8 s, and one host
/// loses power meanwhile.
fn starved() -> (Swarm, Vec<(u64, Fault)>) {
    let prices = CpuModel {
        step: Duration::from_micros(100),
        machines: 2,
        cores: 1,
        log_waits: false,
        outbox: 16_384,
    };
    let swarm = Swarm { cpu_model: Some(prices), ..swarm(60) };
    let steal = Fault::Trigger(Trigger::StealCpu(30, 8_000 * MS));
    (swarm, vec![(AT, steal), (AT + 2_000, Fault::PowerOff(Host::Peer(3)))])
}

#[test]
fn stall_detection_reduces_suspicions() {
    let (swarm, faults) = starved();
    let (suspicions, connections) = cost(&swarm, &faults, None);
    let (without, connections_without) = cost(&swarm, &faults, Some(InjectedBug::NoStallDetection));
    assert!(without > 10 * suspicions, "{without} suspicions against {suspicions}");
    assert!(connections_without > 4 * connections, "{connections_without} against {connections}");
}

#[test]
fn health_score_reduces_suspicions() {
    let (swarm, faults) = starved();
    // The effect is about 1.5 times, which the dozen suspicions of three runs cannot show reliably.
    let (suspicions, _) = cost_in(4 * RUNS, &swarm, &faults, None);
    let (without, _) = cost_in(4 * RUNS, &swarm, &faults, Some(InjectedBug::NoHealthScore));
    assert!(2 * without > 3 * suspicions, "{without} suspicions against {suspicions}");
}

#[test]
fn adaptive_timeouts_tolerate_packet_loss() {
    let faults = [(AT, Fault::PacketLoss(20))];
    let (suspicions, connections) = cost(&swarm(40), &faults, None);
    let (without, connections_without) = cost(&swarm(40), &faults, Some(InjectedBug::NoAdaptiveTimeouts));
    assert!(without > 3 * suspicions, "{without} suspicions against {suspicions}");
    assert!(connections_without > 2 * connections, "{connections_without} against {connections}");
}

/// A third of the pairs of peers are cut off from each other for good. The seeds reach all peers.
#[test]
fn cool_down_reduces_repeated_suspicions() {
    let peers = 40;
    let pairs = (0..peers).flat_map(|a| (0..peers).map(move |b| (a, b))).filter(|(a, b)| a != b);
    let cut = |(a, b)| (AT, Fault::Cut(Host::Peer(a), Host::Peer(b)));
    let faults: Vec<(u64, Fault)> = pairs.filter(|(a, b)| (a + b) % 3 == 0).map(cut).collect();
    let (suspicions, connections) = cost(&swarm(peers), &faults, None);
    let (without, connections_without) = cost(&swarm(peers), &faults, Some(InjectedBug::NoCoolDown));
    assert!(2 * without > 3 * suspicions, "{without} suspicions against {suspicions}");
    assert!(2 * connections_without > 3 * connections, "{connections_without} against {connections}");
}

/// Twelve peers at a time receive nothing for longer than the failure timeout, and then recover.
#[test]
fn isolated_peer_raises_fewer_suspicions() {
    let peers = 40;
    let mut faults = Vec::new();
    for round in 0..6 {
        let at = AT + 4_000 * round as u64;
        for host in (0..12).map(|peer| Host::Peer((peer + 5 * round) % peers)) {
            faults.extend([(at, Fault::DropInbound(host)), (at + 1_300, Fault::RestoreInbound(host))]);
        }
    }
    faults.sort_by_key(|(at, _)| *at);
    let (suspicions, connections) = cost(&swarm(peers), &faults, None);
    let (without, connections_without) =
        cost(&swarm(peers), &faults, Some(InjectedBug::NoIsolationDetection));
    assert!(without > 2 * suspicions, "{without} suspicions against {suspicions}");
    assert!(connections_without > 2 * connections, "{connections_without} against {connections}");
}

/// Once a second, one peer sends vote requests about all members, while broadcasts keep all links busy.
#[test]
fn recent_traffic_saves_probes() {
    let peers = 14;
    let broadcasts = (0..2_000).map(|n| (10_000 + 20 * n, Fault::Broadcast(n as usize % peers)));
    let vote_requests = (0..20).map(|n| (AT + 1 + 1_000 * n, Fault::Trigger(Trigger::VoteRequests(vec![0]))));
    let mut faults: Vec<(u64, Fault)> = broadcasts.chain(vote_requests).collect();
    faults.sort_by_key(|(at, _)| *at);
    let (_, connections) = cost(&swarm(peers), &faults, None);
    let (_, without) = cost(&swarm(peers), &faults, Some(InjectedBug::RecentTrafficIgnored));
    assert!(5 * without > 6 * connections, "{without} connections against {connections}");
}

/// Two thirds of the peers lose power, and ten others send their neighbours vote requests about every member.
#[test]
fn vote_request_flood_respects_connection_budget() {
    let peers = 180;
    let mut faults: Vec<(u64, Fault)> =
        (60..peers).map(|peer| (AT, Fault::PowerOff(Host::Peer(peer)))).collect();
    faults.push((AT + 100, Fault::Trigger(Trigger::VoteRequests((0..10).collect()))));
    let found = |bug| {
        let plan = Plan { injected_bug: bug, ..Plan::new(0, swarm(peers), faults.clone()) };
        run(&plan, Some("limits")).err().map(|violation| violation.invariant)
    };
    assert_eq!(found(None), None);
    assert_eq!(found(Some(InjectedBug::NoProbeBudgets)), Some("limits"));
}

/// The `completeness` invariant checks that all powered-off peers are removed.
#[test]
fn mass_power_loss_removes_only_dead_peers() {
    let peers = 90;
    let faults = (30..peers).map(|peer| (AT, Fault::PowerOff(Host::Peer(peer)))).collect();
    let ran = run(&Plan::new(0, swarm(peers), faults), None).unwrap();
    assert_eq!(ran.marks.get("rejoins"), 0);
}

/// Returns the number of peers that were removed in `runs` runs with 40 peers. A quarter of the peers flood
/// their neighbours with vote requests, faster than those can read.
fn removed_under_flood(runs: u64) -> u64 {
    let prices =
        CpuModel { step: Duration::from_micros(100), machines: 1, cores: 1, log_waits: false, outbox: 16 };
    let swarm = Swarm { cpu_model: Some(prices), ..swarm(40) };
    let faults = vec![(AT, Fault::Trigger(Trigger::VoteRequests((0..10).collect())))];
    let mut marks = Marks::default();
    for number in 0..runs {
        marks.merge(&run(&Plan::new(number, swarm.clone(), faults.clone()), None).unwrap().marks);
    }
    assert!(marks.get("connections_cut_off") > 0);
    marks.get("rejoins")
}

/// In these runs, 11 of 1,200 peers were so starved that they were removed and rejoined.
#[test]
fn slow_reader_is_disconnected_but_rarely_removed() {
    let removed = removed_under_flood(30);
    assert!(removed <= 18, "{removed} of 1,200 were removed");
}

/// A third of the peers repeatedly pause for longer than the failure timeout, and rejoin if they are removed. Three
/// peers lose power meanwhile, and `completeness` checks that they are still removed.
#[test]
fn rejoins_slow_down_removals() {
    let peers = 90;
    let mut faults: Vec<(u64, Fault)> =
        (0..3).map(|peer| (AT + 10_000, Fault::PowerOff(Host::Peer(peer)))).collect();
    for round in 0..7 {
        let starved = (0..30).map(|peer| Host::Peer((3 * peer + round) % peers));
        faults.extend(starved.map(|host| (AT + 4_500 * round as u64, Fault::Pause(host, 3_800 * MS))));
    }
    faults.sort_by_key(|(at, _)| *at);
    let rejoins = |bug, invariant| {
        let plans = (0..RUNS).map(|number| Plan::new(number, swarm(peers), faults.clone()));
        let runs = plans.map(|plan| run(&Plan { injected_bug: bug, ..plan }, invariant));
        runs.map(|run| run.unwrap().marks.get("rejoins")).sum::<u64>()
    };
    let with = rejoins(None, None);
    let without = rejoins(Some(InjectedBug::NoRemovalSlowdown), Some("no_unilateral_death"));
    assert!(2 * without > 3 * with, "{without} rejoins against {with}");
}

/// For 7 s the seeds reach only each other. Absent members may be alive, so the seeds remove at most three of the 60
/// per failure timeout.
#[test]
fn isolated_seeds_remove_few_members() {
    let gone = [(AT, Fault::Trigger(Trigger::IsolateSeeds(7_000 * MS)))];
    let marks = run(&Plan::new(1, swarm(60), gone.to_vec()), None).unwrap().marks;
    let removed = marks.get("rejoins");
    assert!((1..=12).contains(&removed), "{removed} of 60 are removed");
}
