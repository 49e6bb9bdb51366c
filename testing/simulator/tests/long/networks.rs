//! Ten minutes on each `--network` profile. No peer dies, so none may be removed.

use std::time::Duration;

use coterie_common::detection::presets::NetworkKind;
use coterie_simulator::check::marks::Marks;
use coterie_simulator::model::latency::Latency;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;

const MS: Duration = Duration::from_millis(1);

/// The time in milliseconds at which packet loss starts. By then all peers have joined.
const AT: u64 = 10_000;

/// Simulates 3 seeds and 30 peers for ten minutes on a network that loses `loss_percent` percent of the packets.
/// Returns the counts of the run's events, such as suspicions and rejoins.
fn run_ten_minutes(network: NetworkKind, latency: Latency, loss_percent: u32) -> Marks {
    let swarm = Swarm { chaos: Duration::from_secs(610), latency, network, ..Swarm::calm(3, 30) };
    run(&Plan::new(0, swarm, vec![(AT, Fault::PacketLoss(loss_percent))]), None).unwrap().marks
}

/// The round-trip time is 130 to 170 ms.
#[test]
fn lossy_wan_causes_no_suspicion() {
    let marks = run_ten_minutes(NetworkKind::Wan, Latency::Uniform(65 * MS, 85 * MS), 1);
    assert_eq!((marks.get("rejoins"), marks.suspicions()), (0, 0));
}

#[test]
fn lan_jitter_causes_no_suspicion() {
    let marks = run_ten_minutes(NetworkKind::Lan, Latency::Uniform(MS / 10, 20 * MS), 0);
    assert_eq!((marks.get("rejoins"), marks.suspicions()), (0, 0));
}

/// A TCP retransmission (200 ms) outlasts the LAN timeout, so packet loss causes up to one suspicion per peer in 15 s.
/// Each must end with the suspect found alive.
#[test]
fn lossy_lan_causes_no_removal() {
    let marks = run_ten_minutes(NetworkKind::Lan, Latency::Uniform(MS / 10, MS), 2);
    assert_eq!(marks.get("rejoins"), 0);
    assert!((1..=30 * 600 / 15).contains(&marks.suspicions()), "{} suspicions", marks.suspicions());
}
