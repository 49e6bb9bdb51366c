//! Golden tests for the seed's core. A script lists commands for the core, each followed by all of its effects.
//!
//! `UPDATE_GOLDEN=1 cargo test -p coterie-seed --test integration golden` rewrites the expected output. Review the diff
//! afterwards.
//!
//! ```text
//! seed 0 of 3 logged=9                  a seed with an empty log, whose event log already covers entries up to 9;
//!                                       the seed under test is always s0
//! given leader members=6001#3,6005#5j sessions=1:6001#3 ...
//!                                       s0 leads in term 1, and s1 and s2 are connected; s1 holds all members'
//!                                       sessions unless `no-sessions`; the overlay is a ring unless `unlinked`;
//!                                       `lease=500ms` sets the lease, and makes the members holders unless they are `plain`;
//!                                       `tolerant` keeps the default pause tolerance; `large-views` adds that entry; `version=8` sets the cluster version (default: the latest);
//!                                       `max-version=8` limits this seed, also after `seed`; `elections=N`
//!                                       lets the first members lead N elections; `secure` gives the seeds keys
//! given follower members=...            the same, but s1 leads
//! at 3s | wait                          advance to a time; to the next deadline
//! 1 cluster abab | 1 register 6001 run_id=7 | 2 json report 6002#4 asked | 1 drained | 1 closed | ...
//!                                       input on a session
//! s1 up | s1 committed 12 | s1 committed-before abab 9 | s1 request 4 leave 6001#3 | s1 reply 1 recorded 9
//! s1 soft-state held=6001#3
//!                                       input from the mesh
//! s1 votes 1.1 refused age=300 | s1 votes 1.1 no alive           a vote in a ballot that s0 opened
//! s1 votes 1.1 alive signed | s1 votes 1.1 alive as=s2           a signed vote; a vote in another seed's name
//! s1 proposes register 2.1 6001 run_id=7 replaces=0 commit=5     a ballot that s1 opened
//! commit 10 p1 & 11 leave 6001#3 & 12 blank                      committed entries; p1 is s0's first proposal
//! fail p1 | lose p1 | leader s1 term=2 | leader none term=2 | read 1 ready 12 | restore ... | voters-unchanged
//!                                       other input from Raft
//! probed 6001/7 alive | stop            the result of a probe; a shutdown
//! 1 versions 1-8 | s1 versions 1-8      the versions that a client or a seed states; `1 no-versions` states none
//! 1 upgrade 9 | s1 request 4 upgrade 9  a request to raise the cluster version
//! 1 large-views                         a request to enable large views; also after `request` and `commit`
//! s1 request 4 revoke-keeping-token 6001#3                       the revocation of a member without its token
//! 1 campaigns 6001#3 sequence=2 1:jobs 2:backup
//!                                       a member's campaigns; also after `request` and `commit`
//! 1 services 6001#3 sequence=2 web:80,api:81:unhealthy draining  a member's services, in the same places
//! 1 instances 6001#3 sequence=2 web:80,api:81:unhealthy          a member's instances; `reasons` explains the
//!                                       unhealthy ones, also after `services`
//! 1 tolerance 6001#3 sequence=1 6s      a member's pause tolerance
//! renew 2 until 6s                      advance to a time, while the member on that session renews its lease
//! s1 proposes lapse 1.1 6001#3 sequence=1 commit=6 | s1 votes 1.1 yes | commit 7 lapse 6001#3 sequence=1 votes=s0,s1
//!                                       a ballot and an entry that end a member's campaigns
//! s1 votes 1.1 refused unreachable | commit 7 unreachable 6001#3 | s1 proposes reachable 1.2 6001#3 after=7
//!                                       a vote and an entry that mark a member, and a ballot that clears the mark
//! 1 exit 6001#3s supervisor | s1 exit 6001#3 successor=6001      a witness's report; `peer=` names a third kind of witness,
//!                                       `key=` another member's signature, and `cluster=` another cluster
//! 1 revoke 6001#3 | commit 5 lease 8s   an operator's revocation; the entry that records the lease
//! 1 present ... | s1 renewal ...        join tokens and their renewal; see `tokens`
//! 1 operator | 1 events                 the start of an operator's request; a query of the history
//! start-monitor | s1 monitor lease=none | problems
//!                                       the start of the reports, another seed's report, a note, and the list of problems
//! counter votes_withheld | histogram wake_delay                  a counter; the number of samples in a histogram
//! log-end 2 3                           the term and the index of the last entry on disk
//! 9 ping 1                              a health check, if the session has not sent a cluster ID
//! 1 pong 3000000000                     the answer to this seed's ping
//! bootstrap abab                        s0 bootstraps a cluster with that ID
//! 1 seed-add 5003 | 1 seed-remove 5002 | 1 seed-replace 5002 force | s1 request 4 seeds seed-remove 5002 seed_id=s2
//!                                       changes of the seed set
//! ```
//! Native sessions and connected seeds send a keepalive every second, until `mute 1` or `mute s1`. The trace omits it.
//! They support this release's versions, unless the script states others. Only then does the trace show a session's
//! cluster version.

mod input;
mod sessions;
mod show;
mod tokens;

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::CAMPAIGNS_PER_MEMBER_MAX;
use coterie_common::wire::message::{
    Answer, BallotId, Cause, ClusterId, DeathProposal, DirectoryState, ForwardedRequest, Joiner, Lapse,
    LapseProposal, Links, LogPosition, MeshMessage, OwnAction, OwnRequest, ProbeCapacity, RegisterProposal,
    Revocation, Revoked, SeedChange, SeedId, SeedRecord, SessionMessage, SoftState, Stages, Subject, Vote,
    VoteReply,
};
use coterie_common::{
    Build, CampaignUpdate, Epoch, Finding, Histogram, Incarnation, Instant, Member, MemberId, Message,
    ProbeTarget, RunId, SecretKey, SeedKey, Timeouts, Timestamp, Version, Wire,
};
use coterie_seed::core::entry::{Body, DeathRecord};
use coterie_seed::core::{Commit, Config, Effect, Entry, Input, Keys, Payload, Registry, Seed, SessionId};
use coterie_test_support::golden::{script, words};

use input::seed_change;
use script::Player as _;
use show::{show_answer, show_entry, show_lease, show_mesh, show_message};
use words::*;

#[test]
fn golden_scripts_match_expected_output() {
    let played =
        script::play_all(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts"), "coterie-seed", Player::new);
    assert!(played >= 18, "only {played} scripts were found");
}

/// The interval at which native sessions and other seeds send a keepalive.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// A seed core and its mock sessions and seeds.
struct Player {
    core: Seed,
    now: Instant,
    /// The subject of each ballot that the core has opened.
    ballots: BTreeMap<BallotId, Subject>,
    proposed: Vec<Entry>,
    /// Native sessions that send keepalives.
    live_sessions: BTreeSet<SessionId>,
    /// Connected seeds that send keepalives.
    live_seeds: BTreeSet<SeedId>,
    link_report_number: u64,
    last_keepalive: Instant,
    /// Sessions that have sent their cluster ID.
    handshaken: BTreeSet<SessionId>,
    /// The open sessions that have stated their versions, each with whether the script has chosen them.
    stated: BTreeMap<SessionId, bool>,
}

/// Creates a core with the options in `words`.
fn core(seeds: u64, words: Words<'_>) -> Seed {
    let config = Config {
        id: SeedId(0),
        address: address("5000"),
        seeds: (0..seeds).map(|n| (SeedId(n), format!("{HOST}{}", 5000 + n))).collect(),
        directory_id: 100,
        cluster: None,
        requests_from: 0,
        patience: Timeouts::default(),
        lease: words.key("lease").map_or_default(duration),
        pause_tolerance: (!words.has("tolerant")).then_some(Duration::ZERO),
        printed: words.number("logged").unwrap_or(0),
        max_version: words.key("max-version").map_or(Version::LATEST, version),
        started: STARTED,
        keys: Keys {
            own: words.has("secure").then(|| SeedKey { secret: seed_key(0), changes: Vec::new() }),
            ..Keys::default()
        },
    };
    Seed::new(config, Registry::default(), [1; 32])
}

fn seed_key(seed: u64) -> SecretKey {
    SecretKey::from_bytes([seed as u8 + 1; 32])
}

fn seed(text: &str) -> SeedId {
    SeedId(text.strip_prefix('s').map_or_else(|| panic!("{text:?} is not a seed"), number))
}

fn session(text: &str) -> SessionId {
    SessionId(number(text))
}

fn ballot(text: &str) -> BallotId {
    let (term, count) = text.split_once('.').unwrap_or_else(|| panic!("{text:?} is not a ballot"));
    BallotId { term: number(term), number: number(count) }
}

/// Parses a probe target such as `6001/7`: an address and a run ID.
fn target(text: &str) -> ProbeTarget {
    let Some((at, run_id)) = text.split_once('/') else {
        let member = member(text);
        return ProbeTarget { address: member.id.address, run_id: member.life };
    };
    ProbeTarget { address: address(at), run_id: RunId(number(run_id)) }
}

fn vote(seed: u64, ballot: BallotId, subject: &Subject, finding: Finding) -> Vote {
    Vote::new(SeedId(seed), ballot, subject.clone(), finding)
}

/// Returns the entries that start `count` elections. Each member in turn runs as many campaigns as it may.
fn campaign_entries(members: &[Arc<Member>], count: u64) -> Vec<Entry> {
    let all: Vec<(u64, String)> = (1..=count).map(|number| (number, format!("e{number}"))).collect();
    let entry = |(share, member): (&[(u64, String)], &Arc<Member>)| {
        let update =
            CampaignUpdate { member: member.id, sequence: 1, campaigns: share.iter().cloned().collect() };
        Entry::new(Body::Own(OwnRequest::new(&key(&member.id.to_string()), OwnAction::Campaigns(update))))
    };
    all.chunks(CAMPAIGNS_PER_MEMBER_MAX).zip(members).map(entry).collect()
}

/// The ballot ID for entries that this seed did not propose.
const FOREIGN_BALLOT: BallotId = BallotId { term: 77, number: 1 };

impl Player {
    fn new() -> Self {
        Player {
            core: core(3, Words(&[])),
            now: Instant::START,
            ballots: BTreeMap::new(),
            proposed: Vec::new(),
            live_sessions: BTreeSet::new(),
            live_seeds: BTreeSet::new(),
            link_report_number: 1,
            last_keepalive: Instant::START,
            handshaken: BTreeSet::new(),
            stated: BTreeMap::new(),
        }
    }

    /// Runs `given`: sets up a seed of a three-seed cluster with members and sessions. Returns a one-line summary.
    fn given(&mut self, words: Words<'_>) -> Vec<String> {
        let members: Vec<_> = words.list("members").into_iter().map(member).collect();
        let lease = words.key("lease").map(duration);
        self.core = core(3, words);
        self.stated.clear();
        let seeds = (0..3).map(SeedId).collect::<BTreeSet<_>>();
        let record = |n: u64| {
            (
                SeedId(n),
                SeedRecord { address: format!("{HOST}{}", 5000 + n), directory_id: Some(100 + n), key: None },
            )
        };
        let bootstrap =
            Body::Bootstrap { cluster: ClusterId([0xab; 16]), seeds: (0..3).map(record).collect() };
        let version = words.key("version").map_or(Version::LATEST, version);
        let mut log = vec![
            Commit { index: 1, payload: Payload::Seeds(vec![seeds]) },
            Commit { index: 2, payload: Payload::Entry(Entry { version, ..Entry::new(bootstrap) }) },
        ];
        if words.has("large-views") {
            log.push(Commit { index: 2, payload: Payload::Entry(Entry::new(Body::LargeViews)) });
        }
        for member in &members {
            let plain = Joiner::new(member.id.address, member.life);
            let joiner = Joiner { wire: member.wire, tags: member.tags.clone(), ..plain };
            let entry = Payload::Entry(self.join(joiner, Incarnation::NONE));
            log.push(Commit { index: member.id.incarnation.0, payload: entry });
        }
        if let Some(lease) = lease {
            let index = log.last().map_or(0, |last| last.index) + 1;
            let is_holder = |it: &&Arc<Member>| {
                it.wire == Wire::Native && !words.has("plain") && version >= Version::NINTH
            };
            let holders = members
                .iter()
                .filter(is_holder)
                .map(|it| Body::Holder { member: it.id, time: Duration::from_secs(60) });
            // The entries share an index, so that the script's indexes do not depend on the number of holders.
            let bodies = [Body::Lease(lease)].into_iter().chain(holders);
            log.extend(bodies.map(|body| Commit { index, payload: Payload::Entry(Entry::new(body)) }));
        }
        for entry in campaign_entries(&members, words.number("elections").unwrap_or(0)) {
            let index = log.last().map_or(0, |last| last.index) + 1;
            log.push(Commit { index, payload: Payload::Entry(entry) });
        }
        if words.has("secure") {
            let index = log.last().map_or(0, |last| last.index) + 1;
            let keys = (0..3).map(|seed| (SeedId(seed), seed_key(seed).public())).collect();
            log.push(Commit { index, payload: Payload::Entry(Entry::new(Body::Secure(keys))) });
        }
        self.core.step(self.now, Input::Committed(log));
        for seed in [1, 2] {
            let directory_id = 100 + seed;
            let address = format!("{HOST}{}", 5000 + seed);
            let up = Input::SeedUp { seed: SeedId(seed), directory_id, address, key_changes: Vec::new() };
            self.state_seed_versions(SeedId(seed));
            self.core.step(self.now, up);
            self.live_seeds.insert(SeedId(seed));
        }
        let leader = SeedId(u64::from(!words.has("leader")));
        self.core.step(self.now, Input::Leader { leader: Some(leader), term: 1 });
        let ids: Vec<MemberId> = members.iter().map(|m| m.id).collect();
        let ring = |i: usize| (ids[i], Links { number: 1, to: vec![ids[(i + 1) % ids.len()].address] });
        let soft = SoftState {
            whole: true,
            held: if words.has("no-sessions") { Vec::new() } else { ids.clone() },
            lost: Vec::new(),
            links: if words.has("unlinked") { Vec::new() } else { (0..ids.len()).map(ring).collect() },
            term: 0,
            at: Timestamp::default(),
            capacity: None,
        };
        if leader == SeedId(0) {
            self.core.step(self.now, Input::Mesh { from: SeedId(1), message: MeshMessage::Soft(soft) });
        }
        for held in words.list("sessions") {
            let (number, member_text) =
                held.split_once(':').unwrap_or_else(|| panic!("{held:?} is not a session"));
            self.given_session(session(number), &member(member_text), leader);
        }
        self.advance_to(Instant::START + Duration::from_millis(200));
        let registry = self.core.registry();
        let leads = if leader == SeedId(0) { "leads" } else { "follows s1" };
        let applied = registry.applied();
        let epoch = registry.epoch();
        let count = registry.members().len();
        vec![format!("a seed that {leads} at 200ms: applied {applied}, epoch {epoch}, {count} members")]
    }

    fn given_session(&mut self, session: SessionId, member: &Member, leader: SeedId) {
        let id = member.id;
        if member.wire == Wire::Native {
            self.state_versions(session);
            self.send_handshake(session);
        }
        let message = match member.wire {
            Wire::Native => {
                SessionMessage::Open { member: id, run_id: member.life, epoch: self.core.registry().epoch() }
            }
            Wire::Json => SessionMessage::Register(Joiner {
                wire: Wire::Json,
                tags: member.tags.clone(),
                ..Joiner::new(id.address, RunId::NONE)
            }),
        };
        let effects = self.core.step(
            self.now,
            Input::Session { session, wire: member.wire, message: Message::Session(message) },
        );
        for effect in effects {
            if let Effect::ToSeed { message: MeshMessage::Request { number, .. }, .. } = effect {
                let answer = Answer::Admitted { incarnation: id.incarnation, index: id.incarnation.0 };
                self.core.step(
                    self.now,
                    Input::Mesh { from: leader, message: MeshMessage::Reply { number, answer } },
                );
            }
        }
        if member.wire == Wire::Native {
            self.live_sessions.insert(session);
        }
    }

    /// States this release's versions on a new session, and discards the effects.
    fn state_versions(&mut self, session: SessionId) {
        if let btree_map::Entry::Vacant(entry) = self.stated.entry(session) {
            entry.insert(false);
            let message = Message::Versions(Build::own(Version::LATEST));
            self.core.step(self.now, Input::Session { session, wire: Wire::Native, message });
        }
    }

    fn state_seed_versions(&mut self, seed: SeedId) {
        let versions = Build::own(Version::LATEST).versions;
        self.core.step(self.now, Input::SeedVersions { seed, versions });
    }

    /// Sends this cluster's ID on a session, and discards the effects.
    fn send_handshake(&mut self, session: SessionId) {
        let handshake = Message::Session(SessionMessage::Cluster(Some(ClusterId([0xab; 16]))));
        self.core.step(self.now, Input::Session { session, wire: Wire::Native, message: handshake });
    }

    fn join(&self, joiner: Joiner, replaces: Incarnation) -> Entry {
        let subject = Subject::admission(&joiner, replaces);
        let votes = [0, 1].map(|seed| vote(seed, FOREIGN_BALLOT, &subject, Finding::Alive)).into();
        Entry::new(Body::Join { ballot: FOREIGN_BALLOT, joiner, replaces, votes })
    }

    /// Advances the clock to `end`. Wakes the core at each of its deadlines and delivers the keepalives.
    fn advance_to(&mut self, end: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        let mut wakes = 0;
        loop {
            let wake = self.core.next_deadline().max(self.now);
            let keepalive_at = self.last_keepalive + KEEPALIVE_INTERVAL;
            if wake.min(keepalive_at) > end {
                break;
            }
            let inputs = if keepalive_at <= wake {
                self.now = keepalive_at;
                self.last_keepalive = keepalive_at;
                self.keepalives()
            } else {
                self.now = wake;
                vec![Input::Wake]
            };
            let time = show_time(self.now);
            for input in inputs {
                lines.extend(self.step(input).into_iter().map(|line| format!("{time}: {line}")));
            }
            wakes += 1;
            assert!(wakes < 10_000, "the core keeps requesting a wake-up at {time}");
        }
        self.now = self.now.max(end);
        lines
    }

    fn step(&mut self, input: Input) -> Vec<String> {
        let mut effects = self.core.step(self.now, input);
        self.core.verify();
        effects.retain(|effect| match effect {
            Effect::Send { to, message: Message::Session(SessionMessage::ClusterVersion(_)) } => {
                self.stated.get(to) != Some(&false)
            }
            _ => true,
        });
        effects.iter().map(|effect| strip_host(&self.show(effect))).collect()
    }

    fn show(&mut self, effect: &Effect) -> String {
        match effect {
            Effect::Send { to, message } => format!("send {} {}", to.0, show_message(message)),
            Effect::Grant { to, lease } => format!("grant {} {}", to.0, show_lease(lease)),
            Effect::Push { to, message } => {
                let to: Vec<String> = to.iter().map(|s| s.0.to_string()).collect();
                format!("push {} {}", to.join(","), show_message(message))
            }
            Effect::SendShared { to, message } => {
                let lines: Vec<String> =
                    to.iter().map(|to| format!("send {} {}", to.0, show_message(message))).collect();
                lines.join("\n")
            }
            Effect::Close { session, reason } => {
                self.live_sessions.remove(session);
                self.stated.remove(session);
                format!("close {} {reason}", session.0)
            }
            Effect::ToSeed { to, message } => {
                self.note_ballot(message);
                format!("to s{to} {}", show_mesh(message))
            }
            Effect::Propose(entry) => {
                self.proposed.push(entry.clone());
                let exits: String = entry.exits().values().map(|it| format!(" proved by {it}")).collect();
                format!("propose p{} {}{exits}", self.proposed.len(), show_entry(entry))
            }
            Effect::Probe(order) => {
                let address = order.address;
                let run_id = order.run_id;
                let wire = show_wire(order.wire);
                format!(
                    "probe {address}/{run_id} {wire} timeout={:?} connect_timeout={:?} round_trip={:?} {}",
                    order.timeout, order.connect_timeout, order.round_trip, order.effort
                )
            }
            Effect::Seeds { seeds, gone } => {
                let seeds: Vec<String> = seeds.iter().map(|(id, name)| format!("s{id}={name}")).collect();
                format!("seeds {} gone={}", seeds.join(","), show_ids(gone))
            }
            Effect::ChangeVoters(voters) => format!("change-voters {}", show_ids(voters)),
            Effect::ReadIndex(read) => format!("read-index {read}"),
            Effect::Reply { request, answer } => format!("reply {request} {}", show_answer(answer)),
            Effect::Log(line) => format!("log {}", line.body()),
            Effect::Warn(text) => format!("warn {text}"),
            Effect::IgnoreLeader(term) => format!("ignore-leader term={term}"),
            Effect::StartElection(term) => format!("start-election after term {term}"),
        }
    }

    fn note_ballot(&mut self, message: &MeshMessage) {
        let (ballot, subject) = match message {
            MeshMessage::RegisterProposal(p) => (p.ballot, Subject::admission(&p.joiner, p.replaces)),
            MeshMessage::DeathProposal(p) => (p.ballot, Subject::Death(p.dead)),
            MeshMessage::LapseProposal(p) => (p.ballot, Subject::Lapse(p.lapse)),
            MeshMessage::ReachabilityProposal(p) => (p.ballot, Subject::Reachability(p.change)),
            _ => return,
        };
        self.ballots.insert(ballot, subject);
    }
}

fn forwarded(words: Words<'_>, registry: &Registry) -> ForwardedRequest {
    // `by=6001` names the current member at that address.
    let by = words.key("by").map(address);
    let by = by.map_or(id("6999#0"), |address| {
        let non_member = MemberId { address, incarnation: Incarnation::NONE };
        registry.at(address).map_or(non_member, |member| member.id)
    });
    match words.at(0) {
        "register" => ForwardedRequest::Register(joiner(words.from(1))),
        "leave" | "update" | "campaigns" | "services" => ForwardedRequest::Own(input::own_request(words)),
        "report" => ForwardedRequest::Report { report: report(words.from(1)), reporter: by },
        "revoke-keeping-token" => {
            let (key, revoked) = (SecretKey::from_bytes([1; 32]), Revoked::MemberOnly(id(words.at(1))));
            ForwardedRequest::Revoke(Revocation::new(ClusterId([0xab; 16]), &key, SeedId(1), revoked))
        }
        "revoke" => {
            let revoked = Revoked::Member(id(words.at(1)));
            ForwardedRequest::Revoke(Revocation::new(ClusterId([0xab; 16]), &seed_key(1), SeedId(1), revoked))
        }
        "large-views" => ForwardedRequest::LargeViews,
        "upgrade" => ForwardedRequest::Upgrade(version(words.at(1))),
        "seeds" => ForwardedRequest::Seeds {
            change: seed_change(words.from(1)),
            seed_id: words.key("seed_id").map(seed),
        },
        other => panic!("unknown request {other:?}"),
    }
}

fn answer(words: Words<'_>) -> Answer {
    match words.at(0) {
        "admitted" => {
            Answer::Admitted { incarnation: Incarnation(number(words.at(1))), index: number(words.at(1)) }
        }
        "recorded" => Answer::Recorded { index: number(words.at(1)) },
        "rejected" => Answer::Rejected(parse_rejection(words.from(1))),
        other => panic!("unknown answer {other:?}"),
    }
}

fn show_ids(ids: &BTreeSet<SeedId>) -> String {
    ids.iter().map(|id| format!("s{id}")).collect::<Vec<_>>().join(",")
}

impl script::Player for Player {
    fn play(&mut self, command: &str) -> Vec<String> {
        let words: Vec<&str> = command.split_whitespace().collect();
        let words = Words(&words);
        let first = words.at(0);
        let is_seed = first.strip_prefix('s').is_some_and(|n| n.parse::<u64>().is_ok());
        let input = match first {
            _ if is_seed => self.parse_seed_command(seed(first), words.from(1)),
            _ if first.parse::<u64>().is_ok() => {
                let id = session(first);
                match words.at(1) {
                    "versions" => drop(self.stated.insert(id, true)),
                    "no-versions" => {
                        self.stated.insert(id, true);
                        return Vec::new();
                    }
                    "closed" => drop(self.stated.remove(&id)),
                    "json" | "drained" | "transfer" => {}
                    _ => self.state_versions(id),
                }
                match words.at(1) {
                    "cluster" => drop(self.handshaken.insert(id)),
                    "open" if self.handshaken.insert(id) => self.send_handshake(id),
                    _ => {}
                }
                self.parse_session_command(id, words.from(1))
            }
            "given" => return self.given(words),
            "seed" => return self.start_empty(words),
            "stalled" => return self.stall(words),
            "renew" => return self.renew(words),
            "log-end" => {
                self.core.note_log_end(LogPosition { term: number(words.at(1)), index: number(words.at(2)) });
                return Vec::new();
            }
            "start-monitor" => {
                self.core.start_monitor(Duration::ZERO);
                return Vec::new();
            }
            "token-read" => {
                self.core.note_token_read(&tokens::parse_token(words), STARTED);
                return Vec::new();
            }
            "problems" => {
                return self.core.problems().problems.iter().map(|it| strip_host(&it.summary)).collect();
            }
            "counter" => return vec![self.core.counters().get(words.at(1)).unwrap_or(&0).to_string()],
            "histogram" => {
                let buckets = self.core.measured().get(words.at(1)).into_iter().flat_map(Histogram::buckets);
                return vec![buckets.map(|(_, count)| count).sum::<u64>().to_string()];
            }
            "wake" => Input::Wake,
            "at" => return self.advance_to(Instant::START + duration(words.at(1))),
            "wait" => return self.advance_to(self.core.next_deadline()),
            "mute" if words.at(1).starts_with('s') => {
                self.live_seeds.remove(&seed(words.at(1)));
                return Vec::new();
            }
            "mute" => {
                self.live_sessions.remove(&session(words.at(1)));
                return Vec::new();
            }
            "leader" => {
                let leader = (words.at(1) != "none").then(|| seed(words.at(1)));
                Input::Leader {
                    leader,
                    term: words.number("term").unwrap_or_else(|| panic!("`leader` needs term=N")),
                }
            }
            "commit" => Input::Committed(self.commits(words.from(1))),
            "restore" => {
                let mut registry = Registry::default();
                for Commit { index, payload } in self.commits(words.from(1)) {
                    match payload {
                        Payload::Entry(entry) => drop(registry.apply(index, &entry)),
                        Payload::Seeds(sets) => registry.set_voter_sets(index, sets),
                        Payload::Blank => registry.skip(index),
                    }
                }
                Input::Restored(Box::new(registry))
            }
            "bootstrap" => Input::Bootstrap(input::parse_bootstrap(words)),
            "fail" => Input::ProposalFailed(self.proposed(words.at(1)).clone()),
            "lose" => Input::ProposalLost(self.proposed(words.at(1)).clone()),
            "voters-unchanged" => Input::VotersUnchanged,
            "probed" => Input::Probed {
                target: target(words.at(1)),
                finding: finding(words.at(2)),
                host: host(words),
                connect_time: words.key("connect").map(duration),
            },
            "read" => Input::ReadReady {
                read: number(words.at(1)),
                index: (words.at(2) == "ready").then(|| number(words.at(3))),
            },
            "local" => Input::Register { request: number(words.at(1)), joiner: joiner(words.from(3)) },
            "stop" => Input::Stop,
            other => panic!("unknown command {other:?}"),
        };
        self.step(input)
    }
}

/// Checks the harness itself, because the scripts prove nothing if it drops effects.
#[test]
fn player_reports_core_effects() {
    let mut player = Player::new();
    player.play("given leader members=6001#3 sessions=1:6001#3");
    assert_eq!(player.play("1 ping 4"), ["send 1 is-leader true", "send 1 pong 4 ready=true"]);
    assert_eq!(player.play("s1 down"), ["log SEED_LOST seed=5001"]);
}
