//! Health warnings about the process's resources: descriptors, and log destinations that are blocked.

use super::diagnostics;
use crate::Instant;
use crate::net::{EventLog, listener};

/// Returns the subject of each resource warning, with a reason if the problem exists now.
pub fn resource_warnings(
    now: Instant,
    event_log: &EventLog,
) -> impl Iterator<Item = (String, Option<String>)> + '_ {
    let unaccepted = ("cannot accept connections".to_owned(), listener::shortage());
    event_log.blockages(now).chain(diagnostics::blockage(now)).chain([unaccepted])
}
