//! Building blocks that know nothing about a cluster: addresses, time, limits, versions and encodings.

pub mod address;
pub mod backoff;
pub(crate) mod binary;
pub mod clock;
mod counters;
pub mod extensions;
pub mod histogram;
pub mod knob;
pub mod limits;
pub mod log_event;
pub mod majority;
pub mod rng;
pub mod short_line;
pub mod text;
pub mod version;
