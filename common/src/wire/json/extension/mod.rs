//! The extension of the JSON protocol: the session messages of native peers, for a client that announces it.
//!
//! The announcement decodes to [`Message::Versions`](crate::Message::Versions) with the JSON wire. A seed that accepts
//! it answers with its own versions, and encodes the rest of that session with this module. Every type begins with
//! `COTERIE_`, so that it cannot collide with a private type of an existing client.
//!
//! docs/reference/wire-extension.md specifies the messages.

mod decode;
mod encode;
mod parts;

use serde::{Deserialize, Serialize};

pub(super) use decode::decode;
pub(crate) use encode::encode;

use super::fields::Id;

#[derive(Serialize, Deserialize)]
struct JsonService {
    port: u16,
    healthy: bool,
}
