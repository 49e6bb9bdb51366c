//! The limits on digests of the applied state.

use coterie_common::wire::message::StateMessage;
use coterie_common::{Build, Extensions};

use super::*;

fn request(seed: &mut Seed, now: Instant, session: u64, index: u64) -> Vec<Effect> {
    let mut step =
        |message| seed.step(now, Input::Session { session: SessionId(session), wire: Wire::Native, message });
    step(Message::Versions(Build::own(Version::LATEST)));
    step(Message::Session(SessionMessage::State(StateMessage::Request {
        index,
        extensions: Extensions::default(),
    })))
}

/// Returns the index of each digest in `effects`.
fn indexes(effects: &[Effect]) -> Vec<u64> {
    let index = |effect: &Effect| match effect {
        Effect::Send {
            message: Message::Session(SessionMessage::State(StateMessage::Digest { index, .. })),
            ..
        } => Some(*index),
        _ => None,
    };
    effects.iter().filter_map(index).collect()
}

#[test]
fn sixteen_clients_get_the_digest_from_within_a_batch() {
    let (mut seed, now) = (leader(registry(1, 0)), Instant::START);
    let wanted = seed.registry().applied() + 2;
    for session in 1..=17 {
        let is_rejected =
            format!("{:?}", request(&mut seed, now, session, wanted)).contains("at most 16 clients");
        assert_eq!(is_rejected, session == 17);
    }
    let batch = (wanted - 1..=wanted + 1).map(|index| Commit { index, payload: Payload::Blank }).collect();
    assert_eq!(indexes(&seed.step(now, Input::Committed(batch))), [wanted; 16]);
    assert_eq!(indexes(&request(&mut seed, now, 1, 0)), [wanted], "the seed pauses between two digests");
    assert_eq!(indexes(&request(&mut seed, now + Duration::from_millis(1), 1, 0)), [wanted + 1]);
}
