//! Ten minutes on networks as `--network` names them, on which nobody dies: nobody is removed either.

use std::time::Duration;

use coterie_common::network::NetworkKind;
use coterie_simulator::check::marks::Marks;
use coterie_simulator::model::latency::Latency;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;

const MS: Duration = Duration::from_millis(1);

/// When everybody has joined.
const AT: u64 = 10_000;

/// What was seen in ten minutes of 30 peers, while so many of a hundred packets are lost.
fn ten_minutes(network: NetworkKind, latency: Latency, lost: u32) -> Marks {
    let swarm = Swarm { chaos: Duration::from_secs(610), latency, network, ..Swarm::calm(3, 30) };
    run(&Plan::of(0, swarm, vec![(AT, Fault::Lose(lost))]), None).unwrap().marks
}

/// One way takes half of 150 ms, give or take 20.
#[test]
fn on_another_continent_nobody_is_removed_though_one_packet_in_a_hundred_is_lost() {
    let marks = ten_minutes(NetworkKind::Wan, Latency::Uniform(65 * MS, 85 * MS), 1);
    assert_eq!((marks.get("rejoins"), marks.suspicions()), (0, 0));
}

#[test]
fn in_one_building_nobody_is_suspected_though_packets_take_up_to_twenty_milliseconds() {
    let marks = ten_minutes(NetworkKind::Lan, Latency::Uniform(MS / 10, 20 * MS), 0);
    assert_eq!((marks.get("rejoins"), marks.suspicions()), (0, 0));
}

/// TCP repeats a lost packet after 200 ms, which is longer than silence is borne there. So peers doubt each other, each
/// once in a quarter of a minute at most, and find out.
#[test]
fn in_one_building_nobody_is_removed_though_one_packet_in_fifty_is_lost() {
    let marks = ten_minutes(NetworkKind::Lan, Latency::Uniform(MS / 10, MS), 2);
    assert_eq!(marks.get("rejoins"), 0);
    assert!((1..=30 * 600 / 15).contains(&marks.suspicions()), "{} suspicions", marks.suspicions());
}
