//! Tests of the digest of a view and its catalog. Scripts do not show its hash.

use coterie_common::wire::message::{ContentDigest, TransferMessage};

use super::*;

/// Returns the digest that a session of `wire` gets, after a member has registered `instances`.
fn digest(wire: Wire, instances: &str) -> ContentDigest {
    let mut player = Player::new();
    player.play("given follower members=6001#3 version=7");
    player.play(&format!("commit 4 instances 6001#3 sequence=1 {instances}"));
    let prefix = if wire == Wire::Json { "1 json" } else { "1" };
    for command in ["versions 1-7", "cluster abab", "open 6001#3 epoch=4"] {
        player.play(&format!("{prefix} {command}"));
    }
    let message = Message::Session(SessionMessage::Transfer(TransferMessage::DigestRequest));
    match &player.core.step(player.now, Input::Session { session: SessionId(1), wire, message })[..] {
        [
            Effect::Send {
                message: Message::Session(SessionMessage::Transfer(TransferMessage::Digest(it))),
                ..
            },
        ] => it.clone(),
        other => panic!("no digest: {other:?}"),
    }
}

#[test]
fn json_digest_omits_the_fields_that_json_lacks() {
    let (plain, explained) = ("web:80:unhealthy", "web:80:unhealthy reasons");
    assert_eq!(digest(Wire::Json, explained), digest(Wire::Json, plain));
    assert_ne!(digest(Wire::Native, explained), digest(Wire::Native, plain));
}
