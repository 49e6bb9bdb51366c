//! One node sends arbitrary well-formed messages. No node may panic.

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::run::run;

/// The number of runs per test.
const RUNS: u64 = 60;

fn assert_no_panic_when_garbled(host: Host) {
    let panics = (0..RUNS).filter_map(|number| {
        let plan = Plan { garbled: Some(host), ..Plan::generate(number) };
        // Disable all invariants, because a corrupt seed can mislead nodes into violating them.
        let violation = run(&plan, Some("none of them")).err()?;
        (violation.invariant == "panic").then(|| format!("run {number}: {}", violation.message))
    });
    let panics: Vec<String> = panics.collect();
    assert!(panics.is_empty(), "{}", panics.join("\n"));
}

#[test]
fn garbled_peer_messages_cause_no_panic() {
    assert_no_panic_when_garbled(Host::Peer(0));
}

#[test]
fn garbled_seed_messages_cause_no_panic() {
    assert_no_panic_when_garbled(Host::Seed(0));
}
