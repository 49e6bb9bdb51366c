//! The tests that need more than Rust: Prometheus, HAProxy, `dig`, `curl`, `openssl`, two OpenAPI tools and IPv6.
//!
//! `cargo test --workspace` omits this program, and `.ci/run` names it. A test fails if its tool is missing.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

#[path = "../http/backend.rs"]
mod backend;
#[cfg(feature = "dns")]
mod dns;
mod haproxy;
mod https;
mod ipv6;
mod openapi;
mod prometheus;
mod promtool;

use std::process::Command;

use coterie_test_support as common;

/// Returns a command for a program on the `PATH`. Panics if the program is missing.
fn tool(name: &str) -> Command {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let program = std::env::split_paths(&path).map(|directory| directory.join(name)).find(|it| it.is_file());
    Command::new(program.unwrap_or_else(|| panic!("{name} is not on the PATH; `.ci/run` installs it")))
}
