//! The crate's quick integration tests, in one program so that they link once. `system.rs` has the others.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod elections;
mod holders;
mod lapses;
mod leases;
mod programs;
mod recoveries;
mod released;
mod renewals;
mod restores;
mod scenario;
mod services;
mod teams;
mod versions;
