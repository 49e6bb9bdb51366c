//! Fuzzes the merging of variables into a command line. Each line of the text is a word, or `COTERIE_NAME=value`.

use std::ffi::OsStr;

use clap::Parser;
use coterie_common::net::arguments::parse_from;

/// One option of each kind. The program's own grammar is too slow to build for each input, and its variables with paths
/// would make the target read arbitrary directories.
#[derive(Parser, Debug)]
struct Node {
    #[arg(long, env = "COTERIE_SEEDS", value_delimiter = ',', conflicts_with = "seed")]
    seeds: Vec<String>,
    #[arg(long, env = "COTERIE_SEED")]
    seed: Option<String>,
    #[arg(long, env = "COTERIE_QUIET")]
    quiet: bool,
    #[arg(long)]
    check: bool,
    #[arg(last = true)]
    command: Vec<String>,
}

/// Panics if a variable overrides a flag, or if the wrapped command changes.
pub(crate) fn check(text: &str) {
    let (variables, words): (Vec<_>, Vec<_>) = text.lines().partition(|line| line.starts_with("COTERIE_"));
    let environment = |name: &OsStr| {
        let mut pairs = variables.iter().filter_map(|line| line.split_once('='));
        pairs.find(|(own, _)| name == *own).map(|(_, value)| value.into())
    };
    let Ok(node) = parse_from::<Node>(["node"].iter().chain(&words), &environment) else { return };
    let mut parts = words.splitn(2, |word| *word == "--");
    let flags = parts.next().unwrap_or_default();
    assert_eq!(node.command, parts.next().unwrap_or_default());
    if let Some(seed) = flags.iter().find_map(|word| word.strip_prefix("--seed=")) {
        assert_eq!(node.seed.as_deref(), Some(seed));
    }
}
