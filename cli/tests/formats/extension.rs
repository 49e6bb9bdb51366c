//! Released frames of the JSON protocol's extension.
//!
//! Each line of the list has a direction, a message in the binary protocol, and the frame that means the same. The
//! binary encodings have their own guard.

use coterie_common::wire::codec::{decode, encode_extended};
use coterie_common::{Address, Message};
use serde_json::Value;

use super::archive::includes;
use crate::common::manifest;

fn message(payload: &[u8]) -> Message {
    decode(payload).unwrap().message.expect("a known type")
}

#[test]
fn released_extension_frames_keep_their_meaning() {
    let seed: Address = "10.0.0.1:1".parse().unwrap();
    let lines = manifest::lines("extension.txt");
    assert!(!lines.is_empty());
    for line in &lines {
        let [direction, binary, frame] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let byte = |at| u8::from_str_radix(&binary[at..at + 2], 16).unwrap();
        let meaning = message(&(0..binary.len()).step_by(2).map(byte).collect::<Vec<u8>>());
        if direction == ">" {
            assert_eq!(message(frame.as_bytes()), meaning, "{frame}");
        } else {
            let sent: Value = serde_json::from_slice(&encode_extended(&meaning, seed)[4..]).unwrap();
            assert!(includes(&sent, &serde_json::from_str(frame).unwrap()), "{frame} has become {sent}");
        }
    }
}
