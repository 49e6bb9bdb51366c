//! What a node reports about itself and its cluster: warnings, problems and metrics.

#[cfg(feature = "net")]
pub mod metric;
pub mod problems;
pub mod warnings;
pub mod wording;
