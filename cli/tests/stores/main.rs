//! The guards of stored data that need a network namespace, and therefore root. `.ci/full stores` runs them.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

#[expect(dead_code, reason = "only the other guards read a seed's address")]
#[path = "../formats/archive.rs"]
mod archive;
mod node_files;
mod raise;
mod together;

use coterie_test_support as common;
