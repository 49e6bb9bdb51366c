//! Fuzz targets. Each treats arbitrary bytes as a node treats remote input, and panics if an invariant is violated.
//!
//! `tests/corpus.rs` runs each target on its corpus and on a few thousand generated inputs. `testing/fuzz/run` runs
//! libFuzzer for longer searches. Its findings are kept in `testing/fuzz/crashes`, where the tests replay them.

mod ballots;
mod codecs;
mod elections;
mod frames;
mod peer;
mod registry;
mod scopes;
mod seed_lists;
mod services;
mod shard_groups;
mod stream;
mod tokens;
mod versions;

/// A fuzz target: its name and its entry point.
pub type Target = (&'static str, fn(&[u8]));

/// All targets.
pub const TARGETS: [Target; 8] = [
    ("frames", frames::target),
    ("codecs", codecs::target),
    ("seed_lists", seed_lists::target),
    ("tokens", tokens::target),
    ("scopes", scopes::target),
    ("peer", peer::target),
    ("registry", registry::target),
    ("ballots", ballots::target),
];

/// Returns the target with the given name.
pub fn find(name: &str) -> Option<Target> {
    TARGETS.into_iter().find(|(own, _)| *own == name)
}
