//! A member is not removed before its lease has ended. Each test leaves one rule out and shows that a member is then
//! removed too early. `testing/simulator/tests/leases` has the scenarios with firewalls, replacing joins and revocations.

use std::time::Duration;

use coterie_simulator::model::host::Host;
use coterie_simulator::model::latency::Latency;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::planted_bug::PlantedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;

const MS: Duration = Duration::from_millis(1);

/// When everybody has joined, in milliseconds.
const AT: u64 = 6_000;

/// A calm world of 3 seeds and 6 peers, whose clocks are 4 % apart.
fn swarm(lease: Duration) -> Swarm {
    Swarm { chaos: Duration::from_secs(20), drift_ppm: 20_000, lease, ..Swarm::calm(3, 6) }
}

/// The same, between continents: whatever takes a question and an answer takes long.
fn far_apart(lease: Duration) -> Swarm {
    Swarm { latency: Latency::Uniform(90 * MS, 110 * MS), ..swarm(lease) }
}

/// In which of these worlds a member was removed that had a lease.
fn removed(worlds: std::ops::Range<u64>, plan: impl Fn(u64) -> Plan, bug: Option<PlantedBug>) -> Vec<u64> {
    let is_removed = |number: &u64| {
        let ran = run(&Plan { planted_bug: bug, ..plan(*number) }, Some("leases"));
        ran.is_err_and(|violation| violation.what.contains("was removed"))
    };
    worlds.filter(is_removed).collect()
}

fn assert_matters(worlds: std::ops::Range<u64>, plan: impl Fn(u64) -> Plan, clause: PlantedBug) {
    let without = removed(worlds.clone(), &plan, Some(clause));
    println!("{clause}: in worlds {without:?} of {worlds:?}");
    let with = removed(worlds.clone(), &plan, None);
    assert!(with.is_empty(), "a member that had a lease was removed in {with:?}");
    assert!(!without.is_empty(), "{clause} is found in none of {worlds:?}");
}

/// A host loses its power, and nobody is told.
fn dark(number: u64, lease: Duration) -> Plan {
    Plan::of(number, swarm(lease), vec![(AT, Fault::Darken(Host::Peer(0)))])
}

#[test]
fn who_has_promised_does_not_call_silence_death() {
    assert_matters(0..10, |number| dark(number, 6_000 * MS), PlantedBug::PromisesAreBroken);
}

/// It stands still until it is about to be removed.
#[test]
fn who_has_voted_does_not_promise() {
    let paused = |number| {
        let time = (1_000 + 25 * u32::try_from(number).unwrap()) * MS;
        Plan::of(number, far_apart(500 * MS), vec![(AT, Fault::Pause(Host::Peer(0), time))])
    };
    assert_matters(0..60, paused, PlantedBug::VotersPromise);
}

/// A lease counts from when the ping was sent: an answer may take long.
#[test]
fn a_lease_counts_from_the_question() {
    let slow = |number| {
        let peer = Host::Peer(0);
        let faults = vec![(AT, Fault::Slow(peer, 350 * MS)), (AT + 4_000, Fault::Darken(peer))];
        Plan::of(number, swarm(4_000 * MS), faults)
    };
    assert_matters(0..100, slow, PlantedBug::LeasesCountFromTheAnswer);
}

/// A peer is cut off, and the seeds that have promised it a long lease start anew.
#[test]
fn who_may_have_forgotten_a_promise_waits() {
    let restarted = |number| {
        let mut faults = dark(number, 6_000 * MS).faults;
        for seed in (0..3).map(Host::Seed) {
            faults.extend([(AT + 100, Fault::Kill(seed)), (AT + 200, Fault::Start(seed))]);
        }
        faults.sort_by_key(|(at, _)| *at);
        Plan::of(number, swarm(6_000 * MS), faults)
    };
    assert_matters(0..5, restarted, PlantedBug::StartersForget);
}

/// Of three seeds two are cut off with a peer, in the very moment in which two others get votes. One of the two has the
/// new voters in its log, and not the word that this is decided. The three others are a majority of five.
#[test]
fn who_knows_of_new_voters_does_not_let_a_member_count_by_the_former() {
    let parted = |number: u64| {
        let leader = usize::try_from(number % 3).unwrap();
        let is_left = |seed: &usize| *seed != leader;
        let left = (0..3).filter(is_left).map(Host::Seed).chain([Host::Peer(0)]).collect();
        let others = [leader, 3, 4].map(Host::Seed).into_iter().chain((1..6).map(Host::Peer)).collect();
        let faults = vec![
            (AT, Fault::AddSeed(3)),
            (AT, Fault::AddSeed(4)),
            (AT + 1_100 + 5 * (number % 20), Fault::Partition(left, others)),
        ];
        Plan::of(number, far_apart(1_000 * MS), faults)
    };
    assert_matters(0..100, parted, PlantedBug::FormerVotersPromise);
}
