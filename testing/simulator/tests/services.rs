//! The services of members, under all invariants. `catalogs` checks every catalog and the final state.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use coterie_common::Version;
use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::{run, run_traced};
use coterie_simulator::sink::Sink;

const HEALTHY: u8 = 0b11;
const UNHEALTHY: u8 = 0b01;
const DRAINING: u8 = 0b1_0011;

/// Returns a plan in which peers 0 and 1 advertise a healthy service after 2 s, and `faults` follow.
fn plan(faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let mut faults: Vec<_> =
        (0..2).map(|peer| (2_000, Fault::Advertise(peer, HEALTHY))).chain(faults).collect();
    faults.sort_by_key(|(at, _)| *at);
    let chaos = Duration::from_millis(faults.last().unwrap().0 + 1_000);
    Plan::new(0, Swarm { chaos, start_within: Duration::from_millis(500), ..Swarm::calm(3, 4) }, faults)
}

/// Runs a plan under all invariants, and returns the number of updates that peer 0 saw committed.
fn commits(plan: &Plan) -> usize {
    let count = Rc::new(RefCell::new(0));
    let seen = Rc::clone(&count);
    let sink = Sink::to(move |line| {
        if let [_, "peer", "0", "SERVICES", ..] = line.split_whitespace().collect::<Vec<_>>()[..] {
            *seen.borrow_mut() += 1;
        }
    });
    run_traced(plan, None, sink).unwrap_or_else(|violation| panic!("{violation}"));
    count.take()
}

#[test]
fn invariant_finds_wrong_and_missing_updates() {
    let plan = plan([(3_000, Fault::Advertise(0, DRAINING)), (3_500, Fault::Kill(Host::Peer(1)))]);
    assert_eq!(commits(&plan), 2);
    for (bug, message) in
        [(InjectedBug::CatalogLeavesOneOut, "but the log has"), (InjectedBug::DrainsDropped, "advertises")]
    {
        let violation = run(&Plan { injected_bug: Some(bug), ..plan.clone() }, Some("catalogs")).unwrap_err();
        assert!(violation.invariant == "catalogs" && violation.message.contains(message), "{violation}");
    }
}

#[test]
fn removed_member_advertises_again_after_rejoin() {
    let pause = Fault::Pause(Host::Peer(0), Duration::from_secs(8));
    assert_eq!(commits(&plan([(3_000, pause), (5_000, Fault::Advertise(1, UNHEALTHY))])), 2);
}

#[test]
fn restored_seeds_get_the_lost_update_again() {
    let restore = Fault::RestoreSeeds(Duration::from_millis(100));
    let plan = plan([(3_000, Fault::BackUpSeeds), (4_000, Fault::Advertise(0, UNHEALTHY)), (5_000, restore)]);
    assert_eq!(commits(&plan), 3);
}

#[test]
fn services_survive_a_new_cluster() {
    assert_eq!(commits(&plan([(3_000, Fault::ForceNewCluster), (9_000, Fault::Advertise(1, DRAINING))])), 1);
}

#[test]
fn old_peer_runs_beside_services() {
    let old = Host::Peer(3);
    let faults =
        [(900, Fault::Install(old, Version::THIRD)), (1_000, Fault::Kill(old)), (1_100, Fault::Start(old))];
    assert_eq!(commits(&plan(faults.into_iter().chain([(3_000, Fault::Advertise(3, HEALTHY))]))), 1);
}
