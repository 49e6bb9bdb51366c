//! The simulation: its state and its event loop. The submodules perform the cores' effects and apply faults.

mod backups;
mod bootstrap;
mod byzantine;
mod connections;
mod directories;
mod elections;
mod faults;
mod garbling;
mod measuring;
mod middleboxes;
mod outboxes;
mod peers;
mod phases;
mod probing;
mod queue;
mod reads;
mod replication;
mod revocations;
mod scheduler;
mod seed_set;
mod seeds;
mod tampering;
mod triggers;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::message::{DirectoryState, SeedId};
use coterie_common::{Address, EventLine, Instant};
use coterie_peer::core::{Input as PeerInput, Peer, SeedSlot};
use coterie_seed::core::directories::KnownDirectories;
use coterie_seed::core::{Input as SeedInput, Seed};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use backups::Backup;
use directories::DirectoryCopy;
use phases::RunPhase;
use queue::{Queue, SimEvent};
use triggers::Load;

use crate::check::checker::Checker;
use crate::check::marks::Marks;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::report::{RunReport, Violation};
use crate::model::host::Host;
use crate::model::network::Network;
use crate::model::process::Process;
use crate::model::replicated_log::ReplicatedLog;
use crate::model::tcp::TcpConnections;
use crate::plan::Plan;
use crate::plan::fault::SPARE_SEEDS;
use crate::plan::injected_bug::InjectedBug;
use crate::sink::Sink;

/// The minimum number of events between two checks of all processes. With more peers than this, the interval is the
/// number of peers, because a check visits each peer.
const CHECK_EVERY: u64 = 100;

/// A seed's host: its process and its disk.
#[derive(Debug)]
struct SeedHost {
    process: Process<Seed, SeedInput>,
    id: SeedId,
    /// The ID of the data directory on its disk.
    directory_id: u64,
    replica: ReplicatedLog,
    /// Whether the seed participates in Raft: it votes and receives entries.
    participates: bool,
    /// Whether this host is an initial seed or was added as one.
    is_listed: bool,
    /// Whether the seed exited because it was removed or its data directory was rejected. It does not restart by
    /// itself.
    is_lost: bool,
    notified_leader: Option<(Option<SeedId>, u64)>,
    /// The disk write in progress: the process's start number, the last term and the log length.
    write_in_progress: Option<(u64, u64, usize)>,
    /// What this seed knows about the other seeds' data directories. It is stored on disk.
    known: KnownDirectories,
    /// The number of starts on this data directory. It is stored on disk.
    run: u64,
    /// The time and content of the last directory state that this seed sent.
    sent_directory: Option<(Instant, DirectoryState)>,
    /// An operator's copy of the data directory.
    copy: Option<DirectoryCopy>,
    /// The seed's own data directory, while a foreign cluster's is in its place.
    own_directory: Option<DirectoryCopy>,
    /// Whether the seed runs on an old copy. It exits when it meets a seed that saw a newer state, so the operator does
    /// not rely on it.
    is_restored: bool,
    /// The number of its last start before the latest restore of all seeds; 0 without a restore.
    last_start_before_restore: u64,
}

/// One run in progress: all nodes, their environment, the event queue and the checker.
pub struct Simulation {
    plan: Plan,
    now: Instant,
    rng: ChaCha8Rng,
    queue: Queue,
    peers: Vec<Process<Peer, PeerInput>>,
    seeds: Vec<SeedHost>,
    traffic: Traffic,
    load: Load,
    log: GlobalRaftState,
    operator: Operator,
    broadcasts: Broadcasts,
    checker: Checker,
    tally: RunTally,
    phase: RunPhase,
    sink: Sink,
}

/// The network and its connections.
#[derive(Debug)]
struct Traffic {
    network: Network,
    connections: TcpConnections,
    /// The connection of each session, by peer index and seed slot.
    sessions: BTreeMap<(usize, SeedSlot), u64>,
    /// The mesh connections, by the indices of the dialling and the accepting seed.
    mesh: BTreeMap<(usize, usize), u64>,
}

/// The global state of Raft, which no single seed knows.
#[derive(Debug, Default)]
struct GlobalRaftState {
    /// The number of committed entries.
    committed: usize,
    leaderless_since: Option<Instant>,
    /// The time of the last successful election.
    elected: Instant,
}

/// The state of the simulated operator, who manages data directories and changes the set of seeds.
#[derive(Debug)]
struct Operator {
    /// The ID of the most recently created data directory.
    directory_ids: u64,
    /// The time of the last request to remove a seed.
    removed_at: Option<Instant>,
    /// The seed that was started on a foreign cluster's data directory in this run.
    foreign_directory_at: Option<usize>,
    /// The latest backup of all seeds.
    backup: Option<Backup>,
    /// The peers at whose address a second process was started.
    impersonated: BTreeSet<usize>,
}

/// The broadcasts that the simulation has made peers send.
#[derive(Debug, Default)]
struct Broadcasts {
    count: u64,
    /// The final broadcasts, which every peer must receive.
    last: Vec<(Address, Bytes)>,
}

/// The statistics of the run so far.
#[derive(Debug, Default)]
struct RunTally {
    events: u64,
    steps: u64,
    marks: Marks,
    digest: DefaultHasher,
}

impl Simulation {
    /// Creates a simulation, and schedules the starts of all nodes and the plan's faults.
    pub fn new(plan: Plan, checker: Checker, sink: Sink) -> Self {
        let swarm = &plan.swarm;
        // Use a different RNG stream than the plan, so that shrinking the plan does not shift these random choices.
        let rng = ChaCha8Rng::seed_from_u64(plan.rng_seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 1);
        let mut sim = Simulation {
            now: Instant::START,
            rng,
            queue: Queue::default(),
            peers: (0..swarm.peers).map(|i| Process::new(Host::Peer(i).address())).collect(),
            seeds: (0..swarm.seeds + SPARE_SEEDS).map(SeedHost::new).collect(),
            traffic: Traffic {
                network: Network::new(swarm.latency),
                connections: TcpConnections::default(),
                sessions: BTreeMap::new(),
                mesh: BTreeMap::new(),
            },
            load: Load::new(swarm.cpu_model.as_ref()),
            log: GlobalRaftState::default(),
            operator: Operator {
                directory_ids: (swarm.seeds + SPARE_SEEDS) as u64,
                removed_at: None,
                foreign_directory_at: None,
                backup: None,
                impersonated: BTreeSet::new(),
            },
            broadcasts: Broadcasts::default(),
            checker,
            tally: RunTally::default(),
            phase: RunPhase::Chaos,
            sink,
            plan,
        };
        sim.sink.write_line(format_args!("{} faults, {}", sim.plan.faults.len(), sim.plan.swarm));
        sim.plan.sequences.iter().for_each(|sequence| sim.tally.marks.hit(sequence.name()));
        sim.schedule(Instant::START, SimEvent::LogTick);
        sim.schedule_starts();
        for (at, fault) in sim.plan.faults.clone() {
            sim.schedule(Instant::START + Duration::from_millis(at), SimEvent::Fault(fault));
        }
        sim
    }

    /// Runs the simulation through fault injection, healing and convergence.
    pub fn run(mut self) -> Result<RunReport, Violation> {
        while !self.is_finished() {
            self.run_slice()?;
        }
        Ok(self.report())
    }

    // ---- time ----

    fn schedule(&mut self, at: Instant, event: SimEvent) {
        self.queue.push(at.max(self.now), event);
    }

    fn after(&mut self, delay: Duration, event: SimEvent) {
        self.schedule(self.now + delay, event);
    }

    fn run_until(&mut self, end: Instant) -> Result<(), Violation> {
        let _turned = self.turn_knobs();
        while let Some((at, event)) = self.queue.pop_until(end) {
            self.now = at;
            self.tally.events += 1;
            self.handle_event(event);
            if self.tally.events.is_multiple_of(CHECK_EVERY.max(self.peers.len() as u64)) {
                self.check_state();
            }
            if let Some(violation) = self.checker.take_violation() {
                return Err(violation);
            }
        }
        self.now = end;
        Ok(())
    }

    fn handle_event(&mut self, event: SimEvent) {
        match event {
            SimEvent::Wake(host) => self.wake(host),
            SimEvent::Peer(index, start, input) => self.step_peer(index, start, input),
            SimEvent::Seed(index, start, input) => self.step_seed(index, start, *input),
            SimEvent::Packet { connection, side, packet } => self.handle_packet(connection, side, packet),
            SimEvent::TcpTimeout { connection, side, since } => {
                self.handle_tcp_timeout(connection, side, since)
            }
            SimEvent::Dial { from, start, address } => self.dial(from, start, address),
            SimEvent::OpenSession { from, start, slot, address } => {
                self.open_session((from, start), slot, address);
            }
            SimEvent::OpenMesh { from, start, to } => self.open_mesh(from, start, to),
            SimEvent::ProbeArrives { from, target, order, until } => {
                self.handle_probe_arrival(from, target, order, until);
            }
            SimEvent::ProbeAnswered { from, target, order, until } => {
                self.end_probe(from, target, order, until);
            }
            SimEvent::ProbeEnds { from, target, order, finding } => {
                self.handle_probe_end(from, target, order, finding);
            }
            SimEvent::Written { seed, start, term, len } => self.handle_written(seed, start, term, len),
            SimEvent::Append { from, to, to_start, term, first_index, entries, committed } => {
                self.handle_append((from, term), (to, to_start), (first_index, entries), committed);
            }
            SimEvent::Ack { from, to, to_start, term, written } => {
                self.handle_ack(from, (to, to_start), term, written);
            }
            SimEvent::ProposalFailed { seed, start, entry } => {
                self.step_seed(seed, start, SeedInput::ProposalFailed(*entry));
            }
            SimEvent::Turn(machine) => self.take_turn(machine),
            SimEvent::StepEnds(host, start) => self.end_step(host, start),
            SimEvent::TriggerEnds(trigger) => self.end_trigger(&trigger),
            SimEvent::DrainCheck { deadline } => self.poll_drained(deadline),
            SimEvent::RecoveryDue => self.check_recovered(),
            SimEvent::ImpostorRegisters { peer, run_id } => self.register_impostor(peer, run_id),
            SimEvent::RevocationDue { member, run_id } => self.request_revocation(member, run_id),
            SimEvent::LogTick => self.log_tick(),
            SimEvent::Resume(host) => self.resume(host),
            SimEvent::Fault(fault) => self.apply_fault(&fault),
        }
    }

    fn wake(&mut self, host: Host) {
        let now = self.now;
        match host {
            Host::Peer(index) if self.peers[index].take_wake(now) => {
                let start = self.peers[index].start;
                self.step_peer(index, start, PeerInput::Wake);
            }
            Host::Seed(index) if self.seeds[index].process.take_wake(now) => {
                let start = self.seeds[index].process.start;
                self.step_seed(index, start, SeedInput::Wake);
            }
            Host::Peer(_) | Host::Seed(_) => {}
        }
    }

    // ---- observation ----

    fn observe(&mut self, observed: &Observed<'_>) {
        self.checker.observe(self.now, observed);
    }

    /// Reports a node's warning to the invariants.
    fn record_warning(&mut self, host: Host, text: &str) {
        if self.plan.injected_bug != Some(InjectedBug::NobodyComplains) {
            self.observe(&Observed::Warned { by: host, text });
        }
    }

    fn record_line(&mut self, host: Host, line: &EventLine) {
        self.now.as_nanos().hash(&mut self.tally.digest);
        line.body().hash(&mut self.tally.digest);
        self.tally.marks.record_line(line);
        self.observe(&Observed::Logged { by: host, line });
        self.sink.write_line(format_args!(
            "{:>12.3} {host} {}",
            self.now.as_nanos() as f64 / 1e6,
            line.body()
        ));
    }

    fn check_state(&mut self) {
        let processes = processes(&self.peers, &self.seeds, &self.broadcasts.last, &self.plan);
        self.checker.check_state(self.now, &processes);
    }

    fn find_unconverged(&self) -> Option<(&'static str, String)> {
        self.checker.find_unconverged(&processes(&self.peers, &self.seeds, &self.broadcasts.last, &self.plan))
    }

    /// Returns the report of the run so far.
    pub fn report(mut self) -> RunReport {
        for core in self.peers.iter().filter_map(|process| process.core.as_ref()) {
            self.tally.marks.add_counters(core.counters());
        }
        for core in self.seeds.iter().filter_map(|seed| seed.process.core.as_ref()) {
            self.tally.marks.add_counters(core.counters());
        }
        RunReport {
            simulated: self.now.since(Instant::START),
            events: self.tally.events,
            steps: self.tally.steps,
            epoch: self.checker.truth().registry().epoch().0,
            digest: self.tally.digest.finish(),
            marks: self.tally.marks,
        }
    }

    fn has_process(&self, host: Host) -> bool {
        match host {
            Host::Peer(index) => self.peers.get(index).is_some_and(|peer| peer.core.is_some()),
            Host::Seed(index) => self.seeds.get(index).is_some_and(|seed| seed.process.core.is_some()),
        }
    }

    fn start_of(&self, host: Host) -> u64 {
        match host {
            Host::Peer(index) => self.peers.get(index).map_or(0, |peer| peer.start),
            Host::Seed(index) => self.seeds.get(index).map_or(0, |seed| seed.process.start),
        }
    }

    /// Returns whether a host is powered off or does not exist. A corrupt message can name any host.
    fn is_powered_off(&self, host: Host) -> bool {
        match host {
            Host::Peer(index) => self.peers.get(index).is_none_or(|peer| peer.is_powered_off),
            Host::Seed(index) => self.seeds.get(index).is_none_or(|seed| seed.process.is_powered_off),
        }
    }
}

fn processes<'a>(
    peers: &'a [Process<Peer, PeerInput>],
    seeds: &'a [SeedHost],
    final_broadcasts: &'a [(Address, Bytes)],
    plan: &Plan,
) -> Processes<'a> {
    let participating = seeds.iter().filter(|seed| seed.participates && !seed.has_foreign_directory());
    Processes {
        peers: peers.iter().map(|process| (process.address, process.core.as_ref())).collect(),
        seeds: participating.filter_map(|seed| Some((seed.id, seed.process.core.as_ref()?))).collect(),
        final_broadcasts,
        max_neighbours: plan.swarm.max_neighbours,
    }
}

impl SeedHost {
    fn new(index: usize) -> Self {
        SeedHost {
            process: Process::new(Host::Seed(index).address()),
            id: SeedId(index as u64),
            directory_id: index as u64 + 1,
            replica: ReplicatedLog::default(),
            participates: false,
            is_listed: false,
            is_lost: false,
            notified_leader: None,
            write_in_progress: None,
            known: KnownDirectories::default(),
            run: 0,
            sent_directory: None,
            copy: None,
            own_directory: None,
            is_restored: false,
            last_start_before_restore: 0,
        }
    }
}
