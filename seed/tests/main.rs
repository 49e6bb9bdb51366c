//! The crate's integration tests, in one program so that they link once and run in parallel.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod consensus;
mod damaged_store;
mod golden;
mod high_latency;
mod large;
mod leader_watchdog;
mod limits;
mod local_raft;
mod registry_owner;
mod released;
mod slow_disks;
mod stale_evidence;
mod store;
mod stored;
