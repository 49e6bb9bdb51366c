//! A member is not removed before its lease has ended. Each test omits one rule and shows that a member is then removed
//! too early. `testing/simulator/tests/leases.rs` covers firewalls, replacing joins and revocations.

use std::time::Duration;

use coterie_simulator::model::host::Host;
use coterie_simulator::model::latency::Latency;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;

const MS: Duration = Duration::from_millis(1);

/// The time of the faults in milliseconds. By then all peers have joined.
const AT: u64 = 6_000;

/// Returns options for 3 seeds and 6 peers whose clock rates differ by up to 4%.
fn swarm(lease: Duration) -> Swarm {
    Swarm { chaos: Duration::from_secs(20), drift_ppm: 20_000, lease, ..Swarm::calm(3, 6) }
}

/// Returns the options of `swarm` with a round-trip time of about 200 ms.
fn far_apart(lease: Duration) -> Swarm {
    Swarm { latency: Latency::Uniform(90 * MS, 110 * MS), ..swarm(lease) }
}

/// Returns the RNG seeds of the runs in which a member was removed during its lease.
fn removed(
    rng_seeds: std::ops::Range<u64>,
    plan: impl Fn(u64) -> Plan,
    bug: Option<InjectedBug>,
) -> Vec<u64> {
    let is_removed = |number: &u64| {
        let ran = run(&Plan { injected_bug: bug, ..plan(*number) }, Some("leases"));
        ran.is_err_and(|violation| violation.message.contains("was removed"))
    };
    rng_seeds.filter(is_removed).collect()
}

fn assert_matters(rng_seeds: std::ops::Range<u64>, plan: impl Fn(u64) -> Plan, bug: InjectedBug) {
    let without = removed(rng_seeds.clone(), &plan, Some(bug));
    println!("{bug}: in runs {without:?} of {rng_seeds:?}");
    let with = removed(rng_seeds.clone(), &plan, None);
    assert!(with.is_empty(), "a member that had a lease was removed in {with:?}");
    assert!(!without.is_empty(), "{bug} is found in none of {rng_seeds:?}");
}

/// Returns a plan in which one host loses power.
fn power_loss(number: u64, lease: Duration) -> Plan {
    Plan::new(number, swarm(lease), vec![(AT, Fault::PowerOff(Host::Peer(0)))])
}

#[test]
fn lease_grant_blocks_death_vote() {
    assert_matters(0..10, |number| power_loss(number, 6_000 * MS), InjectedBug::VotesIgnoreLeases);
}

/// A peer pauses until it is about to be removed. With this round trip, the seeds vote about 3.5 s after it falls silent.
#[test]
fn death_vote_blocks_lease_grant() {
    let paused = |number| {
        let time = (3_200 + 12 * u32::try_from(number).unwrap()) * MS;
        Plan::new(number, far_apart(500 * MS), vec![(AT, Fault::Pause(Host::Peer(0), time))])
    };
    assert_matters(0..60, paused, InjectedBug::GrantsIgnoreVotes);
}

/// A lease counts from the sending of the ping, because the answer can be delayed.
#[test]
fn lease_counts_from_the_request() {
    let slow = |number| {
        let peer = Host::Peer(0);
        // Once the seeds have measured the delay, their longer probes hide the bug.
        let faults =
            vec![(AT, Fault::Slow(peer, 350 * MS)), (AT + 1_000 + 10 * number, Fault::PowerOff(peer))];
        Plan::new(number, swarm(4_000 * MS), faults)
    };
    assert_matters(0..100, slow, InjectedBug::LeaseStartsAtGrant);
}

/// A host loses power, and the seeds that granted it a long lease restart.
#[test]
fn restarted_seed_waits_for_forgotten_grants() {
    let restarted = |number| {
        let mut faults = power_loss(number, 6_000 * MS).faults;
        for seed in (0..3).map(Host::Seed) {
            faults.extend([(AT + 100, Fault::Kill(seed)), (AT + 200, Fault::Start(seed))]);
        }
        faults.sort_by_key(|(at, _)| *at);
        Plan::new(number, swarm(6_000 * MS), faults)
    };
    assert_matters(0..5, restarted, InjectedBug::RestartsIgnoreLeases);
}

/// Two of three seeds are cut off with a peer just as two new seeds become voters. One of the two has the new voters in
/// its log but does not know that they are committed. The other three seeds are a majority of five.
#[test]
fn pending_voter_change_blocks_grants() {
    let partitioned = |number: u64| {
        let leader = usize::try_from(number % 3).unwrap();
        let is_left = |seed: &usize| *seed != leader;
        let left = (0..3).filter(is_left).map(Host::Seed).chain([Host::Peer(0)]).collect();
        let others = [leader, 3, 4].map(Host::Seed).into_iter().chain((1..6).map(Host::Peer)).collect();
        let faults = vec![
            (AT, Fault::AddSeed(3)),
            (AT, Fault::AddSeed(4)),
            (AT + 1_000 + 5 * (number % 20), Fault::Partition(left, others)),
        ];
        Plan::new(number, far_apart(1_000 * MS), faults)
    };
    assert_matters(0..100, partitioned, InjectedBug::GrantsIgnoreVoterChanges);
}
