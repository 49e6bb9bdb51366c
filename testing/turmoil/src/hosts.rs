//! The simulated hosts. Each runs at most one real node, and one more runs the operator, which changes the seed set.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::Duration;

use coterie_common::base::limits::REGISTRATION_TIME_MAX;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::event_log::{Events, Format};
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::net::{EventLogOptions, tcp};
use coterie_common::wire::message::{SeedChange, SeedId, SessionMessage};
use coterie_common::{Address, RejectReason};
use coterie_peer::tokio_shell as peer;
use coterie_seed::raft::{self, Store};
use coterie_seed::tokio_shell::{self as seed, ChangesFrom};
use tokio::time::{sleep, timeout};

use super::disk::Disk;
use super::schedule::Schedule;
use super::seen::Shared;

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::fault::SPARE_SEEDS;

/// The address of the operator's host.
const OPERATOR: IpAddr = IpAddr::V4(Ipv4Addr::new(12, 0, 0, 1));

/// The operator's pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A host whose node exited by itself, and the node's error, if any.
pub(super) type ExitedNode = (Host, Option<String>);

/// The state that the hosts share with the simulation loop.
#[derive(Clone)]
pub(super) struct Common {
    pub(super) seen: Shared,
    pub(super) disks: BTreeMap<Host, Disk>,
    /// The hosts on which a node runs.
    pub(super) up: Rc<RefCell<BTreeSet<Host>>>,
    /// The handles of the running peers.
    pub(super) peers: Rc<RefCell<BTreeMap<Host, peer::Handle>>>,
    /// The nodes that have exited since the last tick.
    pub(super) exited: Rc<RefCell<Vec<ExitedNode>>>,
    /// The seed changes that the operator has yet to make. `changed` holds the completed ones.
    pub(super) changes: Rc<RefCell<VecDeque<PendingChange>>>,
    pub(super) changed: Rc<RefCell<VecDeque<SeedChange>>>,
}

/// A seed's final answer to the operator's request for a seed change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeAnswer {
    Applied,
    NothingToChange,
}

/// A seed change that the operator has yet to make.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PendingChange {
    pub(super) change: SeedChange,
    /// The seed ID at the change's address when the change was queued.
    seed_id: Option<SeedId>,
}

impl Common {
    pub(super) fn seed_id_at(&self, name: &str) -> Option<SeedId> {
        self.seen.borrow().seed_record_at(name).map(|(id, _)| id)
    }

    /// Queues a seed change for the operator.
    pub(super) fn queue_change(&self, change: SeedChange) {
        let seed_id = self.seed_id_at(change.address());
        self.changes.borrow_mut().push_back(PendingChange { change, seed_id });
    }

    /// Records the result of an attempt: the change is complete, is no longer needed, or is queued for a retry.
    fn note_attempt(&self, pending: &PendingChange, answer: Option<ChangeAnswer>) {
        let change = &pending.change;
        let seed_id = self.seed_id_at(change.address());
        // A seed that lags or is new may not know every seed record, so check its rejection against the true registry.
        let is_pointless = answer == Some(ChangeAnswer::NothingToChange)
            && seed_id.is_some() == matches!(change, SeedChange::Add { .. });
        // An earlier, unanswered attempt has replaced the seed. The new seed may be running, which causes a rejection.
        let is_replaced = matches!(change, SeedChange::Replace { .. }) && seed_id != pending.seed_id;
        let mut changes = self.changes.borrow_mut();
        // The change may have been dropped from the queue meanwhile.
        let is_queued = changes.pop_front_if(|first| first == pending).is_some();
        let outcome = match answer {
            Some(ChangeAnswer::Applied) => {
                self.changed.borrow_mut().push_back(change.clone());
                "applied"
            }
            Some(ChangeAnswer::NothingToChange) | None if is_replaced => {
                self.changed.borrow_mut().push_back(change.clone());
                "already applied"
            }
            Some(ChangeAnswer::NothingToChange) if is_pointless => "no longer needed",
            Some(ChangeAnswer::NothingToChange) | None if is_queued => {
                changes.push_back(pending.clone());
                "will be retried"
            }
            Some(ChangeAnswer::NothingToChange) | None => "not applied",
        };
        self.seen.borrow_mut().hash(&format!("operator: {change:?} {outcome}"));
    }
}

/// Returns the seeds' hosts, including the spare ones.
pub(super) fn seed_hosts(schedule: &Schedule) -> impl Iterator<Item = Host> + use<> {
    (0..schedule.seeds + SPARE_SEEDS).map(Host::Seed)
}

/// Returns the hosts of all seeds and peers.
pub(super) fn hosts(schedule: &Schedule) -> Vec<Host> {
    seed_hosts(schedule).chain((0..schedule.peers).map(Host::Peer)).collect()
}

/// Adds all hosts to a simulation.
pub(super) fn add_to(sim: &mut turmoil::Sim<'_>, schedule: &Schedule, common: &Common) {
    for host in hosts(schedule) {
        let schedule = schedule.clone();
        let common = common.clone();
        sim.host(host.address().ip(), move || {
            let schedule = schedule.clone();
            let common = common.clone();
            async move {
                if common.up.borrow().contains(&host) {
                    common.seen.borrow_mut().started(host);
                    let ended = match host {
                        Host::Seed(_) => run_seed(host, &schedule, &common).await,
                        Host::Peer(_) => run_peer(host, &schedule, &common).await,
                    };
                    let reason = ended
                        .err()
                        .map(|(Failure::Running(error) | Failure::Usage(error))| format!("{error:#}"));
                    common.exited.borrow_mut().push((host, reason));
                }
                // turmoil refuses connections to a host only while that host runs a task.
                std::future::pending().await
            }
        });
    }
    let schedule = schedule.clone();
    let common = common.clone();
    sim.host(OPERATOR, move || operate(schedule.clone(), common.clone()));
}

fn entry(address: Address) -> SeedEntry {
    SeedEntry { host: address.ip().to_string(), port: address.port(), key: None }
}

/// Returns the seed list of the initial seeds and of all peers.
fn list(schedule: &Schedule) -> Vec<SeedEntry> {
    (0..schedule.seeds).map(|index| entry(Host::Seed(index).address())).collect()
}

/// Returns options that disable the event log. The simulation observes every event through the shells' `Tap` hooks
/// instead.
fn event_log_options() -> EventLogOptions {
    EventLogOptions { files: Vec::new(), format: Format::Text, events: Events::None, stdout: false }
}

async fn run_seed(host: Host, schedule: &Schedule, common: &Common) -> Result<(), Failure> {
    let own = entry(host.address());
    let mut all = list(schedule);
    if !all.contains(&own) {
        all.push(own.clone());
    }
    let store = Store::open_on(common.disks[&host].open())?;
    let options = seed::Options {
        config: "simulated".to_owned(),
        lease: schedule.lease,
        raft: raft::Options { snapshot_every: schedule.snapshot_every, ..raft::Options::default() },
        changes_from: ChangesFrom::Anywhere,
        ..seed::Options::new(own, host.address(), all, "simulated".into(), event_log_options())
    };
    let (_handle, running) = seed::start_on(store, tcp::bind(host.address().socket())?, options)?;
    running.await?
}

async fn run_peer(host: Host, schedule: &Schedule, common: &Common) -> Result<(), Failure> {
    let options = peer::Options {
        address: host.address(),
        seeds: list(schedule),
        config: "simulated".to_owned(),
        http: None,
        http_monitor: None,
        dns: None,
        consul: None,
        journal: event_log_options(),
        console: false,
        core: coterie_peer::core::Config {
            max_neighbours: schedule.max_neighbours,
            messages: u64::MAX,
            message_interval: Duration::from_secs(1),
            lease: Some(schedule.lease).filter(|it| !it.is_zero()),
            ..coterie_peer::core::Config::default()
        },
        auth: Authenticator::default(),
    };
    let (handle, running) = peer::start(tcp::bind(host.address().socket())?, options)?;
    common.peers.borrow_mut().insert(host, handle);
    running.await?
}

/// Runs the operator. It makes one change at a time, through any seed that accepts it. A failed change goes to the back
/// of the queue.
async fn operate(schedule: Schedule, common: Common) -> turmoil::Result {
    loop {
        let next = common.changes.borrow().front().cloned();
        let Some(pending) = next else {
            sleep(RETRY_INTERVAL).await;
            continue;
        };
        let mut answer = None;
        for host in seed_hosts(&schedule) {
            answer = request_change(&host.address().to_string(), &pending.change).await;
            if answer.is_some() {
                break;
            }
        }
        common.note_attempt(&pending, answer);
        sleep(RETRY_INTERVAL).await;
    }
}

/// Sends a change to one seed. Returns `None` if the seed does not answer, or rejects the change for a reason that may
/// be temporary.
async fn request_change(seed: &str, change: &SeedChange) -> Option<ChangeAnswer> {
    let mut session =
        timeout(RETRY_INTERVAL * 5, Observer::open(&Authenticator::default(), seed)).await.ok()?.ok()?;
    session.send(SessionMessage::ChangeSeeds(change.clone()));
    let answered = session.wait_for(REGISTRATION_TIME_MAX.get() + RETRY_INTERVAL, |message| match message {
        SessionMessage::SeedsChanged(answer) => Some(answer),
        _ => None,
    });
    match answered.await.ok()? {
        Ok(()) => Some(ChangeAnswer::Applied),
        // An earlier, unanswered attempt made the change, or the seed set has changed since.
        Err(rejection)
            if matches!(
                rejection.reason,
                RejectReason::Superseded | RejectReason::NonMember | RejectReason::BadRequest
            ) =>
        {
            Some(ChangeAnswer::NothingToChange)
        }
        Err(_) => None,
    }
}
