//! The modules whose tests change with the feature `benchmarks`.
//!
//! The program has the name of the CLI's benchmark tests, so `.ci/search benchmarks` runs both from one optimized build.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

#[path = "../consensus.rs"]
mod consensus;
#[path = "../limits/mod.rs"]
mod limits;
