//! The frozen snapshot and store of cluster version 5.

use std::sync::Arc;

use coterie_common::access::scope::Amounts;
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::state::shard_group::Candidacy;
use coterie_common::{Health, Restriction, Rights, Scope, ServiceInstance};

use super::*;

/// Returns the join of a member whose requests `own_request` signs.
fn scoped_join(port: u16) -> Entry {
    let scope = Scope {
        services: vec!["w*".into(), "api".into()],
        elections: vec!["jobs".into()],
        shard_groups: vec!["g".into()],
        fixed_tags: [("team".to_owned(), "a".to_owned())].into(),
        allowed_tags: vec![("k".into(), "*".into())],
        addresses: vec!["db".to_owned()],
        quotas: Amounts::default_limits(),
    };
    let key = SecretKey::from_bytes([1; 32]);
    let restriction = Restriction { name: Some("a".to_owned()), rights: Rights::Scoped(Arc::new(scope)) };
    let token =
        Token::signed(&key, 9, Timestamp::from_micros(5), Token::REUSABLE).restricted(&key, restriction);
    let joiner =
        Joiner { token: Some(Box::new(token)), ..Joiner::new(at(port), key.public().run_id(at(port))) };
    let (ballot, replaces) = (BallotId { term: 2, number: 6 }, Incarnation(0));
    let vote = Vote::new(SeedId(0), ballot, Subject::admission(&joiner, replaces), Finding::Alive);
    Entry::new(Body::Join { ballot, joiner, replaces, votes: vec![vote.signed(ClusterId([0xab; 16]), &key)] })
}

fn record(member: MemberId, record: Record) -> Entry {
    Entry::new(own_request(OwnAction::Record(RecordUpdate { member, sequence: 1, record })))
}

/// The snapshot has scoped members, a registered instance, a shard group with requested releases, and large views.
#[test]
fn fifth_version_snapshot_opens() {
    let mut registry = registry();
    let [second, scoped] =
        [(6005, 12), (6004, 11)].map(|(port, n)| MemberId { address: at(port), incarnation: Incarnation(n) });
    let instance = ServiceInstance::new("web", 80)
        .with_id("a")
        .with_address("db")
        .with_tag("t")
        .with_metadata("k", "v")
        .with_weight(3)
        .with_health(Health::Degraded);
    let candidacy = Candidacy {
        number: 2,
        group: "g".to_owned(),
        shards: 4,
        is_withdrawing: false,
        released: Vec::new(),
    };
    let keys = registry.seeds().keys().zip(1..).map(|(id, n)| (*id, SecretKey::from_bytes([n; 32]).public()));
    let entries = [
        Entry::new(Body::Upgrade(Version(5))),
        Entry::new(Body::Secure(keys.collect())),
        scoped_join(6004),
        scoped_join(6005),
        campaigns(scoped, 1, &[(1, "jobs")]),
        services(scoped, 1, false),
        record(scoped, Record::Instances(vec![instance])),
        record(scoped, Record::ShardGroups(vec![candidacy.clone()])),
        record(second, Record::ShardGroups(vec![candidacy])),
        Entry::new(Body::LargeViews),
    ];
    for (index, entry) in (9..).zip(entries) {
        let outcome = apply_as_released(&mut registry, index, &entry);
        assert!(!matches!(outcome.applied, Applied::Rejected(_)), "{index}: {outcome:?}");
    }
    assert_eq!(registry.registered_by(scoped).len(), 1);
    assert_eq!(registry.records().shard_groups().summaries(Timestamp::default())[0].releasing(), 2);
    assert_released_snapshot("registry-5.txt", &registry);
}

/// The only seed of a secure cluster with large views wrote the store in `format-9.redb`. A peer with a scoped token
/// registered the instance `one`. After a restart with `--force-new-cluster`, which wrote the snapshot, another peer
/// joined with that token, registered `two`, owned a group of four shards, and was killed.
#[tokio::test]
async fn fifth_version_store_opens() {
    let directory = copy_of("format-9.redb");
    let mut store = Store::open(directory.path()).unwrap();
    let mut registry = store.snapshot().unwrap().unwrap();
    assert!(registry.version() == Version(5) && registry.is_secure() && registry.has_large_views());
    let state = |registry: &Registry| {
        registry.verify();
        assert!(registry.members().all(|member| member.tags["team"] == "a"), "the scope fixes this tag");
        let instances = registry.members().flat_map(|member| registry.registered_by(member.id));
        let ids: BTreeSet<&str> = instances.map(|instance| instance.id.as_str()).collect();
        let groups = registry.records().shard_groups().summaries(Timestamp::default());
        format!("{ids:?}, {} shards", groups.iter().map(|it| it.shards - it.unowned).sum::<u32>())
    };
    let mut states = vec![state(&registry)];
    for entry in store.try_get_log_entries(..).await.unwrap() {
        if let EntryPayload::Normal(normal) = entry.payload {
            registry.apply(entry.log_id.index, &normal);
            states.push(state(&registry));
        }
    }
    states.dedup();
    assert_eq!(
        states,
        [
            r#"{"one"}, 0 shards"#,
            r#"{"one", "two"}, 0 shards"#,
            r#"{"one", "two"}, 4 shards"#,
            r#"{"one"}, 0 shards"#
        ]
    );
}
