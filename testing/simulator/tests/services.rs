//! The services of members, under all invariants. `catalogs` checks every catalog and the final state.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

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
const INSTANCES: u8 = 0b1110_0000;
const FAILED_INSTANCE: u8 = 0b0010_0000;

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
    count_events(plan, "SERVICES")
}

fn count_events(plan: &Plan, name: &'static str) -> usize {
    let count = Rc::new(RefCell::new(0));
    let seen = Rc::clone(&count);
    let sink = Sink::to(move |line| {
        if let [_, "peer", "0", event, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
            && event == name
        {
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
fn instances_return_after_rejoin_and_restore_and_survive_a_new_cluster() {
    let (first, second) =
        ((2_500, Fault::Advertise(0, INSTANCES)), (4_000, Fault::Advertise(0, FAILED_INSTANCE)));
    for (faults, expected) in [
        // Without a later fault, the end of fault injection would resume the peer after a second.
        (vec![(5_000, Fault::Pause(Host::Peer(0), Duration::from_secs(8))), (13_000, Fault::Heal)], 3),
        (vec![(3_000, Fault::BackUpSeeds), (5_000, Fault::RestoreSeeds(Duration::from_millis(100)))], 3),
        (vec![(5_000, Fault::ForceNewCluster)], 2),
    ] {
        let plan = plan(faults.into_iter().chain([first.clone(), second.clone()]));
        assert_eq!(count_events(&plan, "INSTANCES"), expected);
    }
}

#[test]
fn draining_peer_commits_its_drain_before_its_instances_when_it_rejoins() {
    let pause = Fault::Pause(Host::Peer(2), Duration::from_secs(8));
    let plan = plan([
        (2_500, Fault::Advertise(2, INSTANCES | DRAINING)),
        (3_000, pause),
        (5_000, Fault::Advertise(1, UNHEALTHY)),
    ]);
    let events = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&events);
    let sink = Sink::to(move |line| {
        if let [_, "peer", "2", event @ ("SERVICES" | "INSTANCES"), ..] =
            line.split_whitespace().collect::<Vec<_>>()[..]
        {
            seen.borrow_mut().push(event.to_owned());
        }
    });
    run_traced(&plan, None, sink).unwrap_or_else(|violation| panic!("{violation}"));
    assert_eq!(events.take(), ["SERVICES", "INSTANCES", "SERVICES", "INSTANCES"]);
}

#[test]
fn invariant_finds_missing_instances() {
    let faults = vec![(2_000, Fault::Advertise(0, INSTANCES))];
    let plan =
        Plan { injected_bug: Some(InjectedBug::CatalogLeavesOneOut), ..Plan::new(0, plan([]).swarm, faults) };
    let violation = run(&plan, Some("catalogs")).unwrap_err();
    assert!(violation.invariant == "catalogs" && violation.message.contains("canary"), "{violation}");
}

/// Peers 1 and 3 read no services. Their batches mix new tags with changes of health, which omit the tags.
#[test]
fn batched_changes_of_tags_and_health_give_the_logs_view() {
    let round = |at| {
        [
            (at, Fault::Advertise(0, UNHEALTHY)),
            (at + 100, Fault::SetTags(0)),
            (at + 200, Fault::Advertise(0, HEALTHY)),
        ]
    };
    let mut plan = plan([4_000, 4_400, 4_800, 9_000].into_iter().flat_map(round));
    (plan.swarm.is_crowded, plan.swarm.peers) = (true, 12);
    assert_eq!(commits(&plan), 9);
}
