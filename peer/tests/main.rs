//! The crate's integration tests, in one program so that they link once and run in parallel.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod conformance;
mod golden;
mod gossip;
mod limits;
mod own_records;
mod program;
mod released;
