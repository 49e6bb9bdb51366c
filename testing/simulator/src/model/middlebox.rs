//! Firewalls, proxies and other processes that answer connections in place of a host's own process.

use coterie_common::RunId;
use serde::{Deserialize, Serialize};

/// A firewall rule on a host's input that answers with TCP resets. The host itself notices nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Firewall {
    /// Refuses new connections. Open connections and the host's outgoing connections keep working.
    RefusesNew,
    /// Also resets open connections. No packet from the source reaches the host.
    ResetsAll,
}

/// A proxy that accepts every connection. The variants say what it does if its target is down or cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proxy {
    /// Closes the connection.
    Closes,
    /// Keeps the connection open and never answers.
    StaysSilent,
}

/// The result of a new connection that does not reach the target's own process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interception {
    /// A firewall refuses the connection.
    Refused,
    /// A proxy accepts the connection and cannot forward it.
    Proxied(Proxy),
    /// A second process accepts the connection. It answers probes with this run ID and closes all other connections.
    Impostor(RunId),
}
