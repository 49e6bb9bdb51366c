//! Observes the inputs and effects of every core, and passes them to the invariant checker.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::wire::message::{
    BallotId, MeshMessage, Registration, Rumor, SeedId, SessionMessage, TransferMessage,
};
use coterie_common::{Address, EventLine, Instant, MemberId, Message, ProbeOrder};
use coterie_peer::core as peer;
use coterie_seed::core as seed;
use coterie_seed::core::entry::Body;

use coterie_simulator::check::checker::Checker;
use coterie_simulator::check::marks::Marks;
use coterie_simulator::check::observed::{Observed, is_ballot_traffic, is_suspicion_traffic};
use coterie_simulator::check::processes::Processes;
use coterie_simulator::check::truth::Truth;
use coterie_simulator::invariants;
use coterie_simulator::model::host::Host;
use coterie_simulator::sink::Sink;

/// The number of steps between two checks of the whole state.
const CHECK_EVERY_STEPS: u64 = 100;

/// The observations of one run.
pub(super) struct Seen {
    pub(super) now: Instant,
    pub(super) checker: Checker,
    pub(super) marks: Marks,
    pub(super) digest: DefaultHasher,
    pub(super) steps: u64,
    /// The final broadcasts, which every peer must deliver.
    pub(super) final_broadcasts: Vec<(Address, Bytes)>,
    /// Whether reachability must be recomputed, because a node has started, exited or changed its identity.
    pub(super) is_truth_stale: bool,
    sink: Sink,
    max_neighbours: usize,
    /// The number of committed entries.
    committed: u64,
    seeds: BTreeMap<Address, SeenSeed>,
    peers: BTreeMap<Address, SeenPeer>,
    /// The running probes by prober and target, each with the times at which it may open a connection.
    probes: BTreeMap<(Host, Address), Vec<Instant>>,
}

#[derive(Default)]
struct SeenSeed {
    start: u64,
    core: Option<seed::Seed>,
    is_ready: bool,
    /// The address of the joiner or member on each session.
    sessions: BTreeMap<seed::SessionId, Address>,
    ballots: BTreeSet<BallotId>,
}

#[derive(Default)]
struct SeenPeer {
    start: u64,
    core: Option<peer::Peer>,
}

/// The observations, shared by `SeedTap`, `PeerTap` and the simulation loop.
pub(super) type Shared = Rc<RefCell<Seen>>;

impl Seen {
    pub(super) fn new(max_neighbours: usize, sink: Sink) -> Self {
        Seen {
            now: Instant::START,
            checker: Checker::new(invariants::all()),
            marks: Marks::default(),
            digest: DefaultHasher::new(),
            steps: 0,
            final_broadcasts: Vec::new(),
            is_truth_stale: false,
            sink,
            max_neighbours,
            committed: 0,
            seeds: BTreeMap::new(),
            peers: BTreeMap::new(),
            probes: BTreeMap::new(),
        }
    }

    pub(super) fn started(&mut self, host: Host) {
        match host {
            Host::Seed(_) => {
                let known = self.seeds.entry(host.address()).or_default();
                *known = SeenSeed { start: known.start + 1, ..SeenSeed::default() };
            }
            Host::Peer(_) => {
                let known = self.peers.entry(host.address()).or_default();
                *known = SeenPeer { start: known.start + 1, core: None };
            }
        }
        self.observe(&Observed::Started { host });
    }

    pub(super) fn ended(&mut self, host: Host) {
        self.is_truth_stale = true;
        let probes: Vec<_> = self.probes.keys().copied().filter(|(by, _)| *by == host).collect();
        for (by, target) in probes {
            self.end_probe(by, target);
        }
        let marks = &mut self.marks;
        let address = host.address();
        if let Some(core) = self.seeds.get_mut(&address).and_then(|seed| seed.core.take()) {
            marks.add_counters(core.counters());
        }
        if let Some(core) = self.peers.get_mut(&address).and_then(|peer| peer.core.take()) {
            marks.add_counters(core.counters());
        }
    }

    /// Returns the core of the peer that runs at `address`.
    pub(super) fn peer(&self, address: Address) -> Option<&peer::Peer> {
        self.peers.get(&address)?.core.as_ref()
    }

    /// Returns the seed ID recorded for the address `name`, and whether the record has a directory ID.
    pub(super) fn seed_record_at(&self, name: &str) -> Option<(SeedId, bool)> {
        let records = self.checker.truth().registry().seeds();
        let record = records.iter().find(|(_, record)| record.address == name);
        record.map(|(id, record)| (*id, record.directory_id.is_some()))
    }

    /// Returns whether the seed at `address` is running with ID `id` and has a bootstrapped log.
    pub(super) fn is_ready(&self, address: Address, id: SeedId) -> bool {
        let seed = self.seeds.get(&address).filter(|seed| seed.is_ready);
        seed.and_then(|seed| seed.core.as_ref()).is_some_and(|core| core.id() == id)
    }

    /// Returns the address of a seed that considers itself the leader.
    pub(super) fn leader(&self) -> Option<Address> {
        let leads = |core: &seed::Seed| core.leader() == Some(core.id());
        let leading = |seed: &SeenSeed| seed.core.as_ref().is_some_and(leads);
        self.seeds.iter().find(|(_, seed)| leading(seed)).map(|(address, _)| *address)
    }

    /// Returns the running seeds, each with the ID that it uses.
    pub(super) fn seeds(&self) -> impl Iterator<Item = (Address, SeedId)> + '_ {
        self.seeds.iter().filter_map(|(address, seed)| Some((*address, seed.core.as_ref()?.id())))
    }

    pub(super) fn unsettled(&self) -> Option<(&'static str, String)> {
        let Seen { checker, seeds, peers, final_broadcasts, max_neighbours, .. } = self;
        checker.find_unconverged(&processes(checker.truth(), seeds, peers, final_broadcasts, *max_neighbours))
    }

    pub(super) fn hash(&mut self, what: &str) {
        (self.now.as_nanos(), what).hash(&mut self.digest);
        self.sink.write_line(format_args!("{:>12.3} {what}", self.now.as_nanos() as f64 / 1e6));
    }

    pub(super) fn observe(&mut self, observed: &Observed<'_>) {
        self.checker.observe(self.now, observed);
    }

    fn stepped(&mut self) {
        self.steps += 1;
        if !self.steps.is_multiple_of(CHECK_EVERY_STEPS) {
            return;
        }
        let Seen { checker, seeds, peers, final_broadcasts, max_neighbours, now, .. } = self;
        let processes = processes(checker.truth(), seeds, peers, final_broadcasts, *max_neighbours);
        checker.check_state(*now, &processes);
    }

    /// Notifies the checker the first time in each run of a seed that its log is bootstrapped.
    fn observe_ready(&mut self, me: Address, core: &seed::Seed) {
        if !std::mem::replace(&mut self.seeds.entry(me).or_default().is_ready, true) {
            self.observe(&Observed::Participates { seed: core.id(), directory_id: core.directory_id() });
        }
    }

    fn note_entry(&mut self, payload: &seed::Payload) {
        let seed::Payload::Entry(entry) = payload else { return };
        if matches!(&entry.body, Body::Join { replaces, .. } if replaces.0 > 0) {
            self.marks.hit("replacements");
        }
    }

    fn observe_log_line(&mut self, by: Host, line: &EventLine) {
        self.hash(&format!("{by} {}", line.body()));
        self.marks.record_line(line);
        self.observe(&Observed::Logged { by, line });
    }

    fn pass_time(&mut self) {
        if let Some(elapsed) = turmoil::sim_elapsed() {
            self.now = Instant::START + elapsed;
        }
    }
}

fn processes<'a>(
    truth: &Truth,
    seeds: &'a BTreeMap<Address, SeenSeed>,
    peers: &'a BTreeMap<Address, SeenPeer>,
    final_broadcasts: &'a [(Address, Bytes)],
    max_neighbours: usize,
) -> Processes<'a> {
    let listed = |seed: &&seed::Seed| truth.registry().seeds().contains_key(&seed.id());
    let running = seeds.values().filter(|seed| seed.is_ready).filter_map(|seed| seed.core.as_ref());
    Processes {
        peers: peers.iter().map(|(address, peer)| (*address, peer.core.as_ref())).collect(),
        seeds: running.filter(listed).map(|core| (core.id(), core)).collect(),
        final_broadcasts,
        max_neighbours,
    }
}

/// The hook that every seed's shell calls before and after each step of its core.
pub(super) struct SeedTap(pub(super) Shared);

impl coterie_seed::tokio_shell::tap::Tap for SeedTap {
    fn before_step(&mut self, me: Address, input: &seed::Input, core: &seed::Seed) {
        let seen = &mut *self.0.borrow_mut();
        seen.pass_time();
        match input {
            seed::Input::Committed(commits) => {
                for commit in commits {
                    // The first seed to receive an entry proves that it is committed.
                    if commit.index == seen.committed {
                        seen.committed += 1;
                        seen.note_entry(&commit.payload);
                        seen.checker.commit(seen.now, commit);
                    }
                    let index = commit.index;
                    let payload = &commit.payload;
                    seen.observe(&Observed::EntryDelivered { seed: core.id(), index, payload });
                }
            }
            seed::Input::IdAssigned { .. } => seen.marks.hit("seed_ids_assigned"),
            seed::Input::Restored(_) => seen.marks.hit("snapshots_installed"),
            seed::Input::Probed { target, finding, .. } => {
                if let Some(host) = Host::at(me) {
                    seen.end_probe(host, target.address);
                }
                seen.observe(&Observed::Probed { seed: core.id(), target: *target, finding: *finding });
            }
            seed::Input::Session { session, message: Message::Session(message), .. } => {
                let address = match message {
                    SessionMessage::Register(joiner) => Some(joiner.address),
                    SessionMessage::Open { member, .. } => Some(member.address),
                    _ => None,
                };
                let sessions = &mut seen.seeds.entry(me).or_default().sessions;
                address.map(|address| sessions.insert(*session, address));
            }
            _ => {}
        }
    }

    fn after_step(&mut self, me: Address, effects: &[seed::Effect], core: &seed::Seed) {
        let seen = &mut *self.0.borrow_mut();
        let Some(host) = Host::at(me) else { return };
        let known = seen.seeds.entry(me).or_default();
        let applied = known.core.as_ref().map_or(0, |core| core.registry().applied());
        let start = known.start;
        let before = known.core.replace(core.clone());
        seen.is_truth_stale |= before.is_none_or(|before| before.id() != core.id());
        if core.registry().cluster().is_some() {
            seen.observe_ready(me, core);
        }
        if core.registry().applied() != applied {
            seen.observe(&Observed::Applied { seed: core.id(), start, registry: core.registry() });
        }
        for effect in effects {
            seen.observe_seed_effect(host, me, effect);
        }
        seen.stepped();
    }
}

impl Seen {
    /// Counts `frames` sent frames, if they belong to a suspicion or a ballot.
    fn observe_suspicion_frames(&mut self, is_suspicion_traffic: bool, frames: usize) {
        if is_suspicion_traffic {
            (0..frames).for_each(|_| self.observe(&Observed::SuspicionFrameSent));
        }
    }

    fn start_probe(&mut self, by: Host, order: &ProbeOrder) {
        self.end_probe(by, order.address);
        let opens_at = order.connect_schedule().into_iter().map(|after| self.now + after).collect();
        self.probes.insert((by, order.address), opens_at);
        self.observe(&Observed::ProbeOrdered { by, target: order.address, timeout: order.timeout });
    }

    /// Records a probe that has ended. The connections are not visible here, so it counts all that were due by now.
    fn end_probe(&mut self, by: Host, target: Address) {
        if let Some(opens_at) = self.probes.remove(&(by, target)) {
            let connections = opens_at.iter().filter(|at| **at <= self.now).count();
            self.observe(&Observed::Probing { by, connections });
        }
    }

    fn observe_seed_effect(&mut self, host: Host, me: Address, effect: &seed::Effect) {
        match effect {
            seed::Effect::Send { to, message } => {
                self.observe_suspicion_frames(is_suspicion_traffic(message), 1);
                let address = self.seeds.get(&me).and_then(|seed| seed.sessions.get(to)).copied();
                match (message, address) {
                    (
                        Message::Session(
                            SessionMessage::Registered(Registration::Admitted { incarnation, .. })
                            | SessionMessage::Transfer(TransferMessage::Resumed(incarnation, _)),
                        ),
                        Some(address),
                    ) => {
                        let member = MemberId { address, incarnation: *incarnation };
                        self.observe(&Observed::RegistrationAccepted { member });
                    }
                    (Message::Session(SessionMessage::Dial(target)), Some(peer)) => {
                        self.observe(&Observed::RepairRequested { peer, target: *target });
                    }
                    _ => {}
                }
            }
            seed::Effect::ToSeed { message, .. } => {
                self.observe_suspicion_frames(is_ballot_traffic(message), 1);
                if let MeshMessage::DeathProposal(proposal) = message
                    && self.seeds.entry(me).or_default().ballots.insert(proposal.ballot)
                {
                    self.observe(&Observed::Ballot { dead: proposal.dead });
                }
            }
            seed::Effect::Propose(entry) => self.observe(&Observed::Proposed { entry }),
            seed::Effect::Probe(order) => self.start_probe(host, order),
            seed::Effect::Log(line) => self.observe_log_line(host, line),
            seed::Effect::Warn(text) => self.observe(&Observed::Warned { by: host, text }),
            seed::Effect::Push { .. }
            | seed::Effect::SendShared { .. }
            | seed::Effect::Grant { .. }
            | seed::Effect::Close { .. }
            | seed::Effect::Seeds { .. }
            | seed::Effect::ChangeVoters(_)
            | seed::Effect::ReadIndex(_)
            | seed::Effect::IgnoreLeader(_)
            | seed::Effect::StartElection(_)
            | seed::Effect::Reply { .. } => {}
        }
    }
}

/// The hook that every peer's shell calls before and after each step of its core.
pub(super) struct PeerTap(pub(super) Shared);

impl coterie_peer::tokio_shell::tap::Tap for PeerTap {
    fn before_step(&mut self, me: Address, input: &peer::Input, _: &peer::Peer) {
        let seen = &mut *self.0.borrow_mut();
        seen.pass_time();
        if let (peer::Input::Probed { target, .. }, Some(host)) = (input, Host::at(me)) {
            seen.end_probe(host, target.address);
        }
    }

    fn after_step(&mut self, me: Address, effects: &[peer::Effect], core: &peer::Peer) {
        let seen = &mut *self.0.borrow_mut();
        let Some(host) = Host::at(me) else { return };
        let known = seen.peers.entry(me).or_default();
        let start = known.start;
        let before = known.core.replace(core.clone());
        let was = before.as_ref().and_then(peer::Peer::member);
        let from = before.as_ref().map_or_default(|core| core.view().epoch);
        seen.is_truth_stale |= before.is_none_or(|before| before.run_id() != core.run_id());
        if core.view().epoch != from {
            seen.observe(&Observed::ViewChanged {
                peer: me,
                start,
                from,
                view: core.view(),
                source_cluster: None,
            });
        }
        for effect in effects {
            seen.observe_peer_effect(host, effect, core, was);
        }
        seen.stepped();
    }
}

impl Seen {
    fn observe_peer_effect(
        &mut self,
        host: Host,
        effect: &peer::Effect,
        core: &peer::Peer,
        was: Option<MemberId>,
    ) {
        let me = host.address();
        match effect {
            peer::Effect::Send { message, .. } => {
                self.observe_suspicion_frames(is_suspicion_traffic(message), 1);
            }
            peer::Effect::RequestVote { .. } => self.observe(&Observed::SuspicionFrameSent),
            peer::Effect::SendMany { to, message } => {
                self.observe_suspicion_frames(is_suspicion_traffic(message), to.len());
            }
            peer::Effect::SendToSeed { message, .. } => {
                self.observe_suspicion_frames(is_suspicion_traffic(message), 1);
                if let Message::Session(SessionMessage::Register(_)) = message {
                    self.observe(&Observed::Registering { peer: me });
                }
            }
            peer::Effect::Probe { order, .. } => self.start_probe(host, order),
            peer::Effect::CancelProbe(target) => self.end_probe(host, target.address),
            peer::Effect::Deliver(Rumor { origin, content, .. }) => {
                self.observe(&Observed::Delivered {
                    peer: me,
                    run_id: core.run_id(),
                    origin: *origin,
                    content,
                });
            }
            peer::Effect::Missed(missed) => self.observe(&Observed::Missed { peer: me, missed: *missed }),
            peer::Effect::Exit(_) => {
                if let Some(member) = was {
                    self.observe(&Observed::LeftGracefully { member });
                }
            }
            peer::Effect::Active(activity) => {
                let Some(member) = core.member() else { return };
                let left = activity.map_or(Duration::ZERO, |activity| activity.until.since(core.now()));
                self.observe(&Observed::Active { member, until: self.now + left });
            }
            peer::Effect::Log(line) => self.observe_log_line(host, line),
            peer::Effect::Warn(text) => self.observe(&Observed::Warned { by: host, text }),
            peer::Effect::Close(_)
            | peer::Effect::Dial { .. }
            | peer::Effect::Changed { .. }
            | peer::Effect::ChangesSkipped
            | peer::Effect::Sent(_)
            | peer::Effect::EpochsReset
            | peer::Effect::ReadToken
            | peer::Effect::Campaign(..)
            | peer::Effect::Candidacy(..)
            | peer::Effect::Leaders(_)
            | peer::Effect::TagsRejected { .. }
            | peer::Effect::OpenSession { .. }
            | peer::Effect::CloseSession(_)
            | peer::Effect::Print(_) => {}
        }
    }
}
