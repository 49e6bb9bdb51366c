//! The crate's integration tests, in one program so that they link once and run in parallel.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod elections;
mod lapses;
mod leases;
mod recoveries;
mod released;
mod renewals;
mod restores;
mod services;
mod shard_groups;
mod simulation;
mod slow_links;
mod teams;
mod versions;
