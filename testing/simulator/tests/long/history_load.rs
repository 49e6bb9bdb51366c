//! The load that the peers' history checks put on the seeds when all peers reconnect at once.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::wire::message::{SessionMessage, TransferMessage};
use coterie_simulator::check::checker::Checker;
use coterie_simulator::check::invariant::Invariant;
use coterie_simulator::check::observed::Observed;
use coterie_simulator::check::truth::Truth;
use coterie_simulator::invariants;
use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::sim::Simulation;
use coterie_simulator::sink::Sink;

const MS: Duration = Duration::from_millis(1);

const PEERS: usize = 800;

/// The window in which requests are counted. The checks of 800 peers take only about a second.
const WINDOW: Duration = Duration::from_millis(250);

/// The times of the peers' requests, in order.
#[derive(Default)]
struct Requests {
    reads: Vec<Instant>,
    /// The requests for the list or its digest.
    lists: Vec<Instant>,
}

struct Recorder(Rc<RefCell<Requests>>);

impl Invariant for Recorder {
    fn name(&self) -> &'static str {
        "recorder"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, _: &Truth) -> Result<(), String> {
        let Observed::Requested { request, .. } = observed else { return Ok(()) };
        match request {
            SessionMessage::Confirm(_) => self.0.borrow_mut().reads.push(now),
            SessionMessage::ListRequest { .. } | SessionMessage::Transfer(TransferMessage::DigestRequest) => {
                self.0.borrow_mut().lists.push(now);
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns the highest rate per second in any window.
fn peak_rate(times: &[Instant]) -> f64 {
    let in_window =
        |(index, from): (usize, &Instant)| times[index..].partition_point(|at| *at < *from + WINDOW);
    times.iter().enumerate().map(in_window).max().unwrap_or(0) as f64 / WINDOW.as_secs_f64()
}

/// Restarts all seeds while all peers are paused. The peers resume together, when the seeds are ready again.
fn reconnect_at_once(injected_bug: Option<InjectedBug>) -> Requests {
    let mut faults: Vec<_> =
        (0..PEERS).map(|peer| (3_000, Fault::Pause(Host::Peer(peer), 1_500 * MS))).collect();
    faults.push((3_000, Fault::KillAllSeeds));
    faults.extend((0..3).map(|seed| (3_010, Fault::Start(Host::Seed(seed)))));
    let swarm =
        Swarm { chaos: 7_000 * MS, start_within: 1_600 * MS, max_neighbours: 4, ..Swarm::calm(3, PEERS) };
    let plan = Plan { injected_bug, ..Plan::new(0, swarm, faults) };
    let requests = Rc::new(RefCell::new(Requests::default()));
    let mut invariants = invariants::only(Some("restores"));
    invariants.push(Box::new(Recorder(Rc::clone(&requests))));
    let marks = Simulation::new(plan, Checker::new(invariants), Sink::discard()).run().unwrap().marks;
    assert_eq!((marks.get("history_checks"), marks.get("rejoins")), (PEERS as u64, 0));
    requests.take()
}

/// The peers aim at 1,000 reads and 1,000,000 listed members per second. Their delays are random, so a window may
/// have a quarter more.
#[test]
fn history_checks_are_spread_and_bounded() {
    let reads_max = 1_250.0;
    let lists_max = 1_250_000.0 / PEERS as f64;
    let rates = |requests: Requests| {
        assert_eq!((requests.reads.len(), requests.lists.len()), (PEERS, PEERS), "one of each per peer");
        (peak_rate(&requests.reads), peak_rate(&requests.lists))
    };
    let (reads, lists) = rates(reconnect_at_once(None));
    println!("with delays: {reads} reads and {lists} lists per second");
    assert!(reads <= reads_max && lists <= lists_max, "{reads} reads and {lists} lists per second");
    let (reads, lists) = rates(reconnect_at_once(Some(InjectedBug::ChecksAreNotSpread)));
    println!("without delays: {reads} reads and {lists} lists per second");
    assert!(reads > reads_max && lists > lists_max, "{reads} reads and {lists} lists per second");
}
