//! The frozen entries, snapshot, events and store of cluster version 8.

use coterie_common::history::{EventKind, HistoryQuery, MemberEvent};
use coterie_common::wire::message::{Note, Witness};

use super::seventh_version::{death, seventh_version_registry};
use super::sixth_version::{CLUSTER, join, key, token};
use super::*;

fn note(token: &Token) -> Entry {
    Entry::new(Body::Note(Box::new(Note::of_token(token.id(), token.record()))))
}

/// Returns the entries that need version 8. The last one names each kind of witness.
pub(super) fn entries() -> Vec<Entry> {
    let witnesses = [Witness::Supervisor, Witness::Peer(at(6004)), Witness::Successor(at(6005))];
    let exits = [6001, 6002, 6003].map(id).into_iter().zip(witnesses).collect();
    vec![
        Entry::new(Body::SeedRemoveKeepingTokens(SeedId(3))),
        note(&token(4)),
        Entry::new(Body::Deaths(Vec::new())).with_exits(&exits),
    ]
}

fn proved_exits(registry: &Registry) -> Vec<Witness> {
    let events = registry.history(&HistoryQuery::default()).events;
    let witness = |kind: &EventKind| match kind {
        EventKind::Member(_, MemberEvent::ExitProved(witness)) => Some(*witness),
        _ => None,
    };
    events.iter().filter_map(|(_, event)| witness(&event.kind)).collect()
}

/// Returns a registry with a recorded token, a kept token, a revoked renewal and a proved exit.
fn eighth_version_registry() -> Registry {
    let mut registry = seventh_version_registry();
    let first = registry.applied() + 1;
    let [renewing, dead] = [(6008, first + 1), (6009, first + 2)]
        .map(|(port, n)| MemberId { address: at(port), incarnation: Incarnation(n) });
    let second_seed = *registry.seeds().keys().last().unwrap();
    let kept = Token::signed(&SecretKey::from_bytes([2; 32]), 6, Timestamp::from_micros(1_000), 2);
    let renewal = Box::new(Renewal::new(&key(), renewing, 1, token(5)));
    let revocation = Revocation::new(CLUSTER, &key(), SeedId(0), Revoked::Token(token(5).id()));
    let entries = [
        Entry::new(Body::Upgrade(Version::EIGHTH)),
        Entry::new(join(6008)),
        Entry::new(join(6009)),
        note(&token(4)),
        note(&kept),
        Entry::new(Body::SeedRemoveKeepingTokens(second_seed)),
        Entry::new(Body::Renewal { votes: [(SeedId(0), renewal.vote(CLUSTER, &key()))].into(), renewal }),
        Entry::new(Body::Revoke(revocation)),
        Entry::new(death(dead)).with_exits(&[(dead, Witness::Peer(renewing.address))].into()),
    ];
    for (index, entry) in (first..).zip(entries) {
        let outcome =
            apply_as_released(&mut registry, index, &entry.with_timestamp(Timestamp::from_micros(index)));
        assert!(!matches!(outcome.applied, Applied::Rejected(_)), "{index}: {outcome:?}");
    }
    let summary = |token: &Token| registry.tokens().into_iter().find(|it| it.id == token.id()).unwrap();
    assert!(registry.has_token_record(token(4).id()) && summary(&kept).is_kept);
    let revoked = summary(&token(5));
    assert!(revoked.is_revoked && revoked.renewals.incoming == [renewing.address], "{revoked:?}");
    assert_eq!(proved_exits(&registry), [Witness::Peer(renewing.address)]);
    registry
}

#[test]
fn eighth_version_snapshot_encoding_is_unchanged() {
    let registry = eighth_version_registry();
    registry.verify();
    let bytes = to_bytes(&registry);
    assert_eq!(from_trusted_bytes::<Registry>(&bytes).unwrap(), registry, "the registry round-trips");
    let released = read_stored("registry-8.txt").replace('\n', "");
    assert_eq!(hex(&bytes), released, "the released encoding of a snapshot has changed");
}

#[test]
fn proved_exit_keeps_its_number() {
    assert_eq!(to_bytes(&MemberEvent::ExitProved(Witness::Supervisor)), [11, 0]);
}

/// The only seed of a secure cluster with leases wrote the store in `format-12.redb`. It recorded a token with two uses,
/// and a `coterie lead` with that token was killed. A restart with `--force-new-cluster` then wrote the snapshot. After
/// it, a peer was killed and restarted on its state directory, and the seed recorded a token with three uses.
#[tokio::test]
async fn eighth_version_store_opens() {
    let uses = |registry: &Registry| {
        let recorded = registry.tokens().into_iter().filter(|it| registry.has_token_record(it.id));
        recorded.filter_map(|it| it.uses).collect::<BTreeSet<_>>()
    };
    let directory = copy_of("format-12.redb");
    let mut store = Store::open(directory.path()).unwrap();
    let mut registry = store.snapshot().unwrap().unwrap();
    assert!(registry.version() == Version::EIGHTH && registry.is_secure());
    assert_eq!((uses(&registry), proved_exits(&registry)), ([2].into(), vec![Witness::Supervisor]));
    for entry in store.try_get_log_entries(..).await.unwrap() {
        let EntryPayload::Normal(normal) = entry.payload else { continue };
        registry.apply(entry.log_id.index, &normal);
        registry.verify();
    }
    assert_eq!(uses(&registry), [2, 3].into());
    let exits = proved_exits(&registry);
    assert!(matches!(exits[..], [Witness::Supervisor, Witness::Successor(_)]), "{exits:?}");
}
