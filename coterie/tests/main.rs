//! The crate's integration tests, in one program so that they link once and run in parallel.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod closed;
mod deaths;
mod examples;
mod leases;
mod member;
mod outages;
#[rustfmt::skip]
#[path = "../../released/ca2e877/api.rs"]
mod released_api;
