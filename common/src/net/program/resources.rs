//! Health warnings about the process's resources: descriptors, and log destinations that are blocked.

use super::diagnostics;
use crate::Instant;
use crate::health::warnings::{CANNOT_ACCEPT, Warning};
use crate::net::{EventLog, listener};

/// Returns each resource warning, with a detail if the problem exists now.
pub fn resource_warnings(
    now: Instant,
    event_log: &EventLog,
) -> impl Iterator<Item = (Warning, Option<String>)> + '_ {
    let unaccepted = (Warning::from(&CANNOT_ACCEPT), listener::shortage());
    event_log.blockages(now).chain(diagnostics::blockage(now)).chain([unaccepted])
}
