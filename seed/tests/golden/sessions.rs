//! Tests of sessions that need more inputs or members than a script can show.

use coterie_common::base::limits::{LOOKUPS_PER_SECOND, MEMBERS_MAX, REQUESTS_PER_SECOND};
use coterie_common::health::problems::kinds;
use coterie_common::wire::message::{SilenceMessage, TransferMessage};

use super::*;

/// Returns a follower with `count` members, which have the incarnations from 3 on.
fn follower(count: u64) -> Player {
    let members: Vec<_> = (0..count).map(|number| format!("{}#{}", 7000 + number, 3 + number)).collect();
    let mut player = Player::new();
    player.play(&format!("given follower members={}", members.join(",")));
    player
}

#[test]
fn read_over_the_limit_closes_the_session() {
    let mut player = follower(1);
    player.state_versions(SessionId(9));
    let mut read = || {
        let message = Message::Session(SessionMessage::Confirm(id("7000#3")));
        player.step(Input::Session { session: SessionId(9), wire: Wire::Native, message })
    };
    for _ in 0..REQUESTS_PER_SECOND.get() {
        assert!(!read().concat().contains("close"));
    }
    assert_eq!(read(), ["close 9 refused: rate limit exceeded: at most 256 linearizable reads per second"]);
}

#[test]
fn evidence_of_every_member_is_within_the_limit_of_lookups() {
    let mut player = follower(1);
    player.state_versions(SessionId(9));
    let is_closed = |_: &u32| {
        let message = Message::Session(SessionMessage::EvidenceRequest(id("7000#3")));
        let effects = player
            .core
            .step(player.now, Input::Session { session: SessionId(9), wire: Wire::Native, message });
        effects.iter().any(|effect| matches!(effect, Effect::Close { .. }))
    };
    let answered = (0..=LOOKUPS_PER_SECOND).find(is_closed);
    assert!(answered == Some(LOOKUPS_PER_SECOND) && answered > Some(MEMBERS_MAX as u32), "{answered:?}");
}

#[test]
fn broadcast_over_the_limit_is_rejected() {
    let mut player = follower(1);
    for _ in 0..REQUESTS_PER_SECOND.get() {
        assert!(!player.play("9 broadcast cli hello").concat().contains("rate limit"));
    }
    let answer = player.play("9 broadcast cli hello").concat();
    assert!(answer.starts_with("send 9") && answer.contains("at most 256 messages per second"), "{answer}");
}

#[test]
fn every_admission_on_one_session_is_sent() {
    let mut player = follower(2_000);
    let mut output = Vec::new();
    for number in 1..=3 {
        player.play(&format!("9 register 600{number} run_id=7"));
        player.play(&format!("commit {} join 600{number} run_id=7", 2_002 + number));
        output.extend(player.play(&format!("s1 reply {number} admitted {}", 2_002 + number)));
    }
    let admissions =
        |output: &[String]| output.iter().filter(|line| line.contains("send 9 admitted")).count();
    assert!(admissions(&output) < 3, "the seed batched no admission");
    output.extend(player.play("at 1s"));
    assert_eq!(admissions(&output), 3);
}

#[test]
fn rejoiner_learns_of_the_marks_with_its_admission() {
    let mut player = follower(2);
    for command in ["commit 5 unreachable 7000#3", "9 hold", "9 register 6001 run_id=7"] {
        player.play(command);
    }
    player.play("commit 6 join 6001 run_id=7");
    player.play("s1 reply 1 admitted 6");
    let message = Message::Session(SessionMessage::Transfer(TransferMessage::Fetch(Some(Epoch(4)))));
    let effects =
        player.core.step(player.now, Input::Session { session: SessionId(9), wire: Wire::Native, message });
    let Effect::Send {
        message: Message::Session(SessionMessage::Silence(SilenceMessage::Marks(count))), ..
    } = &effects[0]
    else {
        panic!("{effects:?}");
    };
    assert_eq!((count.members, count.includes_receiver), (1, false));
}

#[test]
fn repeated_rejections_of_a_joiner_are_a_problem() {
    let mut player = follower(1);
    for number in 1..=3 {
        player.play(&format!("at {}s", 3 * number));
        player.play("9 register 6001 run_id=7");
        player.play(&format!("s1 reply {number} rejected limit"));
    }
    let list = player.core.problems();
    assert!(list.problems.iter().any(|it| it.kind == kinds::JOINS_FAILING.name), "{list:?}");
}
