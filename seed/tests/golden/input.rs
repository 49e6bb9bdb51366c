//! Parses script commands into input from sessions, other seeds and Raft.

use coterie_common::history::HistoryMessage;
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::wire::message::{
    ExitMessage, ExitReport, ExitStatement, HolderMessage, MonitorMessage, Note, Reachability,
    ReachabilityProposal, Relay, RenewalMessage, SeedReport, TransferMessage, Witness,
};
use coterie_common::{ServiceInstance, ServiceUpdate};

use super::*;
use coterie_seed::core::bootstrap::Bootstrap;
use coterie_seed::core::entry::ReachabilityRecord;

impl Player {
    /// Runs `seed 0 of 3 logged=4`, which starts a seed with an empty log.
    pub(super) fn start_empty(&mut self, words: Words<'_>) -> Vec<String> {
        self.core = core(number(words.at(3)), words);
        self.stated.clear();
        (1..number(words.at(3))).for_each(|seed| self.state_seed_versions(SeedId(seed)));
        Vec::new()
    }

    /// Runs `stalled until 22s`, which advances the clock without stepping the core.
    pub(super) fn stall(&mut self, words: Words<'_>) -> Vec<String> {
        self.now = Instant::START + duration(words.at(2));
        self.last_keepalive = self.now;
        Vec::new()
    }

    /// Runs `renew 2 until 6s`: advances the clock, and pings on that session four times per lease of 1 s. The trace
    /// omits the pongs, the grants and the soft state.
    pub(super) fn renew(&mut self, words: Words<'_>) -> Vec<String> {
        let end = Instant::START + duration(words.at(3));
        let mut lines = Vec::new();
        while self.now < end {
            let ping = Message::Ping { nonce: 1_000 };
            lines.extend(self.step(Input::Session {
                session: session(words.at(1)),
                wire: Wire::Native,
                message: ping,
            }));
            lines.extend(self.advance_to(end.min(self.now + Duration::from_millis(250))));
        }
        lines.retain(|line| {
            ![" pong ", "grant ", " soft-state "].iter().any(|routine| line.contains(routine))
        });
        lines
    }

    /// Parses `6001#3s supervisor`. Only a member with the suffix `s` signs its statement.
    fn exit_report(&self, words: Words<'_>) -> Box<ExitReport> {
        let (member, own) = (member(words.at(0)), self.core.registry().cluster());
        let cluster = words.key("cluster").map_or(own, cluster).unwrap();
        let signer = words.key("key").or(words.at(0).strip_suffix('s'));
        let signed = ExitStatement::new(cluster, member.id, &key(signer.unwrap_or("6999#1")));
        let statement = ExitStatement { run_id: member.life, proof: signer.and(signed.proof), ..signed };
        let peer = words.key("peer").map(address).map(Witness::Peer);
        let witness = peer.or(words.key("successor").map(address).map(Witness::Successor));
        Box::new(ExitReport::new(statement, witness.unwrap_or(Witness::Supervisor)))
    }

    pub(super) fn parse_session_command(&mut self, id: SessionId, words: Words<'_>) -> Input {
        let is_json = words.at(0) == "json";
        let (wire, words) = if is_json { (Wire::Json, words.from(1)) } else { (Wire::Native, words.from(0)) };
        let rest = words.from(1);
        let message = match words.at(0) {
            "transfer" => return Input::SessionProgress(id, progress(rest)),
            "operator" => return Input::Operator { session: id, wire, actor: Box::default() },
            "drained" => return Input::SessionDrained(id),
            "closed" => {
                self.live_sessions.remove(&id);
                return Input::SessionClosed(id);
            }
            "ping" => {
                return Input::Session {
                    session: id,
                    wire,
                    message: Message::Ping { nonce: number(rest.at(0)) },
                };
            }
            "pong" => {
                let (nonce, address) = (number(rest.at(0)), address("6001"));
                let message = Message::Pong { nonce, address, run_id: None, incarnation: None, ready: true };
                return Input::Session { session: id, wire, message };
            }
            "versions" => {
                return Input::Session { session: id, wire, message: Message::Versions(build(rest.at(0))) };
            }
            "upgrade" => SessionMessage::Upgrade(version(rest.at(0))),
            "hold" => SessionMessage::Transfer(TransferMessage::Hold),
            "fetch" => SessionMessage::Transfer(TransferMessage::Fetch(rest.number("epoch").map(Epoch))),
            "digest-request" => SessionMessage::Transfer(TransferMessage::DigestRequest),
            "large-views" => SessionMessage::EnableLargeViews,
            "cluster" => SessionMessage::Cluster(cluster(rest.at(0))),
            "register" => {
                let wire_words: Vec<&str> =
                    if is_json { [rest.0, &["json"]].concat() } else { rest.0.to_vec() };
                let token = rest.key("token").map(|_| Box::new(tokens::parse_token(rest)));
                let plain = joiner(Words(&wire_words));
                let run_id = rest.key("as").map_or(plain.run_id, |text| member(text).life);
                SessionMessage::Register(Joiner { token, run_id, ..plain })
            }
            "open" => {
                let member = member(rest.at(0));
                SessionMessage::Open {
                    member: member.id,
                    run_id: member.life,
                    epoch: Epoch(rest.number("epoch").unwrap_or(0)),
                }
            }
            "observe" => SessionMessage::Observe { linearizable: rest.has("linearizable") },
            "list" => SessionMessage::ListRequest { requester: None },
            "changes-since" => SessionMessage::ChangesSince(Epoch(number(rest.at(0)))),
            "hint" => SessionMessage::Hint { suspect: words::id(rest.at(0)), cause: cause(rest.at(1)) },
            "report" => SessionMessage::Report(report(rest)),
            "leave" | "update" | "campaigns" | "services" | "instances" | "tolerance" => {
                SessionMessage::Own(own_request(words))
            }
            "neighbours" => {
                let to = list(rest.0.first().copied().unwrap_or_default()).into_iter().map(address).collect();
                SessionMessage::Neighbours(Links { number: self.next_number(), to })
            }
            "broadcast" => {
                SessionMessage::Broadcast { via: rest.at(0).to_owned(), content: rest.from(1).text().into() }
            }
            answer @ ("relay-accepted" | "relay-refused") => SessionMessage::Relay(Relay::Answer {
                number: number(rest.at(0)),
                is_accepted: answer == "relay-accepted",
            }),
            "revoke" => SessionMessage::Revoke(Revoked::Member(words::id(rest.at(0)))),
            "present" => SessionMessage::Renewal(RenewalMessage::Present(tokens::parse_renewal(rest))),
            "exit" => SessionMessage::Exit(ExitMessage::Report(self.exit_report(rest))),
            "witness" => SessionMessage::Exit(ExitMessage::WitnessRequest(words::id(rest.at(0)))),
            "tokens" => SessionMessage::TokensRequest,
            "wants-lease" => SessionMessage::Holder(HolderMessage::Request {
                time: duration(rest.at(0)),
                extensions: Default::default(),
            }),
            "status" => SessionMessage::StatusRequest,
            "history" => SessionMessage::PastRequest,
            "events" => SessionMessage::History(HistoryMessage::Request(Box::default())),
            "progress" => SessionMessage::ProgressRequest,
            "health-score" => SessionMessage::HealthScore(rest.at(0).parse().unwrap()),
            "seed-add" | "seed-remove" | "seed-replace" => SessionMessage::ChangeSeeds(seed_change(words)),
            other => panic!("unknown session command {other:?}"),
        };
        if wire == Wire::Native {
            self.live_sessions.insert(id);
        }
        Input::Session { session: id, wire, message: Message::Session(message) }
    }

    /// Returns one keepalive from every native session and seed that is not silent.
    pub(super) fn keepalives(&self) -> Vec<Input> {
        let address = address("6999");
        let pong = Message::Pong { nonce: 0, address, run_id: None, incarnation: None, ready: true };
        let session_keepalive = |session: &SessionId| Input::Session {
            session: *session,
            wire: Wire::Native,
            message: pong.clone(),
        };
        let seed_keepalive = |seed: &SeedId| Input::Mesh {
            from: *seed,
            message: MeshMessage::Directory(DirectoryState::default()),
        };
        self.live_sessions
            .iter()
            .map(session_keepalive)
            .chain(self.live_seeds.iter().map(seed_keepalive))
            .collect()
    }

    pub(super) fn parse_seed_command(&mut self, from: SeedId, words: Words<'_>) -> Input {
        let rest = words.from(1);
        let message = match words.at(0) {
            "up" => {
                self.live_seeds.insert(from);
                // Use the address in the registry, or else the default address for that ID.
                let record_address = self
                    .core
                    .registry()
                    .seeds()
                    .get(&from)
                    .map(|record_address| record_address.address.clone());
                return Input::SeedUp {
                    seed: from,
                    directory_id: rest.number("directory").unwrap_or(100 + from.0),
                    address: record_address.unwrap_or_else(|| format!("{HOST}{}", 5000 + from.0)),
                    key_changes: Vec::new(),
                };
            }
            "down" => {
                self.live_seeds.remove(&from);
                return Input::SeedDown(from);
            }
            "committed" => MeshMessage::Directory(DirectoryState {
                committed: LogPosition { term: 1, index: number(rest.at(0)) },
                ..DirectoryState::default()
            }),
            "committed-before" => {
                let cluster =
                    cluster(rest.at(0)).unwrap_or_else(|| panic!("`committed-before` needs a cluster ID"));
                return Input::CommittedBefore { cluster, index: number(rest.at(1)) };
            }
            "versions" => return Input::SeedVersions { seed: from, versions: build(rest.at(0)).versions },
            "silent" => return Input::SeedSilent(from),
            "refuses" => return Input::SeedRefuses { seed: from, last: log_end(rest.number("log")) },
            "leader-gone" => {
                MeshMessage::LeaderGone { term: number(rest.at(0)), last: log_end(rest.number("log")) }
            }
            "vote-pending" => MeshMessage::VotePending { member: id(rest.at(0)), number: number(rest.at(1)) },
            "no-vote-pending" => {
                let term = rest.number("term").unwrap_or(1);
                let (member, number) = (id(rest.at(0)), number(rest.at(1)));
                match rest.number("after") {
                    Some(index) => MeshMessage::NoVotePendingAfter { member, number, term, index },
                    None => MeshMessage::NoVotePending { member, number, term },
                }
            }
            "request" => MeshMessage::Request {
                number: number(rest.at(0)),
                forwarded: forwarded(rest.from(1), self.core.registry()),
            },
            "reply" => MeshMessage::Reply { number: number(rest.at(0)), answer: answer(rest.from(1)) },
            "votes" => MeshMessage::Vote(self.parse_vote(from, rest)),
            "renewal" => MeshMessage::Renewal(tokens::parse_ballot_message(from, rest)),
            "proposes" => self.proposal(rest),
            "soft-state" => MeshMessage::Soft(SoftState {
                whole: rest.has("full"),
                held: rest.list("held").into_iter().map(id).collect(),
                lost: rest.list("lost").into_iter().map(id).collect(),
                links: rest.list("links").into_iter().map(|text| self.links(text)).collect(),
                term: rest.number("term").unwrap_or(0),
                at: Timestamp::default(),
                capacity: rest.number("probes").map(|probes| ProbeCapacity {
                    probes: u32::try_from(probes).expect("the probe count fits a u32"),
                    is_cut_off: rest.has("cut-off"),
                }),
            }),
            "monitor" => {
                let settings = rest.key("lease").map(|it| ("--lease".to_owned(), it.to_owned()));
                let report = SeedReport { settings: settings.into_iter().collect(), ..SeedReport::default() };
                MeshMessage::Monitor(MonitorMessage::Report(Box::new(report)))
            }
            "holder-request" => {
                MeshMessage::HolderRequest { member: id(rest.at(0)), time: duration(rest.at(1)) }
            }
            "exit" => MeshMessage::Exit(self.exit_report(rest)),
            "repair" => MeshMessage::Repair { member: id(rest.at(0)), target: address(rest.at(1)) },
            other => panic!("unknown seed command {other:?}"),
        };
        Input::Mesh { from, message }
    }

    /// Parses the link report `6001:6002+6003` of the current member at 6001.
    pub(super) fn links(&mut self, text: &str) -> (MemberId, Links) {
        let (from, to) = text.split_once(':').unwrap_or_else(|| panic!("{text:?} is not a link report"));
        let member =
            self.core.registry().at(address(from)).unwrap_or_else(|| panic!("{from} is not a member"));
        let to = to.split('+').filter(|t| !t.is_empty()).map(address).collect();
        (member.id, Links { number: self.next_number(), to })
    }

    /// Returns the sequence number for the next link report.
    pub(super) fn next_number(&mut self) -> u64 {
        self.link_report_number += 1;
        self.link_report_number
    }

    /// Parses a vote: `1.1 refused age=300` or `1.1 no alive`. A no vote always has the finding `Alive`.
    pub(super) fn parse_vote(&self, from: SeedId, words: Words<'_>) -> VoteReply {
        let id = ballot(words.at(0));
        let subject = self.ballots.get(&id).unwrap_or_else(|| panic!("ballot {id} was not seen"));
        let subject = &match subject {
            Subject::Death(member) if words.has("unreachable") => {
                let after = Epoch(words.number("after").unwrap_or(0));
                Subject::Reachability(Reachability { member: *member, after, is_reachable: false })
            }
            other => other.clone(),
        };
        let (finding, rejection) = match words.at(1) {
            "no" => (Finding::Alive, Some(parse_rejection(words.from(2)))),
            "yes" => (Finding::CannotProbe, None),
            yes => (finding(yes), None),
        };
        let vote = vote(words.key("as").map_or(from, seed).0, id, subject, finding);
        VoteReply {
            vote: if words.has("signed") {
                vote.signed(ClusterId([0xab; 16]), &seed_key(from.0))
            } else {
                vote
            },
            rejection,
            age_ms: words.number("age").unwrap_or(0),
        }
    }

    pub(super) fn proposal(&mut self, words: Words<'_>) -> MeshMessage {
        let id = ballot(words.at(1));
        let commit = words.number("commit").unwrap_or(0);
        match words.at(0) {
            "register" => MeshMessage::RegisterProposal(RegisterProposal {
                ballot: id,
                joiner: joiner(words.from(2)),
                replaces: Incarnation(words.number("replaces").unwrap_or(0)),
                commit,
            }),
            "death" => MeshMessage::DeathProposal(DeathProposal {
                ballot: id,
                dead: words::id(words.at(2)),
                commit,
                cause: words.key("cause").map_or(Cause::PingsMissed, cause),
            }),
            "lapse" => {
                MeshMessage::LapseProposal(LapseProposal { ballot: id, lapse: lapse(words.from(2)), commit })
            }
            "reachable" => {
                let (member, after) = (words::id(words.at(2)), Epoch(words.number("after").unwrap_or(0)));
                let change = Reachability { member, after, is_reachable: true };
                MeshMessage::ReachabilityProposal(ReachabilityProposal { ballot: id, change })
            }
            other => panic!("unknown proposal {other:?}"),
        }
    }

    /// Parses a commit: `10 p1`, `11 join 6001 run_id=7 replaces=3`, `12 deaths 6001#11 silent`,
    /// `13 leave 6001#3`, `14 seeds 3`, `15 voters s0+s1|s0+s1007`, `16 bootstrap`, `17 upgrade 2` or `18 blank`.
    pub(super) fn commit(&self, words: Words<'_>) -> Commit {
        let rest = words.from(2);
        let entry = match words.at(1) {
            "blank" => return Commit { index: number(words.at(0)), payload: Payload::Blank },
            "seeds" => {
                let set = (0..number(rest.at(0))).map(SeedId).collect();
                return Commit { index: number(words.at(0)), payload: Payload::Seeds(vec![set]) };
            }
            "voters" => {
                let set = |text: &str| text.split('+').map(seed).collect();
                let sets = rest.at(0).split('|').map(set).collect();
                return Commit { index: number(words.at(0)), payload: Payload::Seeds(sets) };
            }
            "bootstrap" => {
                let record = |n: u64| {
                    (
                        SeedId(n),
                        SeedRecord {
                            address: format!("{HOST}{}", 5000 + n),
                            directory_id: Some(100 + n),
                            key: None,
                        },
                    )
                };
                let seeds = (0..3).map(record).collect();
                let version = rest.key("version").map_or(Version::LATEST, version);
                Entry { version, ..Entry::new(Body::Bootstrap { cluster: ClusterId([0xab; 16]), seeds }) }
            }
            "upgrade" => Entry::new(Body::Upgrade(version(rest.at(0)))),
            "large-views" => Entry::new(Body::LargeViews),
            "leases-stopped" => Entry::new(Body::Note(Box::new(Note::LeasesStopped(Vec::new())))),
            "holder" => Entry::new(Body::Holder { member: id(rest.at(0)), time: duration(rest.at(1)) }),
            "lease" => Entry::new(Body::Lease(duration(rest.at(0)))),
            "lapse" => {
                let lapse = lapse(rest);
                let yes =
                    |name| vote(seed(name).0, FOREIGN_BALLOT, &Subject::Lapse(lapse), Finding::CannotProbe);
                let votes = rest.list("votes").into_iter().map(yes).collect();
                Entry::new(Body::Lapse { ballot: FOREIGN_BALLOT, lapse, votes })
            }
            "unreachable" => {
                let change = self.core.registry().marks().next_change(id(rest.at(0)));
                let yes = |seed| vote(seed, FOREIGN_BALLOT, &Subject::Reachability(change), Finding::Silent);
                let record =
                    ReachabilityRecord { change, ballot: FOREIGN_BALLOT, votes: vec![yes(1), yes(2)] };
                Entry::new(Body::Reachability(vec![record]))
            }
            "join" => self.join(joiner(rest), Incarnation(rest.number("replaces").unwrap_or(0))),
            "leave" | "update" | "campaigns" | "services" | "instances" | "tolerance" => {
                Entry::new(Body::Own(own_request(words.from(1))))
            }
            "deaths" => {
                let finding = if rest.has("silent") { Finding::Silent } else { Finding::Refused };
                let dead = list(rest.at(0)).into_iter();
                Entry::new(Body::Deaths(dead.map(|dead| death(id(dead), finding)).collect()))
            }
            proposal => self.proposed(proposal).clone(),
        };
        Commit { index: number(words.at(0)), payload: Payload::Entry(entry) }
    }

    pub(super) fn commits(&self, words: Words<'_>) -> Vec<Commit> {
        words.0.split(|word| *word == "&").map(|one| self.commit(Words(one))).collect()
    }

    pub(super) fn proposed(&self, name: &str) -> &Entry {
        let index = name.strip_prefix('p').map_or(0, number) as usize;
        self.proposed.get(index.wrapping_sub(1)).unwrap_or_else(|| panic!("{name:?} was not proposed"))
    }
}

pub(super) fn seed_change(words: Words<'_>) -> SeedChange {
    // The address is either `host:port` or a port on `HOST`.
    let at = words.at(1);
    let at = if at.contains(':') { at.to_owned() } else { address(at).to_string() };
    match words.at(0) {
        "seed-add" => SeedChange::Add { address: at, key: None },
        "seed-remove" => SeedChange::Remove(at),
        "seed-replace" => SeedChange::Replace { address: at, force: words.has("force") },
        other => panic!("unknown seed change {other:?}"),
    }
}

/// Parses `bootstrap abab 0:100 1:101`: the cluster ID, and the directory IDs that bootstrap the cluster.
pub(crate) fn parse_bootstrap(words: Words<'_>) -> Bootstrap {
    let directory = |text: &&str| {
        let (seed, directory) =
            text.split_once(':').unwrap_or_else(|| panic!("{text:?} is not SEED:DIRECTORY"));
        (SeedId(number(seed)), number(directory))
    };
    let cluster = cluster(words.at(1)).unwrap_or_else(|| panic!("`bootstrap` needs a cluster ID"));
    Bootstrap { cluster, directories: words.from(2).0.iter().map(directory).collect() }
}

/// Parses `6001#3 sequence=1`.
fn lapse(words: Words<'_>) -> Lapse {
    Lapse { member: id(words.at(0)), sequence: words.number("sequence").unwrap_or(1) }
}

fn death(dead: MemberId, finding: Finding) -> DeathRecord {
    let votes = [0, 1].map(|seed| vote(seed, FOREIGN_BALLOT, &Subject::Death(dead), finding)).into();
    DeathRecord {
        dead,
        ballot: FOREIGN_BALLOT,
        votes,
        found_at: BTreeMap::new(),
        cause: Cause::Absent,
        reporter: None,
        jurors: Vec::new(),
        stages: Stages { proposed: STARTED, ..Stages::default() },
    }
}

/// Parses a member's own request, such as `leave 6001#3` or `services 6001#3 ..`. It signs the request with that
/// member's key, or with that of `signer=6002#4`.
pub(super) fn own_request(words: Words<'_>) -> OwnRequest {
    let rest = words.from(1);
    let record = |record| {
        let sequence = rest.number("sequence").expect("a record needs sequence=N");
        OwnAction::Record(RecordUpdate { member: id(rest.at(0)), sequence, record })
    };
    let request = match words.at(0) {
        "leave" => OwnAction::Leave(id(rest.at(0))),
        "campaigns" => OwnAction::Campaigns(campaigns(rest)),
        "services" => OwnAction::Services(explained_services(rest)),
        "instances" => record(Record::Instances(instances(&explained_services(rest)))),
        "tolerance" => record(Record::PauseTolerance(duration(rest.at(2)).as_millis().try_into().unwrap())),
        _ => OwnAction::Update(update(rest)),
    };
    OwnRequest::new(&key(rest.key("signer").unwrap_or(rest.at(0))), request)
}

/// Parses an update of services. With `reasons`, each unhealthy service gets one.
fn explained_services(words: Words<'_>) -> ServiceUpdate {
    let mut update = service_update(words);
    let failing =
        update.advertisement.services.iter().filter(|(_, it)| !it.is_healthy && words.has("reasons"));
    update.reasons = failing.map(|(name, _)| (name.clone(), "timeout".to_owned())).collect();
    update
}

/// Returns one instance for each service of `update`.
fn instances(update: &ServiceUpdate) -> Vec<ServiceInstance> {
    let mut all = Vec::new();
    for (name, service) in &update.advertisement.services {
        let mut instance = ServiceInstance::new(name, service.port).with_health(service.is_healthy.into());
        instance.reason = update.reasons.get(name).cloned();
        all.push(instance);
    }
    all
}

/// Returns the position of a log that ends at `index` in term 1, written as `log=9`.
fn log_end(index: Option<u64>) -> LogPosition {
    LogPosition { term: 1, index: index.unwrap_or(0) }
}
