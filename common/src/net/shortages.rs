//! Health warnings about the process's resources: descriptors, and log destinations that are blocked.

use super::{Journal, diagnostics, listener};
use crate::Instant;

/// Returns the subject of each resource warning, with a reason if the problem exists now.
pub fn shortages(now: Instant, journal: &Journal) -> impl Iterator<Item = (String, Option<String>)> + '_ {
    let unaccepted = ("cannot accept connections".to_owned(), listener::shortage());
    journal.blockages(now).chain(diagnostics::blockage(now)).chain([unaccepted])
}
