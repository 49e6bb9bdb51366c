//! The `--check` option, which tests whether a node answers and is ready.

use super::request::request_node;
use crate::base::limits::HEALTH_CHECK_NONCE;
use crate::net::{Authenticator, Failure, Identity};
use crate::{Message, Role, Wire};

/// Pings the node at `node`, an `IP:PORT`. Fails unless the node matches `expected`, has `role` and is ready.
pub async fn check(
    auth: &Authenticator,
    role: Role,
    node: &str,
    expected: Identity<'_>,
) -> Result<(), Failure> {
    ping(auth, role, node, expected, HEALTH_CHECK_NONCE).await
}

/// Returns whether `seed` has a working quorum. Unlike [`check`], this also holds for a seed that is still starting up.
pub async fn has_quorum(auth: &Authenticator, seed: &str) -> bool {
    ping(auth, Role::Seed, seed, Identity::Seed(seed), HEALTH_CHECK_NONCE + 1).await.is_ok()
}

async fn ping(
    auth: &Authenticator,
    role: Role,
    node: &str,
    expected: Identity<'_>,
    nonce: u64,
) -> Result<(), Failure> {
    // Only peers have run IDs or use JSON.
    let pong = |message| match message {
        Message::Pong { run_id, ready, .. } => {
            let is_peer = run_id.is_some() || expected.wire() == Wire::Json;
            Some((if is_peer { Role::Peer } else { Role::Seed }, ready))
        }
        _ => None,
    };
    match request_node(auth, node, expected, &Message::Ping { nonce }, pong).await? {
        (actual, _) if actual != role => {
            let actual = actual.lower();
            let role = role.lower();
            Err(Failure::running(format!("{node}: is a {actual}, not a {role}; use `{actual} --check`")))
        }
        (_, true) => Ok(()),
        (_, false) => {
            Err(Failure::running(format!("{node} is running but not ready; see its stderr for the cause")))
        }
    }
}
