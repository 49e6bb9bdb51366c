//! What many sessions are told, and how often.

use std::time::Duration;

use coterie_common::limits::CHANGES_KEPT;
use coterie_common::message::SessionMessage;
use coterie_common::{Epoch, Instant, Message, Wire};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Effect, Input, Seed, SessionId};

use super::{NONE, admission, apply, leader, leave, member, pushes, registry, report};

/// Who ends is told at once, and who joined before with it.
#[test]
fn joins_wait_for_each_other_where_there_are_many_sessions() {
    let members = 100;
    let mut seed = leader(registry(members, 0));
    let start = Instant::START + Duration::from_secs(1);
    seed.step(start, Input::Wake);
    for number in 0..members {
        report(&mut seed, number as u64 + 1, number, 0..0);
    }
    let join = |seed: &mut Seed, now: Instant, number: usize| apply(seed, now, admission(number, 0));
    let at = |ms| start + Duration::from_millis(ms);
    assert_eq!(join(&mut seed, at(0), members), [1], "the first after a quiet time");
    for id in 1..=members {
        seed.step(at(0), Input::SessionDrained(SessionId(id as u64)));
    }
    assert_eq!(join(&mut seed, at(1), members + 1), NONE);
    assert_eq!(join(&mut seed, at(2), members + 2), NONE);
    assert_eq!(seed.next_deadline(), at(25), "a quarter of what 100 sessions cost");
    assert_eq!(pushes(seed.step(at(25), Input::Wake)), [2]);
    // What joins while a push is being written waits, too.
    assert_eq!(join(&mut seed, at(26), members + 3), NONE);
    for id in 1..=members {
        let effects = seed.step(at(27), Input::SessionDrained(SessionId(id as u64)));
        assert_eq!(pushes(effects), NONE);
    }
    assert_eq!(seed.next_deadline(), at(75), "twice as long");
    seed.step(at(28), Input::SessionClosed(SessionId(1)));
    let left = apply(&mut seed, at(29), Body::Own(leave(member(3))));
    assert_eq!(left, [2], "who leaves is no join, and whoever joined before is told with it");
    seed.verify();
    assert_eq!(pushes(seed.step(at(75), Input::Wake)), NONE);
}

/// Each would be a packet of its own for every session, on which a ping is answered within seconds anyway.
#[test]
fn where_there_are_thousands_of_sessions_joins_go_with_the_answers_to_their_pings() {
    let members = 6_000;
    let mut seed = leader(registry(members, 0));
    let start = Instant::START + Duration::from_secs(1);
    seed.step(start, Input::Wake);
    for number in 0..members {
        report(&mut seed, number as u64 + 1, number, 0..0);
    }
    assert_eq!(apply(&mut seed, start, admission(members, 0)), NONE);
    let ping =
        || Input::Session { session: SessionId(9), wire: Wire::Native, message: Message::Ping { nonce: 1 } };
    let told = |effects: Vec<Effect>| -> Vec<String> {
        let of = |effect| match effect {
            Effect::Send { message: Message::Session(SessionMessage::PingEvery(time)), .. } => {
                format!("ping every {time:?}")
            }
            Effect::Send { message: Message::Session(SessionMessage::Changes { changes, .. }), .. } => {
                format!("{} changes", changes.len())
            }
            Effect::Send { message: Message::Session(SessionMessage::Leads(true)), .. } => "leads".to_owned(),
            Effect::Send { message: Message::Pong { .. }, .. } => "pong".to_owned(),
            other => panic!("{other:?}"),
        };
        effects.into_iter().map(of).collect()
    };
    assert_eq!(told(seed.step(start, ping())), ["leads", "ping every 3s", "1 changes", "pong"]);
    assert_eq!(told(seed.step(start, ping())), ["pong"]);
    let left = apply(&mut seed, start, Body::Own(leave(member(3))));
    assert_eq!(left, [2, 1], "who ends is told at once, to the one that knows the newcomer apart");
    seed.verify();
}

#[test]
fn who_missed_more_than_is_kept_is_sent_the_whole_view() {
    let mut seed = leader(registry(CHANGES_KEPT.get() + 2, 0));
    let session = SessionId(1);
    let mut ask = |epoch: u64| {
        let message = Message::Session(SessionMessage::ChangesSince(Epoch(epoch)));
        seed.step(Instant::START, Input::Session { session, wire: Wire::Native, message })
    };
    let [Effect::Send { message: Message::Session(SessionMessage::Whole { roster, .. }), .. }] = &ask(2)[..]
    else {
        panic!("no whole view")
    };
    assert_eq!(roster.members.len(), CHANGES_KEPT.get() + 2);
    let [Effect::Send { message: Message::Session(SessionMessage::Changes { changes, .. }), .. }] =
        &ask(3)[..]
    else {
        panic!("no changes")
    };
    assert_eq!(changes.len(), CHANGES_KEPT.get());
}

/// A question may have a session of its own, and then no limit of a session holds it. To ask for all changes since the
/// beginning is to ask for everybody.
#[test]
fn strangers_are_told_of_so_many_members_in_a_second_and_members_of_all() {
    let mut seed = leader(registry(1_000, 0));
    let asks = |seed: &mut Seed, session: u64, ms: u64| {
        let input = Input::Session {
            session: SessionId(session),
            wire: Wire::Native,
            message: Message::Session(match session % 2 {
                0 => SessionMessage::ListRequest { asker: None },
                _ => SessionMessage::ChangesSince(Epoch(0)),
            }),
        };
        let effects = seed.step(Instant::START + Duration::from_millis(ms), input);
        // One that was removed asks like a stranger, and to be registered on the same session.
        assert!(
            session.is_multiple_of(2) || !effects.iter().any(|effect| matches!(effect, Effect::Close { .. }))
        );
        effects.iter().any(|effect| matches!(effect, Effect::Send { .. }))
    };
    let most = u64::from(MEMBERS_TOLD) / 1_000;
    assert!((0..most).all(|session| asks(&mut seed, session, 0)));
    report(&mut seed, 900, 0, 0..0);
    let mut ask = |session, ms| asks(&mut seed, session, ms);
    assert!(!ask(most, 0) && !ask(most + 1, 0), "another one has to wait");
    assert!(ask(900, 0), "a member has not");
    assert!(ask(most + 2, 1_000) && ask(most + 3, 1_000), "for a second");
}

/// `MEMBERS_TOLD_PER_SECOND` of the sessions' room.
const MEMBERS_TOLD: u32 = 1_000_000;

/// A leader went through all of its ballots for each ping of each of its sessions.
#[cfg(feature = "benchmarks")]
#[test]
fn a_ping_costs_no_more_where_thousands_of_ballots_are_open() {
    use coterie_common::clock::Clock;
    use coterie_common::limits::BALLOTS_MAX;

    let clock = Clock::start();
    let took = |open: usize| {
        let mut seed = leader(registry(BALLOTS_MAX.get(), 0));
        report(&mut seed, 1, 0, 1..open);
        seed.step(seed.now(), Input::Wake);
        let ping = Message::Ping { nonce: 1 };
        let began = clock.now();
        for _ in 0..20_000 {
            let input = Input::Session { session: SessionId(1), wire: Wire::Native, message: ping.clone() };
            seed.step(seed.now(), input);
        }
        clock.now().since(began)
    };
    let few = took(2);
    let many = took(BALLOTS_MAX.get());
    assert!(many < few * 10, "{many:?} where many are open, {few:?} where few are");
}
