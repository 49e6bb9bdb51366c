//! The entry points through which `testing/fuzz` reaches this crate's private parsers. They are not a stable API.
//!
//! Each panics if an invariant is violated. None opens a connection or runs a check.

use std::path::Path;

#[cfg(feature = "consul")]
pub use crate::consul::fuzz::{consul_body, consul_file, consul_request};
#[cfg(feature = "dns")]
pub use crate::dns::fuzz::dns_responder;
use crate::hooks::death_checkpoint::Checkpoint;
use crate::http::certificate::Validity;
pub use crate::http::fuzz::http_request;
pub use crate::registrations::fuzz::registration;

/// Reads `file` as the checkpoint of `--on-death`.
pub fn checkpoint(file: &Path) {
    let _ = Checkpoint::read(file);
}

/// Reads the dates of the certificate `der`, which must get a warning when it expires.
pub fn certificate_dates(der: &[u8]) {
    if let Some(validity) = Validity::of(der) {
        assert!(validity.warning(validity.not_after).is_some());
    }
}
