//! Tests of the limits on subscriptions to topics.

use std::time::Duration;

use coterie_common::base::limits::{SUBSCRIPTIONS_MAX, WHOLE_TOPICS_PER_SECOND};
use coterie_common::state::record::Topic;
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Build, Instant, Message, Version, Wire};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Effect, Entry, Input, Seed, SessionId};

use super::{leader, registry, report};

/// Returns a leader at the latest version, on which two members have the sessions 1 and 2.
fn seed_with_sessions() -> Seed {
    let mut registry = registry(2, 0);
    registry.apply(registry.applied() + 1, &Entry::new(Body::Upgrade(Version::LATEST)));
    let mut seed = leader(registry);
    seed.step(Instant::START + Duration::from_secs(1), Input::Wake);
    for member in 0..2 {
        report(&mut seed, member as u64 + 1, member, 0..0);
        send(&mut seed, member as u64 + 1, Message::Versions(Build::own(Version::LATEST)));
    }
    seed
}

fn send(seed: &mut Seed, session: u64, message: Message) -> Vec<Effect> {
    let effects =
        seed.step(seed.now(), Input::Session { session: SessionId(session), wire: Wire::Native, message });
    seed.verify();
    effects
}

fn topic(number: usize) -> Topic {
    Topic::shard_group(format!("g{number}"))
}

fn subscribe(seed: &mut Seed, session: u64, numbers: std::ops::Range<usize>) -> Vec<Effect> {
    let request = |number| Message::Session(SessionMessage::Subscribe(topic(number)));
    numbers.flat_map(|number| send(seed, session, request(number))).collect()
}

fn count_topics(effects: &[Effect]) -> usize {
    let is_topic =
        |it: &&Effect| matches!(it, Effect::Send { message: Message::Session(SessionMessage::Topic(_)), .. });
    effects.iter().filter(is_topic).count()
}

/// Returns the reason of each close.
fn closes(effects: &[Effect]) -> Vec<String> {
    let reason =
        |it: &Effect| if let Effect::Close { reason, .. } = it { Some(reason.to_string()) } else { None };
    effects.iter().filter_map(reason).collect()
}

#[test]
fn subscription_over_limit_closes_its_session() {
    let seed = &mut seed_with_sessions();
    assert!(closes(&subscribe(seed, 1, 0..SUBSCRIPTIONS_MAX)).is_empty());
    assert!(closes(&subscribe(seed, 1, 0..1)).is_empty(), "a repeated subscription counts once");
    send(seed, 1, Message::Session(SessionMessage::Unsubscribe(topic(0))));
    assert!(closes(&subscribe(seed, 1, 1_000..1_001)).is_empty(), "an ended subscription does not count");
    let reasons = closes(&subscribe(seed, 1, 1_001..1_002));
    assert!(reasons.len() == 1 && reasons[0].contains(&SUBSCRIPTIONS_MAX.to_string()), "{reasons:?}");
    assert_eq!(count_topics(&subscribe(seed, 2, 0..2)), 2, "the other session is served");
}

#[test]
fn whole_topics_over_rate_limit_wait_for_the_next_second() {
    let limit = WHOLE_TOPICS_PER_SECOND as usize;
    let seed = &mut seed_with_sessions();
    let start = seed.now();
    assert_eq!(count_topics(&subscribe(seed, 1, 0..limit + 10)), limit);
    assert_eq!(count_topics(&subscribe(seed, 2, 0..1)), 1, "each session has its own limit");
    assert_eq!(count_topics(&seed.step(start + Duration::from_millis(500), Input::Wake)), 0);
    assert_eq!(count_topics(&seed.step(start + Duration::from_millis(1_100), Input::Wake)), 10);
}
