//! The parts of failure detection that seeds and peers share: probes, round trips, timeouts and the margin of a lease.

pub mod budget;
pub mod confirmed;
pub mod finding;
pub mod lease;
pub mod local_health;
pub mod presets;
pub mod probe;
pub mod probe_table;
pub mod round_trip;
pub mod timeouts;
