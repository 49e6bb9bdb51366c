//! Pause tolerances, and the catalogs of peers that were cut off together, under all invariants.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use coterie_common::detection::lease::covered_pause;
use coterie_common::{Event, Instant};
use coterie_peer::core::{CampaignState, CandidacyEvent};
use coterie_seed::core::entry::Applied;
use coterie_simulator::check::checker::Checker;
use coterie_simulator::check::invariant::Invariant;
use coterie_simulator::check::observed::Observed;
use coterie_simulator::check::truth::Truth;
use coterie_simulator::invariants;
use coterie_simulator::model::host::Host;
use coterie_simulator::model::site::Uplink;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::{Fault, Worker};
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::sim::Simulation;
use coterie_simulator::sink::Sink;

use crate::scenario::{LEASE, SEEDS, assert_found};

const MS: Duration = Duration::from_millis(1);
const PEERS: usize = 6;
const VICTIM: Host = Host::Peer(0);

/// The time of the first fault in milliseconds. The first leader's grace period has ended by then.
const AT: u64 = 15_000;

/// What has happened after [`AT`], in milliseconds since then.
#[derive(Debug, Default)]
struct Record {
    marked: Vec<u64>,
    cleared: Vec<u64>,
    removed: Vec<u64>,
    /// The number of new leaderships and grants of shards.
    moves: usize,
    /// The number of available instances in each catalog that the last peer has served.
    served: Vec<usize>,
    warnings: Vec<String>,
    /// The end of the victim's lease, and the shortest rest of it that a renewal has found.
    lease: Option<(Instant, Duration)>,
}

struct Recorder(Rc<RefCell<Record>>);

impl Invariant for Recorder {
    fn name(&self) -> &'static str {
        "recorder"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, _: &Truth) -> Result<(), String> {
        let mut record = self.0.borrow_mut();
        if let Observed::Warned { by: VICTIM, text } = observed {
            record.warnings.push((*text).to_owned());
        }
        let Some(at) = (now.since(Instant::START).as_millis() as u64).checked_sub(AT) else { return Ok(()) };
        match *observed {
            Observed::Committed { outcome: Some(outcome), .. } => {
                let ended = outcome
                    .changes
                    .iter()
                    .filter(|it| !matches!(it.event, Event::Joined(_) | Event::Updated(_)));
                record.removed.extend(ended.map(|_| at));
                if let Applied::ReachabilityChanged(changes) = &outcome.applied {
                    for change in changes {
                        if change.is_reachable { &mut record.cleared } else { &mut record.marked }.push(at);
                    }
                }
            }
            Observed::CampaignChanged { state: CampaignState::Leading { .. }, .. }
            | Observed::CandidacyChanged { event: CandidacyEvent::Granted { .. }, .. } => record.moves += 1,
            Observed::Active { member, until } if member.address == VICTIM.address() => {
                let rest = record.lease.map_or(Duration::MAX, |(end, least)| least.min(end.since(now)));
                record.lease = Some((until, rest));
            }
            Observed::CatalogServed { peer, catalog } if peer == Host::Peer(PEERS - 1).address() => {
                record.served.push(catalog.available_endpoints("web").len());
            }
            _ => {}
        }
        Ok(())
    }
}

fn record(plan: &Plan) -> Record {
    let record = Rc::new(RefCell::new(Record::default()));
    let mut all = invariants::all();
    all.push(Box::new(Recorder(Rc::clone(&record))));
    Simulation::new(plan.clone(), Checker::new(all), Sink::discard())
        .run()
        .unwrap_or_else(|violation| panic!("{violation}"));
    record.take()
}

/// Returns a plan in which every peer campaigns and works on shards, and all but the last serve `web`. The victim leads.
fn plan(tolerance_seconds: u64, faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let worker = Worker { group: 0, shards: 20, release_delay: 10 * MS, hangs: false };
    let start = |peer| {
        let services = if peer < PEERS - 1 { 0b11 } else { 0 };
        [Fault::Campaign(peer, 0), Fault::JoinGroup(peer, worker), Fault::Advertise(peer, services)]
            .map(|it| (2_000 + 300 * peer as u64, it))
    };
    let faults: Vec<_> =
        (0..PEERS).flat_map(start).chain(faults.into_iter().map(|(at, it)| (AT + at, it))).collect();
    let chaos = Duration::from_millis(faults.iter().map(|(at, _)| *at).max().unwrap() + 15_000);
    let pause_tolerances = (0..PEERS).map(|peer| (peer, Duration::from_secs(tolerance_seconds))).collect();
    Plan::new(
        0,
        Swarm { chaos, start_within: 500 * MS, pause_tolerances, ..Swarm::calm(SEEDS, PEERS) },
        faults,
    )
}

/// Returns the plan of [`plan`] in which the victim has no work, and so no lease.
fn plain(tolerance_seconds: u64, faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let mut plan = plan(tolerance_seconds, faults);
    plan.faults.retain(|(_, fault)| !matches!(fault, Fault::Campaign(0, _) | Fault::JoinGroup(0, _)));
    plan
}

fn seeds() -> impl Iterator<Item = Host> {
    (0..SEEDS).map(Host::Seed)
}

/// Cuts the first `peers` off from all other hosts.
fn cut(peers: usize) -> Fault {
    Fault::Partition(
        (0..peers).map(Host::Peer).collect(),
        seeds().chain((peers..PEERS).map(Host::Peer)).collect(),
    )
}

#[test]
fn pauses_and_cuts_within_the_tolerance_move_no_work() {
    for (rng_seed, (peers, millis)) in (0..).zip([(1, 2_500), (1, 6_000), (2, 4_000), (2, 6_000)]) {
        let pauses =
            (0..peers).map(|peer| (0, Fault::Pause(Host::Peer(peer), Duration::from_millis(millis))));
        for faults in [pauses.collect(), vec![(0, cut(peers)), (millis, Fault::Heal)]] {
            let seen = record(&Plan { rng_seed, ..plan(6, faults) });
            assert_eq!((seen.removed.len(), seen.moves, seen.marked.len()), (0, 0, peers), "{seen:?}");
            assert!(seen.cleared.iter().all(|at| *at < millis + 1_000), "{millis}: {seen:?}");
        }
    }
}

/// The pauses begin at every phase of the pings and of the leader's rounds.
#[test]
fn member_keeps_its_lease_through_the_covered_pause() {
    for (seconds, is_secure) in [(10, true), (4, false)] {
        let lease = Duration::from_secs(seconds);
        let pause =
            |round| (2_000 + round * (seconds * 1_000 + 1_090), Fault::Pause(VICTIM, covered_pause(lease)));
        let mut plan = plan(0, (0..12).map(pause));
        (plan.swarm.lease, plan.swarm.is_secure) = (lease, is_secure);
        let seen = record(&plan);
        assert_eq!((seen.removed.len(), seen.moves, seen.cleared.len()), (0, 0, 12), "{seen:?}");
        assert!(seen.lease.is_some_and(|(_, rest)| !rest.is_zero()), "{seen:?}");
    }
}

fn delay(peers: usize, round_trip: u64) -> Fault {
    let link = Uplink { round_trip: Duration::from_millis(round_trip), ..Uplink::default() };
    Fault::Site((0..peers).map(Host::Peer).collect(), link)
}

#[test]
fn congestion_removes_no_member_within_its_tolerance() {
    for (peers, round_trip) in [(1, 1_500), (1, 2_500), (4, 2_500), (4, 3_500), (4, 6_000)] {
        let mut plan = plan(60, [(0, delay(peers, round_trip)), (20_000, Fault::Heal)]);
        plan.swarm.lease = Duration::from_secs(60);
        let seen = record(&plan);
        assert_eq!((seen.removed.len(), seen.moves), (0, 0), "{peers} at {round_trip} ms: {seen:?}");
    }
}

#[test]
fn reset_with_a_new_delay_removes_no_member_within_its_tolerance() {
    for (round_trip, reset_at) in [(250, 1_000), (300, 0), (400, 0), (700, 0)] {
        let faults = [(0, delay(1, round_trip)), (reset_at, Fault::ResetConnections(VICTIM))];
        let seen = record(&plan(20, faults));
        assert_eq!((seen.removed.len(), seen.moves), (0, 0), "{round_trip} ms: {seen:?}");
    }
}

#[test]
fn longest_tolerance_outlasts_the_timeouts_of_connections() {
    for fault in [cut(1), Fault::DropInbound(VICTIM)] {
        let seen =
            record(&plain(60, [(0, fault), (59_000, Fault::Heal), (59_000, Fault::RestoreInbound(VICTIM))]));
        assert_eq!((seen.removed.len(), seen.moves), (0, 0), "{seen:?}");
    }
}

#[test]
fn repeated_pauses_are_marked_and_cleared_as_quickly_as_the_first() {
    let seen = record(&plan(6, (0..8).map(|round| (round * 6_000, Fault::Pause(VICTIM, 4_000 * MS)))));
    assert_eq!((seen.removed.len(), seen.marked.len()), (0, 8), "{seen:?}");
    assert!(seen.marked.iter().all(|at| at % 6_000 < 2_000), "{seen:?}");
    assert!(seen.cleared.iter().all(|at| at % 6_000 < 4_200), "{seen:?}");
}

#[test]
fn failed_host_is_marked_at_once_and_removed_after_its_tolerance() {
    let plan = plain(6, [(0, Fault::PowerOff(VICTIM))]);
    let seen = record(&plan);
    assert!(
        seen.marked[0] < 2_000 && (6_000..7_300).contains(&(seen.removed[0] - seen.marked[0])),
        "{seen:?}"
    );
    assert_found(&plan, InjectedBug::VotesIgnoreTolerance, "pause_tolerance", "may be silent for 6s");
}

#[test]
fn tolerance_delays_no_crash_leave_or_revocation() {
    let pause = (0, Fault::Pause(VICTIM, 10_000 * MS));
    let kill = (4_000, Fault::Kill(VICTIM));
    // A killed container closes its connections, and then loses its address.
    let vanish = (4_000, Fault::DropInbound(VICTIM));
    for faults in [
        vec![kill.clone()],
        vec![kill.clone(), vanish.clone()],
        vec![pause.clone(), kill.clone()],
        vec![pause.clone(), kill, vanish],
        vec![(4_000, Fault::Leave(0))],
        vec![pause, (4_000, Fault::Revoke(0))],
    ] {
        let mut plan = plain(60, faults.clone());
        plan.swarm.is_secure = true;
        let seen = record(&plan);
        // A vanished container costs one full probe, which can follow a running one.
        let is_probed_twice = faults.len() == 3;
        let end = if is_probed_twice { 5_600 } else { 5_000 };
        assert!((4_000..end).contains(&seen.removed[0]), "{faults:?}: {seen:?}");
    }
}

#[test]
fn tolerance_keeps_a_holder_as_a_member_but_not_its_work() {
    let mut plan = plan(60, [(0, Fault::Pause(VICTIM, 4_500 * MS))]);
    plan.swarm.lease = LEASE;
    let seen = record(&plan);
    assert!(seen.removed.is_empty() && seen.moves > 0, "{seen:?}");
}

#[test]
fn tolerance_survives_changes_of_the_seeds_and_a_rejoin() {
    let pause = |at| (at, Fault::Pause(VICTIM, 5_000 * MS));
    let restart = [(0, Fault::KillAllSeeds)].into_iter().chain(seeds().map(|seed| (500, Fault::Start(seed))));
    for mut faults in [
        restart.collect(),
        vec![(0, Fault::ForceNewCluster)],
        vec![(0, Fault::Pause(VICTIM, 12_000 * MS))],
        vec![(33_000, Fault::DeposeLeader)],
    ] {
        faults.push(pause(30_000));
        let seen = record(&plan(6, faults));
        assert!(seen.marked.last() > Some(&30_000) && seen.removed.last() < Some(&30_000), "{seen:?}");
    }
}

#[test]
fn member_that_was_removed_during_its_pause_names_the_option() {
    let explains = |seen: Record| {
        seen.warnings.iter().any(|it| it.contains("paused for about") && it.contains("--pause-tolerance 4s"))
    };
    assert!(explains(record(&plain(0, [(0, Fault::Pause(VICTIM, 3_000 * MS))]))));
    assert!(!explains(record(&plain(0, [(0, cut(1)), (3_000, Fault::Heal)]))));
}

#[test]
fn peer_that_returns_first_keeps_its_catalog() {
    let backends = || Fault::Partition(seeds().collect(), (0..PEERS - 1).map(Host::Peer).collect());
    for (tolerance, lease) in [(0, Duration::ZERO), (0, LEASE), (0, 40 * LEASE), (60, Duration::ZERO)] {
        let mut plan = plan(
            tolerance,
            [(0, cut(PEERS)), (20_000, Fault::Heal), (20_000, backends()), (26_000, Fault::Heal)],
        );
        plan.swarm.lease = lease;
        let seen = record(&plan);
        assert!(seen.marked.len().max(seen.removed.len()) >= PEERS, "{seen:?}");
        assert_eq!(seen.served.iter().min(), Some(&(PEERS - 1)), "{tolerance} s, lease {lease:?}: {seen:?}");
    }
    // A peer that the seeds have never lost believes them.
    let seen = record(&plan(60, [(0, backends()), (20_000, Fault::Heal)]));
    assert_eq!(seen.served.iter().min(), Some(&0), "{seen:?}");
}
