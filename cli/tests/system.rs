//! The tests of the program and of its clusters. `cargo system-tests` runs them.

// The tests use signals, /proc, and loopback addresses other than 127.0.0.1.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod all_features;
mod cli;
mod cluster;
#[cfg(feature = "consul")]
mod consul_api;
mod elections;
mod everything;
mod exits;
mod http;
mod json_neighbour;
mod recovery;
mod registrations;
mod released;
mod services;
mod teams;
mod versions;
mod wire_abuse;

use coterie_test_support as common;
