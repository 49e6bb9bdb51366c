//! Starts and steps seeds, and performs their effects.

use std::time::Duration;

use coterie_common::wire::message::{MeshMessage, Registration, SeedId, SessionMessage, TransferMessage};
use coterie_common::{Instant, MemberId, Message, Timestamp};
use coterie_seed::core::{Config, Effect, Input, Registry, Seed, SessionId};
use rand::RngExt;

use super::Simulation;
use super::byzantine_team::hide_added_refusals;
use super::queue::SimEvent;
use super::scheduler::work_of_seed;
use super::seed_host::SeedHost;
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::model::machine::Work;
use crate::model::tcp::Packet;
use crate::plan::fault::Fault;
use crate::plan::injected_bug::InjectedBug;

/// The average number of members that `Seed::verify` may visit per step.
const MEMBERS_VERIFIED_PER_STEP: u64 = 64;

impl Simulation {
    pub(super) fn start_seed(&mut self, index: usize) {
        let host = &self.seeds[index];
        if host.process.core.is_some() || host.is_lost || !host.is_listed {
            return;
        }
        if self.now < self.operator.seeds_down_until() {
            let start = SimEvent::Fault(Fault::Start(Host::Seed(index)));
            return self.schedule(self.operator.seeds_down_until(), start);
        }
        let registry = self.seeds[index].replica.crash();
        if self.refuses_store(index) {
            return;
        }
        let max_version = self.max_version(Host::Seed(index));
        let rng_seed = self.entropy();
        let drift = self.drift();
        let requests_from = self.rng.random_range(0..u64::MAX / 2);
        let name = |i: usize| (SeedId(i as u64), Host::Seed(i).address().to_string());
        let seeds =
            (0..self.plan.swarm.seeds).map(name).chain([(self.seeds[index].id, name(index).1)]).collect();
        let keys = self.keys_for(index);
        let lease = self.operator.lease();
        let seed = &mut self.seeds[index];
        seed.lease = lease;
        let config = Config {
            id: seed.id,
            address: seed.process.address,
            seeds,
            directory_id: seed.directory_id,
            cluster: seed.replica.history().map(|history| history.cluster),
            requests_from,
            patience: self.plan.swarm.network.patience(),
            lease,
            pause_tolerance: (!self.plan.swarm.has_default_tolerance).then_some(Duration::ZERO),
            printed: (seed.replica.len() as u64).saturating_sub(1),
            max_version,
            started: Timestamp::default().after(self.now.since(Instant::START)),
            keys,
        };
        seed.prepare_start();
        let was_powered_off = seed.process.is_powered_off;
        seed.process.begin(self.now, Seed::new(config, registry, rng_seed), drift);
        let host = Host::Seed(index);
        if was_powered_off {
            self.reset_old_connections(host);
        }
        self.observe(&Observed::Started { host });
        self.observe(&Observed::LeaseConfigured {
            lease,
            has_default_tolerance: self.plan.swarm.has_default_tolerance,
        });
        if matches!(
            self.plan.injected_bug,
            Some(InjectedBug::LeadershipIgnoresLease | InjectedBug::ShardsIgnoreLease)
        ) {
            self.observe(&Observed::LeasesIgnored);
        }
        if self.seeds[index].participates {
            self.observe_participation(index);
        }
        let start = self.seeds[index].process.start;
        self.step_seed(index, start, Input::Wake);
        self.dial_mesh(index);
    }

    pub(super) fn observe_participation(&mut self, index: usize) {
        let seed = &self.seeds[index];
        if seed.has_foreign_directory() {
            return;
        }
        self.checker
            .observe(self.now, &Observed::Participates { seed: seed.id, directory_id: seed.directory_id });
    }

    pub(super) fn step_seed(&mut self, index: usize, start: u64, input: Input) {
        let process = &mut self.seeds[index].process;
        if process.start != start {
            return;
        }
        if process.is_paused {
            return process.held.push(input);
        }
        if self.load.has_contention() {
            process.enqueue(input);
            return self.queue_turn(Host::Seed(index));
        }
        self.take_seed_step(index, input);
    }

    /// Runs one step of a seed, performs its effects, and returns the work that they cost.
    pub(super) fn take_seed_step(&mut self, index: usize, input: Input) -> Work {
        if let Input::SeedVersions { seed, versions } = input {
            self.observe(&Observed::VersionsStated { by: Host::Seed(index), seed, versions });
        }
        let input = self.tamper_with_seed_input(index, input);
        self.note_exit_report(index, &input);
        let SeedHost { process, id, .. } = &mut self.seeds[index];
        let start = process.start;
        let local = process.local(self.now);
        let Some(core) = &mut process.core else { return Work::default() };
        let steps = self.tally.count_step();
        let applied = core.registry().applied();
        let version_before = core.registry().version();
        let mut effects = core.step(local, input);
        let version = core.registry().version();
        let deadline = core.next_deadline();
        let members = core.registry().members().len();
        // `verify` visits every member. In a large cluster it would cost far more than the step, so it runs less often.
        let has_applied = core.registry().applied() != applied;
        if has_applied || steps.is_multiple_of(1 + members as u64 / MEMBERS_VERIFIED_PER_STEP) {
            core.verify();
        }
        if core.registry().applied() != applied {
            let registry = core.registry();
            let observed = Observed::Applied { seed: *id, start, registry };
            self.checker.observe(self.now, &observed);
        }
        self.observe_version_proposals(index, &effects);
        self.outdate_bootstrap(&mut effects);
        let work = work_of_seed(&effects, members);
        for effect in effects {
            self.perform_seed(index, effect);
        }
        let process = &mut self.seeds[index].process;
        if process.core.is_some()
            && let Some(at) = process.set_deadline(self.now, deadline)
        {
            self.schedule(at, SimEvent::Wake(Host::Seed(index)));
        }
        if version != version_before {
            self.close_outdated_seeds(index, version);
        }
        work
    }

    fn perform_seed(&mut self, index: usize, effect: Effect) {
        let host = Host::Seed(index);
        let start = self.seeds[index].process.start;
        match effect {
            Effect::Send { to, message } => self.send_to_session(to, host, message),
            Effect::Grant { to, mut lease } => {
                let replica = &self.seeds[index].replica;
                let is_checked = self.plan.injected_bug != Some(InjectedBug::GrantsIgnoreVoterChanges);
                lease.granted.take_if(|_| is_checked && replica.voters_at() >= replica.applied);
                self.send_to_session(to, host, Message::Session(SessionMessage::Lease(lease)));
            }
            Effect::SendShared { to, message } => {
                to.into_iter().for_each(|session| self.send_to_session(session, host, message.clone()));
            }
            Effect::Push { to, message } => {
                for session in to {
                    self.send_to_session(session, host, message.clone());
                    self.await_drained(session, index, start);
                }
            }
            Effect::Close { session, reason } => {
                self.seeds[index].process.drop_waiting(|input| match input {
                    Input::Session { session: of, .. }
                    | Input::SessionClosed(of)
                    | Input::SessionHungUp(of) => *of == session,
                    _ => false,
                });
                self.send_to_session(session, host, Message::Close(reason));
                self.send(session.0, host, Packet::End);
            }
            Effect::ToSeed { to, message } => self.send_to_seed(index, to, message),
            Effect::Propose(entry) => self.propose(index, entry),
            Effect::Seeds { gone, .. } => self.disconnect_removed_seeds(index, &gone),
            Effect::ChangeVoters(voters) => self.change_voters(index, voters),
            Effect::Probe(order) => {
                self.start_probe((host, start), None, order);
            }
            Effect::ReadIndex(read) => self.read_index(index, read),
            Effect::Log(line) => self.record_line(host, &line),
            Effect::Warn(text) => self.record_warning(host, &text),
            Effect::Reply { .. } => {}
            Effect::IgnoreLeader(term) => self.seeds[index].replica.dead_leader_term = term,
            Effect::StartElection(_) => self.campaign(index),
        }
    }

    /// Returns the host index of `seed`, as seed `index` knows it. Two hosts can have one ID if the entry that added
    /// the first was never committed. The address in the registry then decides.
    pub(super) fn slot_of(&self, index: usize, seed: SeedId) -> Option<usize> {
        let core = self.seeds[index].process.core.as_ref()?;
        let address = core.registry().seeds().get(&seed).map(|record| record.address.as_str());
        let is_there = |slot: usize| address.is_none_or(|a| a == Host::Seed(slot).address().to_string());
        (0..self.seeds.len()).find(|slot| self.seeds[*slot].id == seed && is_there(*slot))
    }

    fn send_to_seed(&mut self, index: usize, to: SeedId, message: MeshMessage) {
        if let MeshMessage::DeathProposal(proposal) = &message {
            let own = self.seeds[index].id;
            let first_other = self.seeds.iter().map(|seed| seed.id).find(|id| *id != own);
            if first_other == Some(to) {
                self.observe(&Observed::Ballot { dead: proposal.dead });
            }
        }
        let Some(slot) = self.slot_of(index, to) else { return };
        if let Some(id) = self.traffic.mesh(index, slot) {
            self.send_message(id, Host::Seed(index), Message::Mesh(message));
        }
    }

    /// Sends a message on a session, and reports registrations and overlay repairs to the invariants.
    fn send_to_session(&mut self, to: SessionId, host: Host, message: Message) {
        let peer = self.traffic.connections.get(to.0).map(|connection| connection.ends[0].host.address());
        if matches!(message, Message::Session(SessionMessage::Upgraded(Err(_)))) {
            self.tally.marks.hit("upgrades_refused");
        }
        if let (Message::Session(message), Some(address)) = (&message, peer) {
            self.mark_refusals(message);
            match message {
                SessionMessage::Registered(Registration::Admitted { incarnation, .. })
                | SessionMessage::Transfer(TransferMessage::Resumed(incarnation, _)) => {
                    let member = MemberId { address, incarnation: *incarnation };
                    self.observe(&Observed::RegistrationAccepted { member });
                    let cluster_version = self.checker.truth().registry().version();
                    if Host::at(address).is_some_and(|peer| self.max_version(peer) < cluster_version) {
                        self.tally.marks.hit("old_members_admitted");
                    }
                }
                SessionMessage::Dial(target) => {
                    self.observe(&Observed::RepairRequested { peer: address, target: *target });
                }
                _ => {}
            }
        }
        if let Some(message) = hide_added_refusals(message) {
            self.send_message(to.0, host, message);
        }
    }

    /// Replaces a seed's registry with a snapshot.
    pub(super) fn install_snapshot(&mut self, index: usize, registry: Registry) {
        if self.stop_if_unsupported(index, registry.version()) {
            return;
        }
        self.tally.marks.hit("snapshots_installed");
        let own = self.seeds[index].process.core.as_ref().map(Seed::registry);
        if own.is_some_and(|own| own.cluster().is_some() && own.version() < registry.version()) {
            self.tally.marks.hit("upgrades_by_snapshot");
        }
        let start = self.seeds[index].process.start;
        self.step_seed(index, start, Input::Restored(Box::new(registry)));
    }
}
