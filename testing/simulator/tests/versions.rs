//! Rolling upgrades, rollbacks and the raising of the cluster version, each under all invariants.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coterie_common::{Instant, MemberId, Version};
use coterie_simulator::check::checker::Checker;
use coterie_simulator::check::invariant::Invariant;
use coterie_simulator::check::marks::Marks;
use coterie_simulator::check::observed::Observed;
use coterie_simulator::check::processes::Processes;
use coterie_simulator::check::truth::Truth;
use coterie_simulator::invariants;
use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;
use coterie_simulator::sim::Simulation;
use coterie_simulator::sink::Sink;

const OLD: Version = Version::OLDEST;
const NEW: Version = Version::LATEST;
const SEEDS: usize = 3;
const PEERS: usize = 4;

/// The time of the first fault in milliseconds. By then all peers have joined and hold any leases.
const AT: u64 = 4_000;

/// The time for which a restarted seed is down, in milliseconds.
const DOWNTIME: u64 = 200;

/// The time between the restarts of two seeds, in milliseconds.
const APART: u64 = 2_000;

/// The time in milliseconds by which a rolling restart that began at [`AT`] has ended.
const ROLLED: u64 = AT + APART * SEEDS as u64;

type Faults = Vec<(u64, Fault)>;

/// Returns a plan in which these seeds and half of the peers start with the old program.
fn plan(old_seeds: &[usize], faults: Faults) -> Plan {
    let old = old_seeds.iter().copied().map(Host::Seed).chain((0..PEERS / 2).map(Host::Peer));
    let last = faults.iter().map(|(at, _)| *at).max().unwrap_or(0);
    let swarm = Swarm {
        chaos: Duration::from_millis(last + 4_000),
        start_within: Duration::from_millis(500),
        old_programs: old.map(|host| (host, OLD)).collect(),
        ..Swarm::calm(SEEDS, PEERS)
    };
    Plan::new(0, swarm, faults)
}

fn restart(at: u64, seed: usize, version: Version) -> Faults {
    vec![(at, Fault::Install(Host::Seed(seed), version)), (at + DOWNTIME, Fault::Start(Host::Seed(seed)))]
}

fn rolling_restart(at: u64, version: Version) -> Faults {
    (0..SEEDS).flat_map(|seed| restart(at + APART * seed as u64, seed, version)).collect()
}

fn upgrade(at: u64) -> Faults {
    vec![(at, Fault::Upgrade(0, NEW))]
}

fn rolling_upgrade() -> Plan {
    plan(&[0, 1, 2], [rolling_restart(AT, NEW), upgrade(ROLLED)].concat())
}

/// What a run did to the cluster.
#[derive(Debug, Default)]
struct Outcome {
    /// The successive versions of the cluster.
    versions: Vec<Version>,
    /// The number of changes to the member list.
    changes: usize,
    /// The number of seeds that ran at the last check.
    seeds: usize,
    /// The end of each member's lease.
    active_until: BTreeMap<MemberId, Instant>,
    /// The number of times that a member's lease ended.
    deactivations: usize,
    marks: Marks,
}

/// Records the outcome of a run.
struct Recorder(Rc<RefCell<Outcome>>);

impl Invariant for Recorder {
    fn name(&self) -> &'static str {
        "recorder"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        let mut outcome = self.0.borrow_mut();
        match observed {
            Observed::Committed { outcome: Some(applied), .. } => {
                outcome.changes += applied.changes.len();
                outcome.versions.push(truth.registry().version());
                outcome.versions.dedup();
            }
            Observed::Active { member, until } => {
                let before = outcome.active_until.insert(*member, *until);
                let has_ended = *until <= now || before.is_some_and(|before| before < now);
                outcome.deactivations += usize::from(has_ended && now.as_nanos() >= AT * 1_000_000);
            }
            _ => {}
        }
        Ok(())
    }

    fn check_state(&mut self, _now: Instant, processes: &Processes<'_>, _: &Truth) -> Result<(), String> {
        self.0.borrow_mut().seeds = processes.seeds.len();
        Ok(())
    }
}

/// Runs a plan under all invariants. Asserts that each peer joined once and stayed, and that all seeds run at the end.
fn run_without_removal(plan: Plan) -> Outcome {
    let outcome = Rc::new(RefCell::default());
    let mut invariants = invariants::all();
    invariants.push(Box::new(Recorder(Rc::clone(&outcome))));
    let report = Simulation::new(plan, Checker::new(invariants), Sink::discard()).run().unwrap();
    let outcome = Outcome { marks: report.marks, ..outcome.take() };
    assert_eq!((outcome.changes, outcome.seeds), (PEERS, SEEDS), "{outcome:?}");
    outcome
}

#[test]
fn new_cluster_starts_at_highest_shared_version() {
    assert_eq!(run_without_removal(plan(&[1], Vec::new())).versions, [OLD]);
    let outcome = run_without_removal(plan(&[], Vec::new()));
    assert_eq!(outcome.versions, [NEW]);
    assert!(outcome.marks.get("old_members_admitted") > 0);
}

#[test]
fn rolling_upgrade_keeps_old_members() {
    assert_eq!(run_without_removal(rolling_upgrade()).versions, [OLD, NEW]);
}

#[test]
fn seeds_can_be_rolled_back_before_the_upgrade() {
    let faults = [rolling_restart(AT, NEW), rolling_restart(ROLLED, OLD)].concat();
    let outcome = run_without_removal(plan(&[0, 1, 2], faults));
    assert_eq!(outcome.versions, [OLD]);
    assert_eq!(outcome.marks.get("programs_rolled_back"), SEEDS as u64);
    assert_eq!(outcome.marks.get("outdated_seeds_upgraded"), 0);
}

#[test]
fn old_or_unreachable_seed_blocks_the_upgrade() {
    let stopped = [vec![(AT, Fault::Install(Host::Seed(2), NEW))], upgrade(AT + 500)].concat();
    for faults in [upgrade(AT), stopped] {
        let outcome = run_without_removal(plan(&[2], faults));
        assert_eq!(outcome.versions, [OLD]);
        assert_eq!(outcome.marks.get("upgrades_refused"), 1);
    }
}

#[test]
fn rollback_after_the_upgrade_is_refused() {
    let faults = [restart(AT, 2, NEW), upgrade(AT + APART), restart(AT + 2 * APART, 2, OLD)].concat();
    let outcome = run_without_removal(plan(&[2], faults));
    assert_eq!(outcome.versions, [OLD, NEW]);
    assert_eq!((outcome.marks.get("stores_refused"), outcome.marks.get("outdated_seeds_upgraded")), (1, 1));
}

/// A seed loses power just before the request, so the leader still relies on its last statement. Its store does not
/// have the upgrade, so the old program starts, and the other seeds reject it.
#[test]
fn seed_rolled_back_during_the_upgrade_is_rejected() {
    let mut rejected = 0;
    // The upgrade is lost if this seed is the leader.
    for seed in 0..SEEDS {
        let at = AT + APART;
        let race = vec![(at, Fault::PowerOff(Host::Seed(seed))), (at + 1, Fault::Upgrade(0, NEW))];
        let faults = [restart(AT, 2, NEW), race, restart(at + 2, seed, OLD)].concat();
        let Outcome { versions, marks, .. } = run_without_removal(plan(&[2], faults));
        assert_eq!(marks.get("outdated_seeds_upgraded"), u64::from(versions == [OLD, NEW]));
        rejected += marks.get("outdated_seeds_rejected");
    }
    assert!(rejected > 0);
}

/// Both followers lose power just before the request, and return with the old program, one after the other. The first
/// one acknowledges the upgrade, and stops if it learns of the commit before the leader disconnects it.
#[test]
fn seed_rolled_back_during_the_upgrade_stops_at_its_entry() {
    let at = AT + APART;
    let stops = |rng_seed: u64| {
        // The test does not know which seed leads, so it tries each.
        let leader = rng_seed as usize % SEEDS;
        let mut faults = [restart(AT, 2, NEW), vec![(at + 1, Fault::Upgrade(leader, NEW))]].concat();
        for (seed, back) in (0..SEEDS).filter(|seed| *seed != leader).zip([at + 2, at + APART]) {
            faults.push((at, Fault::PowerOff(Host::Seed(seed))));
            faults.extend(restart(back, seed, OLD));
        }
        let Outcome { versions, marks, .. } = run_without_removal(Plan { rng_seed, ..plan(&[2], faults) });
        assert_eq!(marks.get("outdated_seeds_upgraded"), if versions == [OLD, NEW] { 2 } else { 0 });
        marks.get("outdated_seeds_stopped") > 0
    };
    assert!((0..60).any(stops));
}

/// A hasty operator stops each seed as soon as the previous one has started, before that one grants leases again.
#[test]
fn rolling_restart_deactivates_no_member() {
    let deactivations = |version, apart: u64| {
        let faults = (0..SEEDS).flat_map(|seed| restart(AT + apart * seed as u64, seed, version));
        let mut plan = plan(&[], faults.collect());
        plan.swarm.lease = Duration::from_secs(3);
        let hosts = (0..SEEDS).map(Host::Seed).chain((0..PEERS).map(Host::Peer));
        plan.swarm.old_programs = hosts.map(|host| (host, version)).collect();
        let outcome = run_without_removal(plan);
        assert_eq!(outcome.active_until.len(), PEERS);
        outcome.deactivations
    };
    for version in [OLD, NEW] {
        for apart in [APART, DOWNTIME] {
            assert_eq!(deactivations(version, apart), 0, "at version {version}, {apart} ms apart");
        }
    }
}

/// The kills fall before, between and after the election, the upgrade and large views.
#[test]
fn outdated_log_is_raised_whenever_all_seeds_are_killed() {
    for at in (0..1_500).step_by(25) {
        let starts = (0..SEEDS).map(|seed| (at + DOWNTIME, Fault::Start(Host::Seed(seed))));
        let mut plan = plan(&[], [(at, Fault::KillAllSeeds)].into_iter().chain(starts).collect());
        plan.swarm.has_outdated_log = true;
        assert_eq!(run_without_removal(plan).versions.last(), Some(&OLD), "killed at {at} ms");
    }
}

#[test]
fn injected_version_bugs_are_detected() {
    let mut long = rolling_upgrade();
    long.swarm.chaos += Duration::from_secs(30);
    // Seed 2 stays old. Its restart ensures that it does not lead, because it would not know the request.
    let restarts = [restart(AT, 0, NEW), restart(AT + APART, 1, NEW), restart(AT + 2 * APART, 2, OLD)];
    let blocked = plan(&[0, 1, 2], [restarts.concat(), upgrade(ROLLED)].concat());
    for (bug, invariant, plan) in [
        (InjectedBug::SeedsAssumeLatestVersion, "upgrades", blocked),
        (InjectedBug::SeedVersionsIgnored, "bootstrap_version", plan(&[], Vec::new())),
        (InjectedBug::UpgradeSkipped, "cluster_version", rolling_upgrade()),
        (InjectedBug::PeersStateOneVersion, "old_members", rolling_upgrade()),
        (InjectedBug::OldPeersNotUnderstood, "old_members", long),
    ] {
        let result = run(&Plan { injected_bug: Some(bug), ..plan }, Some(invariant));
        assert_eq!(result.err().map(|violation| violation.invariant), Some(invariant), "{bug}");
    }
}
