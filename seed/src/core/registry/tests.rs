//! Tests of which entries the registry accepts and rejects.

use std::time::Duration;

use super::*;
use coterie_common::base::limits::{
    DEATHS_KEPT, PREDECESSORS_KEPT, TOMBSTONE_TAGS_BYTES_MAX, TOMBSTONES_KEPT,
};
use coterie_common::wire::message::{
    Cause, Credentials, OwnAction, OwnRequest, SeedRecord, Stages, TagUpdate,
};
use coterie_common::{Certainty, Finding, KeyChange, SecretKey, SeedKey, Tags, Token};

const BALLOT: BallotId = BallotId { term: 1, number: 1 };

fn address(port: u16) -> Address {
    Address::new([127, 0, 0, 1].into(), port)
}

pub(crate) fn bootstrapped(seeds: u64) -> Registry {
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![(0..seeds).map(SeedId).collect()]);
    let record =
        |id| (SeedId(id), SeedRecord { address: format!("s{id}:1"), directory_id: Some(id), key: None });
    let bootstrap = Body::Bootstrap { cluster: ClusterId([7; 16]), seeds: (0..seeds).map(record).collect() };
    assert_eq!(registry.apply(1, &Entry::new(bootstrap)).applied, Applied::Bootstrapped);
    registry
}

fn votes(subject: &Subject, finding: Finding, seeds: &[u64]) -> Vec<Vote> {
    let vote = |&seed| Vote::new(SeedId(seed), BALLOT, subject.clone(), finding);
    seeds.iter().map(vote).collect()
}

pub(crate) fn join(port: u16, run_id: u64, replaces: u64, seeds: &[u64]) -> Entry {
    let joiner = Joiner::new(address(port), RunId(run_id));
    let replaces = Incarnation(replaces);
    let subject = Subject::admission(&joiner, replaces);
    let votes = votes(&subject, Finding::Alive, seeds);
    Entry::new(Body::Join { ballot: BALLOT, joiner, replaces, votes })
}

fn leaving(member: MemberId) -> Body {
    Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), OwnAction::Leave(member)))
}

pub(super) fn id(port: u16, incarnation: u64) -> MemberId {
    MemberId { address: address(port), incarnation: Incarnation(incarnation) }
}

fn death(dead: MemberId, seeds: &[u64]) -> DeathRecord {
    let votes = votes(&Subject::Death(dead), Finding::Refused, seeds);
    DeathRecord {
        dead,
        ballot: BALLOT,
        votes,
        found_at: BTreeMap::new(),
        cause: Cause::Absent,
        reporter: None,
        jurors: vec![],
        stages: Stages::default(),
    }
}

fn deaths(records: Vec<DeathRecord>) -> Entry {
    Entry::new(Body::Deaths(records))
}

#[test]
fn join_needs_majority_of_distinct_voters() {
    for (seeds, expected) in [
        (&[0_u64, 1][..], true),
        (&[0, 1, 2], true),
        (&[0], false),
        (&[0, 0], false),
        (&[0, 7], false),
        (&[], false),
    ] {
        let outcome = bootstrapped(3).apply(5, &join(1, 10, 0, seeds));
        assert_eq!(outcome.applied == Applied::Joined(Incarnation(5)), expected, "{seeds:?}: {outcome:?}");
    }
}

#[test]
fn entries_before_bootstrap_are_rejected() {
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![[SeedId(0)].into()]);
    let Outcome { applied, changes } = registry.apply(1, &join(1, 7, 0, &[0]));
    assert_eq!(applied, rejected(RejectReason::BadRequest, "the cluster has not bootstrapped"));
    assert_eq!((changes.len(), registry.members().len(), registry.applied()), (0, 0, 1));
}

#[test]
fn joint_consensus_needs_both_majorities() {
    let mut registry = bootstrapped(3);
    registry.set_voter_sets(4, vec![[0, 1, 2].map(SeedId).into(), [2, 3, 4].map(SeedId).into()]);
    assert_eq!(
        registry.apply(5, &join(1, 10, 0, &[0, 1])).applied,
        Applied::Rejected(RejectReason::BadVotes.into())
    );
    assert_eq!(registry.apply(6, &join(1, 10, 0, &[1, 2, 3])).applied, Applied::Joined(Incarnation(6)));
}

#[test]
fn votes_on_another_subject_are_rejected() {
    let mut registry = bootstrapped(3);
    let Body::Join { joiner, .. } = join(1, 10, 0, &[]).body else { unreachable!() };
    let other = Subject::admission(&joiner, Incarnation(3));
    let votes = votes(&other, Finding::Alive, &[0, 1, 2]);
    let entry = Body::Join { ballot: BALLOT, joiner, replaces: Incarnation(0), votes };
    assert_eq!(
        registry.apply(5, &Entry::new(entry)).applied,
        Applied::Rejected(RejectReason::BadVotes.into())
    );
}

#[test]
fn replaced_run_id_cannot_rejoin() {
    let mut registry = bootstrapped(3);
    registry.apply(5, &join(1, 10, 0, &[0, 1]));
    assert_eq!(registry.apply(6, &join(1, 10, 0, &[0, 1])).applied, Applied::AlreadyMember(Incarnation(5)));
    let stale = registry.apply(7, &join(1, 11, 0, &[0, 1]));
    assert!(
        matches!(stale.applied, Applied::Rejected(ref r) if r.reason == RejectReason::Superseded),
        "{stale:?}"
    );
    assert_eq!(registry.epoch(), Epoch(5), "a rejection keeps the epoch");
    let replaced = registry.apply(8, &join(1, 11, 5, &[0, 1]));
    std::assert_matches!(
        &replaced.changes[..],
        [Change { event: Event::Replaced { old, .. }, .. }] if *old == id(1, 5)
    );
    assert_eq!(
        registry.apply(9, &join(1, 10, 8, &[0, 1])).applied,
        Applied::Rejected(RejectReason::Ended.into())
    );
    assert!(!registry.is_ended(address(1), RunId::NONE), "a member without a run ID may rejoin");
}

#[test]
fn deaths_are_validated_separately() {
    let mut registry = bootstrapped(3);
    registry.apply(5, &join(1, 10, 0, &[0, 1]));
    registry.apply(6, &join(2, 20, 0, &[0, 1]));
    registry.apply(7, &join(3, 30, 0, &[0, 1]));
    let mut alive = death(id(3, 7), &[0, 1, 2]);
    alive.votes[1].finding = Finding::Alive;
    let records = vec![death(id(1, 4), &[0, 1]), death(id(1, 5), &[0, 2]), death(id(2, 6), &[0]), alive];
    let outcome = registry.apply(8, &deaths(records));
    let left_out = vec![
        (id(1, 4), RejectReason::NotMember.into()),
        (id(2, 6), RejectReason::BadVotes.into()),
        (id(3, 7), RejectReason::BadVotes.into()),
    ];
    assert_eq!(outcome.applied, Applied::Died { rejected: left_out });
    assert_eq!(
        outcome.changes,
        [Change { epoch: Epoch(8), event: Event::Died(id(1, 5), Certainty::Refused) }]
    );
    assert_eq!(registry.deaths().count(), 1);
}

#[test]
fn leave_requires_current_incarnation() {
    let mut registry = bootstrapped(3);
    registry.apply(5, &join(1, 10, 0, &[0, 1]));
    let leave = |registry: &mut Registry, index, incarnation| {
        registry.apply(index, &Entry::new(leaving(id(1, incarnation)))).applied
    };
    assert_eq!(leave(&mut registry, 6, 4), Applied::Rejected(RejectReason::NotMember.into()));
    assert_eq!(leave(&mut registry, 7, 5), Applied::Left);
    assert_eq!(leave(&mut registry, 8, 5), Applied::Rejected(RejectReason::NotMember.into()));
}

#[test]
fn recorded_seed_directory_id_cannot_change() {
    let mut registry = bootstrapped(3);
    let directory_id = |directory_id| Entry::new(Body::SeedDirectory { seed: SeedId(1), directory_id });
    assert_eq!(registry.apply(5, &directory_id(1)).applied, Applied::DirectoryRecorded);
    std::assert_matches!(registry.apply(6, &directory_id(99)).applied, Applied::Rejected(_));
    // ID 0 is rejected even as the first, because it stands for none.
    let added = Body::SeedAdd { address: "s9:1".to_owned(), key: None, replaces: None };
    let Applied::SeedAdded(seed) = registry.apply(7, &Entry::new(added)).applied else { panic!("not added") };
    let mut record = |index, directory_id| {
        registry.apply(index, &Entry::new(Body::SeedDirectory { seed, directory_id })).applied
    };
    std::assert_matches!(record(8, 0), Applied::Rejected(_));
    assert_eq!(record(9, 9), Applied::DirectoryRecorded);
}

#[test]
fn tombstones_deaths_and_epochs_are_bounded() {
    let mut registry = bootstrapped(1);
    let last = TOMBSTONES_KEPT as u64 + 20;
    let mut replaces = 0;
    for index in 2..2 + last {
        registry.apply(index, &join(1, index, replaces, &[0]));
        replaces = index;
    }
    assert_eq!((registry.ended().count(), registry.ended.index.len()), (TOMBSTONES_KEPT, TOMBSTONES_KEPT));
    for round in 0..DEATHS_KEPT as u64 + 20 {
        let index = last + 2 * round + 10;
        registry.apply(index, &join(2, index, 0, &[0]));
        registry.apply(index + 1, &deaths(vec![death(id(2, index), &[0])]));
    }
    assert_eq!(registry.deaths().count(), DEATHS_KEPT);
    assert_eq!(registry.epoch_times.len(), EPOCHS_KEPT);
}

#[test]
fn tombstones_drop_oldest_tags_first() {
    let mut registry = bootstrapped(1);
    let tags = |number: u64| Tags::from([("name".to_owned(), format!("{number:0>16000}"))]);
    for index in (2..30).step_by(2) {
        let Body::Join { joiner, replaces, .. } = join(1, index, 0, &[]).body else { unreachable!() };
        let joiner = Joiner { tags: tags(index), ..joiner };
        let votes = votes(&Subject::admission(&joiner, replaces), Finding::Alive, &[0]);
        let join = Entry::new(Body::Join { ballot: BALLOT, joiner, replaces, votes });
        assert_eq!(registry.apply(index, &join).applied, Applied::Joined(Incarnation(index)));
        let leave = Entry::new(leaving(id(1, index))).with_timestamp(Timestamp::from_micros(index));
        assert_eq!(registry.apply(index + 1, &leave).applied, Applied::Left);
    }
    assert_eq!(registry.check(), Ok(()));
    let past: Vec<Past> = registry.past().collect();
    assert_eq!((past[0].epoch, past[0].ended.len()), (Epoch(2), 0), "a join removes no member");
    let last = past.last().unwrap();
    assert_eq!((last.epoch, last.at), (Epoch(29), Some(Timestamp::from_micros(28))));
    let ended = Ended { id: id(1, 28), epoch: Epoch(29), how: Ending::Left };
    assert_eq!(last.ended, [(ended, tags(28))]);
    let kept = past.iter().flat_map(|past| &past.ended).filter(|(_, tags)| !tags.is_empty()).count();
    assert_eq!(kept, TOMBSTONE_TAGS_BYTES_MAX / 16_006);
}

#[test]
fn check_detects_inconsistent_registry() {
    let mut sound = bootstrapped(1);
    sound.apply(2, &join(1, 11, 0, &[0]));
    sound.apply(3, &join(1, 12, 2, &[0]));
    assert_eq!(sound.check(), Ok(()));
    let broken = |break_it: fn(&mut Registry)| {
        let mut registry = sound.clone();
        break_it(&mut registry);
        registry.check().unwrap_err()
    };
    assert_eq!(broken(|r| r.epoch = Epoch(4)), "epoch 4 is ahead of the last applied entry 3");
    assert_eq!(broken(|r| r.cluster = None), "1 members exist before bootstrap");
    assert_eq!(
        broken(|r| r.ended.entries.clear()),
        "the index of removed members does not match their records"
    );
    assert_eq!(
        broken(|r| r.ended.index.clear()),
        "the index of removed members does not match their records"
    );
    assert_eq!(
        broken(|r| (r.epoch, r.applied) = (Epoch(2), 2)),
        "member 127.0.0.1:1#3 at 127.0.0.1:1 has a wrong address or is newer than the last applied entry 2"
    );
    let moved = broken(|r| {
        let member = r.members.remove(&address(1)).unwrap();
        r.members.insert(address(2), member);
    });
    assert_eq!(
        moved,
        "member 127.0.0.1:1#3 at 127.0.0.1:2 has a wrong address or is newer than the last applied entry 3"
    );
    let back = broken(|r| {
        let member = r.members[&address(1)].clone();
        r.ended.add(&member, Epoch(3), Ending::Left);
    });
    assert_eq!(back, "127.0.0.1:1#3 was removed but is still a member");
}

/// After the loss of a majority, the members remain and no index is reused.
#[test]
fn successor_keeps_members_with_one_seed() {
    let mut registry = bootstrapped(3);
    assert_eq!(registry.apply(2, &join(6001, 5, 0, &[0, 1])).applied, Applied::Joined(Incarnation(2)));
    let former = registry.cluster().unwrap();
    let seed = SeedRecord { address: "s2:1".to_owned(), directory_id: Some(99), key: None };
    let successor = successor_of(registry.clone(), seed.clone(), 1_000_002, Timestamp::default());
    assert!(successor.cluster().is_some_and(|cluster| cluster != former));
    assert_eq!(successor.predecessors(), [former]);
    assert_eq!(successor.members().len(), 1);
    assert_eq!(successor.at(address(6001)), registry.at(address(6001)), "the same member");
    assert_eq!((successor.applied(), successor.epoch()), (1_000_002, Epoch(1_000_002)));
    let id = SeedId(1_001_002);
    assert_eq!(successor.voters(), [id]);
    assert_eq!(successor.directory_id_of(id), Some(99));
    assert!((0..3).all(|seed| successor.is_gone(SeedId(seed))), "including its own former ID");
    // The single seed is a quorum.
    let mut successor = successor;
    let record = death(MemberId { address: address(6001), incarnation: Incarnation(2) }, &[]);
    let votes = votes(&Subject::Death(record.dead), Finding::Refused, &[1_001_002]);
    let outcome = successor.apply(1_000_003, &deaths(vec![DeathRecord { votes, ..record }]));
    assert_eq!(outcome.changes.len(), 1, "{outcome:?}");
    // A successor can be recovered in turn. The oldest predecessors are eventually dropped.
    for index in 2..40 {
        successor = successor_of(successor, seed.clone(), index * 1_000_000, Timestamp::default());
    }
    assert_eq!(successor.predecessors().len(), PREDECESSORS_KEPT);
}

/// Returns the registry of a secure cluster with three seeds, and their keys.
pub(super) fn secure_cluster() -> (Registry, [SecretKey; 3]) {
    let keys = [1, 2, 3].map(|number| SecretKey::from_bytes([number; 32]));
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![(0..3).map(SeedId).collect()]);
    let record = |(id, key): (usize, &SecretKey)| {
        let record =
            SeedRecord { address: format!("s{id}:1"), directory_id: Some(1), key: Some(key.public()) };
        (SeedId(id as u64), record)
    };
    let bootstrap =
        Body::Bootstrap { cluster: ClusterId([7; 16]), seeds: keys.iter().enumerate().map(record).collect() };
    assert_eq!(registry.apply(1, &Entry::new(bootstrap)).applied, Applied::Bootstrapped);
    (registry, keys)
}

/// The leader writes the entry, but cannot forge the other seeds' signatures.
#[test]
fn secure_cluster_rejects_forged_votes() {
    let (mut registry, keys) = secure_cluster();
    let Body::Join { joiner, .. } = join(1, 10, 0, &[]).body else { unreachable!() };
    let subject = Subject::admission(&joiner, Incarnation::NONE);
    let ours = ClusterId([7; 16]);
    let other = ClusterId([8; 16]);
    let cast = |subject: &Subject| votes(subject, Finding::Alive, &[0, 1]);
    let signed = |votes: Vec<Vote>, cluster, keys: [&SecretKey; 2]| -> Vec<Vote> {
        votes.into_iter().zip(keys).map(|(vote, key)| vote.signed(cluster, key)).collect()
    };
    let own = &keys[0];
    let honest = [&keys[0], &keys[1]];
    let again = |vote: Vote| Vote { ballot: BallotId { number: 2, ..BALLOT }, ..vote };
    let mut entry = |joiner: &Joiner, votes: Vec<Vote>| {
        let ballot = votes[0].ballot;
        let body = Body::Join { ballot, joiner: joiner.clone(), replaces: Incarnation::NONE, votes };
        registry.apply(5, &Entry::new(body)).applied
    };
    let rejected = Applied::Rejected(RejectReason::BadVotes.into());
    let replaced = Subject::admission(&joiner, Incarnation(3));
    let about_another = signed(cast(&replaced), ours, honest);
    let relabelled =
        about_another.into_iter().map(|vote| Vote { subject: subject.clone(), ..vote }).collect();
    for (votes, case) in [
        (cast(&subject), "unsigned"),
        (signed(cast(&subject), ours, [own, own]), "the leader has signed for another"),
        (signed(cast(&subject), other, honest), "in another cluster"),
        (signed(cast(&subject), ours, honest).into_iter().map(again).collect(), "in another ballot"),
        (relabelled, "about another incarnation"),
    ] {
        assert_eq!(entry(&joiner, votes), rejected, "{case}");
    }
    let with_tags = Joiner { tags: Tags::from([("role".to_owned(), "root".to_owned())]), ..joiner.clone() };
    assert_eq!(entry(&with_tags, signed(cast(&subject), ours, honest)), rejected, "with other tags");
    assert_eq!(entry(&joiner, signed(cast(&subject), ours, honest)), Applied::Joined(Incarnation(5)));
}

/// Admits a member at index 5, and returns its key.
pub(super) fn admit(registry: &mut Registry, keys: &[SecretKey; 3]) -> SecretKey {
    let member = SecretKey::from_bytes([9; 32]);
    let joiner = Joiner::new(address(1), member.public().run_id(address(1)));
    let subject = Subject::admission(&joiner, Incarnation::NONE);
    let votes = votes(&subject, Finding::Alive, &[0, 1]).into_iter().zip(keys);
    let votes = votes.map(|(vote, key)| vote.signed(ClusterId([7; 16]), key)).collect();
    let join = Body::Join { ballot: BALLOT, joiner, replaces: Incarnation::NONE, votes };
    assert_eq!(registry.apply(5, &Entry::new(join)).applied, Applied::Joined(Incarnation(5)));
    member
}

/// A seed cannot forge a member's leave or tag change.
#[test]
fn secure_cluster_rejects_forged_member_requests() {
    let (mut registry, keys) = secure_cluster();
    let member = admit(&mut registry, &keys);
    let mut request = |key: &SecretKey, request: &OwnAction| {
        registry
            .apply(registry.applied() + 1, &Entry::new(Body::Own(OwnRequest::new(key, request.clone()))))
            .applied
    };
    let tags =
        TagUpdate { member: id(1, 5), after: Epoch(5), tags: Tags::from([("a".to_owned(), "b".to_owned())]) };
    for case in [OwnAction::Update(tags), OwnAction::Leave(id(1, 5))] {
        std::assert_matches!(
            request(&keys[0], &case),
            Applied::Rejected(rejection) if rejection.reason == RejectReason::NotAllowed
        );
        std::assert_matches!(request(&member, &case), Applied::Updated | Applied::Left);
    }
}

/// A token admits up to its use limit until it expires, and readmits those addresses at any time.
#[test]
fn token_limits_uses_and_readmits() {
    let (mut registry, keys) = secure_cluster();
    let until = Timestamp::from_micros(100);
    let token = Token::signed(&keys[2], 1, until, 2);
    let joiner = |port, token: &Token| Joiner {
        token: Some(Box::new(token.clone())),
        ..Joiner::new(address(port), RunId(u64::from(port)))
    };
    let mut join = |port, token: &Token| {
        let index = registry.applied() + 1;
        let joiner = joiner(port, token);
        let checked = registry.check_token(&joiner, until);
        let late = registry.check_token(&joiner, until.after(Duration::from_secs(1)));
        let votes =
            votes(&Subject::admission(&joiner, Incarnation::NONE), Finding::Alive, &[0, 1]).into_iter();
        let votes = votes.zip(&keys).map(|(vote, key)| vote.signed(ClusterId([7; 16]), key)).collect();
        let join = Body::Join { ballot: BALLOT, joiner, replaces: Incarnation::NONE, votes };
        let applied = registry.apply(index, &Entry::new(join)).applied;
        (checked.is_ok(), late.is_ok(), matches!(applied, Applied::Joined(_) | Applied::AlreadyMember(_)))
    };
    assert_eq!(join(1, &token), (true, false, true));
    assert_eq!(join(2, &token), (true, false, true));
    assert_eq!(join(3, &token), (false, false, false), "both uses are taken");
    assert_eq!(join(1, &token), (true, true, true), "admitted before");
    let forged = Token { uses: 9, ..token.clone() };
    let foreign = Token::signed(&SecretKey::from_bytes([9; 32]), 1, until, 9);
    let error_text = |joiner: &Joiner| registry.check_token(joiner, until).unwrap_err().to_string();
    assert!(error_text(&joiner(3, &forged)).ends_with("not signed by a seed of this cluster"));
    assert!(error_text(&joiner(3, &foreign)).ends_with("not signed by a seed of this cluster"));
    assert!(error_text(&Joiner::new(address(3), RunId(3))).contains("requires a token"));
}

#[test]
fn keyless_seed_cannot_vote_in_secure_cluster() {
    let (mut registry, keys) = secure_cluster();
    let add = |key| Entry::new(Body::SeedAdd { address: "s9:1".to_owned(), key, replaces: None });
    assert_eq!(registry.apply(2, &add(None)).applied, Applied::SeedAdded(SeedId(1_002)));
    let vote = votes(&Subject::Death(id(1, 1)), Finding::Refused, &[1_002]).remove(0);
    assert!(
        !registry.is_authentic(&vote) && !registry.is_authentic(&vote.signed(ClusterId([7; 16]), &keys[0]))
    );
    assert!(!bootstrapped(3).is_secure());
}

#[test]
fn key_rotation_needs_current_key() {
    let (mut registry, keys) = secure_cluster();
    let seed = SeedId(0);
    let key_of = |registry: &Registry| registry.seeds()[&seed].key;
    let next = SecretKey::from_bytes([8; 32]);
    let change = SeedKey::from(keys[0].clone()).rotated(next.clone()).changes[0];
    let by_another = SeedKey::from(keys[1].clone()).rotated(next.clone()).changes[0];
    let mut apply = |index, change| {
        let applied = registry.apply(index, &Entry::new(Body::SeedKey { seed, change })).applied;
        (applied == Applied::KeysRecorded, key_of(&registry), registry.voters_changed_at())
    };
    let former = Some(keys[0].public());
    assert_eq!(apply(5, by_another), (false, former, 0));
    assert_eq!(apply(6, KeyChange { former: keys[0].public(), ..by_another }), (false, former, 0));
    assert_eq!(apply(7, change), (true, Some(next.public()), 7));
    assert_eq!(apply(8, change), (false, Some(next.public()), 7), "a duplicate changes nothing");
}

#[test]
fn securing_needs_keys_of_all_seeds() {
    let key = |seed: u64| (SeedId(seed), SecretKey::from_bytes([seed as u8; 32]).public());
    let mut registry = bootstrapped(3);
    let mut close = |index, seeds: u64| {
        let applied = registry.apply(index, &Entry::new(Body::Secure((0..seeds).map(key).collect()))).applied;
        (applied == Applied::KeysRecorded, registry.is_secure())
    };
    assert_eq!(close(5, 2), (false, false), "the third would have no vote");
    assert_eq!(close(6, 3), (true, true));
    assert_eq!(close(7, 3), (false, true));
    assert!(registry.seeds().iter().all(|(seed, record)| record.key == Some(key(seed.0).1)));
}

#[test]
fn access_needs_membership_or_token() {
    let (mut registry, keys) = secure_cluster();
    let member = admit(&mut registry, &keys).public();
    let non_member = SecretKey::from_bytes([8; 32]).public();
    let until = Timestamp::from_micros(9);
    let token = |key, uses| Some(Token::signed(key, 1, until, uses));
    let may = |key, at: Option<u16>, token: Option<Token>, now| {
        let pass = Credentials { member: at.map(address), token };
        registry.check_access(key, &pass, Timestamp::from_micros(now)).is_ok()
    };
    assert!(may(member, Some(1), None, 5) && !may(non_member, Some(1), None, 5));
    assert!(!may(member, Some(2), None, 5) && !may(member, None, None, 5));
    assert!(may(non_member, None, token(&keys[0], 1), 5) && !may(non_member, None, token(&keys[0], 1), 10));
    assert!(!may(non_member, None, token(&SecretKey::from_bytes([8; 32]), 1), 5));
}
