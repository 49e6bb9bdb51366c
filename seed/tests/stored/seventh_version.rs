//! The frozen notes, snapshot, events and store of cluster version 7.

use std::sync::Arc;

use coterie_common::history::{
    Claims, ClusterEvent, EventCause, EventKind, HistoryQuery, MemberEvent, SeedOutage,
};
use coterie_common::state::record::Record;
use coterie_common::state::shard_group::{Candidacy, FailingCandidacies};
use coterie_common::wire::message::Note;
use coterie_common::{OperatorRights, Restriction, Rights};

use super::sixth_version::{join, key, record, sixth_version_registry, token};
use super::*;

fn outage() -> SeedOutage {
    SeedOutage {
        from: Timestamp::from_micros(1),
        until: Timestamp::from_micros(2),
        restarted: vec!["s0:5000".to_owned()],
        stalled: vec!["s1:5001".to_owned()],
        has_survivor: true,
        ..SeedOutage::default()
    }
}

/// Returns one entry for each kind of note.
pub(super) fn notes() -> Vec<Entry> {
    let actor = Actor { token: Some("alice".to_owned()), ..Actor::default() };
    let rights = OperatorRights { may_back_up: false, may_drain: true, team: Some("a".to_owned()) };
    let restriction = Restriction { name: Some("alice".to_owned()), rights: Rights::Operator(rights) };
    let notes = [
        Note::Backup(Actor::default()),
        Note::Upgrade(Version(7), actor),
        Note::Token(token(3).id(), key().public(), Arc::new(restriction)),
        Note::Leader(SeedId(0), 3),
        Note::Outage(outage()),
        Note::LeasesStopped(vec!["s1:5001".to_owned()]),
        Note::LeasesResumed,
    ];
    notes.map(|note| Entry::new(Body::Note(Box::new(note)))).into()
}

pub(super) fn death(dead: MemberId) -> Body {
    Body::Deaths(vec![DeathRecord {
        dead,
        ballot: sixth_version::BALLOT,
        votes: sixth_version::votes(Subject::Death(dead), Finding::Refused),
        found_at: BTreeMap::new(),
        cause: Cause::Absent,
        reporter: None,
        jurors: Vec::new(),
        stages: Stages::default(),
    }])
}

/// Returns a registry with every kind of state that version 7 adds.
pub(super) fn seventh_version_registry() -> Registry {
    let mut registry = sixth_version_registry();
    let first = registry.applied() + 1;
    let [kept, dead] = [(6006, first + 1), (6007, first + 2)]
        .map(|(port, n)| MemberId { address: at(port), incarnation: Incarnation(n) });
    let claimed = |action| {
        Body::Own(OwnRequest::with_claims(&key(), action, Claims::single(Claims::MEMBER, "alice: new disk")))
    };
    let advertisement = Advertisement { services: [].into(), is_draining: true };
    let tags = [("zone".to_owned(), "c".to_owned())].into();
    let candidacy = Candidacy {
        number: 2,
        group: "g".to_owned(),
        shards: 4,
        is_withdrawing: false,
        released: Vec::new(),
    };
    let failed = FailingCandidacies { candidacies: Vec::new(), declined: Vec::new(), failed: vec![2] };
    let bodies = [
        Body::Upgrade(Version(7)),
        join(6006),
        join(6007),
        record(kept, 1, Record::PauseTolerance(6_000)),
        record(dead, 1, Record::PauseTolerance(7_000)),
        record(kept, 1, Record::ShardGroups(vec![candidacy])),
        record(kept, 2, Record::FailingShardGroups(Box::new(failed))),
        claimed(OwnAction::Update(TagUpdate { member: kept, after: Epoch(first + 1), tags })),
        claimed(OwnAction::Services(ServiceUpdate::new(kept, 1, advertisement))),
        death(dead),
    ];
    for (index, entry) in (first..).zip(bodies.map(Entry::new).into_iter().chain(notes())) {
        let outcome =
            apply_as_released(&mut registry, index, &entry.with_timestamp(Timestamp::from_micros(index)));
        assert!(!matches!(outcome.applied, Applied::Rejected(_)), "{index}: {outcome:?}");
    }
    assert!(registry.member(dead).is_none());
    registry
}

#[test]
fn seventh_version_snapshot_opens() {
    let registry = seventh_version_registry();
    registry.verify();
    let bytes = released_snapshot("registry-7.txt");
    for part in [
        "drains",
        "failed names",
        "named tokens",
        "pause tolerances",
        "backups and requests",
        "tag changes",
        "the seeds' outages and leaders",
    ] {
        assert!(String::from_utf8_lossy(&bytes).contains(part), "the snapshot has no {part}");
    }
    assert_released_snapshot("registry-7.txt", &registry);
}

#[test]
fn later_kinds_of_events_keep_their_numbers() {
    let (member, SeedOutage { from, until, .. }) = (id(6001), outage());
    let of_cluster = [
        ClusterEvent::BackedUp,
        ClusterEvent::UpgradeRequested(Version(7)),
        ClusterEvent::SeedLeader(String::new(), 1),
        ClusterEvent::Outage(outage()),
        ClusterEvent::LeasesStopped(Vec::new()),
        ClusterEvent::LeasesResumed,
    ];
    assert_eq!(of_cluster.map(|it| to_bytes(&it)[0]), [11, 12, 13, 14, 15, 16]);
    assert_eq!(to_bytes(&MemberEvent::Retagged), [10]);
    assert_eq!(to_bytes(&EventCause::Outage(member, from, until)), to_bytes(&(5_u8, member, from, until)));
    assert_eq!(to_bytes(&EventCause::LeasesStopped(member, from)), to_bytes(&(6_u8, member, from)));
    assert_eq!(Claims::LEASE_LAPSED, "its lease has run out");
}

/// The only seed of a secure cluster with leases wrote the store in `format-11.redb`. An operator's token named `alice`
/// saved a backup. After a restart with `--force-new-cluster`, which wrote the snapshot, a peer with a pause tolerance
/// of 6 s joined, and `alice` tagged and drained it.
#[tokio::test]
async fn seventh_version_store_opens() {
    let directory = copy_of("format-11.redb");
    let mut store = Store::open(directory.path()).unwrap();
    let mut registry = store.snapshot().unwrap().unwrap();
    assert!(registry.version() == Version(7) && registry.is_secure());
    for entry in store.try_get_log_entries(..).await.unwrap() {
        let EntryPayload::Normal(normal) = entry.payload else { continue };
        registry.apply(entry.log_id.index, &normal);
        registry.verify();
    }
    let [(member, drain)] = registry.drains().iter().collect::<Vec<_>>()[..] else { panic!("{registry:?}") };
    assert!(drain.claim.contains("alice") && drain.reason() == Some("new disk"), "{drain:?}");
    assert_eq!(registry.records().tolerances().find(*member), Some(Duration::from_secs(6)));
    let events = registry.history(&HistoryQuery::default()).events;
    let find = |kind: EventKind| &events.iter().find(|(_, event)| event.kind == kind).unwrap().1;
    let backup = find(EventKind::Cluster(ClusterEvent::BackedUp));
    assert_eq!(backup.actor.as_ref().unwrap().token.as_deref(), Some("alice"));
    assert!(
        find(EventKind::Member(*member, MemberEvent::Retagged)).claim.as_ref().unwrap().contains("alice")
    );
}
