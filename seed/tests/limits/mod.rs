//! Tests of the seed's limits. Input beyond a limit is rejected with that limit's value, and affects nothing else.

mod breaks;
mod one_down;
mod probes;
mod sessions;

use std::time::Duration;

use coterie_common::limits::{
    ABSENCE_GRACE, ALL_TAGS_BYTES_MAX, BALLOTS_MAX, DEATHS_PER_ENTRY_MAX, FORWARDED_MAX, HINTS_PER_SECOND,
    JOINERS_PROBED_MAX, JSON_PEER_LIST_MAX, MEMBERS_MAX, REQUESTS_PER_SECOND, SEEDS_MAX, TAG_BYTES_MAX,
    VIA_BYTES_MAX,
};
use coterie_common::message::{
    Answer, BallotId, Candidate, Cause, ClusterId, DeathReport, OwnRequest, OwnWish, Seat, SeedChange,
    SeedId, SessionMessage, Subject, Vote,
};
use coterie_common::{
    Address, Epoch, Finding, HostEvidence, Incarnation, Instant, Life, MemberId, Message, Patience,
    ProbeTarget, SecretKey, Tags, Timestamp, Why, Wire,
};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Commit, Config, Effect, Entry, Input, Keys, Payload, Registry, Seed, SessionId};

fn address(number: usize) -> Address {
    let [_, high, middle, low] = (number as u32).to_be_bytes();
    Address::new([10, high, middle, low].into(), 7_000)
}

fn leave(member: MemberId) -> OwnRequest {
    OwnRequest::new(&SecretKey::from_bytes([1; 32]), OwnWish::Leave(member))
}

fn candidate(number: usize, tag_bytes: usize) -> Candidate {
    let tags: Tags =
        if tag_bytes > 0 { [("t".to_owned(), "x".repeat(tag_bytes - 3))].into() } else { Tags::new() };
    Candidate { tags, ..Candidate::new(address(number), Life(1)) }
}

/// Returns the registry of a cluster of `seeds` seeds, of which only the first votes.
fn founded(seeds: u64) -> Registry {
    let mut registry = Registry::default();
    registry.set_seeds(0, vec![[SeedId(0)].into()]);
    let record = |id: u64| {
        (
            SeedId(id),
            Seat { address: format!("10.255.0.{}:5011", id + 1), directory_id: Some(id + 1), key: None },
        )
    };
    let found = Body::Found { cluster: ClusterId([1; 16]), seeds: (0..seeds).map(record).collect() };
    registry.apply(1, &Entry::new(found));
    registry
}

/// Returns the registry of a one-seed cluster with `members` members, each with `tag_bytes` bytes of tags.
fn registry(members: usize, tag_bytes: usize) -> Registry {
    let mut registry = founded(1);
    for number in 0..members {
        registry.apply(number as u64 + 2, &Entry::new(admission(number, tag_bytes)));
    }
    assert_eq!(registry.members().len(), members);
    registry
}

/// Returns the entry that admits a member by the vote of the only seed.
fn admission(number: usize, tag_bytes: usize) -> Body {
    let candidate = candidate(number, tag_bytes);
    let ballot = BallotId { term: 1, number: number as u64 };
    let replaces = Incarnation::NONE;
    let subject = Subject::admission(&candidate, replaces);
    let finding = Finding::Alive;
    let host = HostEvidence::Unknown;
    let votes = vec![Vote { seed: SeedId(0), ballot, subject, finding, host, signature: None }];
    Body::Join { ballot, candidate, replaces, votes }
}

/// Returns the only seed of a cluster, as its leader.
fn leader(registry: Registry) -> Seed {
    leader_with(registry, Patience::default())
}

fn leader_with(registry: Registry, patience: Patience) -> Seed {
    let config = Config {
        id: SeedId(0),
        address: "10.255.0.1:5011".parse().unwrap(),
        seeds: [(SeedId(0), "10.255.0.1:5011".to_owned())].into(),
        directory_id: 1,
        cluster: None,
        requests_from: 0,
        patience,
        lease: Duration::ZERO,
        printed: 0,
        started: Timestamp::default(),
        keys: Keys::default(),
    };
    let mut seed = Seed::new(config, registry, [7; 32]);
    seed.step(Instant::START, Input::Leader { leader: Some(SeedId(0)), term: 1 });
    seed
}

fn register(seed: &mut Seed, request: u64, candidate: Candidate) -> Option<Answer> {
    let effects = seed.step(Instant::START, Input::Register { request, candidate });
    effects.into_iter().find_map(|effect| match effect {
        Effect::Reply { answer, .. } => Some(answer),
        _ => None,
    })
}

fn assert_limit(answer: Option<Answer>, named: usize) {
    let Some(Answer::Refused(refusal)) = answer else { panic!("not rejected: {answer:?}") };
    assert_eq!(refusal.why, Why::Limit);
    assert!(refusal.detail.contains(&named.to_string()), "{refusal}");
}

#[test]
fn one_ballot_too_many_is_refused_and_those_under_way_go_on() {
    let mut seed = leader(registry(0, 0));
    for number in 0..BALLOTS_MAX.get() {
        assert_eq!(register(&mut seed, number as u64, candidate(number, 0)), None);
    }
    assert_limit(register(&mut seed, 9_999, candidate(BALLOTS_MAX.get(), 0)), BALLOTS_MAX.get());
    let probed = Input::Probed {
        target: ProbeTarget { address: address(0), life: Life(1) },
        finding: Finding::Alive,
        host: HostEvidence::Unknown,
    };
    let effects = seed.step(Instant::START, probed);
    assert!(
        effects.iter().any(|e| matches!(e, Effect::Propose(Entry { body: Body::Join { .. }, .. }))),
        "{effects:?}"
    );
}

#[test]
fn a_full_cluster_takes_no_new_member_but_a_new_life_of_an_old_one() {
    let mut seed = leader(registry(MEMBERS_MAX, 0));
    assert_limit(register(&mut seed, 1, candidate(MEMBERS_MAX, 0)), MEMBERS_MAX);
    let again = Candidate { life: Life(2), ..candidate(0, 0) };
    assert_eq!(register(&mut seed, 2, again), None, "the replacement is being probed");
}

#[test]
fn tags_are_limited_for_one_and_for_all() {
    let mut seed = leader(registry(ALL_TAGS_BYTES_MAX / TAG_BYTES_MAX, TAG_BYTES_MAX - 2));
    assert_limit(register(&mut seed, 1, candidate(5_000, TAG_BYTES_MAX + 1)), TAG_BYTES_MAX);
    assert_limit(register(&mut seed, 2, candidate(5_001, 200)), ALL_TAGS_BYTES_MAX);
    assert_eq!(register(&mut seed, 3, candidate(5_002, 0)), None, "a joiner without tags is accepted");
}

fn member(number: usize) -> MemberId {
    MemberId { address: address(number), incarnation: Incarnation(number as u64 + 2) }
}

/// Returns an undecided report, without votes, of a broken connection to member `number`.
fn broken(number: usize) -> DeathReport {
    DeathReport {
        dead: member(number),
        suspected: None,
        timestamp: Timestamp::default(),
        cause: Cause::ConnectionLost,
        votes: Vec::new(),
        undecided: true,
    }
}

/// Opens a session for `reporter` and reports the members in `dead`. Returns the probes that the seed starts.
fn report(seed: &mut Seed, session: u64, reporter: usize, dead: std::ops::Range<usize>) -> Vec<ProbeTarget> {
    let epoch = seed.registry().epoch();
    let mut said = vec![
        SessionMessage::Cluster(Some(ClusterId([1; 16]))),
        SessionMessage::Open { member: member(reporter), life: Life(1), epoch },
    ];
    said.extend(dead.map(|number| SessionMessage::Report(broken(number))));
    let mut probed = Vec::new();
    for message in said {
        let session = SessionId(session);
        let wire = Wire::Native;
        let input = Input::Session { session, wire, message: Message::Session(message) };
        for effect in seed.step(seed.now(), input) {
            if let Effect::Probe(order) = effect {
                probed.push(order.target());
            }
        }
    }
    probed
}

#[test]
fn many_deaths_are_shared_out_among_entries_that_fit_a_frame() {
    let count = DEATHS_PER_ENTRY_MAX + 44;
    let mut seed = leader(registry(count + 2, 0));
    let mut targets = report(&mut seed, 1, count, 0..200);
    targets.extend(report(&mut seed, 2, count + 1, 200..count));
    assert_eq!(targets.len(), count, "the probe budget does not apply to broken connections");
    let mut sizes = Vec::new();
    let mut take = |effects: Vec<Effect>| {
        for effect in effects {
            if let Effect::Propose(Entry { body: Body::Deaths(verdicts), .. }) = effect {
                sizes.push(verdicts.len());
            }
        }
    };
    for target in targets {
        let finding = Finding::Refused;
        let host = HostEvidence::Unknown;
        take(seed.step(Instant::START, Input::Probed { target, finding, host }));
    }
    take(seed.step(Instant::START + Duration::from_millis(40), Input::Wake));
    assert_eq!(sizes.iter().sum::<usize>(), count, "{sizes:?}");
    assert!(sizes.iter().all(|size| *size <= DEATHS_PER_ENTRY_MAX), "{sizes:?}");
}

/// The first death after an idle period is proposed at once. With a short failure timeout, evidence expires sooner, so
/// later deaths wait less for each other.
#[test]
fn deaths_that_are_found_one_after_the_other_share_entries_in_a_large_cluster() {
    let usual = Patience::default();
    let low = Patience::new(Duration::from_millis(50));
    for (members, patience, expected) in
        [(400, usual, vec![1, 9]), (2_000, low, vec![1, 7, 2]), (40, usual, vec![1; 10])]
    {
        let mut seed = leader_with(registry(members, 0), patience);
        let mut sizes = Vec::new();
        let mut now = Instant::START + Duration::from_secs(1);
        seed.step(now, Input::Wake);
        for number in 0..10 {
            now = now + Duration::from_millis(1);
            sizes.extend(deaths(seed.step(now, Input::Wake)));
            for target in report(&mut seed, 1, members - 1, number..number + 1) {
                let finding = Finding::Refused;
                let host = HostEvidence::Unknown;
                sizes.extend(deaths(seed.step(now, Input::Probed { target, finding, host })));
                seed.verify();
            }
        }
        while sizes.iter().sum::<usize>() < 10 {
            assert!(seed.next_deadline() > now, "{members} members: the deadline does not advance");
            now = seed.next_deadline();
            assert!(now < Instant::START + Duration::from_secs(2), "{members} members: {sizes:?}");
            sizes.extend(deaths(seed.step(now, Input::Wake)));
        }
        assert_eq!(sizes, expected, "{members} members");
    }
}

fn deaths(effects: Vec<Effect>) -> Vec<usize> {
    let of = |effect| match effect {
        Effect::Propose(Entry { body: Body::Deaths(deaths), .. }) => Some(deaths.len()),
        _ => None,
    };
    effects.into_iter().filter_map(of).collect()
}

const NONE: [usize; 0] = [];

/// Returns the number of changes in each push.
fn pushes(effects: Vec<Effect>) -> Vec<usize> {
    let of = |effect| match effect {
        Effect::Push { message: Message::Session(SessionMessage::Changes { changes, .. }), .. } => {
            Some(changes.len())
        }
        _ => None,
    };
    effects.into_iter().filter_map(of).collect()
}

fn apply(seed: &mut Seed, now: Instant, body: Body) -> Vec<usize> {
    let index = seed.registry().applied() + 1;
    let mut after = seed.registry().clone();
    let outcome = after.apply(index, &Entry::new(body.clone()));
    assert!(!outcome.changes.is_empty(), "{outcome:?}");
    pushes(
        seed.step(now, Input::Committed(vec![Commit { index, payload: Payload::Entry(Entry::new(body)) }])),
    )
}

/// The leader opens at most `BALLOTS_MAX` ballots on absent members, and the rest wait until some end. It proposes only
/// as many at a time as half of a seed's probe capacity, which is a twentieth of the members.
#[test]
fn no_more_absences_are_voted_on_at_a_time_than_there_may_be_ballots_and_probes() {
    let mut seed = leader(registry(BALLOTS_MAX.get() + 2, 0));
    let mut probes = 0;
    let mut now = Instant::START;
    // With this many members, the leader checks for absences every 200 ms.
    while now < Instant::START + ABSENCE_GRACE.get() + Duration::from_millis(300) {
        now = now + Duration::from_millis(100);
        let effects = seed.step(now, Input::Wake);
        probes += effects.iter().filter(|effect| matches!(effect, Effect::Probe(_))).count();
    }
    assert_eq!(seed.counters().get("ballots_of_absence"), Some(&(BALLOTS_MAX.get() as u64)));
    assert_eq!(probes, (BALLOTS_MAX.get() + 2) / 20 / 2);
}

#[test]
fn one_seed_too_many_is_refused() {
    let add =
        || SessionMessage::ChangeSeeds(SeedChange::Add { address: "10.255.1.1:5011".to_owned(), key: None });
    let refusal = |seeds: usize| {
        let mut seed = leader(founded(seeds as u64));
        let effects = say(&mut seed, Wire::Native, add());
        effects.into_iter().find_map(|effect| match effect {
            Effect::Send {
                message: Message::Session(SessionMessage::SeedsChanged(Err(refusal))), ..
            } => Some(refusal),
            _ => None,
        })
    };
    assert_eq!(refusal(SEEDS_MAX - 1), None);
    assert_limit(refusal(SEEDS_MAX).map(Answer::Refused), SEEDS_MAX);
}

fn say(seed: &mut Seed, wire: Wire, message: SessionMessage) -> Vec<Effect> {
    let session = SessionId(1);
    seed.step(Instant::START, Input::Session { session, wire, message: Message::Session(message) })
}

#[test]
fn a_json_program_is_given_so_many_members_and_no_more() {
    let mut seed = leader(registry(JSON_PEER_LIST_MAX + 7, 0));
    let effects = say(&mut seed, Wire::Json, SessionMessage::ListRequest { asker: None });
    let lists: Vec<usize> = effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Send { message: Message::Session(SessionMessage::List(roster)), .. } => {
                Some(roster.members.len())
            }
            _ => None,
        })
        .collect();
    assert_eq!(lists, [JSON_PEER_LIST_MAX]);
}

#[test]
fn hints_that_come_too_often_are_dropped_and_counted() {
    let mut seed = leader(registry(2, 0));
    let member =
        |number: usize| MemberId { address: address(number), incarnation: Incarnation(number as u64 + 2) };
    let open = SessionMessage::Open { member: member(0), life: Life(1), epoch: Epoch(3) };
    say(&mut seed, Wire::Native, SessionMessage::Cluster(Some(ClusterId([1; 16]))));
    say(&mut seed, Wire::Native, open);
    let hint = SessionMessage::Hint { suspect: member(1), cause: Cause::PingsMissed };
    for _ in 0..=HINTS_PER_SECOND.get() {
        say(&mut seed, Wire::Native, hint.clone());
    }
    assert_eq!(seed.counters().get("hints_dropped"), Some(&1));
}

#[test]
fn reports_and_reads_that_come_too_often_are_not_taken() {
    let mut seed = leader(registry(2, 0));
    let id =
        |number: usize| MemberId { address: address(number), incarnation: Incarnation(number as u64 + 2) };
    let open = SessionMessage::Open { member: id(0), life: Life(1), epoch: Epoch(3) };
    say(&mut seed, Wire::Native, SessionMessage::Cluster(Some(ClusterId([1; 16]))));
    say(&mut seed, Wire::Native, open);
    for _ in 0..=REQUESTS_PER_SECOND.get() {
        say(&mut seed, Wire::Native, SessionMessage::Own(leave(id(1))));
    }
    assert_eq!(seed.counters().get("requests_dropped"), Some(&1));
    let words = SessionMessage::Say { content: "hello".into(), via: "test".to_owned() };
    let effects = say(&mut seed, Wire::Native, words);
    let refused = |effect: &Effect| {
        matches!(effect, Effect::Send { message: Message::Session(SessionMessage::Said(Err(_))), .. })
    };
    assert!(effects.iter().all(refused) && effects.len() == 1, "{effects:?}");
    let effects = say(&mut seed, Wire::Native, SessionMessage::Observe { linearizable: true });
    assert!(matches!(&effects[..], [Effect::Close { .. }]), "{effects:?}");
}

#[test]
fn so_many_requests_wait_for_a_leader_and_no_more() {
    let mut seed = leader(registry(0, 0));
    seed.step(Instant::START, Input::Leader { leader: None, term: 1 });
    for number in 0..FORWARDED_MAX.get() {
        assert_eq!(register(&mut seed, number as u64, candidate(number, 0)), None);
    }
    assert_limit(register(&mut seed, 99_999, candidate(FORWARDED_MAX.get(), 0)), FORWARDED_MAX.get());
}

#[test]
fn an_observers_name_is_as_long_as_a_name_can_be() {
    let mut seed = leader(registry(1, 0));
    let long = SessionMessage::Say { content: "hello".into(), via: "x".repeat(VIA_BYTES_MAX + 1) };
    let effects = say(&mut seed, Wire::Native, long);
    let refused = |e: &Effect| {
        matches!(e, Effect::Send { message: Message::Session(SessionMessage::Said(Err(_))), .. })
    };
    assert!(effects.iter().any(refused), "{effects:?}");
}

/// Each voter counts only the tags of admitted members, so concurrent joiners could exceed the limit together.
#[test]
fn joiners_that_come_together_have_no_more_tags_than_all_members_may() {
    let mut seed = leader(registry(0, 0));
    let most = ALL_TAGS_BYTES_MAX / TAG_BYTES_MAX;
    assert!(most < JOINERS_PROBED_MAX.get(), "all joiners are proposed at once");
    for number in 0..most {
        assert_eq!(register(&mut seed, number as u64, candidate(number, TAG_BYTES_MAX)), None);
    }
    assert_limit(register(&mut seed, 9_999, candidate(most, TAG_BYTES_MAX)), ALL_TAGS_BYTES_MAX);
    assert_eq!(register(&mut seed, 10_000, candidate(most, 0)), None, "a joiner without tags is accepted");
}
