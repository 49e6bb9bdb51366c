//! One node sends arbitrary well-formed messages. No node may panic.

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::run::run;

/// The number of runs per test.
const WORLDS: u64 = 60;

fn whatever_is_said_by(host: Host) {
    let ends = (0..WORLDS).filter_map(|number| {
        let plan = Plan { garbled: Some(host), ..Plan::draw(number) };
        // Disable all invariants, because a corrupt seed can mislead nodes into violating them.
        let violation = run(&plan, Some("none of them")).err()?;
        (violation.invariant == "panic").then(|| format!("run {number}: {}", violation.what))
    });
    let ends: Vec<String> = ends.collect();
    assert!(ends.is_empty(), "{}", ends.join("\n"));
}

#[test]
fn nothing_that_a_peer_says_ends_a_node() {
    whatever_is_said_by(Host::Peer(0));
}

#[test]
fn nothing_that_a_seed_says_ends_a_node() {
    whatever_is_said_by(Host::Seed(0));
}
