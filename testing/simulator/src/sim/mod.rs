//! The simulation and its event loop.
//!
//! [`Simulation`] consists of parts that own their state: `queue`, `traffic`, `load`, `seed_host`, `operator`,
//! `broadcasts`, `applications`, `workers`, `programs`, `witnesses` and `tally`. The other submodules handle events, which involves
//! several parts: they perform the cores' effects, model Raft and apply faults.

mod applications;
mod broadcasts;
mod byzantine;
mod byzantine_renewal;
mod byzantine_team;
mod connections;
mod elections;
mod failure_tampering;
mod faults;
mod load;
mod mesh;
mod middleboxes;
mod operations;
mod operator;
mod peers;
mod phases;
mod probing;
mod programs;
mod queue;
mod raft;
mod recovery;
mod scheduler;
mod seed_host;
mod seeds;
mod services;
mod shard_groups;
mod tally;
mod tampering;
mod teams;
mod tokens;
mod traffic;
mod triggers;
mod versions;
mod witnesses;
mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::knob::RandomFactors;
use coterie_common::{Address, EventLine, Instant, Version};
use coterie_peer::core::{Input as PeerInput, Peer};
use coterie_seed::core::Input as SeedInput;
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use applications::Applications;
use broadcasts::Broadcasts;
use load::Load;
use operator::Operator;
use phases::RunPhase;
use queue::{Queue, SimEvent};
use raft::GlobalRaftState;
use seed_host::SeedHost;
use tally::RunTally;
use traffic::Traffic;
use witnesses::Statements;
use workers::Workers;

use crate::check::checker::Checker;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::report::{RunReport, Violation};
use crate::model::host::Host;
use crate::model::network::Network;
use crate::model::process::Process;
use crate::plan::Plan;
use crate::plan::fault::SPARE_SEEDS;
use crate::plan::injected_bug::InjectedBug;
use crate::sink::Sink;

/// The minimum number of events between two checks of all processes. With more peers than this, the interval is the
/// number of peers, because a check visits each peer.
const CHECK_EVERY: u64 = 100;

/// One run in progress: all nodes, their environment, the event queue and the checker.
pub struct Simulation {
    plan: Plan,
    /// The plan's factors for the knobs.
    knobs: Option<RandomFactors>,
    now: Instant,
    rng: ChaCha8Rng,
    queue: Queue,
    peers: Vec<Process<Peer, PeerInput>>,
    seeds: Vec<SeedHost>,
    /// The highest version of the program on each host. A host without an entry supports the latest version.
    programs: BTreeMap<Host, Version>,
    traffic: Traffic,
    load: Load,
    raft: GlobalRaftState,
    operator: Operator,
    broadcasts: Broadcasts,
    applications: Applications,
    workers: Workers,
    statements: Statements,
    clients: programs::Programs,
    /// The last complete view of each peer that has ended, if the plan saves views.
    saved_views: BTreeMap<usize, coterie_peer::core::SavedView>,
    /// The peers whose running program saves its view.
    view_savers: BTreeSet<usize>,
    checker: Checker,
    tally: RunTally,
    phase: RunPhase,
    sink: Sink,
}

impl Simulation {
    /// Creates a simulation, and schedules the starts of all nodes and the plan's faults.
    pub fn new(plan: Plan, checker: Checker, sink: Sink) -> Self {
        let swarm = &plan.swarm;
        // Use a different RNG stream than the plan, so that shrinking the plan does not shift these random choices.
        let rng = ChaCha8Rng::seed_from_u64(plan.rng_seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 1);
        let knobs = plan.knob_factors();
        let mut sim = Simulation {
            knobs: knobs.map(|all| RandomFactors::new(all.iter().map(|(name, it)| (name.as_str(), *it)))),
            now: Instant::START,
            rng,
            queue: Queue::default(),
            peers: (0..swarm.peers).map(|i| Process::new(Host::Peer(i).address())).collect(),
            seeds: (0..swarm.seeds + SPARE_SEEDS).map(SeedHost::new).collect(),
            programs: BTreeMap::new(),
            traffic: Traffic::new(Network::new(swarm.latency)),
            load: Load::new(swarm.cpu_model.as_ref()),
            raft: GlobalRaftState::default(),
            operator: Operator::new(swarm.seeds + SPARE_SEEDS, swarm.lease),
            broadcasts: Broadcasts::default(),
            applications: Applications::default(),
            workers: Workers::default(),
            statements: Statements::default(),
            clients: programs::Programs::default(),
            saved_views: BTreeMap::new(),
            view_savers: BTreeSet::new(),
            checker,
            tally: RunTally::default(),
            phase: RunPhase::Chaos,
            sink,
            plan,
        };
        sim.sink.write_line(format_args!("{} faults, {}", sim.plan.faults.len(), sim.plan.swarm));
        sim.plan.sequences.iter().for_each(|sequence| sim.tally.marks.hit(sequence.name()));
        for (host, max_version) in sim.plan.swarm.old_programs.clone() {
            sim.set_program(host, max_version);
        }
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
            self.traffic.network.sites.advance(at);
            let events = self.tally.count_event();
            self.handle_event(event);
            if events.is_multiple_of(CHECK_EVERY.max(self.peers.len() as u64)) {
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
                self.handle_tcp_timeout(connection, side, since);
            }
            SimEvent::Dial { from, start, address } => self.dial(from, start, address),
            SimEvent::OpenSession { from, start, slot, address, repeat_after, waited } => {
                self.open_session(from, start, slot, address, repeat_after, waited);
            }
            SimEvent::OpenMesh { from, start, to } => self.open_mesh(from, start, to),
            SimEvent::ProbeArrives(probe) => self.handle_probe_arrival(probe),
            SimEvent::ProbeAnswered(probe) => self.end_probe(probe),
            SimEvent::ProbeEnds(probe, finding) => self.handle_probe_end(probe, finding),
            SimEvent::Written { seed, start, term, len } => self.handle_written(seed, start, term, len),
            SimEvent::Append(append) => self.handle_append(append),
            SimEvent::Ack { from, to, to_start, term, written } => {
                self.handle_ack(from, to, to_start, term, written);
            }
            SimEvent::ProposalFailed { seed, start, entry } => {
                self.step_seed(seed, start, SeedInput::ProposalFailed(*entry));
            }
            SimEvent::Turn(machine) => self.take_turn(machine),
            SimEvent::StepEnds(host, start) => self.end_step(host, start),
            SimEvent::TriggerEnds(trigger) => self.end_trigger(&trigger),
            SimEvent::DrainCheck { deadline } => self.poll_drained(deadline),
            SimEvent::RecoveryDue => self.check_recovered(),
            SimEvent::RecoveryEnds { survivor } => self.end_recovery(survivor),
            SimEvent::ImpostorRegisters { peer, run_id } => self.register_impostor(peer, run_id),
            SimEvent::RevocationDue { revoked, run_id } => self.request_revocation(revoked, run_id),
            SimEvent::TokenRead { peer, start } => self.finish_token_read(peer, start),
            SimEvent::SeedOutdated { seed, needed } => self.upgrade_outdated_seed(seed, needed),
            SimEvent::CampaignsDue(peer) => self.retry_campaigns(peer),
            SimEvent::CandidacyFails(peer, id) => self.fail_candidacy(peer, id),
            SimEvent::CandidaciesDue(peer) => self.retry_candidacies(peer),
            SimEvent::ReleaseDue(release) => self.release(release),
            SimEvent::ExitReportDue(peer, statement) => self.report_exit(peer, *statement),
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
        if self.plan.injected_bug != Some(InjectedBug::WarningsNotLogged) {
            self.observe(&Observed::Warned { by: host, text });
            self.sink.write_warning(self.now, host, text);
        }
    }

    fn record_line(&mut self, host: Host, line: &EventLine) {
        self.tally.record_line(self.now, line);
        self.observe(&Observed::Logged { by: host, line });
        self.sink.write_line(format_args!(
            "{:>12.3} {host} {}",
            self.now.as_nanos() as f64 / 1e6,
            line.body()
        ));
    }

    fn check_state(&mut self) {
        let processes = processes(&self.peers, &self.seeds, self.broadcasts.finals(), &self.plan);
        self.checker.check_state(self.now, &processes);
    }

    fn find_unconverged(&self) -> Option<(&'static str, String)> {
        self.checker.find_unconverged(&processes(
            &self.peers,
            &self.seeds,
            self.broadcasts.finals(),
            &self.plan,
        ))
    }

    fn find_blocked(&self) -> Option<(&'static str, String)> {
        self.checker.find_blocked(self.now)
    }

    /// Returns the report of the run so far.
    pub fn report(mut self) -> RunReport {
        for core in self.peers.iter().filter_map(|process| process.core.as_ref()) {
            self.tally.marks.add_counters(core.counters());
        }
        for core in self.seeds.iter().filter_map(|seed| seed.process.core.as_ref()) {
            self.tally.marks.add_counters(core.counters());
        }
        self.tally.into_report(self.now, self.checker.truth().registry().epoch())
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
