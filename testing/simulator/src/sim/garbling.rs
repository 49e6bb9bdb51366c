//! Corrupts one host's messages into arbitrary well-formed ones, as a faulty peer or seed might send. Such runs check
//! only that no node panics.

use coterie_common::Message;
use coterie_common::codec::{from_bytes, to_bytes};
use coterie_common::message::MeshMessage;
use rand::RngExt;

use super::Simulation;
use crate::model::host::Host;

/// The number of intact messages per corrupted message.
const INTACT_PER_CORRUPT: u32 = 4;

/// The wire encoding of `u64::MAX`.
const ENCODED_U64_MAX: [u8; 9] = [0xfd, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];

impl Simulation {
    pub(super) fn garble(&mut self, from: Host, message: Message) -> Message {
        // Other seeds would hold a corrupt directory state against this seed when it reconnects, and it would exit.
        let is_directory_state = matches!(message, Message::Mesh(MeshMessage::Directory(_)));
        if self.plan.garbled != Some(from)
            || is_directory_state
            || self.rng.random_ratio(INTACT_PER_CORRUPT, INTACT_PER_CORRUPT + 1)
        {
            return message;
        }
        let encoded = to_bytes(&message);
        // Most mutations do not decode, so retry until one does.
        let changed = (0..64).find_map(|_| {
            let mut bytes = encoded.clone();
            for _ in 0..self.rng.random_range(1..=3) {
                let at = self.rng.random_range(0..bytes.len());
                let new = match self.rng.random_range(0..4) {
                    0 => vec![self.rng.random()],
                    1 => vec![self.rng.random_range(0..3)],
                    2 => ENCODED_U64_MAX.to_vec(),
                    _ => Vec::new(),
                };
                bytes.splice(at..=at, new);
                if bytes.is_empty() {
                    break;
                }
            }
            from_bytes(&bytes).ok().filter(|changed| *changed != message)
        });
        changed.unwrap_or(message)
    }
}
