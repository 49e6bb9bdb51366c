//! The modules whose tests change with the feature `benchmarks`.
//!
//! `.ci/search benchmarks` runs them, optimized.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

#[path = "../consensus.rs"]
mod consensus;
#[path = "../limits/mod.rs"]
mod limits;
