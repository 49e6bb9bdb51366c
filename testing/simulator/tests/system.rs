//! The simulations that take seconds each. `cargo system-tests` runs them.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod scenario;
mod shard_groups;
mod simulation;
mod slow_links;
