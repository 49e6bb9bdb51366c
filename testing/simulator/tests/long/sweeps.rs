//! Batches of random runs. They check that all invariants hold, that every injected bug is detected, and that all
//! coverage marks are reached. `cargo sim` runs more of them with fresh RNG seeds.

use std::time::Duration;

use coterie_simulator::check::marks::{MARKS, Marks};
use coterie_simulator::check::report::Violation;
use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;
use coterie_simulator::shrink::shrink;

/// The number of runs within which an injected bug must be detected.
const FOUND_WITHIN: u64 = 300;

/// Executes `count` random runs from RNG seed `from` on. On a violation, panics with the command that reproduces it.
fn run_all(from: u64, count: u64) -> Marks {
    let mut marks = Marks::default();
    for number in from..from + count {
        match run(&Plan::generate(number), None) {
            Ok(report) => marks.merge(&report.marks),
            Err(violation) => panic!("{violation}; to reproduce: cargo sim --runs 1 --from {number}"),
        }
    }
    marks
}

// The 400 runs are split into four tests so that they run in parallel.

#[test]
fn runs_0_to_99_pass() {
    run_all(0, 100);
}

#[test]
fn runs_100_to_199_pass() {
    run_all(100, 100);
}

#[test]
fn runs_200_to_299_pass() {
    run_all(200, 100);
}

#[test]
fn runs_from_300_pass_and_reach_all_marks() {
    let mut marks = run_all(300, 100);
    for number in 400..700 {
        if marks.missing(&MARKS).is_empty() {
            break;
        }
        marks.merge(&run_all(number, 1));
    }
    assert_eq!(marks.missing(&MARKS), Vec::<&str>::new(), "marks that no run has reached");
}

#[test]
fn rng_seed_determines_whole_runs() {
    for number in 0..10 {
        let report = || run(&Plan::generate(number), None).unwrap();
        assert_eq!(report(), report(), "in run {number}");
    }
}

#[test]
fn run_with_300_peers_passes() {
    let result = run(&Plan::large(1, 300), None);
    assert!(result.is_ok(), "{}", result.unwrap_err());
}

/// A timeout that is shorter than the interval it waits for shows at once in a run without faults, but only in one of
/// thousands with faults. For example, leaders once suspected every member with a lease between any two of its pings.
#[test]
fn random_knobs_alone_cause_no_suspicion() {
    for number in 0..300 {
        let lease = Duration::from_secs(number % 2);
        let swarm =
            Swarm { chaos: Duration::from_secs(10), has_random_knobs: true, lease, ..Swarm::calm(3, 4) };
        let marks = run(&Plan::new(number, swarm, Vec::new()), None).unwrap().marks;
        assert_eq!((marks.suspicions(), marks.get("ballots_rejected")), (0, 0), "in run {number}");
    }
}

/// Returns the first plan in which `invariant` detects the injected bug, and the violation. A panic of the simulator,
/// which the bug can also cause, does not count.
///
/// In every fourth run peers only join, leave, broadcast and change tags, because some invariants apply only without
/// faults.
fn first_violation(bug: InjectedBug, invariant: &str) -> Option<(Plan, Violation)> {
    let is_peaceful = |fault: &Fault| {
        matches!(
            fault,
            Fault::Start(Host::Peer(_)) | Fault::Leave(_) | Fault::Broadcast(_) | Fault::SetTags(_)
        )
    };
    // Exclusiveness is checked only with candidates, so other runs do not count.
    let applies = |number: &u64| {
        let is_candidate: fn(&Fault) -> bool = match invariant {
            "leaders_exclusive" => |fault| matches!(fault, Fault::Campaign(..)),
            "shards_exclusive" => |fault| matches!(fault, Fault::JoinGroup(..)),
            _ => return true,
        };
        Plan::generate(*number).faults.iter().any(|(_, fault)| is_candidate(fault))
    };
    (0..).filter(applies).take(FOUND_WITHIN as usize).find_map(|number| {
        let mut plan = Plan::generate(number);
        if number % 4 == 3 {
            plan.faults.retain(|(_, fault)| is_peaceful(fault));
        }
        plan.injected_bug = Some(bug);
        let violation = run(&plan, Some(invariant)).err().filter(|found| found.invariant == invariant)?;
        Some((plan, violation))
    })
}

/// Each injected bug must violate the invariant that is meant to detect it, because one that cannot fail proves nothing.
#[test]
fn every_injected_bug_is_detected() {
    let mut missed = Vec::new();
    for (bug, invariant) in InjectedBug::ALL {
        if first_violation(bug, invariant).is_none() {
            missed.push((bug, invariant));
        }
    }
    assert_eq!(missed, [], "these injected bugs were not detected");
}

#[test]
fn shrunk_run_violates_same_invariant() {
    let (plan, violation) = first_violation(InjectedBug::PushLeavesOneOut, "agreement").unwrap();
    let (restriction, smaller) = shrink(&plan, &violation);
    let shrunk = plan.restricted(&restriction);
    assert_eq!(smaller.invariant, "agreement");
    assert!(shrunk.faults.len() <= plan.faults.len() && shrunk.swarm.peers <= plan.swarm.peers);
    assert_eq!(run(&shrunk, None).unwrap_err(), smaller, "the shrunk plan should reproduce the violation");
}
