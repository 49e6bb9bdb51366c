//! The tests of Raft in real time. `cargo system-tests` runs them.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod consensus;
mod high_latency;
#[allow(dead_code, reason = "the quick tests use the rest")]
mod local_raft;
mod registry_owner;
mod slow_disks;
