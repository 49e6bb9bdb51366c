//! The crate's integration tests, in one program so that they link once and run in parallel.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod cli;
mod cluster;
mod common;
mod directories;
mod disasters;
mod http;
mod json_neighbour;
mod library;
mod observed;
mod released;
mod restore;
mod run_benchmark;
mod seats;
mod wire_abuse;
