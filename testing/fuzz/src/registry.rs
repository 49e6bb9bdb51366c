//! Fuzzes the registry with arbitrary logs. `apply` must be pure and total, a rejected entry must change nothing, a
//! removed member must never return, and the cluster version must never decrease. Only members may have campaigns, and
//! the leaders must change exactly when their epoch does. The catalog's changes must add up to the whole catalog.
//! The changes of a shard group must add up to its table, in which only members own shards. Only the removal of a
//! seed with `--keep-tokens` may keep a token.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::history::Actor;
use coterie_common::state::record::{Topic, TopicChanges};
use coterie_common::state::shard_group::ShardTable;
use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_common::wire::message::{
    BallotId, Cause, ClusterId, Joiner, OwnAction, OwnRequest, Renewal, Revocation, Revoked, SeedId,
    SeedRecord, Stages, Subject, Vote,
};
use coterie_common::{
    Address, Catalog, Change, Finding, HostEvidence, Incarnation, MemberId, RunId, SecretKey, SeedKey,
    Timestamp, Token, TokenId, Version,
};
use coterie_seed::core::entry::{Applied, Body, DeathRecord, ReachabilityRecord};
use coterie_seed::core::{Entry, Registry};

use crate::eighth_version::{self, key_of};
use crate::stream::Stream;
use crate::{elections, services, shard_groups, versions};

fn address(number: u64) -> Address {
    Address::new([10, 0, 0, number as u8].into(), 7_000)
}

fn votes(stream: &mut Stream<'_>, ballot: BallotId, subject: &Subject) -> Vec<Vote> {
    let findings = [Finding::Refused, Finding::Silent, Finding::Refused, Finding::Alive];
    let vote = |stream: &mut Stream<'_>| Vote {
        seed: SeedId(stream.below(5)),
        ballot: BallotId { number: ballot.number + u64::from(stream.below(16) == 15), ..ballot },
        subject: subject.clone(),
        finding: findings[stream.below(4) as usize],
        host: HostEvidence::Unknown,
        signature: None,
    };
    (0..stream.below(5)).map(|_| vote(stream)).collect()
}

fn death(dead: MemberId, ballot: BallotId, votes: Vec<Vote>) -> DeathRecord {
    DeathRecord {
        dead,
        ballot,
        votes,
        found_at: BTreeMap::new(),
        cause: Cause::Absent,
        reporter: None,
        jurors: Vec::new(),
        stages: Stages::default(),
    }
}

/// Generates a plausible entry, or decodes one from the raw bytes.
fn entry(stream: &mut Stream<'_>, index: u64) -> Option<Entry> {
    let ballot = BallotId { term: 1, number: stream.below(4) };
    let incarnation = Incarnation(index.saturating_sub(stream.below(8)));
    let member = MemberId { address: address(stream.below(6)), incarnation };
    Some(Entry::new(match stream.below(12) {
        0 => {
            let record = |id: u64| {
                (SeedId(id), SeedRecord { address: format!("s{id}:1"), directory_id: Some(id), key: None })
            };
            let body = Body::Bootstrap { cluster: ClusterId([1; 16]), seeds: (0..3).map(record).collect() };
            let version = if ballot.number.is_multiple_of(2) { Version::OLDEST } else { Version::LATEST };
            return Some(Entry { version, ..Entry::new(body) });
        }
        1 => Body::SeedDirectory { seed: SeedId(stream.below(5)), directory_id: stream.below(3) },
        2 => Body::SeedAdd { address: format!("s{}:1", stream.below(6)), key: None, replaces: None },
        3 => Body::SeedRemove(SeedId(stream.below(5))),
        4 | 5 => {
            let run_id = RunId(stream.below(4));
            let joiner = Joiner::new(member.address, run_id);
            let replaces = if stream.below(2) == 0 { Incarnation::NONE } else { incarnation };
            let subject = Subject::admission(&joiner, replaces);
            Body::Join { ballot, joiner, replaces, votes: votes(stream, ballot, &subject) }
        }
        6 => Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), OwnAction::Leave(member))),
        7 => {
            let verdict = death(member, ballot, votes(stream, ballot, &Subject::Death(member)));
            Body::Deaths(vec![verdict.clone(), verdict])
        }
        8 => Body::Secure((0..stream.below(4)).map(|id| (SeedId(id), key_of(id).public())).collect()),
        9 => {
            let key = SeedKey::from(key_of(stream.below(4))).rotated(key_of(stream.below(4)));
            Body::SeedKey { seed: SeedId(stream.below(4)), change: key.changes[0] }
        }
        10 => {
            let seed = stream.below(4);
            let cluster = ClusterId([1; 16]);
            let revoked = Revoked::kinds_of(member)[ballot.number as usize % 2];
            Body::Revoke(Revocation::new(cluster, &key_of(seed), SeedId(seed), revoked))
        }
        _ => return from_bytes(stream.slice()).ok(),
    }))
}

/// Admits a member at `index`, if the cluster accepts the votes. Returns the next index.
fn add_candidate(registry: &mut Registry, stream: &mut Stream<'_>, index: u64) -> u64 {
    let number = stream.below(6);
    let ballot = BallotId { term: 1, number: index };
    let joiner = Joiner::new(address(number), RunId(index));
    let replaces = Incarnation::NONE;
    let vote = |seed| Vote::new(seed, ballot, Subject::admission(&joiner, replaces), Finding::Alive);
    let votes = registry.voters().into_iter().map(vote).collect();
    registry.apply(index, &Entry::new(Body::Join { ballot, joiner, replaces, votes }));
    index + 1
}

/// Generates an update of campaigns, candidacies or services, for a member if the chosen address has one.
fn update(stream: &mut Stream<'_>, registry: &Registry) -> Entry {
    let choice = stream.byte();
    let number = u64::from(choice % 6);
    let stranger = MemberId { address: address(number), incarnation: Incarnation(1) };
    let member = registry.at(stranger.address).map_or(stranger, |member| member.id);
    let action = match choice {
        ..96 => elections::update(stream, member),
        96..176 => shard_groups::update(stream, member),
        176..216 => OwnAction::Record(services::record(stream, member)),
        _ => OwnAction::Services(services::update(stream, member)),
    };
    Entry::new(Body::Own(OwnRequest::new(&key_of(number), action)))
}

/// Generates a change of a member's reachability, a renewal of its token, or the actor of the next entry.
fn sixth_version_entry(stream: &mut Stream<'_>, registry: &Registry) -> Option<Entry> {
    let number = stream.below(6);
    let member = registry.at(address(number))?.id;
    let (cluster, voters) = (registry.cluster()?, registry.voters().into_iter());
    Some(Entry::new(match stream.below(4) {
        0 => Body::Actor(Box::new(Actor { address: Some(member.address.to_string()), ..Actor::default() })),
        1 => {
            let token =
                Token::signed(&key_of(0), stream.below(3), Timestamp::from_micros(1), stream.below(3) as u32);
            let renewal = Box::new(Renewal::new(&key_of(number), member, stream.below(4), token));
            let votes = voters.map(|seed| (seed, renewal.vote(cluster, &key_of(seed.0)))).collect();
            Body::Renewal { renewal, votes }
        }
        _ => {
            let (change, ballot) = (registry.marks().next_change(member), BallotId { term: 1, number });
            let finding = [Finding::Alive, Finding::Refused][stream.below(2) as usize];
            let votes =
                voters.map(|seed| Vote::new(seed, ballot, Subject::Reachability(change), finding)).collect();
            Body::Reachability(vec![ReachabilityRecord { change, ballot, votes }])
        }
    }))
}

/// Generates the record or the revocation of a token, a removal that keeps tokens, or an entry with a proved exit.
fn eighth_version_entry(stream: &mut Stream<'_>, registry: &Registry, index: u64) -> Option<Entry> {
    Some(Entry::new(match stream.below(5) {
        0 => Body::Note(eighth_version::note(stream)),
        1 => Body::SeedRemoveKeepingTokens(SeedId(stream.below(5))),
        2 => {
            let (seed, revoked) = (stream.below(3), Revoked::Token(eighth_version::token(stream).id()));
            Body::Revoke(Revocation::new(registry.cluster()?, &key_of(seed), SeedId(seed), revoked))
        }
        kind => {
            let member = registry.at(address(stream.below(6)))?.id;
            let exits = BTreeMap::from([(member, eighth_version::witness(stream, member))]);
            let ballot = BallotId { term: 1, number: index };
            let vote = |seed| Vote::new(seed, ballot, Subject::Death(member), Finding::Refused);
            let record = death(member, ballot, registry.voters().into_iter().map(vote).collect());
            let entry =
                if kind == 3 { Entry::new(Body::Deaths(vec![record])) } else { entry(stream, index)? };
            return Some(entry.with_exits(&exits));
        }
    }))
}

fn kept_tokens(registry: &Registry) -> BTreeSet<TokenId> {
    registry.tokens().into_iter().filter(|token| token.is_kept).map(|token| token.id).collect()
}

/// Applies the services of `changes` to `catalog`, as a peer does, and compares the result with the whole catalog.
fn check_services(before: &Registry, after: &Registry, changes: &[Change], catalog: &mut Catalog) {
    let view = after.view();
    if let Some(update) = after.catalog_since(before.epoch(), changes) {
        catalog.apply(&update, &view);
    }
    let mut whole = Catalog::default();
    whole.apply(&after.whole_catalog().unwrap_or_default(), &view);
    assert_eq!(*catalog, whole);
    services::check_catalog(catalog);
}

fn check_elections(before: &Registry, after: &Registry, is_rejected: bool) {
    assert!(!is_rejected || after.campaigns() == before.campaigns(), "a rejected entry changed a campaign");
    assert!(after.campaigns().values().flatten().all(|campaign| after.member(campaign.member).is_some()));
    let has_changed = after.leaders().elections != before.leaders().elections;
    assert_eq!(after.leaders_epoch() > before.leaders_epoch(), has_changed);
}

fn check_shard_groups(before: &Registry, after: &Registry) {
    for summary in after.records().shard_groups().summaries(Timestamp::default()) {
        let topic = Topic::shard_group(&summary.name);
        let Some((previous, TopicChanges::ShardGroup(changes))) =
            after.records().changes(&topic, Some(before.records().epoch(&topic)))
        else {
            panic!("{topic:?} is no topic")
        };
        let mut table = if previous.is_some() {
            before.records().shard_groups().table(&topic.name)
        } else {
            ShardTable::new(&changes)
        };
        table.apply(&changes);
        assert_eq!(table, after.records().shard_groups().table(&topic.name));
        assert!(table.owners().all(|(_, owner)| after.member(owner.candidate.member).is_some()));
    }
}

pub(crate) fn target(bytes: &[u8]) {
    registry_after(bytes);
}

/// Runs the `registry` target, and returns the resulting registry.
pub fn registry_after(bytes: &[u8]) -> Registry {
    let mut stream = Stream::new(bytes);
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![(0..3).map(SeedId).collect()]);
    let mut gone: BTreeSet<MemberId> = BTreeSet::new();
    let mut catalog = Catalog::default();
    let mut index = 0;
    while !stream.is_empty() {
        index += 1;
        let kind = stream.below(16);
        if kind == 15 {
            let seeds = (0..=stream.below(5)).map(SeedId).collect();
            registry.set_voter_sets(index, vec![seeds]);
            continue;
        }
        if kind == 13 {
            index = add_candidate(&mut registry, &mut stream, index);
        }
        let entry = match kind {
            10 if registry.cluster().is_some() => eighth_version_entry(&mut stream, &registry, index),
            11 if registry.cluster().is_some() => sixth_version_entry(&mut stream, &registry),
            12 | 13 => Some(update(&mut stream, &registry)),
            14 if stream.below(4) == 3 => Some(Entry::new(Body::LargeViews)),
            14 => Some(Entry::new(Body::Upgrade(versions::version(&mut stream)))),
            _ => entry(&mut stream, index),
        };
        let Some(entry) = entry else { continue };
        let before = registry.clone();
        let mut twin = registry.clone();
        let outcome = registry.apply(index, &entry);
        assert_eq!(
            (twin.apply(index, &entry), &twin),
            (outcome.clone(), &registry),
            "apply is not deterministic"
        );
        if let Applied::Rejected(_) = outcome.applied {
            assert!(outcome.changes.is_empty() && registry.epoch() == before.epoch());
            assert!(registry.members().eq(before.members()) && registry.seeds() == before.seeds());
        }
        check_elections(&before, &registry, matches!(outcome.applied, Applied::Rejected(_)));
        check_shard_groups(&before, &registry);
        check_services(&before, &registry, &outcome.changes, &mut catalog);
        if !matches!(
            (&entry.body, &outcome.applied),
            (Body::SeedRemoveKeepingTokens(_), Applied::SeedRemoved)
        ) {
            assert!(kept_tokens(&registry).is_subset(&kept_tokens(&before)), "{entry} has kept a token");
        }
        assert!(registry.epoch() >= before.epoch() && registry.applied() == index);
        if before.cluster().is_some() {
            assert_eq!(
                registry.has_large_views(),
                before.has_large_views() || entry.body == Body::LargeViews
            );
            let requested = if let Body::Upgrade(version) = entry.body { version } else { before.version() };
            assert_eq!(registry.version(), before.version().max(requested));
        }
        let after: BTreeSet<MemberId> = registry.members().map(|member| member.id).collect();
        gone.extend(before.members().map(|member| member.id).filter(|id| !after.contains(id)));
        assert!(after.is_disjoint(&gone), "a removed member returned");
    }
    let snapshot = from_bytes::<Registry>(&to_bytes(&registry)).ok();
    assert_eq!(snapshot.as_ref(), Some(&registry), "the snapshot differs");
    registry
}
