//! The crate's integration tests, in one program so that they link once and run in parallel.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod bytes;
mod observer;
mod probe;
mod wire;
