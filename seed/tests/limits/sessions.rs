//! Tests of the pushes to many sessions, and of their rate.

use std::time::Duration;

use coterie_common::base::limits::CHANGES_KEPT;
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Epoch, Instant, Message, Wire};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Effect, Input, Seed, SessionId};

use super::{NONE, admission, apply, leader, leave, member, on_session, pushes, registry, report, send};

/// A removal is pushed at once, together with the joins that were waiting.
#[test]
fn join_pushes_coalesce_with_many_sessions() {
    let members = 100;
    let mut seed = leader(registry(members, 0));
    let start = Instant::START + Duration::from_secs(1);
    seed.step(start, Input::Wake);
    for number in 0..members {
        report(&mut seed, number as u64 + 1, number, 0..0);
    }
    let join = |seed: &mut Seed, now: Instant, number: usize| apply(seed, now, admission(number, 0));
    let at = |ms| start + Duration::from_millis(ms);
    assert_eq!(join(&mut seed, at(0), members), [1], "the first join after an idle period is pushed at once");
    for id in 1..=members {
        seed.step(at(0), Input::SessionDrained(SessionId(id as u64)));
    }
    assert_eq!(join(&mut seed, at(1), members + 1), NONE);
    assert_eq!(join(&mut seed, at(2), members + 2), NONE);
    assert_eq!(seed.next_deadline(), at(25), "the delay is a quarter of the cost of 100 sessions");
    assert_eq!(pushes(seed.step(at(25), Input::Wake)), [2]);
    // A join also waits while a push is being written.
    assert_eq!(join(&mut seed, at(26), members + 3), NONE);
    for id in 1..=members {
        let effects = seed.step(at(27), Input::SessionDrained(SessionId(id as u64)));
        assert_eq!(pushes(effects), NONE);
    }
    assert_eq!(seed.next_deadline(), at(75), "the delay doubles");
    seed.step(at(28), Input::SessionClosed(SessionId(1)));
    let left = apply(&mut seed, at(29), Body::Own(leave(member(3))));
    assert_eq!(left, [2], "a leave is pushed at once, with the waiting join");
    seed.verify();
    assert_eq!(pushes(seed.step(at(75), Input::Wake)), NONE);
}

#[test]
fn session_behind_history_gets_whole_view() {
    let mut seed = leader(registry(CHANGES_KEPT.get() + 2, 0));
    let mut ask = |epoch: u64| send(&mut seed, Wire::Native, SessionMessage::ChangesSince(Epoch(epoch)));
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

/// A client can open a new session for each request, so a limit per session is not enough. A request for all changes
/// since epoch 0 costs as much as a full list.
#[test]
fn non_member_lists_share_rate_limit() {
    let mut seed = leader(registry(1_000, 0));
    let is_answered = |seed: &mut Seed, session: u64, ms: u64| {
        let request = match session % 2 {
            0 => SessionMessage::ListRequest { requester: None },
            _ => SessionMessage::ChangesSince(Epoch(0)),
        };
        let effects =
            on_session(seed, Instant::START + Duration::from_millis(ms), session, Wire::Native, request);
        // A removed member requests changes as a non-member and then registers on the same session, so it must stay
        // open.
        assert!(
            session.is_multiple_of(2) || !effects.iter().any(|effect| matches!(effect, Effect::Close { .. }))
        );
        effects.iter().any(|effect| matches!(effect, Effect::Send { .. }))
    };
    let max = u64::from(MEMBERS_LISTED_PER_SECOND) / 1_000;
    assert!((0..max).all(|session| is_answered(&mut seed, session, 0)));
    report(&mut seed, 900, 0, 0..0);
    let mut ask = |session, ms| is_answered(&mut seed, session, ms);
    assert!(!ask(max, 0) && !ask(max + 1, 0), "further non-members must wait");
    assert!(ask(900, 0), "a member is not limited");
    assert!(ask(max + 2, 1_000) && ask(max + 3, 1_000), "the limit resets after 1 s");
}

/// The most members that a seed lists to non-members per second. It copies a private limit of the sessions module.
const MEMBERS_LISTED_PER_SECOND: u32 = 1_000_000;

/// Regression test: the leader scanned all its ballots on every ping.
#[cfg(feature = "benchmarks")]
#[test]
fn ping_cost_ignores_open_ballots() {
    use coterie_common::base::clock::Clock;
    use coterie_common::base::limits::BALLOTS_MAX;

    let clock = Clock::start();
    let measure = |open: usize| {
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
    let few = measure(2);
    let many = measure(BALLOTS_MAX.get());
    assert!(many < few * 10, "{many:?} with many open ballots, {few:?} with few");
}
