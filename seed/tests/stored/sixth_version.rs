//! The frozen snapshot, events and store of cluster version 6.

use coterie_common::history::{
    Claims, ClusterEvent, EventCause, EventKind, HistoryQuery, InstanceChange, MemberEvent, ShardsChange,
    UpdateKind,
};
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::state::shard_group::{Candidacy, FailingCandidacies};
use coterie_common::{Certainty, ConsulFields, Health, InstanceChanges, ServiceInstance, TaggedAddress};

use super::*;

pub(super) const CLUSTER: ClusterId = ClusterId([0xab; 16]);
pub(super) const BALLOT: BallotId = BallotId { term: 2, number: 6 };

/// The key of the only voter, and of each member.
pub(super) fn key() -> SecretKey {
    SecretKey::from_bytes([1; 32])
}

pub(super) fn token(number: u64) -> Token {
    Token::signed(&key(), number, Timestamp::from_micros(1_000), Token::REUSABLE)
}

pub(super) fn votes(subject: Subject, finding: Finding) -> Vec<Vote> {
    vec![Vote::new(SeedId(0), BALLOT, subject, finding).signed(CLUSTER, &key())]
}

pub(super) fn join(port: u16) -> Body {
    let token = Some(Box::new(token(1)));
    let joiner = Joiner { token, ..Joiner::new(at(port), key().public().run_id(at(port))) };
    let votes = votes(Subject::admission(&joiner, Incarnation::NONE), Finding::Alive);
    Body::Join { ballot: BALLOT, joiner, replaces: Incarnation::NONE, votes }
}

pub(super) fn record(member: MemberId, sequence: u64, record: Record) -> Body {
    own_request(OwnAction::Record(RecordUpdate { member, sequence, record }))
}

fn instance_with_every_field() -> ServiceInstance {
    let mut instance = ServiceInstance::new("my_web", 80).with_health(Health::Unhealthy);
    let tagged_addresses =
        [("wan".to_owned(), TaggedAddress { address: "192.0.2.1".to_owned(), port: 81 })].into();
    let fields =
        ConsulFields { spelling: Some("My_Web".to_owned()), enable_tag_override: true, tagged_addresses };
    (instance.consul, instance.reason) = (Some(fields.into()), Some("status 503".to_owned()));
    instance
}

/// Returns a registry with every kind of state that version 6 adds.
pub(super) fn sixth_version_registry() -> Registry {
    let mut registry = registry();
    let [failing, unreachable] =
        [(6004, 11), (6005, 12)].map(|(port, n)| MemberId { address: at(port), incarnation: Incarnation(n) });
    let keys = registry.seeds().keys().zip(1..).map(|(id, n)| (*id, SecretKey::from_bytes([n; 32]).public()));
    let candidacies = vec![Candidacy {
        number: 2,
        group: "g".to_owned(),
        shards: 4,
        is_withdrawing: false,
        released: Vec::new(),
    }];
    let declining = FailingCandidacies {
        candidacies: vec![Candidacy { released: vec![(1, 13)], ..candidacies[0].clone() }],
        declined: vec![(2, vec![1])],
        failed: Vec::new(),
    };
    let changed = vec![instance_with_every_field().into()];
    let no_campaigns = CampaignUpdate { member: failing, sequence: 2, campaigns: [].into() };
    let services = [("web".to_owned(), Service { port: 80, is_healthy: false })].into();
    let mut drain = ServiceUpdate::new(unreachable, 1, Advertisement { services, is_draining: true });
    drain.reasons.insert("web".to_owned(), "timed out".to_owned());
    let renewal = Box::new(Renewal::new(&key(), failing, 1, token(2)));
    let change = registry.marks().next_change(unreachable);
    let mark = ReachabilityRecord {
        change,
        ballot: BALLOT,
        votes: votes(Subject::Reachability(change), Finding::Refused),
    };
    let bodies = [
        Body::Upgrade(Version(6)),
        Body::Secure(keys.collect()),
        join(6004),
        join(6005),
        record(failing, 1, Record::ShardGroups(candidacies.clone())),
        record(unreachable, 1, Record::ShardGroups(candidacies)),
        record(failing, 2, Record::FailingShardGroups(Box::new(declining))),
        record(failing, 1, Record::Instances(vec![ServiceInstance::new("api", 81)])),
        record(
            failing,
            2,
            Record::InstanceChanges(InstanceChanges { base: 1, changed, removed: Vec::new() }),
        ),
        campaigns(failing, 1, &[(1, "jobs")]).body,
        own_request(OwnAction::campaigns(no_campaigns, vec![1])),
        Body::Own(OwnRequest::with_claims(
            &key(),
            OwnAction::Services(drain),
            Claims::single(Claims::MEMBER, "new disk"),
        )),
        Body::Renewal { votes: [(SeedId(0), renewal.vote(CLUSTER, &key()))].into(), renewal },
        Body::Reachability(vec![mark]),
        Body::Actor(Box::new(Actor { address: Some("192.0.2.2".to_owned()), ..Actor::default() })),
        Body::LargeViews,
    ];
    for (index, body) in (9..).zip(bodies) {
        let outcome = apply_as_released(
            &mut registry,
            index,
            &Entry::new(body).with_timestamp(Timestamp::from_micros(index)),
        );
        assert!(!matches!(outcome.applied, Applied::Rejected(_)), "{index}: {outcome:?}");
    }
    registry
}

#[test]
fn sixth_version_snapshot_opens() {
    let registry = sixth_version_registry();
    registry.verify();
    let bytes = released_snapshot("registry-6.txt");
    for section in
        ["declined shards", "history", "renewed tokens", "stopped elections", "unreachable members"]
    {
        assert!(String::from_utf8_lossy(&bytes).contains(section), "the snapshot has no {section}");
    }
    assert_released_snapshot("registry-6.txt", &registry);
}

/// No sample has every kind of event, so this test fixes the number under which a snapshot stores each.
#[test]
fn kinds_of_events_keep_their_numbers() {
    use {
        ClusterEvent as C, EventCause as E, InstanceChange as I, MemberEvent as M, ShardsChange as S,
        UpdateKind as U,
    };

    fn assert_numbered<T: serde::Serialize + std::fmt::Debug>(variants: &[T]) {
        for (number, variant) in (0..).zip(variants) {
            assert_eq!(to_bytes(variant)[0], number, "{variant:?}");
        }
    }

    let (member, seed) = (id(6001), String::new);
    assert_numbered(&[
        C::Started,
        C::Upgraded(Version(6)),
        C::LargeViewsEnabled,
        C::Secured,
        C::SeedAdded(seed()),
        C::SeedReplaced(seed()),
        C::SeedRemoved(seed()),
        C::SeedKeyChanged(seed()),
        C::Revocation { seed: seed(), revoked: Revoked::MemberOnly(member), is_in_effect: true },
        C::Recovered,
        C::Restored,
    ]);
    assert_numbered(&[
        M::Joined,
        M::Left,
        M::Died(Cause::Absent, Certainty::Silent),
        M::Replaced,
        M::Revoked,
        M::Unreachable,
        M::Reachable,
        M::Drained,
        M::Undrained,
        M::NoLease,
    ]);
    let revoked = Revoked::MemberOnly(member);
    let revocation = C::Revocation { seed: "a".to_owned(), revoked, is_in_effect: true };
    assert_eq!(to_bytes(&revocation)[1..], to_bytes(&("a", revoked, true)));
    assert_numbered(&[I::Added, I::Definition, I::Health, I::Drain, I::Removed]);
    assert_numbered(&[S::Unowned, S::Granted(member), S::Requested(member), S::GroupEnded]);
    assert_numbered(&[
        E::Operator,
        E::Seeds,
        E::Own,
        E::Member(member, M::Left),
        E::Update(member, U::Ended),
    ]);
    assert_numbered(&[
        U::Services,
        U::Started,
        U::Ended,
        U::Failed,
        U::ReleasedOnRequest(Epoch(1)),
        U::Released,
        U::Declines,
    ]);
}

/// The only seed of a secure cluster with leases wrote the store in `format-10.redb`. A peer joined and left. After a
/// restart with `--force-new-cluster`, which wrote the snapshot, another peer joined, led the election `jobs`, owned
/// shards, registered `My_Web` on Consul's port, renewed its join token, and was killed.
#[tokio::test]
async fn sixth_version_store_opens() {
    use MemberEvent::{Died, Joined, Left, Unreachable};

    let directory = copy_of("format-10.redb");
    let mut store = Store::open(directory.path()).unwrap();
    let mut registry = store.snapshot().unwrap().unwrap();
    assert!(registry.version() == Version(6) && registry.is_secure());
    let (mut spellings, mut has_renewed, mut last) = (BTreeSet::new(), false, Timestamp::default());
    for entry in store.try_get_log_entries(..).await.unwrap() {
        let EntryPayload::Normal(normal) = entry.payload else { continue };
        registry.apply(entry.log_id.index, &normal);
        registry.verify();
        let instances = registry.members().flat_map(|member| registry.registered_by(member.id));
        spellings.extend(instances.filter_map(|it| it.consul.as_ref()?.spelling.clone()));
        has_renewed |= matches!(&normal.body, Body::Renewal { renewal, .. } if registry.has_renewed(renewal));
    }
    assert_eq!(spellings, ["My_Web".to_owned()].into());
    assert!(has_renewed);
    let mut of_members = Vec::new();
    for (moment, event) in registry.history(&HistoryQuery::default()).events {
        last = moment.at;
        if let EventKind::Member(_, event) = event.kind {
            of_members.push(event);
        }
    }
    assert!(matches!(of_members[..], [Joined, Left, Joined, Unreachable, Died(..)]), "{of_members:?}");
    assert_eq!(registry.stopped_elections(last).collect::<Vec<_>>(), ["jobs"]);
}
