//! Each mechanism that limits the cost of suspicions has a scenario here. Disabling the mechanism raises the cost,
//! usually several times over, or gets live members suspected.

use std::time::Duration;

use coterie_simulator::check::marks::Marks;
use coterie_simulator::model::host::Host;
use coterie_simulator::model::machine::Prices;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::planted_bug::PlantedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::plan::trigger::Trigger;
use coterie_simulator::run::run;

/// The number of runs per scenario.
const WORLDS: u64 = 3;

const MS: Duration = Duration::from_millis(1);

/// The time of the faults in milliseconds. By then the cluster is idle.
const AT: u64 = 15_000;

fn swarm(peers: usize) -> Swarm {
    Swarm { chaos: Duration::from_secs(50), ..Swarm::calm(3, peers) }
}

/// Returns the number of suspicions and of probe connections in `RUNS` runs. Checks only `no_unilateral_death`, because
/// a disabled mechanism may violate other invariants.
fn cost(swarm: &Swarm, faults: &[(u64, Fault)], bug: Option<PlantedBug>) -> (u64, u64) {
    cost_in(WORLDS, swarm, faults, bug)
}

fn cost_in(worlds: u64, swarm: &Swarm, faults: &[(u64, Fault)], bug: Option<PlantedBug>) -> (u64, u64) {
    let mut marks = Marks::default();
    for number in 0..worlds {
        let mut plan = Plan::of(number, swarm.clone(), faults.to_vec());
        plan.planted_bug = bug;
        marks.merge(&run(&plan, Some("no_unilateral_death")).unwrap().marks);
    }
    let causes = ["connection_lost", "pings_missed", "connect_refused", "deaf"];
    let suspicions = causes.iter().map(|cause| marks.get(&format!("cause_{cause}"))).sum();
    (suspicions, marks.get("connections_of_probes"))
}

/// Returns a scenario in which all nodes share two single-core machines. The CPUs are slowed down for 8 s, and one host
/// loses power meanwhile.
fn starved() -> (Swarm, Vec<(u64, Fault)>) {
    let prices =
        Prices { step: Duration::from_micros(100), machines: 2, cores: 1, log_waits: false, outbox: 16_384 };
    let swarm = Swarm { prices: Some(prices), ..swarm(60) };
    let steal = Fault::Trigger(Trigger::Steal(30, 8_000 * MS));
    (swarm, vec![(AT, steal), (AT + 2_000, Fault::Darken(Host::Peer(3)))])
}

#[test]
fn who_reads_late_what_came_in_time_suspects_nobody_for_that() {
    let (swarm, faults) = starved();
    let (suspicions, connections) = cost(&swarm, &faults, None);
    let (without, connections_without) = cost(&swarm, &faults, Some(PlantedBug::LateIsNotLate));
    assert!(without > 10 * suspicions, "{without} suspicions against {suspicions}");
    assert!(connections_without > 4 * connections, "{connections_without} against {connections}");
}

#[test]
fn who_finds_itself_unwell_suspects_fewer() {
    let (swarm, faults) = starved();
    // The effect is about 1.5 times, which the dozen suspicions of three runs cannot show reliably.
    let (suspicions, _) = cost_in(4 * WORLDS, &swarm, &faults, None);
    let (without, _) = cost_in(4 * WORLDS, &swarm, &faults, Some(PlantedBug::NobodyDoubtsItself));
    assert!(2 * without > 3 * suspicions, "{without} suspicions against {suspicions}");
}

#[test]
fn time_outs_that_learn_bear_losses() {
    let faults = [(AT, Fault::Lose(20))];
    let (suspicions, connections) = cost(&swarm(40), &faults, None);
    let (without, connections_without) = cost(&swarm(40), &faults, Some(PlantedBug::NothingIsLearnt));
    assert!(without > 3 * suspicions, "{without} suspicions against {suspicions}");
    assert!(connections_without > 2 * connections, "{connections_without} against {connections}");
}

/// A third of the pairs of peers are cut off from each other for good. The seeds reach all peers.
#[test]
fn who_was_found_alive_is_left_alone_for_a_while() {
    let peers = 40;
    let pairs = (0..peers).flat_map(|a| (0..peers).map(move |b| (a, b))).filter(|(a, b)| a != b);
    let cut = |(a, b)| (AT, Fault::Cut(Host::Peer(a), Host::Peer(b)));
    let faults: Vec<(u64, Fault)> = pairs.filter(|(a, b)| (a + b) % 3 == 0).map(cut).collect();
    let (suspicions, connections) = cost(&swarm(peers), &faults, None);
    let (without, connections_without) =
        cost(&swarm(peers), &faults, Some(PlantedBug::AcquittalsAreForgotten));
    assert!(2 * without > 3 * suspicions, "{without} suspicions against {suspicions}");
    assert!(2 * connections_without > 3 * connections, "{connections_without} against {connections}");
}

/// Twelve peers at a time receive nothing for longer than the failure timeout, and then recover.
#[test]
fn who_hears_nobody_doubts_itself_before_the_others() {
    let peers = 40;
    let mut faults = Vec::new();
    for round in 0..6 {
        let at = AT + 4_000 * round as u64;
        for host in (0..12).map(|peer| Host::Peer((peer + 5 * round) % peers)) {
            faults.extend([(at, Fault::Deafen(host)), (at + 1_300, Fault::Undeafen(host))]);
        }
    }
    faults.sort_by_key(|(at, _)| *at);
    let (suspicions, connections) = cost(&swarm(peers), &faults, None);
    let (without, connections_without) = cost(&swarm(peers), &faults, Some(PlantedBug::SilenceIsTheOthers));
    assert!(without > 2 * suspicions, "{without} suspicions against {suspicions}");
    assert!(connections_without > 2 * connections, "{connections_without} against {connections}");
}

/// Once a second, one peer sends vote requests about all members, while broadcasts keep all links busy.
#[test]
fn who_was_heard_just_now_is_not_probed() {
    let peers = 14;
    let words = (0..2_000).map(|n| (10_000 + 20 * n, Fault::Say(n as usize % peers)));
    let questions = (0..20).map(|n| (AT + 1 + 1_000 * n, Fault::Trigger(Trigger::Questions(vec![0]))));
    let mut faults: Vec<(u64, Fault)> = words.chain(questions).collect();
    faults.sort_by_key(|(at, _)| *at);
    let (_, connections) = cost(&swarm(peers), &faults, None);
    let (_, without) = cost(&swarm(peers), &faults, Some(PlantedBug::NothingIsHeldAsEvidence));
    assert!(5 * without > 6 * connections, "{without} connections against {connections}");
}

/// Two thirds of the peers lose power, and ten others send their neighbours vote requests about every member.
#[test]
fn no_crowd_of_questions_makes_a_peer_open_more_than_it_may() {
    let peers = 180;
    let mut faults: Vec<(u64, Fault)> =
        (60..peers).map(|peer| (AT, Fault::Darken(Host::Peer(peer)))).collect();
    faults.push((AT + 100, Fault::Trigger(Trigger::Questions((0..10).collect()))));
    let found = |bug| {
        let plan = Plan { planted_bug: bug, ..Plan::of(0, swarm(peers), faults.clone()) };
        run(&plan, Some("limits")).err().map(|violation| violation.invariant)
    };
    assert_eq!(found(None), None);
    assert_eq!(found(Some(PlantedBug::BudgetsAreEndless)), Some("limits"));
}

/// The `completeness` invariant checks that all powered-off peers are removed.
#[test]
fn a_crowd_that_goes_dark_is_removed_and_nobody_else() {
    let peers = 90;
    let faults = (30..peers).map(|peer| (AT, Fault::Darken(Host::Peer(peer)))).collect();
    let ran = run(&Plan::of(0, swarm(peers), faults), None).unwrap();
    assert_eq!(ran.marks.get("rejoins"), 0);
}

/// A quarter of the peers flood their neighbours with vote requests, faster than those can read. In 30 such runs, 5 of
/// 1,200 peers were so starved that they were removed and rejoined.
#[test]
fn who_does_not_read_is_cut_off_and_hardly_ever_removed() {
    let prices =
        Prices { step: Duration::from_micros(100), machines: 1, cores: 1, log_waits: false, outbox: 16 };
    let swarm = Swarm { prices: Some(prices), ..swarm(40) };
    let faults = vec![(AT, Fault::Trigger(Trigger::Questions((0..10).collect())))];
    let mut marks = Marks::default();
    for number in 0..2 * WORLDS {
        marks.merge(&run(&Plan::of(number, swarm.clone(), faults.clone()), None).unwrap().marks);
    }
    assert!(marks.get("connections_cut_off") > 0);
    assert!(marks.get("rejoins") <= 2, "{} of 240 were removed", marks.get("rejoins"));
}

/// A third of the peers repeatedly pause for longer than the failure timeout, and rejoin if they are removed. Three
/// peers lose power meanwhile, and `completeness` checks that they are still removed.
#[test]
fn while_the_removed_come_back_fewer_are_removed() {
    let peers = 90;
    let mut faults: Vec<(u64, Fault)> =
        (0..3).map(|peer| (AT + 10_000, Fault::Darken(Host::Peer(peer)))).collect();
    for round in 0..7 {
        let starved = (0..30).map(|peer| Host::Peer((3 * peer + round) % peers));
        faults.extend(starved.map(|host| (AT + 4_500 * round as u64, Fault::Pause(host, 3_800 * MS))));
    }
    faults.sort_by_key(|(at, _)| *at);
    let come_back = |bug, invariant| {
        let plans = (0..WORLDS).map(|number| Plan::of(number, swarm(peers), faults.clone()));
        let runs = plans.map(|plan| run(&Plan { planted_bug: bug, ..plan }, invariant));
        runs.map(|run| run.unwrap().marks.get("rejoins")).sum::<u64>()
    };
    let with = come_back(None, None);
    let without = come_back(Some(PlantedBug::ReturnsTeachNothing), Some("no_unilateral_death"));
    assert!(2 * without > 3 * with, "{without} rejoins against {with}");
}

/// For 7 s the seeds reach only each other. Absent members may be alive, so the seeds remove at most three of the 60
/// per failure timeout.
#[test]
fn seeds_without_an_uplink_remove_few_of_those_that_they_do_not_hear() {
    let gone = [(AT, Fault::Trigger(Trigger::UplinkGone(7_000 * MS)))];
    let marks = run(&Plan::of(1, swarm(60), gone.to_vec()), None).unwrap().marks;
    let removed = marks.get("rejoins");
    assert!((1..=12).contains(&removed), "{removed} of 60 are removed");
}
