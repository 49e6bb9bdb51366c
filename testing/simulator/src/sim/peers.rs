//! Starts and steps peers, and performs their effects.

use std::time::Duration;

use coterie_common::wire::message::{ClusterId, LinkMessage, Rumor, SessionMessage};
use coterie_common::{
    Address, Epoch, Incarnation, Instant, MemberId, Message, RejectReason, Tags, Timestamp,
};
use coterie_peer::core::{Activity, Config, DialFailure, Effect, Input, Peer, SeedSlot};
use rand::{Rng, RngExt};

use super::Simulation;
use super::queue::SimEvent;
use super::scheduler::work_of_peer;
use super::seed_host::SeedHost;
use super::shard_groups::HAND_OVER_TIMEOUT;
use super::tampering::tamper_with_reports;
use super::traffic::Traffic;
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::model::machine::Work;
use crate::model::tcp::{Packet, Purpose, TcpEnd};
use crate::plan::injected_bug::InjectedBug;

/// The words that all rejections for a revocation share.
const REVOKED: &str = "was revoked";

impl Simulation {
    pub(super) fn start_peer(&mut self, index: usize) {
        if self.peers[index].core.is_some() {
            return;
        }
        let (programs, bequest) = (self.plan.swarm.programs.get(&index).copied(), self.find_bequest(index));
        let config = Config {
            seeds: (0..self.plan.swarm.seeds).map(|seed| Host::Seed(seed).address().to_string()).collect(),
            overlay: self.plan.swarm.overlay,
            max_neighbours: self.plan.swarm.max_neighbours,
            tags: Tags::new(),
            patience: self.plan.swarm.network.patience(),
            ping_interval: self.plan.swarm.network.ping_interval(),
            ping_misses: self.plan.swarm.network.ping_misses(),
            signs: self.plan.swarm.is_secure
                && self.plan.injected_bug != Some(InjectedBug::BroadcastsNotVerified),
            token: self.team_token(index).or_else(|| self.operator.token.clone()),
            token_file: (self.has_token_file() && self.team_of(index).is_none()).then(|| "join.token".into()),
            max_version: self.max_version(Host::Peer(index)),
            started: Timestamp::default().after(self.now.since(Instant::START)),
            hand_over_timeout: HAND_OVER_TIMEOUT,
            pause_tolerance: self.plan.swarm.pause_tolerances.get(&index).copied(),
            lease: bequest
                .as_ref()
                .and(programs)
                .and_then(|it| it.later_lease)
                .or(self.plan.swarm.lease_of(index)),
            serves_programs: programs.is_some(),
            bequest,
            ..Config::default()
        };
        let rng_seed = self.entropy();
        let drift = self.drift();
        let wrong_unit = self.plan.injected_bug == Some(InjectedBug::ClockTooFast) && index == 0;
        let drift = if wrong_unit { 999_000_000 } else { drift };
        let host = Host::Peer(index);
        if self.plan.swarm.saves_views {
            self.view_savers.insert(index);
        }
        let mut core = Peer::new(host.address(), config, rng_seed);
        if let Some(saved) = self.saved_views.get(&index) {
            core.resume_from(saved.clone());
        }
        let was_powered_off = self.peers[index].is_powered_off;
        self.peers[index].begin(self.now, core, drift);
        if was_powered_off {
            self.reset_old_connections(host);
        }
        self.checker.truth_mut().set_current(host.address());
        self.observe(&Observed::Started { host });
        if self.saved_views.contains_key(&index) {
            self.observe(&Observed::HasSavedView { peer: host.address() });
        }
        let start = self.peers[index].start;
        self.step_peer(index, start, Input::Start);
        self.report_predecessors(index);
        // The statement has no effect in a small cluster, where the seeds batch nothing.
        if (index >= 20 || self.plan.swarm.is_crowded && index % 2 == 1) && self.has_process(host) {
            self.step_peer(index, start, Input::ReadsServices(false));
        }
        self.start_campaigns(index);
        self.start_shard_groups(index);
    }

    /// Returns an RNG seed for a new process.
    pub(super) fn entropy(&mut self) -> [u8; 32] {
        let mut seed = [0; 32];
        self.rng.fill_bytes(&mut seed);
        seed
    }

    /// Samples the clock drift of a new process, in parts per million.
    pub(super) fn drift(&mut self) -> i64 {
        let most = self.plan.swarm.drift_ppm;
        self.rng.random_range(-most..=most)
    }

    pub(super) fn step_peer(&mut self, index: usize, start: u64, input: Input) {
        let process = &mut self.peers[index];
        if process.start != start {
            return;
        }
        if process.is_paused {
            return process.held.push(input);
        }
        if self.load.has_contention() {
            process.enqueue(input);
            return self.queue_turn(Host::Peer(index));
        }
        self.take_peer_step(index, input);
    }

    /// Runs one step of a peer, performs its effects, and returns the work that they cost.
    pub(super) fn take_peer_step(&mut self, index: usize, mut input: Input) -> Work {
        self.tamper_with_inheritance(index, &mut input);
        let process = &mut self.peers[index];
        let start = process.start;
        let session_slot = if let Input::Session { seed, .. } = &input { Some(*seed) } else { None };
        let local = process.local(self.now);
        let Some(core) = &mut process.core else { return Work::default() };
        self.tally.count_step();
        let mut from = core.view().epoch;
        let run_id = core.run_id();
        let member = core.incarnation();
        if let (Input::Broadcast(content), Some(origin)) = (&input, core.member()) {
            self.checker.observe(self.now, &Observed::Broadcasting { origin, run_id, content });
        }
        let mut effects = core.step(local, input);
        core.verify();
        let view = core.view();
        let new_run_id = core.run_id();
        let deadline = core.next_deadline();
        let peer = process.address;
        let is_reset = effects.iter().any(|effect| matches!(effect, Effect::EpochsReset));
        if is_reset {
            self.checker.observe(self.now, &Observed::EpochsReset { peer, start });
            from = Epoch(0);
        }
        if view.epoch != from {
            let source_cluster =
                session_slot.and_then(|slot| session_cluster(&self.traffic, &self.seeds, index, slot));
            let observed = Observed::ViewChanged { peer, start, from, view, source_cluster };
            self.checker.observe(self.now, &observed);
            if let Some(catalog) = core.complete_catalog() {
                self.checker.observe(self.now, &Observed::CatalogServed { peer, catalog });
            }
            if let Some(catalog) = core.catalog() {
                self.checker.observe(self.now, &Observed::CatalogHeld { peer, epoch: view.epoch, catalog });
            }
        }
        if is_reset || view.epoch != from || effects.iter().any(|it| matches!(it, Effect::Changed { .. })) {
            tamper_with_reports(self.plan.injected_bug, &mut effects);
            self.checker.observe(self.now, &Observed::ChangesReported { peer, effects: &effects, view });
        }
        self.update_statement(index);
        let work = work_of_peer(&effects);
        let omits_leave =
            effects.iter().any(|it| matches!(it, Effect::Warn(text) if text.contains("without leaving")));
        if omits_leave {
            self.tally.marks.hit("exits_without_leave");
        }
        for effect in effects {
            if matches!(effect, Effect::Exit(_)) && !omits_leave {
                self.observe_departure(index, member);
            }
            self.perform_peer(index, effect);
        }
        if new_run_id != run_id {
            self.update_reached(index);
        }
        self.poll_watches(index);
        self.update_staleness(index);
        self.trace_state(index);
        let process = &mut self.peers[index];
        if process.core.is_some()
            && let Some(at) = process.set_deadline(self.now, deadline)
        {
            self.schedule(at, SimEvent::Wake(Host::Peer(index)));
        }
        work
    }

    /// Writes the parts of a peer's state that its log does not show to the detailed trace.
    fn trace_state(&mut self, index: usize) {
        let host = Host::Peer(index);
        let connections = &self.traffic.connections;
        let Some(core) = &self.peers[index].core else { return };
        self.sink.write_state(self.now, host, || {
            let is_session =
                |id: &u64| connections.get(*id).is_some_and(|it| matches!(it.purpose, Purpose::Session(_)));
            let sessions = connections.of(host).iter().filter(|id| is_session(id)).count();
            let health_score = core.health_score();
            let probes = core.full_probes();
            format!("sessions={sessions} probes={probes} unwell={health_score}")
        });
    }

    fn perform_peer(&mut self, index: usize, effect: Effect) {
        let host = Host::Peer(index);
        let start = self.peers[index].start;
        match effect {
            Effect::Send { to, message } => {
                let message = self.falsify_vote(index, message);
                self.send_message(to.0, host, message);
            }
            Effect::SendMany { to, message } => {
                let forged = self.forge_broadcast(index, &message);
                for id in to {
                    forged.iter().for_each(|forged| self.send_message(id.0, host, forged.clone()));
                    self.send_message(id.0, host, message.clone());
                }
            }
            Effect::Close(id) => {
                self.peers[index].drop_waiting(|input| match input {
                    Input::Frame { connection, .. }
                    | Input::ConnectionEnded { connection }
                    | Input::ConnectionTimedOut { connection } => *connection == id,
                    _ => false,
                });
                self.send(id.0, host, Packet::End);
            }
            Effect::Dial { address, .. } => {
                let failed = Input::DialFailed { address, failure: DialFailure::Other };
                self.after_handshake(index, address, SimEvent::Dial { from: index, start, address }, failed);
            }
            Effect::OpenSession { seed: slot, address, repeat_after } => {
                let Some(address) = address.parse().ok() else { return };
                let failed = Input::SessionDown { seed: slot, reason: "is down".to_owned() };
                self.after_handshake(
                    index,
                    address,
                    SimEvent::OpenSession {
                        from: index,
                        start,
                        slot,
                        address,
                        repeat_after,
                        waited: Duration::ZERO,
                    },
                    failed,
                );
            }
            Effect::SendToSeed { seed, message } => {
                if let Message::Session(SessionMessage::Register(_)) = message {
                    self.observe(&Observed::Registering { peer: host.address() });
                }
                if let Message::Session(request) = &message {
                    self.observe(&Observed::Requested { peer: host.address(), request });
                }
                if let Some(id) = self.traffic.session(index, seed) {
                    for message in self.exceed_scope(host, message) {
                        self.send_message(id, host, message);
                    }
                }
            }
            Effect::CloseSession(seed) => {
                self.peers[index].drop_waiting(|input| match input {
                    Input::Session { seed: of, .. } | Input::SessionDown { seed: of, .. } => *of == seed,
                    _ => false,
                });
                if let Some(id) = self.traffic.remove_session(index, seed) {
                    self.send(id, host, Packet::End);
                }
            }
            Effect::Probe { target, order } => self.start_probe((host, start), Some(target), order),
            Effect::RequestVote { juror, message, .. } => self.send_vote_request(index, juror, message),
            Effect::Deliver(Rumor { origin, content, .. }) => {
                let Some(run_id) = self.peers[index].core.as_ref().map(Peer::run_id) else { return };
                let peer = host.address();
                self.observe(&Observed::Delivered { peer, run_id, origin, content: &content });
            }
            Effect::Missed(missed) => {
                if missed.origin.is_some() {
                    self.tally.marks.hit("gossip_unrepaired");
                }
                self.observe(&Observed::Missed { peer: host.address(), missed });
            }
            Effect::Exit(result) => {
                // Corrupt messages from a seed can convince a peer that it cannot join.
                let is_misled = self.plan.garbled.is_some();
                let in_use = RejectReason::AddressInUse.as_str();
                let is_displaced = self.operator.has_impersonated(index)
                    && result.as_ref().is_err_and(|reason| reason.contains(in_use));
                let is_revoked = result.as_ref().is_err_and(|reason| reason.contains(REVOKED));
                if is_revoked {
                    self.tally.marks.hit("revoked_peers_rejected");
                }
                let has_lost_signer =
                    result.as_ref().is_err_and(|reason| self.has_lost_signer(index, reason));
                assert!(
                    result.is_ok() || is_misled || is_displaced || is_revoked || has_lost_signer,
                    "{host} gave up: {result:?}"
                );
                self.end_process(host);
            }
            Effect::ReadToken => self.read_token(index),
            Effect::Log(line) => self.record_line(host, &line),
            Effect::Warn(text) => {
                if let Some(core) = self.peers[index].core.as_ref().filter(|_| text.contains(REVOKED)) {
                    self.operator.record_revoked_token(core.run_id());
                }
                self.record_warning(host, &text);
            }
            Effect::Active(activity) => self.note_activity(index, activity),
            Effect::Campaign(id, state) => self.note_campaign(index, id, &state),
            Effect::Candidacy(id, event) => self.note_candidacy(index, id, event),
            Effect::Leaders(leaders) => {
                self.observe(&Observed::LeadersChanged { peer: host.address(), leaders: &leaders });
            }
            Effect::CancelProbe(_)
            | Effect::Print(_)
            | Effect::Changed { .. }
            | Effect::ChangesSkipped
            | Effect::Sent(_)
            | Effect::EpochsReset
            | Effect::TagsRejected { .. } => {}
        }
    }

    fn note_activity(&mut self, index: usize, activity: Option<Activity>) {
        let process = &self.peers[index];
        let Some(member) = process.core.as_ref().and_then(Peer::member) else { return };
        let until = activity.map_or(Instant::START, |activity| process.to_sim_time(activity.until));
        self.clients.record_lease(index, until);
        self.observe(&Observed::Active { member, until });
    }

    /// Reports a graceful departure to the invariants, if the peer was a member.
    pub(super) fn observe_departure(&mut self, index: usize, member: Option<Incarnation>) {
        if let Some(incarnation) = member {
            let member = MemberId { address: self.peers[index].address, incarnation };
            self.observe(&Observed::LeftGracefully { member });
        }
    }

    /// Sends one vote request to a juror on a new connection.
    fn send_vote_request(&mut self, from: usize, juror: Address, message: LinkMessage) {
        let Some(Host::Peer(target)) = Host::at(juror) else { return };
        let reachable = self.traffic.network.connects(self.peers[from].address, juror)
            && self.interception(Host::Peer(from), juror).is_none();
        if !reachable || self.peers.get(target).is_none_or(|process| process.core.is_none()) {
            return;
        }
        let ends = [self.end(Host::Peer(from)), self.end(Host::Peer(target))];
        let id = self.traffic.connections.open(ends, Purpose::VoteRequest(juror));
        self.send_message(id, Host::Peer(from), Message::Link(message));
    }

    pub(super) fn end(&self, host: Host) -> TcpEnd {
        TcpEnd { host, start: self.start_of(host) }
    }

    pub(super) fn handshake(&mut self, from: Host, to: Address) -> Duration {
        self.traffic.network.handshake(from.address(), to, &mut self.rng)
    }
}

/// Returns the cluster of the seed at the other end of a peer's session, if that process still runs.
fn session_cluster(traffic: &Traffic, seeds: &[SeedHost], peer: usize, slot: SeedSlot) -> Option<ClusterId> {
    let end = traffic.connections.get(traffic.session(peer, slot)?)?.ends[1];
    let Host::Seed(index) = end.host else { return None };
    let seed = seeds.get(index).filter(|seed| seed.process.start == end.start)?;
    seed.process.core.as_ref()?.registry().cluster()
}
