//! The entry points through which `testing/fuzz` reaches this crate's private parsers. They are not a stable API.
//!
//! Each panics if an invariant is violated. None opens a connection or runs a check.

use std::path::Path;

#[cfg(feature = "consul")]
pub use crate::consul::fuzz::{consul_body, consul_file, consul_request};
#[cfg(feature = "dns")]
pub use crate::dns::fuzz::{dns_responder, dns_response_to_remote};
use crate::hooks::death_checkpoint::{Checkpoint, parse_timed};
use crate::http::certificate::Validity;
pub use crate::http::fuzz::http_request;
pub use crate::registrations::fuzz::registration;

/// Reads `file` as the checkpoint of `--on-death`.
pub fn checkpoint(file: &Path) {
    let _ = Checkpoint::read(file);
}

/// Parses `text` as the file that holds the time of a checkpoint.
pub fn checkpoint_time(text: &str) {
    std::hint::black_box(parse_timed(text));
}

/// Reads the dates of the certificate `der`, which must get a warning when it expires.
pub fn certificate_dates(der: &[u8]) {
    if let Ok(validity) = Validity::of(der) {
        assert!(validity.warning(validity.not_after).is_some());
    }
}
