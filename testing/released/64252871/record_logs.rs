//! Wrote the logs in `stores/logs.tar.gz`, with the registry of 64252871. `seed/tests/stored/replay.rs` has their format.
//!
//! It compiles only in a checkout of that commit, as `seed/examples/record_logs.rs`, and writes into the current directory.

use std::collections::BTreeMap;

use coterie_common::base::limits::ADMISSIONS_KEPT;
use coterie_common::base::log_event::hex;
use coterie_common::history::Claims;
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::state::shard_group::Candidacy;
use coterie_common::wire::codec::{digest, to_bytes};
use coterie_common::wire::message::{
    BallotId, Cause, ClusterId, Joiner, OwnAction, OwnRequest, Renewal, Revocation, Revoked, SeedId,
    SeedRecord, Stages, Subject, TagUpdate, Vote,
};
use coterie_common::{
    Address, Advertisement, CampaignUpdate, Finding, Incarnation, MemberId, SecretKey, Service,
    ServiceUpdate, Tags, Timestamp, Token, Version,
};
use coterie_seed::core::entry::{Body, DeathRecord, ReachabilityRecord};
use coterie_seed::core::{Entry, Registry};

const CLUSTER: ClusterId = ClusterId([0xab; 16]);
const BALLOT: BallotId = BallotId { term: 2, number: 6 };
const SEED: SeedId = SeedId(0);

/// The key of the only seed, and of each member.
fn key() -> SecretKey {
    SecretKey::from_bytes([1; 32])
}

fn tags(key: &str, value: &str) -> Tags {
    [(key.to_owned(), value.to_owned())].into()
}

#[derive(Clone)]
struct Log {
    registry: Registry,
    key: SecretKey,
    /// The file's lines, from the snapshot on. Before the snapshot, nothing is recorded.
    lines: Vec<String>,
    /// The last number that an address or a token has got.
    number: u32,
}

impl Log {
    fn new() -> Self {
        let mut registry = Registry::default();
        registry.set_voter_sets(0, vec![[SEED].into()]);
        Log { registry, key: key(), lines: Vec::new(), number: 0 }
    }

    /// Starts the log of a secure cluster at `version`.
    fn secure(version: Version) -> Self {
        let mut log = Log::new();
        log.start_recording();
        log.bootstrap(version);
        log.add_keys();
        log
    }

    fn start_recording(&mut self) {
        self.lines.push(hex(&to_bytes(&self.registry)));
    }

    fn save(&self, name: &str) {
        std::fs::write(format!("{name}.log"), self.lines.join("\n") + "\n").unwrap();
    }

    fn apply_entry(&mut self, entry: Entry) {
        let index = self.registry.applied() + 1;
        let entry = entry.with_timestamp(Timestamp::from_micros(index * 1_000));
        self.registry.apply(index, &entry);
        if !self.lines.is_empty() {
            self.registry.verify();
            let mut raised = self.registry.clone();
            raised.apply(index + 1, &Entry::new(Body::Upgrade(Version::EIGHTH)).with_timestamp(entry.at));
            self.lines.push(format!("{} {}", hex(&to_bytes(&entry)), hex(&digest(&to_bytes(&raised)))));
        }
    }

    /// Applies the command, unless a leader would not propose it at the cluster's version.
    fn apply(&mut self, body: Body) {
        if body.version() <= self.registry.version() || matches!(body, Body::Upgrade(_)) {
            self.apply_entry(Entry::new(body));
        }
    }

    fn bootstrap(&mut self, version: Version) {
        let record = SeedRecord { address: "s0:5000".to_owned(), directory_id: Some(77), key: None };
        let body = Body::Bootstrap { cluster: CLUSTER, seeds: [(SEED, record)].into() };
        self.apply_entry(Entry { version, ..Entry::new(body) });
    }

    fn add_keys(&mut self) {
        self.apply(Body::Secure([(SEED, self.key.public())].into()));
    }

    fn address(&mut self) -> Address {
        self.number += 1;
        Address::new((0x0a00_0000 + self.number).to_be_bytes().into(), 6001)
    }

    /// Returns a new token, which expires after all earlier ones.
    fn token(&mut self, uses: u32) -> Token {
        self.number += 1;
        let number = u64::from(self.number);
        Token::signed(&self.key, number, Timestamp::from_micros(1_000_000_000 + number), uses)
    }

    fn votes(&self, subject: Subject, finding: Finding) -> Vec<Vote> {
        let vote = Vote::new(SEED, BALLOT, subject, finding);
        vec![if self.registry.is_secure() { vote.signed(CLUSTER, &self.key) } else { vote }]
    }

    fn join_at(&mut self, address: Address, token: &Token, tags: Tags) -> MemberId {
        let joiner = Joiner::new(address, self.key.public().run_id(address));
        self.admit(Joiner { token: Some(Box::new(token.clone())), tags, ..joiner })
    }

    /// Proposes the join of another process at the address of a former member.
    fn rejoin(&mut self, former: MemberId, token: &Token) {
        let run_id = SecretKey::from_bytes([2; 32]).public().run_id(former.address);
        self.admit(Joiner { token: Some(Box::new(token.clone())), ..Joiner::new(former.address, run_id) });
    }

    fn admit(&mut self, joiner: Joiner) -> MemberId {
        let id = MemberId { address: joiner.address, incarnation: Incarnation(self.registry.applied() + 1) };
        let votes = self.votes(Subject::admission(&joiner, Incarnation::NONE), Finding::Alive);
        self.apply(Body::Join { ballot: BALLOT, joiner, replaces: Incarnation::NONE, votes });
        id
    }

    fn join(&mut self, tags: Tags) -> MemberId {
        let (address, token) = (self.address(), self.token(1));
        self.join_at(address, &token, tags)
    }

    fn request(&mut self, action: OwnAction) {
        self.apply(Body::Own(OwnRequest::new(&self.key, action)));
    }

    fn tag_update(&self, member: MemberId, tags: Tags) -> OwnAction {
        OwnAction::Update(TagUpdate { member, after: self.registry.member(member).unwrap().updated, tags })
    }

    fn kill(&mut self, dead: MemberId) {
        self.apply(Body::Deaths(vec![DeathRecord {
            dead,
            ballot: BALLOT,
            votes: self.votes(Subject::Death(dead), Finding::Refused),
            found_at: BTreeMap::new(),
            cause: Cause::Absent,
            reporter: None,
            jurors: Vec::new(),
            stages: Stages::default(),
        }]));
    }

    fn revoke(&mut self, revoked: Revoked) {
        self.apply(Body::Revoke(Revocation::new(CLUSTER, &self.key, SEED, revoked)));
    }

    /// Admits a member that then presents a new token. Returns both.
    fn renewed_member(&mut self) -> (MemberId, Token) {
        let (member, token) = (self.join(Tags::new()), self.token(5));
        let renewal = Box::new(Renewal::new(&self.key, member, 1, token.clone()));
        self.apply(Body::Renewal { votes: [(SEED, renewal.vote(CLUSTER, &self.key))].into(), renewal });
        (member, token)
    }

    fn use_tokens(&mut self) {
        let (address, reusable) = (self.address(), self.token(Token::REUSABLE));
        self.join_at(address, &reusable, Tags::new());
        let (_, token) = self.renewed_member();
        self.revoke(Revoked::Token(token.id()));

        // The revocation of its neighbour leaves a withdrawal of the first member without an admission.
        let (address, token) = (self.address(), self.token(5));
        let [first, neighbour] =
            [6001, 6002].map(|port| self.join_at(Address::new(address.ip(), port), &token, Tags::new()));
        self.revoke(Revoked::MemberOnly(first));
        self.revoke(Revoked::Member(neighbour));
        let (renewed, token) = self.renewed_member();
        self.revoke(Revoked::Member(renewed));
        self.rejoin(renewed, &token);
        let barred = self.join(Tags::new());
        self.revoke(Revoked::MemberOnly(barred));
    }

    /// One entry starts two campaigns in an election. The first then resigns, and the last candidate dies.
    fn elect(&mut self) {
        let member = self.join(Tags::new());
        let name = format!("election-{}", self.number);
        for (sequence, numbers) in [(1, &[1, 2][..]), (2, &[2])] {
            let campaigns = numbers.iter().map(|number| (*number, name.clone())).collect();
            self.request(OwnAction::Campaigns(CampaignUpdate { member, sequence, campaigns }));
        }
        self.kill(member);
    }

    /// Workers share groups of several sizes. One with a namesake becomes unreachable, and another dies and returns.
    fn share_shards(&mut self) {
        let round = self.number;
        let start = |log: &mut Log, name| {
            let member = log.join(tags("name", name));
            let candidacy = |number: u32| Candidacy {
                number: number.into(),
                group: format!("group-{round}-{number}"),
                shards: number,
                is_withdrawing: false,
                released: Vec::new(),
            };
            let record = Record::ShardGroups((1..=8).map(candidacy).collect());
            log.request(OwnAction::Record(RecordUpdate { member, sequence: 1, record }));
            member
        };
        let [leaving, dying, unreachable, ..] = ["a", "b", "c", "c", "d"].map(|name| start(self, name));
        let change = self.registry.marks().next_change(unreachable);
        let votes = self.votes(Subject::Reachability(change), Finding::Refused);
        self.apply(Body::Reachability(vec![ReachabilityRecord { change, ballot: BALLOT, votes }]));
        self.request(OwnAction::Leave(leaving));
        self.kill(dying);
        start(self, "b");
    }

    /// An operator drains and tags a member, and names a cause.
    fn operate(&mut self) {
        let member = self.join(Tags::new());
        let services = [("web".to_owned(), Service { port: 80, is_healthy: true })].into();
        let drain = ServiceUpdate::new(member, 1, Advertisement { services, is_draining: true });
        // The change of tags comes first, because the drain would supersede it.
        for action in [self.tag_update(member, tags("zone", "b")), OwnAction::Services(drain)] {
            let claims = Claims::single(Claims::MEMBER, "alice: new disk");
            self.apply(Body::Own(OwnRequest::with_claims(&self.key, action, claims)));
        }
    }

    fn use_every_feature(&mut self) {
        self.use_tokens();
        self.elect();
        self.share_shards();
        self.operate();
    }
}

/// An update exceeds the limit of all tags but fits the pool. The following joins exceed the pool.
fn fill_tags(version: Version) -> Log {
    let (mut log, large) = (Log::new(), tags("text", &".".repeat(16_000)));
    log.bootstrap(version);
    (0..32).for_each(|_| _ = log.join(large.clone()));
    let member = log.join(Tags::new());
    log.start_recording();
    log.request(log.tag_update(member, large.clone()));
    (0..2).for_each(|_| _ = log.join(large.clone()));
    log
}

/// A token is withdrawn from an address. Other admissions then evict that token's record, and it is presented there.
fn evict_a_withdrawn_token() -> [(Version, Log); 2] {
    let mut full = Log::new();
    full.bootstrap(Version::FIRST);
    let (address, token, other) = (full.address(), full.token(5), full.token(100_000));
    let member = full.join_at(address, &token, Tags::new());
    for _ in 1..ADMISSIONS_KEPT {
        // One run ID for all keeps the snapshot compressible.
        let joiner = Joiner::new(full.address(), coterie_common::RunId(7));
        let filler = full.admit(Joiner { token: Some(Box::new(other.clone())), ..joiner });
        full.kill(filler);
    }
    full.add_keys();
    full.start_recording();
    [Version::SIXTH, Version::SEVENTH].map(|version| {
        let mut log = full.clone();
        log.apply(Body::Upgrade(version));
        log.revoke(Revoked::MemberOnly(member));
        log.join(Tags::new());
        log.rejoin(member, &token);
        (version, log)
    })
}

fn main() {
    let mut upgraded = Log::secure(Version::FIRST);
    for version in (1..=8).map(Version) {
        let mut log = Log::secure(version);
        log.use_every_feature();
        log.save(&format!("version-{version}"));
        upgraded.apply(Body::Upgrade(version));
        upgraded.use_every_feature();
    }
    upgraded.save("all-versions");
    for version in [Version::FOURTH, Version::FIFTH] {
        fill_tags(version).save(&format!("tags-{version}"));
    }
    for (version, log) in evict_a_withdrawn_token() {
        log.save(&format!("evicted-token-{version}"));
    }
}
