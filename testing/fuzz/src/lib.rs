//! Fuzz targets. Each treats arbitrary bytes as a node treats remote input, and panics if an invariant is violated.
//!
//! `tests/corpus.rs` runs each target on its corpus and on a few thousand generated inputs. `testing/fuzz/run` runs
//! libFuzzer for longer searches. Its findings are kept in `testing/fuzz/crashes`, where the tests replay them.

mod backups;
mod ballots;
mod certificates;
mod checks;
mod codecs;
mod command_lines;
mod compression;
mod dns;
mod eighth_version;
mod elections;
mod files;
mod frames;
mod http;
mod json;
mod options;
mod peer;
mod registrations;
mod registry;
mod saved_views;
mod scopes;
mod seed_lists;
mod services;
mod shard_groups;
mod stream;
mod tokens;
mod versions;

pub use peer::peer_after;
pub use registry::registry_after;

/// A fuzz target: its name and its entry point.
pub type Target = (&'static str, fn(&[u8]));

/// All targets.
pub const TARGETS: [Target; 19] = [
    ("frames", frames::target),
    ("compression", compression::target),
    ("codecs", codecs::target),
    ("seed_lists", seed_lists::target),
    ("tokens", tokens::target),
    ("scopes", scopes::target),
    ("backups", backups::target),
    ("migration", coterie_seed::raft::fuzz::migrate),
    ("certificates", certificates::target),
    ("checks", checks::target),
    ("dns", dns::target),
    ("files", files::target),
    ("http", http::target),
    ("options", options::target),
    ("registrations", registrations::target),
    ("json", json::target),
    ("peer", peer::target),
    ("registry", registry::target),
    ("ballots", ballots::target),
];

/// Returns the target with the given name.
pub fn find(name: &str) -> Option<Target> {
    TARGETS.into_iter().find(|(own, _)| *own == name)
}
