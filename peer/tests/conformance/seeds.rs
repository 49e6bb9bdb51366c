//! Seeds that answer from the logs of a case.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coterie_common::state::pinned::REJOIN_WARNING;
use coterie_common::state::record::{Record, RecordAnswer};
use coterie_common::wire::message::{
    CloseReason, ContentDigest, Joiner, Lease, LogPosition, MarkCount, OwnAction, Registration, SeedId,
    SeedMetrics, SeedStatus, SessionMessage, SilenceMessage, TransferMessage,
};
use coterie_common::{Address, Epoch, MemberId, Message, RejectReason, RunId, Version};
use coterie_peer::core::{Input, SeedSlot};

use super::Step;
use super::log::{Log, SEED_PORTS, address, numbers};

/// A running seed. Logs are given by name.
struct Seed {
    log: String,
    has_quorum: bool,
    behind: Option<String>,
    /// The step that started it, which has its other options.
    start: Step,
    is_deaf: bool,
}

#[derive(Clone, Copy)]
struct Session {
    seed: u16,
    member: Option<MemberId>,
    sent_epoch: Option<Epoch>,
    has_version: bool,
    has_topic: bool,
    wants_lease: bool,
    holds_view: bool,
    offered: Option<MemberId>,
}

/// All logs and seeds of one case.
#[derive(Default)]
pub(super) struct Seeds {
    logs: BTreeMap<String, Log>,
    running: BTreeMap<u16, Seed>,
    sessions: BTreeMap<SeedSlot, Session>,
    /// The number of updates that the peer has sent about itself.
    pub(super) updates: usize,
    /// The inputs that the peer has yet to get.
    pub(super) inputs: VecDeque<Input>,
}

impl Seeds {
    /// Returns the log of the first running seed.
    pub(super) fn first_log(&self) -> Option<&Log> {
        self.logs.get(&self.running.values().next()?.log)
    }

    /// Runs a step that concerns the seeds.
    pub(super) fn run(&mut self, step: &Step) {
        let word = |index: usize| step.words[index].to_owned();
        let seeds = || numbers(step.option("seeds").unwrap());
        match step.words[0] {
            "log" => _ = self.logs.insert(word(1), Log::new(&word(1), seeds(), step.has("lease"))),
            "copy" => _ = self.logs.insert(word(2), self.logs[&word(1)].clone()),
            verb @ ("recover" | "restore") => {
                self.logs
                    .insert(word(2), self.logs[&word(1)].successor(&word(2), seeds(), verb == "recover"));
            }
            "commit" => self.commit(step),
            "rebuild" => self.logs.get_mut(&word(1)).unwrap().rebuild(),
            "compact" => self.logs.get_mut(&word(1)).unwrap().compact(),
            "deafen" => self.running.get_mut(&word(1).parse().unwrap()).unwrap().is_deaf = true,
            "isolate" => {
                let seed = self.running.get_mut(&word(1).parse().unwrap()).unwrap();
                (seed.log, seed.has_quorum) = (word(2), false);
            }
            "stop" => numbers(&word(1)).into_iter().for_each(|seed| self.stop(seed)),
            "start" => {
                for seed in numbers(&word(1)) {
                    self.stop(seed);
                    let has_quorum = word(2) != "empty" && !step.has("no-quorum");
                    let behind = step.option("behind").map(str::to_owned);
                    self.running.insert(
                        seed,
                        Seed { log: word(2), has_quorum, behind, start: step.clone(), is_deaf: false },
                    );
                }
            }
            "push" => {
                let log = &self.logs[&word(2)];
                let messages = match (step.option("changes"), step.words[3]) {
                    (Some(epoch), _) => log.changes_since(Epoch(epoch.parse().unwrap())),
                    (None, "view") => log.view(),
                    (None, "seeds") => vec![log.seed_list()],
                    (None, "leaders") => log.leaders().into_iter().collect(),
                    _ if step.option("marks").is_some() => {
                        let (epoch, members) =
                            (Epoch(log.epoch.0 + 1), step.option("marks").unwrap().parse().unwrap());
                        let count =
                            MarkCount { epoch, members, includes_receiver: true, ..MarkCount::default() };
                        vec![SessionMessage::Silence(SilenceMessage::Marks(count))]
                    }
                    (None, other) => panic!("unknown message {other:?}"),
                };
                self.send(self.slot_of(word(1).parse().unwrap()).expect("the seed has no session"), messages);
            }
            other => panic!("unknown step {other:?}"),
        }
    }

    fn commit(&mut self, step: &Step) {
        let log = self.logs.get_mut(step.words[1]).unwrap();
        step.options().for_each(|(kind, value)| log.commit(kind, value));
        for session in self.sessions.values_mut() {
            if step.has("unsent") && self.running[&session.seed].log == step.words[1] {
                session.sent_epoch = Some(log.epoch);
            }
        }
        self.push_all();
    }

    fn slot_of(&self, seed: u16) -> Option<SeedSlot> {
        self.sessions.iter().find(|(_, session)| session.seed == seed).map(|(slot, _)| *slot)
    }

    fn stop(&mut self, seed: u16) {
        self.running.remove(&seed);
        if let Some(slot) = self.slot_of(seed) {
            self.sessions.remove(&slot);
            self.inputs.push_back(Input::SessionDown { seed: slot, reason: "has stopped".to_owned() });
        }
    }

    // ---- sessions ----

    pub(super) fn open(&mut self, slot: SeedSlot, name: &str) {
        let seed = name.parse::<Address>().unwrap().port() - SEED_PORTS;
        if self.running.contains_key(&seed) {
            self.sessions.insert(
                slot,
                Session {
                    seed,
                    member: None,
                    wants_lease: false,
                    sent_epoch: None,
                    has_version: false,
                    has_topic: false,
                    holds_view: false,
                    offered: None,
                },
            );
            self.inputs.push_back(Input::SessionUp { seed: slot });
        } else {
            self.inputs.push_back(Input::SessionDown { seed: slot, reason: "is not running".to_owned() });
        }
    }

    /// Ends a session that the peer has closed, and drops its unread messages.
    pub(super) fn close(&mut self, slot: SeedSlot) {
        self.sessions.remove(&slot);
        self.inputs.retain(|input| match input {
            Input::SessionUp { seed } | Input::SessionDown { seed, .. } | Input::Session { seed, .. } => {
                *seed != slot
            }
            _ => true,
        });
    }

    fn reject(&mut self, slot: SeedSlot, reason: CloseReason) {
        self.send_frame(slot, Message::Close(reason));
        self.sessions.remove(&slot);
    }

    fn send_frame(&mut self, seed: SeedSlot, message: Message) {
        self.inputs.push_back(Input::Session { seed, message });
    }

    fn send(&mut self, slot: SeedSlot, messages: impl IntoIterator<Item = SessionMessage>) {
        messages.into_iter().for_each(|message| self.send_frame(slot, Message::Session(message)));
    }

    fn seed(&self, slot: SeedSlot) -> &Seed {
        &self.running[&self.sessions[&slot].seed]
    }

    fn log(&mut self, slot: SeedSlot) -> &mut Log {
        let name = self.seed(slot).log.clone();
        self.logs.get_mut(&name).unwrap()
    }

    fn subscribe(&mut self, slot: SeedSlot, member: Option<MemberId>, epoch: Epoch) {
        let session = self.sessions.get_mut(&slot).unwrap();
        (session.member, session.sent_epoch) = (member.or(session.member), Some(epoch));
    }

    fn push_all(&mut self) {
        self.sessions.clone().into_keys().for_each(|slot| self.push(slot));
    }

    fn push(&mut self, slot: SeedSlot) {
        let Some(sent) = self.sessions[&slot].sent_epoch else { return };
        let log = self.log(slot).clone();
        if sent < log.epoch {
            self.send(slot, log.changes_since(sent));
            self.subscribe(slot, None, log.epoch);
        }
        self.send(slot, [log.seed_list()].into_iter().chain(log.leaders()));
        self.send(slot, self.sessions[&slot].has_topic.then(|| log.group.push()));
    }

    // ---- requests ----

    pub(super) fn handle(&mut self, slot: SeedSlot, message: Message) {
        if !self.sessions.contains_key(&slot) || self.seed(slot).is_deaf {
            return;
        }
        match message {
            Message::Versions(_) => self.send_frame(slot, message),
            Message::Ping { nonce } => self.handle_ping(slot, nonce),
            Message::Session(request) if self.seed(slot).log != "empty" => self.handle_request(slot, request),
            _ => {}
        }
    }

    fn handle_ping(&mut self, slot: SeedSlot, nonce: u64) {
        let Session { seed, member, wants_lease, .. } = self.sessions[&slot];
        let (address, ready) = (address(SEED_PORTS + seed), self.seed(slot).has_quorum);
        let has_cluster = self.seed(slot).log != "empty";
        if has_cluster && !std::mem::replace(&mut self.sessions.get_mut(&slot).unwrap().has_version, true) {
            self.send(slot, [SessionMessage::ClusterVersion(Version::LATEST)]);
        }
        self.send_frame(slot, Message::Pong { nonce, address, run_id: None, incarnation: None, ready });
        if let Some(log) = self.logs.get(&self.seed(slot).log).filter(|log| log.has_leases || wants_lease) {
            let time = Duration::from_secs(if log.has_leases { 1 } else { 60 });
            let granted = member.filter(|id| log.get(*id).is_some()).map(|id| id.incarnation);
            let voters = vec![log.seeds.iter().map(|seed| SeedId(u64::from(*seed))).collect()];
            let lease = Lease { nonce, time, granted, by: SeedId(seed.into()), voters };
            self.send(slot, [SessionMessage::Lease(lease)]);
        }
    }

    fn handle_request(&mut self, slot: SeedSlot, request: SessionMessage) {
        let log = self.log(slot).clone();
        match request {
            SessionMessage::Cluster(Some(theirs)) if theirs != log.cluster() => {
                let reason =
                    if log.continues(theirs) { CloseReason::Recovered } else { CloseReason::OtherCluster };
                self.reject(slot, reason(log.cluster()));
            }
            SessionMessage::Cluster(_) => self.send(slot, [SessionMessage::Cluster(Some(log.cluster()))]),
            SessionMessage::Holder(_) => self.sessions.get_mut(&slot).unwrap().wants_lease = true,
            SessionMessage::Open { member, run_id, epoch } => self.handle_open(slot, member, run_id, epoch),
            SessionMessage::ChangesSince(epoch) => {
                self.send(slot, log.changes_since(epoch));
                self.subscribe(slot, None, log.epoch);
            }
            SessionMessage::ListRequest { .. } => {
                self.send(slot, [log.catalog_since(Epoch(0)), SessionMessage::List(log.roster().into())]);
            }
            SessionMessage::Subscribe(_) if !self.seed(slot).start.has("no-topics") => {
                self.sessions.get_mut(&slot).unwrap().has_topic = true;
                self.push(slot);
                self.sessions.get_mut(&slot).unwrap().has_topic = !self.seed(slot).start.has("topics-once");
            }
            SessionMessage::Transfer(TransferMessage::Hold) => {
                self.sessions.get_mut(&slot).unwrap().holds_view = true;
            }
            SessionMessage::Transfer(TransferMessage::Fetch(epoch)) => {
                self.admit(slot, self.sessions[&slot].offered.unwrap(), epoch);
            }
            SessionMessage::Transfer(TransferMessage::DigestRequest) => {
                self.send(slot, [SessionMessage::Transfer(TransferMessage::Digest(digest(&log)))]);
            }
            _ if !self.seed(slot).has_quorum => {}
            SessionMessage::Register(joiner) => self.handle_register(slot, &joiner),
            SessionMessage::Confirm(member) => self.handle_read(slot, member),
            SessionMessage::Own(request) if log.get(request.member()).is_some() => {
                self.updates += 1;
                self.handle_own_request(slot, request.action);
            }
            _ => {}
        }
    }

    fn handle_open(&mut self, slot: SeedSlot, member: MemberId, run_id: RunId, epoch: Epoch) {
        let log = self.log(slot);
        if log.get(member).map_or(member.incarnation.0 <= log.epoch.0, |known| known.life != run_id) {
            let end = log.ended.iter().find(|ended| ended.id == member).map_or(log.epoch, |it| it.epoch);
            return self.reject(slot, CloseReason::Ended(end));
        }
        self.subscribe(slot, Some(member), epoch);
        self.push(slot);
    }

    fn handle_register(&mut self, slot: SeedSlot, joiner: &Joiner) {
        let (log, port) = (self.log(slot), joiner.address.port());
        if log.ended_runs.contains(&(port, joiner.run_id)) {
            let ended = Registration::Rejected(RejectReason::Ended.into());
            return self.send(slot, [SessionMessage::Registered(ended)]);
        }
        if log.members.get(&port).is_none_or(|member| member.life != joiner.run_id) {
            log.join(port, joiner.run_id);
            self.push_all();
        }
        let member = self.log(slot).members[&port].id;
        if self.sessions[&slot].holds_view {
            self.sessions.get_mut(&slot).unwrap().offered = Some(member);
            self.send(slot, [SessionMessage::Transfer(TransferMessage::Offer)]);
        } else {
            self.admit(slot, member, None);
        }
    }

    fn admit(&mut self, slot: SeedSlot, member: MemberId, since: Option<Epoch>) {
        let log = self.log(slot).clone();
        self.send(slot, self.seed(slot).start.has("rejoining").then(rejoin_notice));
        if let Some(since) = since {
            if since < log.epoch {
                self.send(slot, log.changes_since(since));
            }
            self.send(
                slot,
                [SessionMessage::Transfer(TransferMessage::Resumed(member.incarnation, digest(&log)))],
            );
        } else {
            let admitted =
                Registration::Admitted { incarnation: member.incarnation, roster: log.roster().into() };
            self.send(slot, [log.catalog_since(Epoch(0)), SessionMessage::Registered(admitted)]);
        }
        self.subscribe(slot, Some(member), log.epoch);
        self.push(slot);
    }

    fn handle_read(&mut self, slot: SeedSlot, member: MemberId) {
        let seed = self.running.get_mut(&self.sessions[&slot].seed).unwrap();
        if let Some(current) = seed.behind.take() {
            seed.log = current;
            self.push(slot);
        }
        let log = self.log(slot);
        let (epoch, is_member) = (log.epoch, log.get(member).is_some());
        self.send(slot, [SessionMessage::Confirmed { member, epoch, is_member }]);
    }

    fn handle_own_request(&mut self, slot: SeedSlot, action: OwnAction) {
        let log = self.log(slot);
        match action {
            OwnAction::Record(update) => {
                let (candidacies, declined) = match &update.record {
                    Record::ShardGroups(candidacies) => (candidacies, None),
                    Record::FailingShardGroups(record) => (&record.candidacies, record.declined.first()),
                    _ => panic!("no step causes {update:?}"),
                };
                log.group.update(update.member, candidacies.first());
                log.group.decline(declined.map_or_default(|(_, shards)| shards.clone()));
                self.push_all();
                let answer = RecordAnswer {
                    kind: update.record.kind(),
                    sequence: update.sequence,
                    result: Ok(Vec::new()),
                };
                self.send(slot, [SessionMessage::RecordUpdated(answer)]);
            }
            OwnAction::Services(update) => {
                log.set_services(update);
                self.push_all();
            }
            OwnAction::Campaigns(update) | OwnAction::FailedCampaigns { update, .. } => {
                let (port, sequence) = (update.member.address.port(), update.sequence);
                if log.sequences.get(&port).is_none_or(|last| *last < sequence) {
                    log.sequences.insert(port, sequence);
                    log.set_campaigns(port, &update.campaigns.into_keys().collect::<Vec<_>>());
                }
                self.push_all();
                self.send(slot, [SessionMessage::CampaignsUpdated { sequence, result: Ok(()) }]);
            }
            OwnAction::Leave(_) | OwnAction::Update(_) => panic!("no step makes the peer send {action:?}"),
        }
    }
}

fn digest(log: &Log) -> ContentDigest {
    let SessionMessage::Catalog(whole) = log.catalog_since(Epoch(0)) else { panic!("expected a catalog") };
    ContentDigest::of_whole(&log.roster().view(), &whole)
}

/// Returns the status of a seed whose members are rejoining. The peer reads only the warning.
fn rejoin_notice() -> SessionMessage {
    SessionMessage::Status(Box::new(SeedStatus {
        seed: String::new(),
        cluster: None,
        seeds: Vec::new(),
        available: 0,
        leader: None,
        term: 0,
        applied: 0,
        last: LogPosition::default(),
        epoch: Epoch(0),
        members: 0,
        sessions: 0,
        suspected: Vec::new(),
        metrics: SeedMetrics::default(),
        stale_for: None,
        warnings: vec![(REJOIN_WARNING.to_owned(), Duration::ZERO)],
    }))
}
