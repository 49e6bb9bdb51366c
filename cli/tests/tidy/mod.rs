//! Checks on the source tree: the cores are pure, the layers hold, and the documents match the code.

mod commands;
mod documents;
mod generated;
mod knobs;
mod libraries;
mod placeholders;
mod references;
mod rooms;
pub(crate) mod sources;
mod test_programs;
