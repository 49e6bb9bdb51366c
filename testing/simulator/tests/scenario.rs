//! What the scenarios of elections and shard groups share.

use std::time::Duration;

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::run::run;

pub(crate) const LEASE: Duration = Duration::from_secs(1);
pub(crate) const SEEDS: usize = 3;

/// Asserts that `invariant` finds `bug` and that its message contains `message`.
pub(crate) fn assert_found(plan: &Plan, bug: InjectedBug, invariant: &str, message: &str) {
    let violation = run(&Plan { injected_bug: Some(bug), ..plan.clone() }, Some(invariant)).unwrap_err();
    assert!(violation.invariant == invariant && violation.message.contains(message), "{violation}");
}

pub(crate) fn cut_off(peer: usize) -> Fault {
    Fault::Partition((0..SEEDS).map(Host::Seed).collect(), vec![Host::Peer(peer)])
}
