//! The limits on broadcasts that wait for a peer's acknowledgement.

use bytes::Bytes;
use coterie_common::Build;
use coterie_common::base::limits::{CONTENT_BYTES_MAX, RELAY_BYTES_MAX, RELAY_TIME_MAX, RELAYS_MAX};
use coterie_common::net::observer::ANSWER_TIME_MAX;
use coterie_common::wire::message::Relay;

use super::*;

const _: () =
    assert!(RELAY_TIME_MAX.as_millis() < ANSWER_TIME_MAX.as_millis(), "clients must get the reason");

#[test]
fn unacknowledged_broadcasts_are_limited() {
    for (bytes, limit) in [(1, RELAYS_MAX), (CONTENT_BYTES_MAX, RELAY_BYTES_MAX / CONTENT_BYTES_MAX)] {
        let mut seed = leader(registry(1, 0));
        let mut step = |session: usize, message| {
            let session = SessionId(session as u64);
            seed.step(Instant::START, Input::Session { session, wire: Wire::Native, message })
        };
        let member = MemberId { address: address(0), incarnation: Incarnation(2) };
        (0..=limit + 1).for_each(|session| _ = step(session, Message::Versions(Build::own(Version::LATEST))));
        step(0, Message::Session(SessionMessage::Cluster(Some(ClusterId([1; 16])))));
        step(0, Message::Session(SessionMessage::Open { member, run_id: RunId(1), epoch: Epoch(2) }));
        let content = Bytes::from(vec![0; bytes]);
        let request = Message::Session(SessionMessage::Broadcast { content, via: "test".to_owned() });
        let is_relayed = |effects: Vec<Effect>| match &effects[..] {
            [Effect::Send { message: Message::Session(SessionMessage::Relay(_)), .. }] => true,
            [Effect::Send { message: Message::Session(SessionMessage::BroadcastResult(Err(_))), .. }] => {
                false
            }
            _ => panic!("the message was neither relayed nor rejected"),
        };
        assert!((1..=limit).all(|observer| is_relayed(step(observer, request.clone()))));
        assert!(!is_relayed(step(limit + 1, request.clone())));
        step(0, Message::Session(SessionMessage::Relay(Relay::Answer { number: 1, is_accepted: true })));
        assert!(is_relayed(step(limit + 1, request)));
    }
}
