//! Checks on the source tree: the cores are pure, the layers hold, and the documents match the code.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod alerts;
mod commands;
mod cycles;
mod documents;
mod first_build;
mod generated;
mod health;
mod knobs;
mod layers;
mod libraries;
mod placeholders;
mod references;
mod release_number;
mod sources;
mod test_programs;

// Linking this crate resets the state that the test program inherits.
use coterie_test_support as _;
