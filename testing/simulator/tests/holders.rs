//! Plain members beside holders of different leases, and the races of a member's first grant.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use coterie_common::Version;
use coterie_simulator::model::host::Host;
use coterie_simulator::model::latency::Latency;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::{run, run_traced};
use coterie_simulator::sink::Sink;

use crate::elections::leaders;
use crate::scenario::{SEEDS, assert_found, cut_off};

const MS: Duration = Duration::from_millis(1);
const SHORT: Duration = Duration::from_millis(500);

/// The time of the first fault in milliseconds. By then both campaigns are committed.
const AT: u64 = 4_000;

/// Peer 0 leads with a short lease, and peer 1 waits with the seeds' lease. The others are plain.
const PLAIN: usize = 2;

/// Returns a plan whose seeds have default settings.
fn plan(faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let mut faults: Vec<_> =
        [(2_000, Fault::Campaign(0, 0)), (2_500, Fault::Campaign(1, 0))].into_iter().chain(faults).collect();
    faults.sort_by_key(|(at, _)| *at);
    let swarm = Swarm {
        chaos: Duration::from_millis(faults.last().unwrap().0 + 12_000),
        start_within: 500 * MS,
        own_leases: [(0, Some(SHORT))].into(),
        has_default_tolerance: true,
        ..Swarm::calm(SEEDS, 5)
    };
    Plan::new(0, swarm, faults)
}

/// Returns the milliseconds from [`AT`] until the first later line with `event`.
fn millis_until(plan: &Plan, event: &'static str) -> f64 {
    let first = Rc::new(Cell::new(None));
    let seen = Rc::clone(&first);
    let sink = Sink::to(move |line| {
        let at = line.split_whitespace().next().and_then(|word| word.parse::<f64>().ok());
        if line.contains(event) && seen.get().is_none() {
            seen.set(at.filter(|at| *at >= AT as f64));
        }
    });
    run_traced(plan, None, sink).unwrap_or_else(|violation| panic!("{violation}"));
    first.get().unwrap() - AT as f64
}

#[test]
fn crashed_plain_member_is_removed_at_once_also_after_a_restart_of_the_seeds() {
    let restarts = (0..SEEDS).flat_map(|seed| {
        let at = 500 + 1_000 * seed as u64;
        [(at, Fault::Kill(Host::Seed(seed))), (at + 100, Fault::Start(Host::Seed(seed)))]
    });
    let time =
        millis_until(&plan(restarts.chain([(AT, Fault::Kill(Host::Peer(PLAIN)))])), " DEAD_CONFIRMED ");
    assert!(time < 100.0, "{time} ms");
}

#[test]
fn work_moves_when_the_holders_own_lease_ends_and_the_member_stays() {
    let plan = plan([(AT, Fault::PowerOff(Host::Peer(0)))]);
    let [moved, marked, removed] =
        [" LEADING ", " MEMBER_UNREACHABLE ", " DEAD_CONFIRMED "].map(|it| millis_until(&plan, it));
    assert!(
        (375.0..520.0).contains(&moved) && marked < 2_000.0 && removed > 8_000.0,
        "{moved} {marked} {removed}"
    );
}

#[test]
fn restarted_seeds_wait_only_for_the_holders_own_lease() {
    let starts = (0..SEEDS).map(|seed| (AT + 10, Fault::Start(Host::Seed(seed))));
    let plan = plan([(AT, Fault::KillAllSeeds), (AT, cut_off(0))].into_iter().chain(starts));
    let moved = millis_until(&plan, " LEADING ");
    assert!((500.0..2_500.0).contains(&moved), "{moved} ms");
}

#[test]
fn members_with_and_without_a_lease_stay_through_the_pause_that_the_seeds_lease_covers() {
    for peer in 0..=PLAIN {
        let plan = plan([(AT, Fault::Pause(Host::Peer(peer), 8_000 * MS)), (AT + 8_000, Fault::Heal)]);
        let (order, marks) = leaders(&plan);
        assert_eq!((order.len(), marks.get("rejoins")), (1 + usize::from(peer == 0), 0), "peer {peer}");
        if peer != 1 {
            assert_found(&plan, InjectedBug::VotesIgnoreTolerance, "pause_tolerance", "may be silent for 8s");
        }
    }
}

#[test]
fn grant_is_no_longer_than_the_record() {
    let plan = plan([(AT, cut_off(0))]);
    assert_eq!(leaders(&plan).0, [0, 1]);
    assert_found(&plan, InjectedBug::GrantsExceedRecord, "leaders_exclusive", "both lead");
}

/// The seeds' grants end during their pause, but the pings for the next ones wait in their sockets.
#[test]
fn resumed_seeds_end_no_work_of_a_member_that_pings() {
    for (pause, spared) in
        [200, 400, 600, 3_000].into_iter().flat_map(|pause| (0..SEEDS).map(move |seed| (pause, seed)))
    {
        let paused = (0..SEEDS).filter(|seed| *seed != spared);
        let (order, marks) =
            leaders(&plan(paused.map(|seed| (AT, Fault::Pause(Host::Seed(seed), pause * MS)))));
        assert_eq!(marks.get("campaigns_ended"), 0, "{pause} ms without seed {spared}");
        assert!(pause > 200 || order == [0], "{order:?}");
    }
}

/// Returns the plans in which `faults` follow a plain member's request at each stage of its first grant.
fn races(faults: &[(u64, Fault)]) -> impl Iterator<Item = Plan> {
    (0..160).step_by(16).map(move |delay| {
        let later = faults.iter().map(|(after, fault)| (AT + delay + after, fault.clone()));
        let mut plan =
            plan([(AT - 500, Fault::BackUpSeeds), (AT, Fault::RequestLease(PLAIN))].into_iter().chain(later));
        plan.swarm.chaos = Duration::from_millis(AT + 7_000);
        (plan.rng_seed, plan.swarm.latency) = (delay, Latency::Uniform(15 * MS, 25 * MS));
        plan
    })
}

#[test]
fn first_grant_races_with_a_death() {
    let kill = [(0, Fault::Kill(Host::Peer(PLAIN)))];
    races(&kill).for_each(|plan| drop(leaders(&plan)));
    let fails = |plan| {
        run(&Plan { injected_bug: Some(InjectedBug::GrantsPrecedeRecord), ..plan }, Some("leases")).is_err()
    };
    assert!(races(&kill).any(fails));
}

#[test]
fn first_grant_races_with_a_restart_a_change_of_voters_a_restore_and_a_recovery() {
    let starts = (0..SEEDS).map(|seed| (10, Fault::Start(Host::Seed(seed))));
    let changes = [
        [(0, Fault::KillAllSeeds)].into_iter().chain(starts).collect(),
        vec![(0, Fault::RemoveSeed(1)), (0, Fault::AddSeed(SEEDS))],
        vec![(0, Fault::RestoreSeeds(100 * MS))],
        vec![(0, Fault::ForceNewCluster)],
    ];
    for mut faults in changes {
        faults.push((100, Fault::Kill(Host::Peer(PLAIN))));
        races(&faults).for_each(|plan| drop(leaders(&plan)));
    }
}

/// The seeds forget their grants of version 8 right after the upgrade.
#[test]
fn members_of_version_8_stay_holders_after_the_upgrade() {
    let seeds = || (0..SEEDS).map(Host::Seed);
    let restart =
        |at| [Fault::KillAllSeeds].into_iter().chain(seeds().map(Fault::Start)).map(move |it| (at, it));
    let installs = seeds().map(|seed| (3_000, Fault::Install(seed, Version::NINTH)));
    let upgrade = [(6_000, Fault::Upgrade(0, Version::NINTH)), (6_100, Fault::Kill(Host::Peer(PLAIN)))];
    let mut plan = plan(installs.chain(restart(3_000)).chain(upgrade).chain(restart(6_100)));
    plan.swarm.lease = 6_000 * MS;
    plan.swarm.old_programs = seeds().chain([Host::Peer(1)]).map(|host| (host, Version::EIGHTH)).collect();
    let (order, marks) = leaders(&plan);
    assert_eq!((order, marks.get("upgrades_committed")), (vec![0], 1));
    assert_found(&plan, InjectedBug::RestartsIgnoreLeases, "leases", "was removed by its death");
}
