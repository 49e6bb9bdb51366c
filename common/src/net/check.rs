//! The `--check` option, which tests whether a node answers and is ready.

use super::question::ask_node;
use super::{Failure, Guard, Whom};
use crate::{Message, Role, Wire};

/// Pings the node at `text`, an `IP:PORT`. Fails unless the node matches `expected`, has `role` and is ready.
pub async fn check(guard: &Guard, role: Role, (text, whom): (&str, Whom<'_>)) -> Result<(), Failure> {
    // Only peers have run IDs or use JSON.
    let pong = |message| match message {
        Message::Pong { life, ready, .. } => {
            let is_peer = life.is_some() || whom.wire() == Wire::Json;
            Some((if is_peer { Role::Peer } else { Role::Seed }, ready))
        }
        _ => None,
    };
    match ask_node(guard, (text, whom), &Message::Ping { nonce: 1 }, pong).await? {
        (met, _) if met != role => {
            let met = met.lower();
            let role = role.lower();
            Err(Failure::running(format!("{text}: is a {met}, not a {role}; use `{met} --check`")))
        }
        (_, true) => Ok(()),
        (_, false) => {
            Err(Failure::running(format!("{text} is running but not ready; see its stderr for the cause")))
        }
    }
}
