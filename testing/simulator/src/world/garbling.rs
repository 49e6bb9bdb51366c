//! One host whose every word may be changed on its way, to anything that can be said: as if a member, or a seed, had
//! lost its mind. What follows from its words is not asked here, only that nobody ends for them.

use coterie_common::Message;
use coterie_common::codec::{from_bytes, to_bytes};
use coterie_common::message::MeshMessage;
use rand::RngExt;

use super::World;
use crate::model::host::Host;

/// So many messages of that host are as it said them, for each that is not.
const WELL_SAID: u32 = 4;

/// The highest number there is, as it is written.
const HIGHEST: [u8; 9] = [0xfd, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];

impl World {
    pub(super) fn garbled(&mut self, from: Host, message: Message) -> Message {
        // What a seed says of its own directory is held against it when it comes back: it would end itself.
        let is_of_itself = matches!(message, Message::Mesh(MeshMessage::Directory(_)));
        if self.plan.garbled != Some(from) || is_of_itself || self.rng.random_ratio(WELL_SAID, WELL_SAID + 1)
        {
            return message;
        }
        let said = to_bytes(&message);
        // Most changes make nonsense, which no node hears. One that makes sense comes soon.
        let changed = (0..64).find_map(|_| {
            let mut bytes = said.clone();
            for _ in 0..self.rng.random_range(1..=3) {
                let at = self.rng.random_range(0..bytes.len());
                let new = match self.rng.random_range(0..4) {
                    0 => vec![self.rng.random()],
                    1 => vec![self.rng.random_range(0..3)],
                    2 => HIGHEST.to_vec(),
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
