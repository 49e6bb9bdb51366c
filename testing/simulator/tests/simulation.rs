//! Short simulations: a few random runs, one injected bug, and determinism. `testing/simulator/tests/long` has the long
//! ones.

use std::process::Command;
use std::time::Duration;

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::plan::{Plan, Restriction};
use coterie_simulator::run::run;

#[test]
fn first_runs_keep_every_invariant() {
    for number in 0..3 {
        if let Err(violation) = run(&Plan::generate(number), None) {
            panic!("{violation}; to reproduce: cargo sim --runs 1 --from {number}");
        }
    }
}

/// A host loses power while it holds a lease. The invariant must notice seeds that ignore the lease.
#[test]
fn injected_bug_violates_an_invariant() {
    let swarm = Swarm { chaos: Duration::from_secs(20), lease: Duration::from_secs(6), ..Swarm::calm(3, 6) };
    let plan = Plan::new(0, swarm, vec![(6_000, Fault::PowerOff(Host::Peer(0)))]);
    run(&plan, None).unwrap();
    let with_bug = Plan { injected_bug: Some(InjectedBug::VotesIgnoreLeases), ..plan };
    assert_eq!(run(&with_bug, Some("leases")).unwrap_err().invariant, "leases");
}

/// The same RNG seed gives the same report and digest. Another seed gives another digest. `long/sweeps.rs` repeats whole
/// runs.
#[test]
fn rng_seed_determines_the_run() {
    let start = Restriction { until: Some(16_000), ..Restriction::default() };
    let report = |number| run(&Plan::generate(number).restricted(&start), None).unwrap();
    let first = report(7);
    assert_eq!(first, report(7));
    assert_ne!(first.digest, report(8).digest);
}

/// A printed plan gives the same run as its number.
#[test]
fn printed_plan_repeats_the_run() {
    let simulate = |args: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_simulate")).args(args).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let path = format!("{}/plan-{}.json", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&path, simulate(&["--from", "7", "--until", "6s", "--print-plan"])).unwrap();
    let from_file = simulate(&["--plan", &path, "--digests"]);
    std::fs::remove_file(path).unwrap();
    let generated = simulate(&["--from", "7", "--until", "6s", "--runs", "1", "--digests"]);
    assert!(generated.lines().last().is_some_and(|line| line.starts_with("7 ")), "{generated}");
    assert_eq!(from_file.lines().last(), generated.lines().last());
}
