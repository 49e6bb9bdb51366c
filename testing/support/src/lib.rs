//! Helpers that the tests of several crates share.
//!
//! A test program that links this crate also resets the state that it has inherited; see `inherited_state.rs`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

#[cfg(feature = "net")]
pub mod attachment;
#[cfg(feature = "cluster")]
pub mod backup;
#[cfg(feature = "net")]
pub mod candidate;
#[cfg(feature = "cluster")]
mod cluster;
pub mod golden;
#[cfg(feature = "net")]
pub mod http;
#[cfg(target_os = "linux")]
mod inherited_state;
#[cfg(feature = "cluster")]
mod logs;
pub mod manifest;
#[cfg(feature = "cluster")]
mod observed;
#[cfg(feature = "cluster")]
mod program;
#[cfg(feature = "net")]
mod wait;

use std::time::Duration;

#[cfg(feature = "cluster")]
pub use cluster::{LONG_TIMEOUTS, NO_LINK_PINGS, OLDEST_VERSION, TestCluster, unique_ip};
#[cfg(feature = "cluster")]
pub use logs::ClusterLogs;
#[cfg(feature = "cluster")]
pub use observed::Observed;
#[cfg(feature = "cluster")]
pub use program::{built, command, program, run, status, succeed, wait_for_success};
#[cfg(feature = "net")]
pub use wait::{became_true, eventually, is_open, wait_until, with_deadline};

/// The timeout of every wait. It is far longer than any wait on an idle machine, so only a failing test reaches it.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// The pause between two polls of a condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns `length` letters and digits that differ for each `number`. Compression leaves at least 70% of their size.
pub fn varied_text(number: usize, length: usize) -> String {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let bytes =
        (0..).flat_map(|block| coterie_common::wire::codec::digest(format!("{number} {block}").as_bytes()));
    bytes.take(length).map(|byte| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()])).collect()
}
