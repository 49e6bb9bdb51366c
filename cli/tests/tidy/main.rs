//! Checks on the source tree: the cores are pure, the layers hold, and the documents match the code.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on should end there")]

mod commands;
mod documents;
mod knobs;
mod libraries;
mod placeholders;
mod rooms;
mod sources;
