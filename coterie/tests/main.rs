//! The crate's quick integration tests, in one program so that they link once. `system.rs` has the others.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod examples;
#[rustfmt::skip]
#[path = "../../testing/released/64252871/api.rs"]
mod released_api;
