//! Golden tests for the peer's core. A script lists commands for the core, each followed by all of its effects.
//!
//! `UPDATE_GOLDEN=1 cargo test -p coterie-peer --test integration golden` rewrites the expected output. Review the diff
//! afterwards.
//!
//! ```text
//! peer seeds=3 ...                   a peer that has not started; see `Player::configure` for the options
//! given incarnation=5 members=6002#3,6003#4 linked=6002 ...      a joined and linked member at 200 ms;
//!                                    handshake=100ms delays each handshake answer (default 0)
//!                                    `leased` keeps the member supplied with a lease, which the trace omits
//! at 3s | wait | stalled until 3s    advance to a time; to the next deadline; to a time, with the process stalled
//! s0 up | s0 down | s0 changes 5..7 died=6002#3@7 | ...          input on a seed's session
//! s0 versions 200-201 | c1 versions 1-7 | s0 cluster-version latest      statements of versions
//! s0 pong | s0 pong ready | s0 names-cluster                     answers that are otherwise automatic
//! c1 hello 6002#3 | c1 json gossip 6005 hello | c1 ended | ...   input on a connection
//! dialled 6002 c1 | refused 6002 | unreachable 6002              the result of a dial
//! probed 6002#3 silent | 6004 votes 6002#3 dead                  the result of a probe; of a vote request
//! token-read 2 | token-read none     the number of the token in the file; the peer needs token-file=1
//! token-read invalid                 the file exists but has no token
//! c1 signed-by 6002#3 6003#4.1 text  a rumor of 6003#4 with the signature of 6002#3; the peer needs signs=yes
//! c1 summary 6003#4 1-2 | c1 request 6003#4 1-2 | c1 confirmed 2         the repair of numbered broadcasts
//! counter gossip_forged              shows a counter
//! campaign 1 jobs | resign 1         the application starts or ends the campaign with that ID
//! fail 1                             the application ends that campaign as a failure
//! candidacy 1 join | s0 shards ...   shard groups; see `shards`
//! lease-expired 1                    the application finds the lease of that campaign expired
//! set-services web:80,api:81:unhealthy draining                  the application's services
//! s0 catalog 9 & 6002#3 sequence=1 web:80 | s0 services-rejected 2 limit ...     services for the next view message
//! services                           shows the catalog, and whether this peer's own services are committed
//! set-instances web:80 | s0 tolerance-updated 5 | ...            the other records; see `records`
//! show-claims                        from now on, each request of the peer also shows its claims
//! s0 scope service=api election=b-* fixed=team:b allow=zone:*    the scope of the next admission
//! s0 services-refused 2 web limit ... | s0 campaigns-refused 2 1 limit ...       one refused service or campaign
//! moved 6009                         the peer now listens at that address
//! s0 leaders 9 jobs=6001#5.1@8                                   the leaders at an epoch
//! s0 campaigns-updated 2 | s0 campaigns-rejected 2 limit ...     the answer to the update with that sequence number
//! ```
//! The trace omits the requests that get an automatic answer:
//!
//! - A seed answers pings until `mute s0`. A neighbour answers pings after `auto-pong c1`.
//! - A seed answers reads with the peer's own view until `s0 scripted-reads`.
//! - A seed states its range on each session, and the cluster version before its first pong, until
//!   `s0 scripted-versions`. A native neighbour states its range before a `hello` that lacks `without-versions`.
//! - Before `s0 admitted`, the seed makes the peer fetch the whole view, unless the script has done that.
//!
//! Until `show-routine`, it also omits the peer's statements of its range, `hold` and `view-digest`.

mod input;
mod records;
mod shards;
mod show;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::wire::message::{
    CloseReason, ClusterId, ContentDigest, Lease, LinkMessage, Registration, Relay, Roster, Rumor, RumorId,
    SeedId, SessionMessage, TransferMessage,
};
use coterie_common::{
    Address, Build, Epoch, Incarnation, Instant, Member, Message, RunId, Timeouts, Version, Wire,
};
use coterie_peer::core::{
    CampaignId, Config, ConnectionId, DialFailure, Effect, Input, OverlayKind, Peer, SeedSlot,
};
use coterie_test_support::golden::{script, words};

use script::Player as _;
use words::*;

#[test]
fn golden_scripts_match_expected_output() {
    let played =
        script::play_all(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts"), "coterie-peer", Player::new);
    assert!(played >= 24, "only {played} scripts were found");
}

/// Returns the token with this number, or for `scoped` one that allows only membership.
fn token(text: &str) -> coterie_common::Token {
    let key = coterie_common::SecretKey::from_bytes([1; 32]);
    if text == "scoped" {
        let rights = coterie_common::Rights::Scoped(Arc::default());
        return token("0").restricted(&key, coterie_common::Restriction { name: None, rights });
    }
    coterie_common::Token::signed(&key, number(text), STARTED, 1)
}

/// A peer core and its mock seeds and neighbours.
struct Player {
    core: Peer,
    now: Instant,
    me: Address,
    /// The run IDs that the peer has used, in order.
    run_ids: Vec<RunId>,
    rumors: BTreeMap<RumorId, String>,
    silent_seeds: BTreeSet<usize>,
    /// Connections on which the mock neighbour answers pings.
    answering: BTreeSet<ConnectionId>,
    /// The cluster ID that each seed reports, if it is not `abab`.
    clusters: BTreeMap<usize, Option<ClusterId>>,
    /// Seeds whose cluster was recovered from the peer's cluster.
    recovered_seeds: BTreeSet<usize>,
    /// Seeds whose pongs report that they are not ready.
    unready_seeds: BTreeSet<usize>,
    /// The seeds whose answers to reads are in the script. The others answer with the peer's own view.
    scripted_reads: BTreeSet<usize>,
    /// The seeds whose statements of versions are in the script. The others state the latest version.
    scripted_versions: BTreeSet<usize>,
    /// The seeds that have stated the cluster version on their current session.
    stated_seeds: BTreeSet<usize>,
    /// The last fetch of an admission on each current session, until the script answers it.
    fetches: BTreeMap<usize, Option<Epoch>>,
    /// Whether the seeds keep the member supplied with a lease of 60 s, which the trace omits.
    is_leased: bool,
    granted: Option<(Incarnation, Instant)>,
    shows_routine: bool,
    shows_claims: bool,
}

impl Player {
    fn new() -> Self {
        let me = address("6001");
        Player {
            core: Peer::new(me, Config::default(), [1; 32]),
            now: Instant::START,
            me,
            run_ids: Vec::new(),
            rumors: BTreeMap::new(),
            silent_seeds: BTreeSet::new(),
            answering: BTreeSet::new(),
            clusters: BTreeMap::new(),
            recovered_seeds: BTreeSet::new(),
            unready_seeds: BTreeSet::new(),
            scripted_reads: BTreeSet::new(),
            scripted_versions: BTreeSet::new(),
            stated_seeds: BTreeSet::new(),
            fetches: BTreeMap::new(),
            is_leased: false,
            granted: None,
            shows_routine: false,
            shows_claims: false,
        }
    }

    fn configure(&mut self, words: Words<'_>) {
        self.me = address(words.key("me").unwrap_or("6001"));
        let config = Config {
            seeds: (0..words.number("seeds").unwrap_or(1)).map(|n| format!("{HOST}{}", 5000 + n)).collect(),
            overlay: OverlayKind::Pareto,
            max_neighbours: words.number("max").unwrap_or(16) as usize,
            tags: words
                .key("tag")
                .and_then(|t| t.split_once(':'))
                .map(|(k, v)| (k.into(), v.into()))
                .into_iter()
                .collect(),
            messages: words.number("messages").unwrap_or(0),
            message_interval: words.key("interval").map_or(Duration::from_secs(5), duration),
            broadcasts_console: true,
            ping_interval: Duration::from_secs(1),
            ping_misses: 3,
            token: words.key("token-file").map(token),
            hand_over_timeout: Config::default().hand_over_timeout,
            pause_tolerance: words.key("tolerance").map(duration),
            lease: words.key("lease").map(duration),
            token_file: words.key("token-file").map(|_| "join.token".into()),
            serves_programs: false,
            bequest: None,
            signs: words.key("signs").is_some(),
            max_version: Version::LATEST,
            patience: Timeouts::default(),
            join_timeout: words.key("join-timeout").map(duration),
            started: STARTED,
        };
        self.core = Peer::new(self.me, config, [words.number("rng-seed").unwrap_or(1) as u8; 32]);
    }

    /// Runs `given`: starts the peer, admits it, and opens its sessions and links. Returns a one-line summary.
    fn given(&mut self, words: Words<'_>) -> Vec<String> {
        self.configure(words);
        self.is_leased = words.has("leased");
        let linked: BTreeSet<Address> = words.list("linked").into_iter().map(address).collect();
        let mut todo = self.core.step(self.now, Input::Start);
        let incarnation =
            Incarnation(words.number("incarnation").unwrap_or_else(|| panic!("`given` needs incarnation=N")));
        let mut members: Vec<_> = words.list("members").into_iter().map(member).collect();
        members.push(member(&format!("{}#{incarnation}", self.me)));
        let epoch = Epoch(words.number("epoch").unwrap_or(incarnation.0));
        while !todo.is_empty() {
            let effects = std::mem::take(&mut todo);
            for effect in effects {
                let input = match effect {
                    Effect::OpenSession { seed, .. } => Input::SessionUp { seed },
                    Effect::SendToSeed { seed, message: Message::Versions(_) } => {
                        Input::Session { seed, message: own_versions() }
                    }
                    Effect::SendToSeed { seed, message: Message::Ping { .. } }
                        if self.stated_seeds.insert(seed.0) =>
                    {
                        from_seed(seed, SessionMessage::ClusterVersion(Version::LATEST))
                    }
                    Effect::SendToSeed { seed, message: Message::Session(SessionMessage::Register(_)) } => {
                        from_seed(seed, SessionMessage::Transfer(TransferMessage::Offer))
                    }
                    Effect::SendToSeed { seed, message: Message::Session(SessionMessage::Cluster(_)) } => {
                        let handshake = SessionMessage::Cluster(cluster("abab"));
                        Input::Session { seed, message: Message::Session(handshake) }
                    }
                    Effect::SendToSeed {
                        seed,
                        message: Message::Session(SessionMessage::Transfer(TransferMessage::Fetch(_))),
                    } => {
                        let own = members.last_mut().unwrap_or_else(|| panic!("no members"));
                        Arc::make_mut(own).life = self.core.run_id();
                        let roster =
                            Roster { epoch, members: members.iter().map(|m| (m.clone(), 0)).collect() };
                        let registration = Registration::Admitted { incarnation, roster: roster.into() };
                        Input::Session {
                            seed,
                            message: Message::Session(SessionMessage::Registered(registration)),
                        }
                    }
                    Effect::Dial { address, .. } if linked.contains(&address) => {
                        Input::Dialled { address, connection: ConnectionId(u64::from(address.port()) % 1000) }
                    }
                    Effect::Dial { address, .. } => {
                        Input::DialFailed { address, failure: DialFailure::Other }
                    }
                    _ => continue,
                };
                todo.extend(self.core.step(self.now, input));
            }
        }
        self.link_with(&linked, words.key("handshake").map_or(Duration::ZERO, duration));
        self.advance_to(Instant::START + Duration::from_millis(200));
        self.step(Input::Wake);
        self.run_ids = vec![self.core.run_id()];
        let neighbours: Vec<String> = self.core.neighbours().map(|n| n.address.to_string()).collect();
        let view = self.core.view();
        let neighbours = neighbours.join(",");
        vec![strip_host(&format!(
            "a member at 200ms: epoch {}, {} members, linked with {neighbours}",
            view.epoch,
            view.len()
        ))]
    }

    /// Answers the peer's HELLOs. No deadline that a script would check falls within the handshakes.
    fn link_with(&mut self, linked: &BTreeSet<Address>, handshake: Duration) {
        self.now = self.now + handshake;
        let mut natives = Vec::new();
        for address in linked {
            let member =
                self.core.view().at(*address).cloned().unwrap_or_else(|| panic!("{address} is not a member"));
            let connection = ConnectionId(u64::from(address.port()) % 1000);
            if member.wire == Wire::Native {
                natives.push(connection);
                self.core
                    .step(self.now, Input::Frame { connection, wire: Wire::Native, message: own_versions() });
            } else if self.core.neighbours().any(|n| n == member.id) {
                continue;
            }
            let hello = LinkMessage::Hello {
                address: *address,
                run_id: member.life,
                incarnation: member.id.incarnation,
                is_repair: false,
                cluster: cluster("abab").filter(|_| member.wire == Wire::Native),
            };
            let wire = member.wire;
            let message = Message::Link(hello);
            self.core.step(self.now, Input::Frame { connection, wire, message });
        }
        self.now = self.now + handshake;
        for connection in natives {
            // A native neighbour also lists its recent rumors.
            let wire = Wire::Native;
            let message = Message::Link(LinkMessage::Recent(Vec::new()));
            self.core.step(self.now, Input::Frame { connection, wire, message });
        }
    }

    /// Advances the clock to `end`, and wakes the core at each of its deadlines.
    fn advance_to(&mut self, end: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        let mut wakes = 0;
        while self.core.next_deadline() <= end {
            self.now = self.now.max(self.core.next_deadline());
            let time = show_time(self.now);
            lines.extend(self.step(Input::Wake).into_iter().map(|line| format!("{time}: {line}")));
            wakes += 1;
            assert!(wakes < 10_000, "the core keeps requesting a wake-up at {time}");
        }
        self.now = self.now.max(end);
        lines
    }

    /// Steps the core with one input, gives the automatic answers, and returns the other effects as lines.
    fn step(&mut self, input: Input) -> Vec<String> {
        let mut lines = Vec::new();
        let mut answers = Vec::new();
        if let Input::SessionUp { seed } = &input {
            self.stated_seeds.remove(&seed.0);
            self.fetches.remove(&seed.0);
        }
        let effects = self.core.step(self.now, input);
        self.core.verify();
        for effect in effects {
            match &effect {
                Effect::SendToSeed { seed, message: Message::Ping { .. } } if self.states_version(*seed) => {
                    self.stated_seeds.insert(seed.0);
                    answers.push(from_seed(*seed, SessionMessage::ClusterVersion(Version::LATEST)));
                }
                Effect::SendToSeed {
                    seed,
                    message: Message::Session(SessionMessage::Transfer(TransferMessage::Fetch(epoch))),
                } => _ = self.fetches.insert(seed.0, *epoch),
                _ => {}
            }
            let answer = match &effect {
                Effect::SendToSeed { seed, message: Message::Session(SessionMessage::Cluster(own)) } => {
                    let cluster = self.clusters.get(&seed.0).copied().unwrap_or(cluster("abab"));
                    let Some(theirs) = cluster else { continue };
                    let is_other_cluster = own.is_some_and(|own| own != theirs);
                    let message = if !is_other_cluster {
                        Message::Session(SessionMessage::Cluster(cluster))
                    } else if self.recovered_seeds.contains(&seed.0) {
                        Message::Close(CloseReason::Recovered(theirs))
                    } else {
                        Message::Close(CloseReason::OtherCluster(theirs))
                    };
                    Some(Input::Session { seed: *seed, message })
                }
                Effect::SendToSeed { seed, message: Message::Session(request) }
                    if !self.scripted_reads.contains(&seed.0) =>
                {
                    self.answer_read(request)
                        .map(|answer| Input::Session { seed: *seed, message: Message::Session(answer) })
                }
                Effect::SendToSeed { seed, message: Message::Versions(_) }
                    if !self.scripted_versions.contains(&seed.0) =>
                {
                    Some(Input::Session { seed: *seed, message: own_versions() })
                }
                Effect::SendToSeed { seed, message: Message::Ping { nonce } }
                    if !self.silent_seeds.contains(&seed.0) =>
                {
                    let message = Message::Pong {
                        nonce: *nonce,
                        address: address(&(5000 + seed.0).to_string()),
                        run_id: None,
                        incarnation: None,
                        ready: !self.unready_seeds.contains(&seed.0)
                            && self.clusters.get(&seed.0) != Some(&None),
                    };
                    Some(Input::Session { seed: *seed, message })
                }
                Effect::Send { to, message: Message::Ping { nonce } } if self.answering.contains(to) => {
                    let message = Message::Pong {
                        nonce: *nonce,
                        address: self.me,
                        run_id: None,
                        incarnation: None,
                        ready: true,
                    };
                    Some(Input::Frame { connection: *to, wire: Wire::Native, message })
                }
                _ => None,
            };
            match answer {
                Some(answer) => answers.push(answer),
                None if matches!(effect, Effect::Sent(_)) => {}
                None if self.is_leased && is_about_lease(&effect) => {}
                None if is_routine(&effect) && !self.shows_routine => {}
                None => lines.push(self.show(&effect)),
            }
        }
        if self.run_ids.last() != Some(&self.core.run_id()) {
            self.run_ids.push(self.core.run_id());
        }
        for answer in answers {
            lines.extend(self.step(answer));
        }
        lines.extend(self.grant_lease());
        lines
    }

    /// Lets the first seed that answers grant a lease, unless the last one is recent. That seed is the only voter.
    fn grant_lease(&mut self) -> Vec<String> {
        let answers = |seed: &usize| !self.silent_seeds.contains(seed);
        let seed = self.stated_seeds.iter().copied().find(answers);
        let (Some(seed), Some(own)) = (seed.filter(|_| self.is_leased), self.core.incarnation()) else {
            return Vec::new();
        };
        if self.granted.is_some_and(|(to, at)| to == own && self.now.since(at) < Duration::from_secs(10)) {
            return Vec::new();
        }
        self.granted = Some((own, self.now));
        let (time, by) = (Duration::from_secs(60), SeedId(seed as u64));
        let lease =
            Lease { nonce: self.now.as_nanos(), time, granted: Some(own), by, voters: vec![[by].into()] };
        self.step(from_seed(SeedSlot(seed), SessionMessage::Lease(lease)))
    }

    /// Returns whether the next ping makes `seed` state the cluster version. A seed without a cluster has none.
    fn states_version(&self, SeedSlot(seed): SeedSlot) -> bool {
        let has_cluster = self.clusters.get(&seed).is_none_or(Option::is_some);
        has_cluster && !self.stated_seeds.contains(&seed) && !self.scripted_versions.contains(&seed)
    }

    /// Makes the peer fetch its admission with the whole view, unless the script has done that. Omits the fetches.
    fn offer_whole_view(&mut self, seed: SeedSlot, incarnation: &str) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.fetches.contains_key(&seed.0) {
            lines.extend(self.step(from_seed(seed, SessionMessage::Transfer(TransferMessage::Offer))));
        }
        if let Some(Some(_)) = self.fetches.get(&seed.0) {
            let message = self.parse_session_message(Words(&["resumed", incarnation, "differs"]));
            lines.extend(self.step(Input::Session { seed, message }));
        }
        self.fetches.remove(&seed.0);
        lines.retain(|line| !line.starts_with(&format!("send s{} fetch", seed.0)));
        lines
    }

    /// Returns the answer of a seed that has the same view as the peer, if `request` is a read.
    fn answer_read(&self, request: &SessionMessage) -> Option<SessionMessage> {
        let view = self.core.view();
        match request {
            SessionMessage::Confirm(member) => {
                Some(SessionMessage::Confirmed { member: *member, epoch: view.epoch, is_member: true })
            }
            SessionMessage::Transfer(TransferMessage::DigestRequest) => {
                let digest = ContentDigest::of(view, self.core.catalog()?);
                Some(SessionMessage::Transfer(TransferMessage::Digest(digest)))
            }
            SessionMessage::ListRequest { .. } => {
                let members = view.members().map(|member| (Arc::clone(member), 0)).collect();
                Some(SessionMessage::List(Roster { epoch: view.epoch, members }.into()))
            }
            _ => None,
        }
    }

    /// Parses a command for a seed. Returns `None` if the command only configures the mock seed.
    fn parse_seed_command(&mut self, seed: SeedSlot, words: Words<'_>) -> Option<Input> {
        match words.at(0) {
            "cluster" => {
                self.clusters.insert(seed.0, cluster(words.at(1)));
                if words.has("recovered") {
                    self.recovered_seeds.insert(seed.0);
                }
                None
            }
            "scripted-reads" => {
                self.scripted_reads.insert(seed.0);
                None
            }
            "scripted-versions" => {
                self.scripted_versions.insert(seed.0);
                None
            }
            "not-ready" => {
                self.unready_seeds.insert(seed.0);
                None
            }
            "ready" => {
                self.unready_seeds.remove(&seed.0);
                None
            }
            "progress" => Some(Input::SessionProgress { seed, progress: progress(words) }),
            "up" => Some(Input::SessionUp { seed }),
            "down" => Some(Input::SessionDown { seed, reason: "is gone".to_owned() }),
            _ => Some(Input::Session { seed, message: self.parse_session_message(words) }),
        }
    }
}

fn from_seed(seed: SeedSlot, message: SessionMessage) -> Input {
    Input::Session { seed, message: Message::Session(message) }
}

/// Returns the statement of a node of the peer's own release.
fn own_versions() -> Message {
    Message::Versions(Build::own(Version::LATEST))
}

/// Returns whether `effect` is a part of every handshake, registration or quiet session.
fn is_routine(effect: &Effect) -> bool {
    let (Effect::Send { message, .. } | Effect::SendToSeed { message, .. }) = effect else { return false };
    matches!(
        message,
        Message::Versions(_)
            | Message::Session(
                SessionMessage::Transfer(TransferMessage::Hold) | SessionMessage::ViewDigest(_)
            )
    )
}

fn is_about_lease(effect: &Effect) -> bool {
    match effect {
        Effect::Log(line) => ["ACTIVE", "INACTIVE"].contains(&line.event()),
        Effect::SendToSeed { message, .. } => matches!(message, Message::Session(SessionMessage::Holder(_))),
        _ => matches!(effect, Effect::Active(_)),
    }
}

/// Formats the peer's catalog, and the outcome of its own advertisement.
fn show_services(core: &Peer) -> String {
    let catalog = core.catalog().map_or("unknown".to_owned(), |catalog| {
        let members: BTreeSet<_> = catalog
            .endpoint_names()
            .flat_map(|name| catalog.endpoints(name))
            .map(|endpoint| endpoint.member)
            .collect();
        let show = |id| Some(format!(" & {id} {}", catalog.advertisement_of(id)?));
        let members = members.into_iter().filter_map(show);
        format!("{}{}", catalog.epoch, members.collect::<String>())
    });
    let refused = core.refused_services().into_iter().map(|(name, error)| format!("; {name} {error:?}"));
    format!("catalog {catalog}; own {:?}{}", core.services_outcome(), refused.collect::<String>())
}

/// Parses the content of a broadcast: text, or one byte written as `hex:ff`.
fn content(words: Words<'_>) -> Bytes {
    match words.at(0).strip_prefix("hex:") {
        Some(hex) => Bytes::from(vec![u8::from_str_radix(hex, 16).unwrap_or_else(|e| panic!("{e}"))]),
        None => Bytes::from(words.text()),
    }
}

impl script::Player for Player {
    fn play(&mut self, command: &str) -> Vec<String> {
        let words: Vec<&str> = command.split_whitespace().collect();
        let words = Words(&words);
        let first = words.at(0);
        let numbered = |letter: char| first.strip_prefix(letter).and_then(|n| n.parse::<u64>().ok());
        let mut lines = Vec::new();
        match (numbered('s'), numbered('c'), words.0.get(1).copied()) {
            (Some(seed), _, Some("admitted")) => {
                lines = self.offer_whole_view(SeedSlot(seed as usize), words.at(2));
            }
            (_, Some(connection), Some("hello")) if !words.has("without-versions") => {
                let connection = ConnectionId(connection);
                lines = self.step(Input::Frame { connection, wire: Wire::Native, message: own_versions() });
            }
            _ => {}
        }
        let input = match (first, numbered('s'), numbered('c')) {
            (_, Some(seed), _) => match self.parse_seed_command(SeedSlot(seed as usize), words.from(1)) {
                Some(input) => input,
                None => return Vec::new(),
            },
            (_, _, Some(connection)) => {
                let connection = ConnectionId(connection);
                let is_json = words.at(1) == "json";
                let (wire, words) =
                    if is_json { (Wire::Json, words.from(2)) } else { (Wire::Native, words.from(1)) };
                match words.at(0) {
                    "ended" => Input::ConnectionEnded { connection },
                    "timed-out" => Input::ConnectionTimedOut { connection },
                    "queue-overflow" => Input::SendQueueOverflowed { connection },
                    "progress" => Input::LinkProgress { connection, progress: progress(words) },
                    "queue-drained" => Input::SendQueueDrained { connection },
                    _ => Input::Frame { connection, wire, message: self.parse_link_frame(words) },
                }
            }
            ("given", ..) => return self.given(words),
            ("peer", ..) => {
                self.configure(words);
                return Vec::new();
            }
            ("at", ..) => return self.advance_to(Instant::START + duration(words.at(1))),
            ("wait", ..) => return self.advance_to(self.core.next_deadline()),
            ("stalled", ..) => {
                self.now = Instant::START + duration(words.at(2));
                return Vec::new();
            }
            ("mute", ..) => {
                self.silent_seeds.insert(number(&words.at(1)[1..]) as usize);
                return Vec::new();
            }
            ("auto-pong", ..) => {
                self.answering.extend(words.from(1).0.iter().map(|c| ConnectionId(number(&c[1..]))));
                return Vec::new();
            }
            ("start", ..) => Input::Start,
            ("wake", ..) => Input::Wake,
            ("stop", ..) => Input::Stop,
            ("moved", ..) => Input::Moved(address(words.at(1))),
            ("console", ..) => Input::Console(words.from(1).text()),
            ("broadcast", ..) => Input::Broadcast(content(words.from(1))),
            ("complain", ..) => Input::Complain { member: id(words.at(1)), reason: words.from(2).text() },
            ("set-tags", ..) => Input::SetTags(tags(words.at(1))),
            ("reads-services", ..) => Input::ReadsServices(words.at(1).parse().unwrap()),
            ("set-services", ..) => records::parse_set_services(words.from(1)),
            ("set-instances", ..) => records::parse_set_instances(words.from(1)),
            ("instances", ..) => return vec![format!("{:?}", self.core.instances_outcome())],
            ("show-claims", ..) => {
                self.shows_claims = true;
                return Vec::new();
            }
            ("show-routine", ..) => {
                self.shows_routine = true;
                return Vec::new();
            }
            ("service-call", ..) => {
                return vec![format!("{:?}", self.core.service_outcomes().of(number(words.at(1)), None))];
            }
            ("services", ..) => return vec![show_services(&self.core)],
            ("counter", ..) => return vec![self.core.counters().get(words.at(1)).unwrap_or(&0).to_string()],
            ("campaign", ..) => Input::Campaign(CampaignId(number(words.at(1))), words.from(2).text()),
            ("token-read", ..) => {
                let is_invalid = words.has("invalid");
                self.core.note_token_file_error(is_invalid.then(|| "invalid token".to_owned()));
                Input::TokenRead((!is_invalid && !words.has("none")).then(|| token(words.at(1)).into()))
            }
            ("resign", ..) => Input::Resign(CampaignId(number(words.at(1)))),
            ("fail", ..) => Input::FailCampaign(CampaignId(number(words.at(1)))),
            ("candidacy", ..) => shards::parse_request(words.from(1)),
            ("pause-campaigns", ..) => Input::PauseCampaigns,
            ("lease-expired", ..) => Input::LeaseExpired(CampaignId(number(words.at(1)))),
            ("dialled", ..) => Input::Dialled {
                address: address(words.at(1)),
                connection: ConnectionId(number(&words.at(2)[1..])),
            },
            (how @ ("refused" | "unreachable"), ..) => {
                let failure = if how == "refused" { DialFailure::Refused } else { DialFailure::Other };
                Input::DialFailed { address: address(words.at(1)), failure }
            }
            ("probed", ..) => Input::Probed {
                target: id(words.at(1)),
                finding: finding(words.at(2)),
                host: host(words),
                connect_time: words.key("connect").map(duration),
            },
            (juror, ..) if matches!(words.0.get(1), Some(&("votes" | "undecided"))) => {
                let Message::Link(message) = self.parse_link_frame(words.from(1)) else {
                    unreachable!("a vote is a link message")
                };
                Input::JurorAnswered { juror: address(juror), message }
            }
            (other, ..) => panic!("unknown command {other:?}"),
        };
        lines.extend(self.step(input));
        lines
    }
}

/// Checks the harness itself, because the scripts prove nothing if it drops effects.
#[test]
fn player_reports_core_effects() {
    let mut player = Player::new();
    player.play("peer seeds=1");
    assert_eq!(player.play("start"), ["open s0"]);
    assert_eq!(player.play("s0 up"), ["send s0 register 6001 run_id=own-1 native"]);
}
