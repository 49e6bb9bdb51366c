//! Interoperability with a peer that implements the JSON protocol of `docs/reference/wire.md` independently.
//!
//! `JsonPeer` is that peer. It uses threads, blocking sockets and hand-built JSON, and shares no codec with the native
//! nodes. Like a typical third-party peer, it:
//!
//! - registers with every seed and sends no keepalives on those sessions;
//! - deduplicates gossip by the hash of its content;
//! - probes a suspect by connecting and closing without sending a byte;
//! - answers `PING` on the connection that carried it;
//! - ignores the announcement of its own death.

mod deaths;
mod documented;
mod json_peer;
mod links;
mod membership;
mod requests;
mod scopes;
mod shared;
mod wire;

pub(crate) use json_peer::JsonPeer;
