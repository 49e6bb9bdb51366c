//! Tests that the stored formats stay compatible: the bytes of every entry and of a snapshot, and a store of each
//! format.
//!
//! A log outlives the program that wrote it, so the files in `stored/` are never rewritten. A new format gets the next
//! number and its own files.

mod eighth_version;
mod fifth_version;
mod replay;
mod seventh_version;
mod sixth_version;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use coterie_common::base::log_event::hex;
use coterie_common::history::Actor;
use coterie_common::wire::codec::{from_trusted_bytes, to_bytes};
use coterie_common::wire::message::{
    BallotId, Cause, ClusterId, ExitReport, ExitStatement, Joiner, JurorVote, Lapse, OwnAction, OwnRequest,
    Reachability, Renewal, Revocation, Revoked, SeedId, SeedRecord, Stages, Subject, TagUpdate, Vote,
    Witness,
};
use coterie_common::{
    Address, Advertisement, CampaignUpdate, Epoch, Finding, HostEvidence, Incarnation, MemberId, RunId,
    SecretKey, SeedKey, Service, ServiceUpdate, Timestamp, Token, Version, Wire,
};
use coterie_seed::core::entry::{Applied, Body, DeathRecord, Outcome, ReachabilityRecord};
use coterie_seed::core::{Entry, Registry};
use coterie_seed::raft::Store;
use coterie_seed::raft::store::Identity;
use openraft::{EntryPayload, RaftLogReader};
use redb::{Database, TableDefinition};

fn at(port: u16) -> Address {
    Address::new([127, 0, 0, 1].into(), port)
}

fn id(port: u16) -> MemberId {
    MemberId { address: at(port), incarnation: Incarnation(u64::from(port)) }
}

fn own_request(request: OwnAction) -> Body {
    Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), request))
}

/// Returns at least one entry of each kind that the first cluster version has.
fn entries() -> Vec<Entry> {
    let ballot = BallotId { term: 2, number: 5 };
    let vote = |subject| Vote {
        seed: SeedId(1),
        ballot,
        subject,
        finding: Finding::Alive,
        host: HostEvidence::Unknown,
        signature: None,
    };
    let address = at(6001);
    let run_id = RunId(7);
    let replaces = Incarnation(2);
    let tags = BTreeMap::from([("zone".to_owned(), "b".to_owned())]);
    let stages = Stages {
        suspected: Some(Timestamp::from_micros(1)),
        reported: None,
        opened: Timestamp::from_micros(2),
        carried: Timestamp::from_micros(3),
        proposed: Timestamp::from_micros(4),
    };
    let record = SeedRecord { address: "s1:5001".to_owned(), directory_id: Some(77), key: None };
    let token = Token::signed(&SecretKey::from_bytes([1; 32]), 9, Timestamp::from_micros(5), 3);
    let token = Some(Box::new(token));
    let joiner = Joiner { wire: Wire::Json, tags: tags.clone(), token, ..Joiner::new(address, run_id) };
    let secret = |number| SecretKey::from_bytes([number; 32]);
    let key = secret(1).public();
    let bodies = vec![
        Body::Bootstrap { cluster: ClusterId([0xab; 16]), seeds: BTreeMap::from([(SeedId(1), record)]) },
        Body::SeedDirectory { seed: SeedId(1), directory_id: 77 },
        Body::SeedAdd { address: "s4:5004".to_owned(), key: Some(key), replaces: Some(SeedId(3)) },
        Body::SeedRemove(SeedId(3)),
        Body::Join {
            ballot,
            joiner: joiner.clone(),
            replaces,
            votes: vec![vote(Subject::admission(&joiner, replaces))],
        },
        own_request(OwnAction::Leave(id(6001))),
        Body::Deaths(vec![DeathRecord {
            dead: id(6001),
            ballot,
            votes: vec![vote(Subject::Death(id(6001)))],
            found_at: BTreeMap::from([(SeedId(1), Timestamp::from_micros(3))]),
            cause: Cause::Absent,
            reporter: Some(at(6002)),
            jurors: vec![JurorVote { juror: id(6003), dead: true, at: Timestamp::from_micros(1) }],
            stages,
        }]),
        own_request(OwnAction::Update(TagUpdate { member: id(6001), after: Epoch(7), tags })),
        Body::SeedKey { seed: SeedId(1), change: SeedKey::from(secret(1)).rotated(secret(2)).changes[0] },
        Body::Secure(BTreeMap::from([(SeedId(1), key)])),
        Body::Revoke(Revocation::new(
            ClusterId([0xab; 16]),
            &secret(1),
            SeedId(1),
            Revoked::Token(Token::signed(&secret(1), 9, Timestamp::from_micros(5), 3).id()),
        )),
        Body::Lease(Duration::from_millis(500)),
    ];
    bodies.into_iter().map(Entry::new).collect()
}

/// Returns the entries that need the second cluster version.
fn second_version_entries() -> Vec<Entry> {
    let bootstrap = Entry { version: Version(2), ..entries().remove(0) };
    vec![bootstrap, Entry::new(Body::Upgrade(Version(2)))]
}

fn campaigns(member: MemberId, sequence: u64, campaigns: &[(u64, &str)]) -> Entry {
    let campaigns = campaigns.iter().map(|(number, name)| (*number, (*name).to_owned())).collect();
    Entry::new(own_request(OwnAction::Campaigns(CampaignUpdate { member, sequence, campaigns })))
}

/// Returns the entries that need the third cluster version.
fn third_version_entries() -> Vec<Entry> {
    vec![Entry::new(Body::Upgrade(Version(3))), campaigns(id(6001), 4, &[(1, "jobs"), (3, "backup")])]
}

fn services(member: MemberId, sequence: u64, is_draining: bool) -> Entry {
    let service = |name: &str, port, is_healthy| (name.to_owned(), Service { port, is_healthy });
    let services = [service("api", 8081, false), service("web", 80, true)].into();
    let advertisement = Advertisement { services, is_draining };
    Entry::new(own_request(OwnAction::Services(ServiceUpdate::new(member, sequence, advertisement))))
}

/// Returns an entry in which seed 0 revokes `member` without its token.
fn revocation_of_member_only(member: MemberId) -> Entry {
    let key = SecretKey::from_bytes([1; 32]);
    Entry::new(Body::Revoke(Revocation::new(
        ClusterId([0xab; 16]),
        &key,
        SeedId(0),
        Revoked::MemberOnly(member),
    )))
}

/// Returns the entries that need the fourth cluster version.
fn fourth_version_entries() -> Vec<Entry> {
    vec![
        Entry::new(Body::Upgrade(Version(4))),
        services(id(6001), 4, true),
        revocation_of_member_only(id(6001)),
    ]
}

/// Returns the entries that need the fifth cluster version.
fn fifth_version_entries() -> Vec<Entry> {
    let (ballot, lapse) = (BallotId { term: 2, number: 5 }, Lapse { member: id(6001), sequence: 4 });
    let votes = vec![Vote::new(SeedId(1), ballot, Subject::Lapse(lapse), Finding::CannotProbe)];
    vec![
        Entry::new(Body::Upgrade(Version(5))),
        Entry::new(Body::Lapse { ballot, lapse, votes }),
        Entry::new(Body::LargeViews),
    ]
}

/// Returns the kinds of entry that the sixth cluster version adds.
fn sixth_version_entries() -> Vec<Entry> {
    let (key, ballot) = (SecretKey::from_bytes([7; 32]), BallotId { term: 2, number: 5 });
    let change = Reachability { member: id(6001), after: Epoch(4), is_reachable: false };
    let votes = vec![Vote::new(SeedId(1), ballot, Subject::Reachability(change), Finding::Refused)];
    let token = Token::signed(&key, 9, Timestamp::from_micros(5), 3);
    let renewal = Box::new(Renewal::new(&key, id(6001), 2, token));
    let vote = renewal.vote(ClusterId([0xab; 16]), &key);
    vec![
        Entry::new(Body::Reachability(vec![ReachabilityRecord { change, ballot, votes }])),
        Entry::new(Body::Renewal { renewal, votes: [(SeedId(1), vote)].into() }),
        Entry::new(Body::Actor(Box::new(Actor { address: Some("a".to_owned()), ..Actor::default() }))),
    ]
}

fn ninth_version_entries() -> Vec<Entry> {
    let (member, extensions) = (id(6001), Default::default());
    let statement =
        ExitStatement { cluster: ClusterId([1; 16]), member, run_id: RunId(2), proof: None, extensions };
    let exit = Body::Exit(Box::new(ExitReport::new(statement, Witness::Supervisor)));
    [Body::Holder { member, time: Duration::from_millis(500) }, exit].map(Entry::new).into()
}

fn read_stored(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored").join(name)).unwrap()
}

fn bytes_of(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

pub(crate) fn released_snapshot(name: &str) -> Vec<u8> {
    bytes_of(&read_stored(name).replace('\n', ""))
}

fn assert_released_snapshot(name: &str, expected: &Registry) {
    assert_eq!(&from_trusted_bytes::<Registry>(&released_snapshot(name)).unwrap(), expected);
}

/// Applies `entry` as a release of the registry's version would have proposed it. A bootstrap starts at version 1.
fn apply_as_released(registry: &mut Registry, index: u64, entry: &Entry) -> Outcome {
    registry.apply(index, &Entry { version: entry.version.min(registry.version()), ..entry.clone() })
}

#[test]
fn entry_encoding_is_unchanged() {
    let released = [
        "entries.txt",
        "entries-2.txt",
        "entries-3.txt",
        "entries-4.txt",
        "entries-5.txt",
        "entries-6.txt",
        "entries-7.txt",
        "entries-8.txt",
        "entries-9.txt",
    ]
    .map(read_stored)
    .concat();
    let entries = [
        entries(),
        second_version_entries(),
        third_version_entries(),
        fourth_version_entries(),
        fifth_version_entries(),
        sixth_version_entries(),
        seventh_version::notes(),
        eighth_version::entries(),
        ninth_version_entries(),
    ]
    .concat();
    assert_eq!(entries.len(), released.lines().count());
    for (entry, line) in entries.iter().zip(released.lines()) {
        // The name is only a label: renaming a variant does not change the format.
        let (name, released_bytes) = line.split_once(' ').unwrap();
        // The first byte is the version at which the release has proposed the entry.
        let entry = &Entry { version: Version(bytes_of(released_bytes)[0]), ..entry.clone() };
        let bytes = to_bytes(entry);
        assert_eq!(hex(&bytes), released_bytes, "the released encoding of {name} has changed");
        assert_eq!(&from_trusted_bytes::<Entry>(&bytes).unwrap(), entry, "the entry round-trips");
    }
    // Every kind of entry must have released bytes. The error for an unknown variant reveals the number of kinds.
    let unknown = from_trusted_bytes::<Entry>(&[1, 0, 250]).unwrap_err().to_string();
    let (_, count) = unknown.rsplit_once("i < ").unwrap();
    let count: usize = count.trim_end_matches(|c: char| !c.is_ascii_digit()).parse().unwrap();
    let kinds: BTreeSet<&str> = released.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(kinds.len(), count);
}

#[test]
fn entry_of_version_8_ends_with_its_extensions() {
    let member = MemberId { address: at(1), incarnation: Incarnation(3) };
    let exits = [(member, Witness::Supervisor)].into();
    let entry = Entry::new(Body::Deaths(Vec::new())).with_exits(&exits);
    assert_eq!(hex(&to_bytes(&entry)), "0800060001010901007f000001010300");
    let (read, next): (Entry, u8) = from_trusted_bytes(&to_bytes(&(&entry, 7_u8))).unwrap();
    assert_eq!((read.exits(), read, next), (exits, entry, 7));
    assert_eq!(hex(&to_bytes(&Entry::new(Body::Upgrade(Version::EIGHTH)))), "08000b0800");
}

/// Returns a registry to snapshot, which has seen joins, a tag update, a leave, a death and a seed change.
fn registry() -> Registry {
    let ballot = BallotId { term: 2, number: 5 };
    let vote = |subject, finding| Vote {
        seed: SeedId(0),
        ballot,
        subject,
        finding,
        host: HostEvidence::Answers,
        signature: None,
    };
    let join = |port, run_id| {
        let joiner = Joiner::new(at(port), run_id);
        let replaces = Incarnation(0);
        let subject = Subject::admission(&joiner, replaces);
        Body::Join { ballot, joiner, replaces, votes: vec![vote(subject, Finding::Alive)] }
    };
    let member = |port, incarnation| MemberId { address: at(port), incarnation: Incarnation(incarnation) };
    let record = SeedRecord { address: "s0:5000".to_owned(), directory_id: Some(77), key: None };
    let tags = BTreeMap::from([("zone".to_owned(), "b".to_owned())]);
    let bodies = [
        Body::Bootstrap { cluster: ClusterId([0xab; 16]), seeds: BTreeMap::from([(SeedId(0), record)]) },
        join(6001, RunId(7)),
        join(6002, RunId(8)),
        join(6003, RunId(9)),
        own_request(OwnAction::Update(TagUpdate { member: member(6001, 2), after: Epoch(2), tags })),
        own_request(OwnAction::Leave(member(6002, 3))),
        Body::Deaths(vec![DeathRecord {
            dead: member(6003, 4),
            ballot,
            votes: vec![vote(Subject::Death(member(6003, 4)), Finding::Refused)],
            found_at: BTreeMap::from([(SeedId(1), Timestamp::from_micros(3))]),
            cause: Cause::ConnectionLost,
            reporter: Some(at(6001)),
            jurors: vec![],
            stages: Stages::default(),
        }]),
        Body::SeedAdd { address: "s1:5001".to_owned(), key: None, replaces: None },
    ];
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![BTreeSet::from([SeedId(0)])]);
    for (index, body) in (1..).zip(bodies) {
        let outcome = apply_as_released(&mut registry, index, &Entry::new(body));
        assert!(!matches!(outcome.applied, Applied::Rejected(_)), "{index}: {outcome:?}");
    }
    registry
}

#[test]
fn first_version_snapshot_opens() {
    assert_released_snapshot("registry.txt", &registry());
}

#[test]
fn second_version_snapshot_opens() {
    let mut registry = registry();
    apply_as_released(&mut registry, 9, &Entry::new(Body::Upgrade(Version(2))));
    assert_released_snapshot("registry-2.txt", &registry);
}

#[test]
fn third_version_snapshot_opens() {
    let mut registry = registry();
    let member = MemberId { address: at(6001), incarnation: Incarnation(2) };
    apply_as_released(&mut registry, 9, &Entry::new(Body::Upgrade(Version(3))));
    apply_as_released(&mut registry, 10, &campaigns(member, 1, &[(1, "jobs")]));
    apply_as_released(&mut registry, 11, &campaigns(member, 4, &[(1, "jobs"), (3, "backup"), (4, "jobs")]));
    let tokens: Vec<u64> = registry.leaders().elections.values().map(|leader| leader.token).collect();
    assert_eq!(tokens, [11, 10]);
    assert_released_snapshot("registry-3.txt", &registry);
}

/// The snapshot has services, current and former addresses of a reusable token, and a barred address.
#[test]
fn fourth_version_snapshot_opens() {
    let mut registry = registry();
    let member = |port, incarnation| MemberId { address: at(port), incarnation: Incarnation(incarnation) };
    let key = SecretKey::from_bytes([1; 32]);
    let join = |port| {
        let token = Some(Box::new(Token::signed(&key, 9, Timestamp::from_micros(5), Token::REUSABLE)));
        let joiner = Joiner { token, ..Joiner::new(at(port), RunId(10)) };
        let (ballot, replaces) = (BallotId { term: 2, number: 6 }, Incarnation(0));
        let vote = Vote::new(SeedId(0), ballot, Subject::admission(&joiner, replaces), Finding::Alive);
        Entry::new(Body::Join { ballot, joiner, replaces, votes: vec![vote] })
    };
    let keys = registry.seeds().keys().zip(1..).map(|(id, n)| (*id, SecretKey::from_bytes([n; 32]).public()));
    let entries = [
        Entry::new(Body::Upgrade(Version(4))),
        join(6004),
        join(6005),
        join(6006),
        campaigns(member(6001, 2), 1, &[(1, "jobs")]),
        services(member(6001, 2), 1, false),
        services(member(6001, 2), 3, true),
        services(member(6004, 10), 1, false),
        Entry::new(own_request(OwnAction::Leave(member(6005, 11)))),
        Entry::new(Body::Secure(keys.collect())),
        revocation_of_member_only(member(6006, 12)),
    ];
    for (index, entry) in (9..).zip(entries) {
        let outcome = apply_as_released(&mut registry, index, &entry);
        assert!(!matches!(outcome.applied, Applied::Rejected(_)), "{index}: {outcome:?}");
    }
    assert_eq!(registry.whole_catalog().unwrap().members.len(), 2);
    assert!(registry.check_bar(at(6006), Timestamp::default()).is_err());
    assert_released_snapshot("registry-4.txt", &registry);
}

fn copy_of(name: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored").join(name);
    std::fs::copy(from, directory.path().join("log.redb")).unwrap();
    directory
}

/// A single seed wrote the store in `format-5.redb`, while a peer joined, left, joined again and was killed.
#[tokio::test]
async fn released_store_formats_open() {
    let directory = copy_of("format-5.redb");
    let mut store = Store::open(directory.path()).unwrap();
    let identity = store.identity(Identity { id: SeedId(9), directory_id: 9 }).unwrap();
    assert_eq!(identity.id, SeedId(0));
    assert_eq!(store.begin_run().unwrap(), 2, "the store has recorded one earlier run");
    let history = store.history().unwrap();
    let (_, record) = history.seed_at("127.0.0.1:5911").unwrap();
    assert_eq!(record.directory_id, Some(identity.directory_id));
    let vote = store.read_vote().await.unwrap().unwrap();
    assert!(vote.leader_id.term > 0 && vote.committed, "{vote}");
    let last = store.directory_state(2, 1).last.index;
    let entries = store.try_get_log_entries(0..=last).await.unwrap();
    let kinds = entries.iter().map(|entry| match &entry.payload {
        EntryPayload::Blank => "blank".to_owned(),
        EntryPayload::Membership(_) => "voters".to_owned(),
        EntryPayload::Normal(entry) => entry.to_string().split(' ').next().unwrap().to_owned(),
    });
    let kinds: Vec<String> = kinds.collect();
    assert_eq!(kinds, ["voters", "blank", "Found", "Join", "Leave", "Join", "Deaths"]);
}

/// A single seed wrote the store in `format-6.redb`. It bootstrapped a cluster at version 2, and a peer joined and
/// left. After a restart with `--force-new-cluster`, which wrote the snapshot, another peer joined and was killed.
#[tokio::test]
async fn second_version_store_opens() {
    let directory = copy_of("format-6.redb");
    let mut store = Store::open(directory.path()).unwrap();
    let identity = store.identity(Identity { id: SeedId(9), directory_id: 9 }).unwrap();
    let history = store.history().unwrap();
    assert_eq!(history.seeds[&identity.id].directory_id, Some(identity.directory_id));
    let vote = store.read_vote().await.unwrap().unwrap();
    assert!(vote.leader_id.voted_for == identity.id.0 && vote.committed, "{vote}");
    let mut registry = store.snapshot().unwrap().unwrap();
    assert_eq!((registry.version(), registry.members().len()), (Version(2), 0));
    let mut sizes = Vec::new();
    for entry in store.try_get_log_entries(..).await.unwrap() {
        if let EntryPayload::Normal(normal) = entry.payload {
            registry.apply(entry.log_id.index, &normal);
            sizes.push(registry.members().len());
        }
    }
    assert_eq!(sizes, [1, 0]);
}

/// A single seed wrote the store in `format-7.redb`. It bootstrapped a cluster at version 3, and a peer led the election
/// `jobs` and left. After a restart with `--force-new-cluster`, which wrote the snapshot, another peer joined, led that
/// election and was killed.
#[tokio::test]
async fn third_version_store_opens() {
    let directory = copy_of("format-7.redb");
    let mut store = Store::open(directory.path()).unwrap();
    let mut registry = store.snapshot().unwrap().unwrap();
    assert_eq!(registry.version(), Version(3));
    assert!(registry.leaders_epoch() > Epoch(0), "the snapshot records the first election");
    let mut leads = Vec::new();
    for entry in store.try_get_log_entries(..).await.unwrap() {
        if let EntryPayload::Normal(normal) = entry.payload {
            registry.apply(entry.log_id.index, &normal);
            leads.push(registry.leaders().elections.get("jobs").map(|it| it.token == entry.log_id.index));
        }
    }
    assert_eq!(leads, [None, Some(true), None]);
}

/// A single seed wrote the store in `format-8.redb`. It bootstrapped a cluster at version 4, and a peer advertised the
/// service `web`. After a restart with `--force-new-cluster`, which wrote the snapshot, another peer joined, advertised
/// `api` and was killed.
#[tokio::test]
async fn fourth_version_store_opens() {
    let directory = copy_of("format-8.redb");
    let mut store = Store::open(directory.path()).unwrap();
    let mut registry = store.snapshot().unwrap().unwrap();
    assert_eq!(registry.version(), Version(4));
    let services = |registry: &Registry| {
        let mut updates = registry.whole_catalog().unwrap().members;
        updates.sort_by_key(|update| update.member.incarnation);
        updates.iter().map(|update| update.advertisement.to_string()).collect::<Vec<_>>().join(" ")
    };
    let mut states = vec![services(&registry)];
    for entry in store.try_get_log_entries(..).await.unwrap() {
        if let EntryPayload::Normal(normal) = entry.payload {
            registry.apply(entry.log_id.index, &normal);
            states.push(services(&registry));
        }
    }
    states.dedup();
    assert_eq!(states, ["web:8000", "web:8000 api:8001", "web:8000"]);
}

const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// Overwrites or removes a store's format version.
fn set_format(directory: &Path, format: Option<&[u8]>) {
    let database = Database::open(directory.join("log.redb")).unwrap();
    let write = database.begin_write().unwrap();
    {
        let mut meta = write.open_table(META).unwrap();
        match format {
            Some(format) => drop(meta.insert("format", format).unwrap()),
            None => drop(meta.remove("format").unwrap()),
        }
    }
    write.commit().unwrap();
}

#[test]
fn other_store_format_is_rejected_untouched() {
    let directory = copy_of("format-5.redb");
    let open_error = || Store::open(directory.path()).err().map(|error| error.to_string());
    set_format(directory.path(), Some(&to_bytes(&1_u32)));
    assert_eq!(
        open_error().as_deref(),
        Some("the store has format 1, but this program supports formats 5-13; run the release that wrote it")
    );
    set_format(directory.path(), Some(&to_bytes(&4_u32)));
    assert!(open_error().is_some_and(|error| error.starts_with("the store has format 4,")));
    set_format(directory.path(), Some(&to_bytes(&14_u32)));
    assert_eq!(
        open_error().as_deref(),
        Some(
            "the store is at cluster version 10 (format 14), but this program supports versions 8-9; run a release \
             that supports version 10"
        )
    );
    set_format(directory.path(), None);
    assert_eq!(
        open_error().as_deref(),
        Some(
            "the store has no format version, and cannot be migrated as one of release b7a2f8a: it has the \
             unknown row \"run\"; the store is unchanged"
        )
    );
    set_format(directory.path(), Some(&to_bytes(&5_u32)));
    assert_eq!(open_error(), None, "the rejected opens left the store intact");
}
