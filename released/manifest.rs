//! Reads the lists in `released`. The tests of several crates include this file by its path.

#![allow(dead_code, reason = "each test program uses its own part of this file")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the path of a file that describes release ca2e877.
pub(crate) fn path(file: &str) -> PathBuf {
    let mut candidates =
        Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().map(|it| it.join("released/ca2e877"));
    let directory = candidates.find(|directory| directory.exists());
    directory.unwrap_or_else(|| panic!("released/ca2e877 is missing")).join(file)
}

/// Returns the entries of a list that start with `prefix`, with each `{a,b}` expanded.
///
/// # Panics
/// If there is no such entry, because a check of an empty list would always pass.
pub(crate) fn entries(file: &str, prefix: &str) -> Vec<String> {
    let text = std::fs::read_to_string(path(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let entries: Vec<String> = lines.flat_map(expand).filter(|entry| entry.starts_with(prefix)).collect();
    assert!(!entries.is_empty(), "{file} has no entry that starts with {prefix:?}");
    entries
}

fn expand(line: &str) -> Vec<String> {
    let Some((before, rest)) = line.split_once('{') else { return vec![line.to_owned()] };
    let (alternatives, after) = rest.split_once('}').unwrap_or_else(|| panic!("no closing brace: {line}"));
    alternatives.split(',').flat_map(|word| expand(&format!("{before}{word}{after}"))).collect()
}

/// Checks that `observed` contains every entry of the list that starts with `prefix`. It may contain more.
pub(crate) fn assert_produced(file: &str, prefix: &str, observed: &BTreeSet<String>) {
    let missing: Vec<String> =
        entries(file, prefix).into_iter().filter(|entry| !observed.contains(entry)).collect();
    let observed: Vec<&str> = observed.iter().map(String::as_str).collect();
    assert!(
        missing.is_empty(),
        "released in {file} and no longer produced:\n{}\n\nproduced:\n{}",
        missing.join("\n"),
        observed.join("\n")
    );
}

/// Checks that `program` accepts every released command line that starts with the words `name`.
pub(crate) fn assert_accepts_released_arguments(program: &str, name: &str) {
    for line in entries("commands.txt", &format!("{name} ")) {
        assert_accepts(program, &words(&line[name.len()..]));
    }
}

/// Checks that `program` accepts `arguments`, without running the command.
pub(crate) fn assert_accepts(program: &str, arguments: &[String]) {
    // The parser rejects an unknown flag or a bad value before it reaches `--help`.
    let output = Command::new(program).args(arguments).arg("--help").output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Returns the argument lists that b7a2f8a accepted after `coterie` and `command`.
pub(crate) fn b7a2f8a_arguments(command: &str) -> Vec<Vec<String>> {
    let prefix = format!("coterie {command}");
    entries("../b7a2f8a/commands.txt", &prefix).iter().map(|line| words(&line[prefix.len()..])).collect()
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}
