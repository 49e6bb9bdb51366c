//! Tests of which entries the registry accepts and rejects.

use std::time::Duration;

use super::*;
use coterie_common::limits::{DEATHS_KEPT, ENDED_KEPT, ENDED_TAGS_BYTES_MAX, PREDECESSORS_KEPT};
use coterie_common::message::{Cause, OwnRequest, OwnWish, Seat, Stages, TagUpdate};
use coterie_common::{Certainty, Finding, KeyChange, SecretKey, SeedKey, Tags, Token};

const BALLOT: BallotId = BallotId { term: 1, number: 1 };

fn address(port: u16) -> Address {
    Address::new([127, 0, 0, 1].into(), port)
}

fn founded(seeds: u64) -> Registry {
    let mut registry = Registry::default();
    registry.set_seeds(0, vec![(0..seeds).map(SeedId).collect()]);
    let record = |id| (SeedId(id), Seat { address: format!("s{id}:1"), directory_id: Some(id), key: None });
    let found = Body::Found { cluster: ClusterId([7; 16]), seeds: (0..seeds).map(record).collect() };
    assert_eq!(registry.apply(1, &Entry::new(found)).applied, Applied::Founded);
    registry
}

fn votes(subject: &Subject, finding: Finding, seeds: &[u64]) -> Vec<Vote> {
    let vote = |&seed| Vote::new(SeedId(seed), BALLOT, subject.clone(), finding);
    seeds.iter().map(vote).collect()
}

fn join(port: u16, life: u64, replaces: u64, seeds: &[u64]) -> Entry {
    let candidate = Candidate::new(address(port), Life(life));
    let replaces = Incarnation(replaces);
    let subject = Subject::admission(&candidate, replaces);
    let votes = votes(&subject, Finding::Alive, seeds);
    Entry::new(Body::Join { ballot: BALLOT, candidate, replaces, votes })
}

fn leaving(member: MemberId) -> Body {
    Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), OwnWish::Leave(member)))
}

fn id(port: u16, incarnation: u64) -> MemberId {
    MemberId { address: address(port), incarnation: Incarnation(incarnation) }
}

fn death(dead: MemberId, seeds: &[u64]) -> DeathRecord {
    let votes = votes(&Subject::Death(dead), Finding::Refused, seeds);
    DeathRecord {
        dead,
        ballot: BALLOT,
        votes,
        found: BTreeMap::new(),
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
fn a_join_needs_the_votes_of_a_majority_of_distinct_seeds_of_the_set() {
    for (seeds, expected) in [
        (&[0_u64, 1][..], true),
        (&[0, 1, 2], true),
        (&[0], false),
        (&[0, 0], false),
        (&[0, 7], false),
        (&[], false),
    ] {
        let outcome = founded(3).apply(5, &join(1, 10, 0, seeds));
        assert_eq!(outcome.applied == Applied::Joined(Incarnation(5)), expected, "{seeds:?}: {outcome:?}");
    }
}

#[test]
fn nothing_happens_before_the_founding() {
    let mut registry = Registry::default();
    registry.set_seeds(0, vec![[SeedId(0)].into()]);
    let Outcome { applied, changes } = registry.apply(1, &join(1, 7, 0, &[0]));
    assert_eq!(applied, refused(Why::BadRequest, "the cluster has not bootstrapped"));
    assert_eq!((changes.len(), registry.members().len(), registry.applied()), (0, 0, 1));
}

#[test]
fn while_the_set_changes_a_majority_of_each_set_is_needed() {
    let mut registry = founded(3);
    registry.set_seeds(4, vec![[0, 1, 2].map(SeedId).into(), [2, 3, 4].map(SeedId).into()]);
    assert_eq!(registry.apply(5, &join(1, 10, 0, &[0, 1])).applied, Applied::Refused(Why::BadVotes.into()));
    assert_eq!(registry.apply(6, &join(1, 10, 0, &[1, 2, 3])).applied, Applied::Joined(Incarnation(6)));
}

#[test]
fn votes_about_something_else_do_not_count() {
    let mut registry = founded(3);
    let Body::Join { candidate, .. } = join(1, 10, 0, &[]).body else { unreachable!() };
    let other = Subject::admission(&candidate, Incarnation(3));
    let votes = votes(&other, Finding::Alive, &[0, 1, 2]);
    let entry = Body::Join { ballot: BALLOT, candidate, replaces: Incarnation(0), votes };
    assert_eq!(registry.apply(5, &Entry::new(entry)).applied, Applied::Refused(Why::BadVotes.into()));
}

#[test]
fn a_new_life_ends_the_old_one_in_the_same_entry_and_an_ended_life_never_returns() {
    let mut registry = founded(3);
    registry.apply(5, &join(1, 10, 0, &[0, 1]));
    assert_eq!(registry.apply(6, &join(1, 10, 0, &[0, 1])).applied, Applied::Known(Incarnation(5)));
    let stale = registry.apply(7, &join(1, 11, 0, &[0, 1]));
    assert!(matches!(stale.applied, Applied::Refused(ref r) if r.why == Why::Superseded), "{stale:?}");
    assert_eq!(registry.epoch(), Epoch(5), "a rejection keeps the epoch");
    let replaced = registry.apply(8, &join(1, 11, 5, &[0, 1]));
    assert!(
        matches!(&replaced.changes[..], [Change { event: Event::Replaced { old, .. }, .. }] if *old == id(1, 5))
    );
    assert_eq!(registry.apply(9, &join(1, 10, 8, &[0, 1])).applied, Applied::Refused(Why::Ended.into()));
    assert!(!registry.is_ended(address(1), Life::NONE), "a member without a run ID may rejoin");
}

#[test]
fn deaths_are_judged_one_by_one() {
    let mut registry = founded(3);
    registry.apply(5, &join(1, 10, 0, &[0, 1]));
    registry.apply(6, &join(2, 20, 0, &[0, 1]));
    registry.apply(7, &join(3, 30, 0, &[0, 1]));
    let mut alive = death(id(3, 7), &[0, 1, 2]);
    alive.votes[1].finding = Finding::Alive;
    let records = vec![death(id(1, 4), &[0, 1]), death(id(1, 5), &[0, 2]), death(id(2, 6), &[0]), alive];
    let outcome = registry.apply(8, &deaths(records));
    let left_out = vec![
        (id(1, 4), Why::NotMember.into()),
        (id(2, 6), Why::BadVotes.into()),
        (id(3, 7), Why::BadVotes.into()),
    ];
    assert_eq!(outcome.applied, Applied::Died { left_out });
    assert_eq!(
        outcome.changes,
        [Change { epoch: Epoch(8), event: Event::Died(id(1, 5), Certainty::Refused) }]
    );
    assert_eq!(registry.deaths().count(), 1);
}

#[test]
fn a_leave_names_its_incarnation() {
    let mut registry = founded(3);
    registry.apply(5, &join(1, 10, 0, &[0, 1]));
    let leave = |registry: &mut Registry, index, incarnation| {
        registry.apply(index, &Entry::new(leaving(id(1, incarnation)))).applied
    };
    assert_eq!(leave(&mut registry, 6, 4), Applied::Refused(Why::NotMember.into()));
    assert_eq!(leave(&mut registry, 7, 5), Applied::Left);
    assert_eq!(leave(&mut registry, 8, 5), Applied::Refused(Why::NotMember.into()));
}

#[test]
fn the_first_directory_of_a_seed_stays() {
    let mut registry = founded(3);
    let directory_id = |directory_id| Entry::new(Body::SeedDirectory { seed: SeedId(1), directory_id });
    assert_eq!(registry.apply(5, &directory_id(1)).applied, Applied::DirectoryRecorded);
    assert!(matches!(registry.apply(6, &directory_id(99)).applied, Applied::Refused(_)));
    // ID 0 is rejected even as the first, because it stands for none.
    let added = Body::SeedAdd { address: "s9:1".to_owned(), key: None, replaces: None };
    let Applied::SeedAdded(seed) = registry.apply(7, &Entry::new(added)).applied else { panic!("not added") };
    let mut record = |index, directory_id| {
        registry.apply(index, &Entry::new(Body::SeedDirectory { seed, directory_id })).applied
    };
    assert!(matches!(record(8, 0), Applied::Refused(_)));
    assert_eq!(record(9, 9), Applied::DirectoryRecorded);
}

#[test]
fn what_is_kept_of_the_past_is_bounded() {
    let mut registry = founded(1);
    let last = ENDED_KEPT as u64 + 20;
    let mut replaces = 0;
    for index in 2..2 + last {
        registry.apply(index, &join(1, index, replaces, &[0]));
        replaces = index;
    }
    assert_eq!((registry.ended().count(), registry.ended.index.len()), (ENDED_KEPT, ENDED_KEPT));
    for round in 0..DEATHS_KEPT as u64 + 20 {
        let index = last + 2 * round + 10;
        registry.apply(index, &join(2, index, 0, &[0]));
        registry.apply(index + 1, &deaths(vec![death(id(2, index), &[0])]));
    }
    assert_eq!(registry.deaths().count(), DEATHS_KEPT);
    assert_eq!(registry.made.len(), EPOCHS_KEPT);
}

#[test]
fn the_past_tells_when_who_was_there_and_the_tags_of_long_ago_are_forgotten_first() {
    let mut registry = founded(1);
    let tags = |number: u64| Tags::from([("name".to_owned(), format!("{number:0>16000}"))]);
    for index in (2..30).step_by(2) {
        let Body::Join { candidate, replaces, .. } = join(1, index, 0, &[]).body else { unreachable!() };
        let candidate = Candidate { tags: tags(index), ..candidate };
        let votes = votes(&Subject::admission(&candidate, replaces), Finding::Alive, &[0]);
        let join = Entry::new(Body::Join { ballot: BALLOT, candidate, replaces, votes });
        assert_eq!(registry.apply(index, &join).applied, Applied::Joined(Incarnation(index)));
        let leave = Entry::new(leaving(id(1, index))).made_at(Timestamp::from_micros(index));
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
    assert_eq!(kept, ENDED_TAGS_BYTES_MAX / 16_006);
}

#[test]
fn a_registry_that_no_log_makes_is_told_from_one_that_some_log_does() {
    let mut sound = founded(1);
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
        broken(|r| r.ended.lives.clear()),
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
fn a_successor_has_the_members_and_one_seed_alone_under_another_name() {
    let mut registry = founded(3);
    assert_eq!(registry.apply(2, &join(6001, 5, 0, &[0, 1])).applied, Applied::Joined(Incarnation(2)));
    let former = registry.cluster().unwrap();
    let seed = Seat { address: "s2:1".to_owned(), directory_id: Some(99), key: None };
    let successor = succeed(registry.clone(), seed.clone(), 1_000_002);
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
        successor = succeed(successor, seed.clone(), index * 1_000_000);
    }
    assert_eq!(successor.predecessors().len(), PREDECESSORS_KEPT);
}

/// Returns the registry of a secure cluster with three seeds, and their keys.
pub(super) fn closed() -> (Registry, [SecretKey; 3]) {
    let keys = [1, 2, 3].map(|number| SecretKey::from_bytes([number; 32]));
    let mut registry = Registry::default();
    registry.set_seeds(0, vec![(0..3).map(SeedId).collect()]);
    let seat = |(id, key): (usize, &SecretKey)| {
        let seat = Seat { address: format!("s{id}:1"), directory_id: Some(1), key: Some(key.public()) };
        (SeedId(id as u64), seat)
    };
    let found =
        Body::Found { cluster: ClusterId([7; 16]), seeds: keys.iter().enumerate().map(seat).collect() };
    assert_eq!(registry.apply(1, &Entry::new(found)).applied, Applied::Founded);
    (registry, keys)
}

/// The leader writes the entry, but cannot forge the other seeds' signatures.
#[test]
fn in_a_closed_cluster_no_vote_counts_that_its_seed_has_not_signed_about_that_very_thing() {
    let (mut registry, keys) = closed();
    let Body::Join { candidate, .. } = join(1, 10, 0, &[]).body else { unreachable!() };
    let subject = Subject::admission(&candidate, Incarnation::NONE);
    let ours = ClusterId([7; 16]);
    let other = ClusterId([8; 16]);
    let cast = |subject: &Subject| votes(subject, Finding::Alive, &[0, 1]);
    let signed = |votes: Vec<Vote>, cluster, keys: [&SecretKey; 2]| -> Vec<Vote> {
        votes.into_iter().zip(keys).map(|(vote, key)| vote.signed(cluster, key)).collect()
    };
    let own = &keys[0];
    let honest = [&keys[0], &keys[1]];
    let again = |vote: Vote| Vote { ballot: BallotId { number: 2, ..BALLOT }, ..vote };
    let mut entry = |candidate: &Candidate, votes: Vec<Vote>| {
        let ballot = votes[0].ballot;
        let body = Body::Join { ballot, candidate: candidate.clone(), replaces: Incarnation::NONE, votes };
        registry.apply(5, &Entry::new(body)).applied
    };
    let refused = Applied::Refused(Why::BadVotes.into());
    let replaced = Subject::admission(&candidate, Incarnation(3));
    let about_another = signed(cast(&replaced), ours, honest);
    let relabelled =
        about_another.into_iter().map(|vote| Vote { subject: subject.clone(), ..vote }).collect();
    for (votes, what) in [
        (cast(&subject), "unsigned"),
        (signed(cast(&subject), ours, [own, own]), "the leader has signed for another"),
        (signed(cast(&subject), other, honest), "in another cluster"),
        (signed(cast(&subject), ours, honest).into_iter().map(again).collect(), "in another ballot"),
        (relabelled, "about another incarnation"),
    ] {
        assert_eq!(entry(&candidate, votes), refused, "{what}");
    }
    let rich = Candidate { tags: Tags::from([("role".to_owned(), "root".to_owned())]), ..candidate.clone() };
    assert_eq!(entry(&rich, signed(cast(&subject), ours, honest)), refused, "with other tags");
    assert_eq!(entry(&candidate, signed(cast(&subject), ours, honest)), Applied::Joined(Incarnation(5)));
}

/// Admits a member at index 5, and returns its key.
pub(super) fn admit(registry: &mut Registry, keys: &[SecretKey; 3]) -> SecretKey {
    let member = SecretKey::from_bytes([9; 32]);
    let candidate = Candidate::new(address(1), member.public().life(address(1)));
    let subject = Subject::admission(&candidate, Incarnation::NONE);
    let votes = votes(&subject, Finding::Alive, &[0, 1]).into_iter().zip(keys);
    let votes = votes.map(|(vote, key)| vote.signed(ClusterId([7; 16]), key)).collect();
    let join = Body::Join { ballot: BALLOT, candidate, replaces: Incarnation::NONE, votes };
    assert_eq!(registry.apply(5, &Entry::new(join)).applied, Applied::Joined(Incarnation(5)));
    member
}

/// A seed cannot forge a member's leave or tag change.
#[test]
fn in_a_closed_cluster_nobody_leaves_who_has_not_signed_it() {
    let (mut registry, keys) = closed();
    let member = admit(&mut registry, &keys);
    let mut wish = |key: &SecretKey, wish: &OwnWish| {
        registry
            .apply(registry.applied() + 1, &Entry::new(Body::Own(OwnRequest::new(key, wish.clone()))))
            .applied
    };
    let tags =
        TagUpdate { member: id(1, 5), after: Epoch(5), tags: Tags::from([("a".to_owned(), "b".to_owned())]) };
    for what in [OwnWish::Update(tags), OwnWish::Leave(id(1, 5))] {
        assert!(matches!(wish(&keys[0], &what), Applied::Refused(refusal) if refusal.why == Why::NotAllowed));
        assert!(matches!(wish(&member, &what), Applied::Updated | Applied::Left));
    }
}

/// A token admits up to its use limit until it expires, and readmits those addresses at any time.
#[test]
fn a_token_lets_in_so_many_and_whom_it_let_in_comes_back() {
    let (mut registry, keys) = closed();
    let until = Timestamp::from_micros(100);
    let token = Token::signed(&keys[2], 1, until, 2);
    let joiner = |port, token: &Token| Candidate {
        token: Some(Box::new(token.clone())),
        ..Candidate::new(address(port), Life(u64::from(port)))
    };
    let mut join = |port, token: &Token| {
        let index = registry.applied() + 1;
        let candidate = joiner(port, token);
        let judged = registry.check_token(&candidate, until);
        let late = registry.check_token(&candidate, until.after(Duration::from_secs(1)));
        let votes =
            votes(&Subject::admission(&candidate, Incarnation::NONE), Finding::Alive, &[0, 1]).into_iter();
        let votes = votes.zip(&keys).map(|(vote, key)| vote.signed(ClusterId([7; 16]), key)).collect();
        let join = Body::Join { ballot: BALLOT, candidate, replaces: Incarnation::NONE, votes };
        let applied = registry.apply(index, &Entry::new(join)).applied;
        (judged.is_ok(), late.is_ok(), matches!(applied, Applied::Joined(_) | Applied::Known(_)))
    };
    assert_eq!(join(1, &token), (true, false, true));
    assert_eq!(join(2, &token), (true, false, true));
    assert_eq!(join(3, &token), (false, false, false), "both uses are taken");
    assert_eq!(join(1, &token), (true, true, true), "admitted before");
    let forged = Token { uses: 9, ..token.clone() };
    let of_nobody = Token::signed(&SecretKey::from_bytes([9; 32]), 1, until, 9);
    let says = |candidate: &Candidate| registry.check_token(candidate, until).unwrap_err().to_string();
    assert!(says(&joiner(3, &forged)).ends_with("not signed by a seed of this cluster"));
    assert!(says(&joiner(3, &of_nobody)).ends_with("not signed by a seed of this cluster"));
    assert!(says(&Candidate::new(address(3), Life(3))).contains("requires a token"));
}

#[test]
fn a_seed_without_a_key_has_no_vote_in_a_closed_cluster() {
    let (mut registry, keys) = closed();
    let add = |key| Entry::new(Body::SeedAdd { address: "s9:1".to_owned(), key, replaces: None });
    assert_eq!(registry.apply(2, &add(None)).applied, Applied::SeedAdded(SeedId(1_002)));
    let vote = votes(&Subject::Death(id(1, 1)), Finding::Refused, &[1_002]).remove(0);
    assert!(!registry.is_genuine(&vote) && !registry.is_genuine(&vote.signed(ClusterId([7; 16]), &keys[0])));
    assert!(!founded(3).is_closed());
}

#[test]
fn a_key_comes_in_place_of_the_one_that_has_signed_it() {
    let (mut registry, keys) = closed();
    let seed = SeedId(0);
    let key_of = |registry: &Registry| registry.seeds()[&seed].key;
    let next = SecretKey::from_bytes([8; 32]);
    let change = SeedKey::from(keys[0].clone()).exchanged(next.clone()).changes[0];
    let by_another = SeedKey::from(keys[1].clone()).exchanged(next.clone()).changes[0];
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
fn an_open_cluster_is_closed_by_the_keys_of_all_its_seeds() {
    let key = |seed: u64| (SeedId(seed), SecretKey::from_bytes([seed as u8; 32]).public());
    let mut registry = founded(3);
    let mut close = |index, seeds: u64| {
        let applied = registry.apply(index, &Entry::new(Body::Close((0..seeds).map(key).collect()))).applied;
        (applied == Applied::KeysRecorded, registry.is_closed())
    };
    assert_eq!(close(5, 2), (false, false), "the third would have no vote");
    assert_eq!(close(6, 3), (true, true));
    assert_eq!(close(7, 3), (false, true));
    assert!(registry.seeds().iter().all(|(seed, seat)| seat.key == Some(key(seed.0).1)));
}

#[test]
fn a_member_may_ask_and_whoever_has_a_token() {
    let (mut registry, keys) = closed();
    let member = admit(&mut registry, &keys).public();
    let stranger = SecretKey::from_bytes([8; 32]).public();
    let until = Timestamp::from_micros(9);
    let token = |key, uses| Some(Token::signed(key, 1, until, uses));
    let may = |key, at: Option<u16>, token: Option<Token>, now| {
        let pass = Pass { member: at.map(address), token };
        registry.may_ask(key, &pass, Timestamp::from_micros(now)).is_ok()
    };
    assert!(may(member, Some(1), None, 5) && !may(stranger, Some(1), None, 5));
    assert!(!may(member, Some(2), None, 5) && !may(member, None, None, 5));
    assert!(may(stranger, None, token(&keys[0], 1), 5) && !may(stranger, None, token(&keys[0], 1), 10));
    assert!(!may(stranger, None, token(&SecretKey::from_bytes([8; 32]), 1), 5));
}
