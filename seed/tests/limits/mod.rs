//! Tests of the seed's limits. Input beyond a limit is rejected with that limit's value, and affects nothing else.

mod fan_out;
mod mass_failure;
mod one_down;
mod probes;
mod rejoin;
mod relays;
mod sessions;
mod state;
mod topics;

use std::time::Duration;

use coterie_common::base::limits::{
    ABSENCE_GRACE, ALL_TAGS_BYTES_MAX, BALLOTS_MAX, DEATHS_PER_ENTRY_MAX, FORWARDED_MAX, HINTS_PER_SECOND,
    JSON_PEER_LIST_MAX, MEMBERS_MAX, REQUESTS_PER_SECOND, SEEDS_MAX, TAG_ALLOWANCE_BYTES, TAG_BYTES_MAX,
    TAG_POOL_BYTES, VIA_BYTES_MAX,
};
use coterie_common::wire::message::{
    Answer, BallotId, Cause, ClusterId, DeathReport, Joiner, OwnAction, OwnRequest, SeedChange, SeedId,
    SeedRecord, SessionMessage, Subject, Vote,
};
use coterie_common::{
    Address, Build, Epoch, Finding, HostEvidence, Incarnation, Instant, MemberId, Message, ProbeTarget,
    RejectReason, RunId, SecretKey, Tags, Timeouts, Timestamp, Version, Wire,
};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Commit, Config, Effect, Entry, Input, Keys, Payload, Registry, Seed, SessionId};

fn address(number: usize) -> Address {
    let [_, high, middle, low] = (number as u32).to_be_bytes();
    Address::new([10, high, middle, low].into(), 7_000)
}

fn leave(member: MemberId) -> OwnRequest {
    OwnRequest::new(&SecretKey::from_bytes([1; 32]), OwnAction::Leave(member))
}

fn joiner(number: usize, tag_bytes: usize) -> Joiner {
    let tags: Tags =
        if tag_bytes > 0 { [("t".to_owned(), "x".repeat(tag_bytes - 3))].into() } else { Tags::new() };
    Joiner { tags, ..Joiner::new(address(number), RunId(1)) }
}

/// Returns the registry of a cluster of `seeds` seeds, of which only the first votes.
fn bootstrapped(seeds: u64) -> Registry {
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![[SeedId(0)].into()]);
    let record = |id: u64| {
        (
            SeedId(id),
            SeedRecord {
                address: format!("10.255.0.{}:5011", id + 1),
                directory_id: Some(id + 1),
                key: None,
            },
        )
    };
    let bootstrap = Body::Bootstrap { cluster: ClusterId([1; 16]), seeds: (0..seeds).map(record).collect() };
    registry.apply(1, &Entry { version: Version::LATEST, ..Entry::new(bootstrap) });
    registry
}

/// Returns the registry of a one-seed cluster with `members` members, each with `tag_bytes` bytes of tags.
fn registry(members: usize, tag_bytes: usize) -> Registry {
    let mut registry = bootstrapped(1);
    for number in 0..members {
        registry.apply(number as u64 + 2, &Entry::new(admission(number, tag_bytes)));
    }
    assert_eq!(registry.members().len(), members);
    registry
}

/// Returns the entry that admits a member by the vote of the only seed.
fn admission(number: usize, tag_bytes: usize) -> Body {
    let joiner = joiner(number, tag_bytes);
    let ballot = BallotId { term: 1, number: number as u64 };
    let replaces = Incarnation::NONE;
    let subject = Subject::admission(&joiner, replaces);
    let finding = Finding::Alive;
    let host = HostEvidence::Unknown;
    let votes = vec![Vote { seed: SeedId(0), ballot, subject, finding, host, signature: None }];
    Body::Join { ballot, joiner, replaces, votes }
}

/// Returns the leader of a one-seed cluster.
fn leader(registry: Registry) -> Seed {
    leader_with(registry, Timeouts::default())
}

fn leader_with(registry: Registry, timeouts: Timeouts) -> Seed {
    let config = Config {
        id: SeedId(0),
        address: "10.255.0.1:5011".parse().unwrap(),
        seeds: [(SeedId(0), "10.255.0.1:5011".to_owned())].into(),
        directory_id: 1,
        cluster: None,
        requests_from: 0,
        patience: timeouts,
        lease: Duration::ZERO,
        pause_tolerance: Some(Duration::ZERO),
        printed: 0,
        max_version: Version::LATEST,
        started: Timestamp::default(),
        keys: Keys::default(),
    };
    let mut seed = Seed::new(config, registry, [7; 32]);
    seed.step(Instant::START, Input::Leader { leader: Some(SeedId(0)), term: 1 });
    seed
}

/// Passes `message` on a session, whose client states this release's versions if it is native.
fn on_session(
    seed: &mut Seed,
    now: Instant,
    session: u64,
    wire: Wire,
    message: SessionMessage,
) -> Vec<Effect> {
    let session = SessionId(session);
    if wire == Wire::Native {
        seed.step(
            now,
            Input::Session { session, wire, message: Message::Versions(Build::own(Version::LATEST)) },
        );
    }
    seed.step(now, Input::Session { session, wire, message: Message::Session(message) })
}

fn register(seed: &mut Seed, request: u64, joiner: Joiner) -> Option<Answer> {
    let effects = seed.step(Instant::START, Input::Register { request, joiner });
    effects.into_iter().find_map(|effect| match effect {
        Effect::Reply { answer, .. } => Some(answer),
        _ => None,
    })
}

fn assert_limit(answer: Option<Answer>, named: usize) {
    let Some(Answer::Rejected(rejection)) = answer else { panic!("not rejected: {answer:?}") };
    assert_eq!(rejection.reason, RejectReason::Limit);
    assert!(rejection.detail.contains(&named.to_string()), "{rejection}");
}

#[test]
fn ballot_over_limit_is_rejected() {
    let mut seed = leader(registry(0, 0));
    for number in 0..BALLOTS_MAX.get() {
        assert_eq!(register(&mut seed, number as u64, joiner(number, 0)), None);
    }
    assert_limit(register(&mut seed, 9_999, joiner(BALLOTS_MAX.get(), 0)), BALLOTS_MAX.get());
    let probed = Input::Probed {
        target: ProbeTarget { address: address(0), run_id: RunId(1) },
        finding: Finding::Alive,
        host: HostEvidence::Unknown,
        connect_time: None,
    };
    let effects = seed.step(Instant::START, probed);
    assert!(
        effects.iter().any(|e| matches!(e, Effect::Propose(Entry { body: Body::Join { .. }, .. }))),
        "{effects:?}"
    );
}

#[test]
fn full_cluster_accepts_only_replacements() {
    let mut seed = leader(registry(MEMBERS_MAX, 0));
    assert_limit(register(&mut seed, 1, joiner(MEMBERS_MAX, 0)), MEMBERS_MAX);
    let again = Joiner { run_id: RunId(2), ..joiner(0, 0) };
    assert_eq!(register(&mut seed, 2, again), None, "the replacement is being probed");
}

#[test]
fn tags_are_limited_per_member_and_total() {
    let mut seed = leader(registry(ALL_TAGS_BYTES_MAX / TAG_BYTES_MAX, TAG_BYTES_MAX - 2));
    assert_limit(register(&mut seed, 1, joiner(5_000, TAG_BYTES_MAX + 1)), TAG_BYTES_MAX);
    assert_limit(register(&mut seed, 2, joiner(5_001, TAG_BYTES_MAX)), TAG_POOL_BYTES);
    assert_eq!(register(&mut seed, 3, joiner(5_002, 0)), None, "a joiner without tags is accepted");
}

fn member(number: usize) -> MemberId {
    MemberId { address: address(number), incarnation: Incarnation(number as u64 + 2) }
}

/// Returns an undecided report, without votes, of a broken connection to member `number`.
fn broken_link_report(number: usize) -> DeathReport {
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
    let mut messages = vec![
        SessionMessage::Cluster(Some(ClusterId([1; 16]))),
        SessionMessage::Open { member: member(reporter), run_id: RunId(1), epoch },
    ];
    messages.extend(dead.map(|number| SessionMessage::Report(broken_link_report(number))));
    let mut probed = Vec::new();
    for message in messages {
        for effect in on_session(seed, seed.now(), session, Wire::Native, message) {
            if let Effect::Probe(order) = effect {
                probed.push(order.target());
            }
        }
    }
    probed
}

#[test]
fn many_deaths_split_across_entries() {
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
        take(seed.step(Instant::START, Input::Probed { target, finding, host, connect_time: None }));
    }
    take(seed.step(Instant::START + Duration::from_millis(40), Input::Wake));
    assert_eq!(sizes.iter().sum::<usize>(), count, "{sizes:?}");
    assert!(sizes.iter().all(|size| *size <= DEATHS_PER_ENTRY_MAX), "{sizes:?}");
}

/// The first death after an idle period is proposed at once. With a short failure timeout, evidence expires sooner, so
/// later deaths wait less for each other.
#[test]
fn large_cluster_batches_consecutive_deaths() {
    let usual = Timeouts::default();
    let low = Timeouts::new(Duration::from_millis(50));
    for (members, timeouts, expected) in
        [(400, usual, vec![1, 9]), (2_000, low, vec![1, 7, 2]), (40, usual, vec![1; 10])]
    {
        let mut seed = leader_with(registry(members, 0), timeouts);
        let mut sizes = Vec::new();
        let mut now = Instant::START + Duration::from_secs(1);
        seed.step(now, Input::Wake);
        for number in 0..10 {
            now = now + Duration::from_millis(1);
            sizes.extend(deaths(seed.step(now, Input::Wake)));
            for target in report(&mut seed, 1, members - 1, number..number + 1) {
                let finding = Finding::Refused;
                let host = HostEvidence::Unknown;
                sizes.extend(deaths(
                    seed.step(now, Input::Probed { target, finding, host, connect_time: None }),
                ));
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
fn absence_ballots_respect_ballot_and_probe_limits() {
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
fn seed_over_limit_is_rejected() {
    let add =
        || SessionMessage::ChangeSeeds(SeedChange::Add { address: "10.255.1.1:5011".to_owned(), key: None });
    let rejection = |seeds: usize| {
        let mut seed = leader(bootstrapped(seeds as u64));
        let effects = send(&mut seed, Wire::Native, add());
        effects.into_iter().find_map(|effect| match effect {
            Effect::Send {
                message: Message::Session(SessionMessage::SeedsChanged(Err(rejection))), ..
            } => Some(rejection),
            _ => None,
        })
    };
    assert_eq!(rejection(SEEDS_MAX - 1), None);
    assert_limit(rejection(SEEDS_MAX).map(Answer::Rejected), SEEDS_MAX);
}

fn send(seed: &mut Seed, wire: Wire, message: SessionMessage) -> Vec<Effect> {
    on_session(seed, Instant::START, 1, wire, message)
}

#[test]
fn json_member_list_is_capped() {
    let mut seed = leader(registry(JSON_PEER_LIST_MAX + 7, 0));
    let effects = send(&mut seed, Wire::Json, SessionMessage::ListRequest { requester: None });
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
fn excess_hints_are_dropped_and_counted() {
    let mut seed = leader(registry(2, 0));
    let member =
        |number: usize| MemberId { address: address(number), incarnation: Incarnation(number as u64 + 2) };
    let open = SessionMessage::Open { member: member(0), run_id: RunId(1), epoch: Epoch(3) };
    send(&mut seed, Wire::Native, SessionMessage::Cluster(Some(ClusterId([1; 16]))));
    send(&mut seed, Wire::Native, open);
    let hint = SessionMessage::Hint { suspect: member(1), cause: Cause::PingsMissed };
    for _ in 0..=HINTS_PER_SECOND.get() {
        send(&mut seed, Wire::Native, hint.clone());
    }
    assert_eq!(seed.counters().get("hints_dropped"), Some(&1));
}

#[test]
fn session_requests_are_rate_limited() {
    let mut seed = leader(registry(2, 0));
    let id =
        |number: usize| MemberId { address: address(number), incarnation: Incarnation(number as u64 + 2) };
    let open = SessionMessage::Open { member: id(0), run_id: RunId(1), epoch: Epoch(3) };
    send(&mut seed, Wire::Native, SessionMessage::Cluster(Some(ClusterId([1; 16]))));
    send(&mut seed, Wire::Native, open);
    for _ in 0..=REQUESTS_PER_SECOND.get() {
        send(&mut seed, Wire::Native, SessionMessage::Own(leave(id(1))));
    }
    assert_eq!(seed.counters().get("requests_dropped"), Some(&1));
    let broadcast = SessionMessage::Broadcast { content: "hello".into(), via: "test".to_owned() };
    let effects = send(&mut seed, Wire::Native, broadcast);
    let is_rejection = |effect: &Effect| {
        matches!(
            effect,
            Effect::Send { message: Message::Session(SessionMessage::BroadcastResult(Err(_))), .. }
        )
    };
    assert!(effects.iter().all(is_rejection) && effects.len() == 1, "{effects:?}");
    let effects = send(&mut seed, Wire::Native, SessionMessage::Observe { linearizable: true });
    assert!(matches!(&effects[..], [Effect::Close { .. }]), "{effects:?}");
}

#[test]
fn requests_waiting_for_leader_are_limited() {
    let mut seed = leader(registry(0, 0));
    seed.step(Instant::START, Input::Leader { leader: None, term: 1 });
    for number in 0..FORWARDED_MAX.get() {
        assert_eq!(register(&mut seed, number as u64, joiner(number, 0)), None);
    }
    assert_limit(register(&mut seed, 99_999, joiner(FORWARDED_MAX.get(), 0)), FORWARDED_MAX.get());
}

#[test]
fn oversized_observer_name_is_rejected() {
    let mut seed = leader(registry(1, 0));
    let long = SessionMessage::Broadcast { content: "hello".into(), via: "x".repeat(VIA_BYTES_MAX + 1) };
    let effects = send(&mut seed, Wire::Native, long);
    let is_rejection = |e: &Effect| {
        matches!(e, Effect::Send { message: Message::Session(SessionMessage::BroadcastResult(Err(_))), .. })
    };
    assert!(effects.iter().any(is_rejection), "{effects:?}");
}

#[test]
fn voter_checks_the_pool_and_warns_that_it_is_full() {
    let registry = registry(ALL_TAGS_BYTES_MAX / TAG_BYTES_MAX, TAG_BYTES_MAX);
    let mut seed = leader(registry);
    assert_limit(register(&mut seed, 1, joiner(5_000, TAG_BYTES_MAX)), TAG_POOL_BYTES);
    for number in 5_001..5_050 {
        assert_eq!(register(&mut seed, number as u64, joiner(number, TAG_ALLOWANCE_BYTES)), None);
    }
    for second in 1..8 {
        seed.step(Instant::START + Duration::from_secs(second), Input::Wake);
    }
    let warnings = seed.status().warnings;
    assert!(
        warnings.iter().any(|(text, _)| text.contains("90% of its limit of tag_pool_bytes;")),
        "{warnings:?}"
    );
}
