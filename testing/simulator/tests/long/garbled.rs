//! Somebody says anything that can be said, to everybody. No other node may end for it.

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::run::run;

/// Worlds for each of them.
const WORLDS: u64 = 60;

fn whatever_is_said_by(host: Host) {
    let ends = (0..WORLDS).filter_map(|number| {
        let plan = Plan { garbled: Some(host), ..Plan::draw(number) };
        // Whoever believes a seed may be misled by it, and what then comes of the promises is not the question.
        let violation = run(&plan, Some("none of them")).err()?;
        (violation.invariant == "panic").then(|| format!("world {number}: {}", violation.what))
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
