//! The crate's quick integration tests, in one program so that they link once. `system.rs` has the others.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod damaged_store;
mod golden;
mod large;
mod leader_watchdog;
mod limits;
mod local_raft;
mod registry_owner;
mod released;
mod stale_evidence;
mod store;
mod stored;
