//! The simulation loop: it injects the scheduled faults, heals them, and waits for the cluster to converge.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::hash::Hasher;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use coterie_common::Instant;
use coterie_common::base::clock::seed_entropy;
use coterie_common::wire::message::{SeedChange, SeedId};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use super::disk::{Disk, End, Syncs};
use super::hosts::{Common, ExitedNode, add_to, hosts, seed_hosts};
use super::schedule::{Act, Schedule};
use super::seen::{PeerTap, SeedTap, Seen};
use coterie_simulator::check::report::{RunReport, Violation};
use coterie_simulator::model::host::Host;
use coterie_simulator::sink::Sink;

/// The time limit for convergence after the faults are healed.
const CONVERGES_WITHIN: Duration = Duration::from_secs(150);

/// The interval at which convergence is checked.
const SETTLE_EVERY_TICKS: u64 = 250;

/// The simulated wall-clock time at the start, since the Unix epoch.
const DAY: Duration = Duration::from_secs(1_800_000_000);

/// The state of one run.
pub(super) struct NodeCluster {
    pub(super) schedule: Schedule,
    pub(super) sim: turmoil::Sim<'static>,
    pub(super) common: Common,
    pub(super) rng: ChaCha8Rng,
    pub(super) ticks: u64,
    /// The hosts on which a node may start. A spare seed is included only once it was added.
    pub(super) startable: BTreeSet<Host>,
    /// Seeds that will crash at a chosen disk operation, with the tick by which they crash at the latest.
    pub(super) ending: BTreeMap<Host, (End, u64)>,
    /// Completed seed changes to which the hosts have yet to react.
    pub(super) changes_to_follow: Vec<SeedChange>,
    /// Peers that were asked to leave.
    pub(super) leaving: BTreeSet<Host>,
    /// The active partitions: the hosts on one side, and the tick at which the partition ends.
    pub(super) held: Vec<(Vec<Host>, u64)>,
    /// The maximum latency of each slowed host.
    pub(super) slow: BTreeMap<Host, Duration>,
    /// Hosts without power. No packet reaches them, and senders get no error.
    pub(super) unpowered: BTreeSet<Host>,
    /// Seeds whose disk is full or returns errors.
    pub(super) faulty_disks: BTreeSet<Host>,
    /// Seeds whose disk was replaced, with their seed ID at that time. An entry is obsolete once the address has
    /// another ID.
    pub(super) wiped: BTreeMap<Host, Option<SeedId>>,
    /// The pairs of hosts between which turmoil currently holds messages.
    pub(super) holding: BTreeSet<(Host, Host)>,
}

impl NodeCluster {
    pub(super) fn new(schedule: Schedule, disks_lie: bool, sink: Sink) -> Self {
        seed_entropy(schedule.number);
        let mut sim = turmoil::Builder::new()
            .rng_seed(schedule.number)
            .epoch(UNIX_EPOCH + DAY)
            .tick_duration(Duration::from_millis(1))
            .simulation_duration(Duration::from_secs(100_000))
            .min_message_latency(Duration::ZERO)
            .max_message_latency(schedule.latency)
            .tcp_capacity(4_096)
            .build();
        let seen = Rc::new(RefCell::new(Seen::new(schedule.max_neighbours, sink)));
        coterie_seed::tokio_shell::tap::install(SeedTap(Rc::clone(&seen)));
        coterie_peer::tokio_shell::tap::install(PeerTap(Rc::clone(&seen)));
        let all: BTreeSet<Host> =
            (0..schedule.seeds).map(Host::Seed).chain((0..schedule.peers).map(Host::Peer)).collect();
        let syncs = if disks_lie { Syncs::Lying } else { Syncs::Honest };
        let disk = |(host, n): (Host, u64)| (host, Disk::new(schedule.number << 8 | n, syncs));
        let common = Common {
            seen,
            disks: seed_hosts(&schedule).zip(1..).map(disk).collect(),
            up: Rc::new(RefCell::new(all.clone())),
            peers: Rc::default(),
            exited: Rc::default(),
            changes: Rc::default(),
            changed: Rc::default(),
        };
        add_to(&mut sim, &schedule, &common);
        let rng = ChaCha8Rng::seed_from_u64(schedule.number ^ 1);
        NodeCluster {
            schedule,
            sim,
            common,
            rng,
            ticks: 0,
            startable: all,
            ending: BTreeMap::new(),
            changes_to_follow: Vec::new(),
            leaving: BTreeSet::new(),
            held: Vec::new(),
            slow: BTreeMap::new(),
            unpowered: BTreeSet::new(),
            faulty_disks: BTreeSet::new(),
            wiped: BTreeMap::new(),
            holding: BTreeSet::new(),
        }
    }

    pub(super) fn run(mut self) -> Result<RunReport, Violation> {
        let mut acts: VecDeque<(u64, Act)> = std::mem::take(&mut self.schedule.acts).into();
        while self.ticks < self.schedule.chaos.as_millis() as u64 {
            while let Some((_, act)) = acts.pop_front_if(|(at, _)| *at <= self.ticks) {
                self.act(&act);
            }
            self.tick()?;
        }
        self.heal();
        self.settle()?;
        self.broadcast_final_messages();
        self.settle()?;
        Ok(self.report())
    }

    fn tick(&mut self) -> Result<(), Violation> {
        self.ticks += 1;
        self.release();
        let stepped = self.sim.step();
        let elapsed = self.sim.elapsed();
        self.common.seen.borrow_mut().now = Instant::START + elapsed;
        if let Err(error) = stepped {
            panic!("a host failed: {error}");
        }
        let exited: Vec<ExitedNode> = self.common.exited.borrow_mut().drain(..).collect();
        for (host, reason) in exited {
            self.handle_exit(host, reason)?;
        }
        let due = |(host, (_, latest)): (&Host, &(End, u64))| {
            (self.common.disks[host].has_ended() || self.ticks >= *latest).then_some(*host)
        };
        let due: Vec<Host> = self.ending.iter().filter_map(due).collect();
        due.into_iter().for_each(|host| self.end_now(host));
        self.changes_to_follow.extend(self.common.changed.borrow_mut().drain(..));
        let mut changes_to_follow = std::mem::take(&mut self.changes_to_follow);
        changes_to_follow.retain(|change| !self.follow(change));
        self.changes_to_follow = changes_to_follow;
        if std::mem::take(&mut self.common.seen.borrow_mut().is_truth_stale) {
            self.update_truth();
        }
        match self.common.seen.borrow_mut().checker.take_violation() {
            Some(violation) => Err(violation),
            None => Ok(()),
        }
    }

    pub(super) fn is_running(&self, host: Host) -> bool {
        self.common.up.borrow().contains(&host)
    }

    pub(super) fn mark(&self, mark: &str) {
        self.common.seen.borrow_mut().marks.hit(mark);
    }

    /// Heals all faults and restarts the seeds. Dead peers stay dead.
    fn heal(&mut self) {
        self.common.seen.borrow_mut().hash("all faults healed");
        self.ending.keys().copied().collect::<Vec<_>>().into_iter().for_each(|host| self.end_now(host));
        self.held.clear();
        self.unpowered.clear();
        self.faulty_disks.clear();
        self.update_holding();
        for host in std::mem::take(&mut self.slow).into_keys() {
            self.slow_down(host, self.schedule.latency);
        }
        self.common.disks.values().for_each(|disk| disk.set_full(false));
        self.common.disks.values().for_each(|disk| disk.set_broken(false));
        // Drop the pending changes, which may be impossible by now. A seed that lost its disk still needs to be
        // replaced.
        self.common.changes.borrow_mut().clear();
        for host in self.wiped.keys().filter(|host| self.has_wiped_disk(**host)) {
            self.common
                .queue_change(SeedChange::Replace { address: host.address().to_string(), force: false });
        }
        seed_hosts(&self.schedule).for_each(|host| self.start(host));
        self.update_truth();
    }

    fn broadcast_final_messages(&mut self) {
        let handles: Vec<_> = self.common.peers.borrow().iter().map(|(host, h)| (*host, h.clone())).collect();
        for (host, handle) in handles {
            let address = host.address();
            let is_member =
                self.common.seen.borrow().peer(address).is_some_and(|core| core.incarnation().is_some());
            if is_member {
                let content = Bytes::from(format!("the last words of {host}"));
                // One poll is enough, because the peer's inbox has room and nothing runs between two ticks.
                let _ = pin!(handle.broadcast(content.clone())).poll(&mut Context::from_waker(Waker::noop()));
                self.common.seen.borrow_mut().final_broadcasts.push((address, content));
            }
        }
    }

    /// Returns a violation for a seed record whose seed is not ready, if there is one.
    fn unready_seed(&self, seen: &Seen) -> Option<(&'static str, String)> {
        let mut records = seed_hosts(&self.schedule).filter_map(|host| {
            let (id, _) = seen.seed_record_at(&host.address().to_string())?;
            Some((host, id))
        });
        let (host, id) = records.find(|(host, id)| !seen.is_ready(host.address(), *id))?;
        Some(("seed_directories", format!("{host} is not ready as seed {id}")))
    }

    /// Starts the seeds whose addition committed although the request got no answer, as an operator would.
    fn start_late_seeds(&mut self) {
        let is_empty = |host: &Host| {
            let record = self.common.seen.borrow().seed_record_at(&host.address().to_string());
            !self.is_running(*host) && record.is_some_and(|(_, is_taken)| !is_taken)
        };
        let late: Vec<Host> = seed_hosts(&self.schedule).filter(is_empty).collect();
        let added =
            late.iter().map(|host| SeedChange::Add { address: host.address().to_string(), key: None });
        self.changes_to_follow.extend(added);
    }

    fn settle(&mut self) -> Result<(), Violation> {
        let end = self.ticks + CONVERGES_WITHIN.as_millis() as u64;
        loop {
            for _ in 0..SETTLE_EVERY_TICKS {
                self.tick()?;
            }
            self.start_late_seeds();
            let seen = self.common.seen.borrow();
            let changes = self.common.changes.borrow();
            let pending = changes.front().map(|pending| &pending.change).or(self.changes_to_follow.first());
            let unsettled = match pending {
                Some(change) => {
                    Some(("seed_directories", format!("the seed change {change:?} is still pending")))
                }
                None => self.unready_seed(&seen).or_else(|| seen.unsettled()),
            };
            match unsettled {
                None => return Ok(()),
                Some((invariant, what)) if self.ticks >= end => {
                    let what =
                        format!("not converged {CONVERGES_WITHIN:?} after all faults were healed: {what}");
                    return Err(Violation { invariant, at: seen.now, message: what });
                }
                Some(_) => {}
            }
        }
    }

    fn report(self) -> RunReport {
        for host in hosts(&self.schedule) {
            self.common.seen.borrow_mut().ended(host);
        }
        let simulated = self.sim.elapsed();
        // Drop the nodes before reading the observations.
        drop(self.sim);
        let seen = self.common.seen.borrow();
        RunReport {
            simulated,
            events: self.ticks,
            steps: seen.steps,
            epoch: seen.checker.truth().registry().epoch().0,
            digest: seen.digest.finish(),
            marks: seen.marks.clone(),
        }
    }
}
