//! The crate's quick integration tests, in one program so that they link once. `system.rs` has the others.

// The tests use signals, /proc, and loopback addresses other than 127.0.0.1.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod basics;
mod formats;

use coterie_test_support as common;
