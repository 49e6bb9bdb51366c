//! Reads the lists in `testing/released`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The releases that have recorded stores in the present layout, from the oldest to the last.
pub const RELEASES: [&str; 6] = ["ca2e877", "5f91e979", "fcc609fa", "f8074e71", "e5bb60ff", "64252871"];

/// Returns the path of a file in `testing/released`.
pub fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("released").join(file)
}

/// Returns the path of a file in the record of the last release's interfaces.
pub fn record(file: &str) -> PathBuf {
    path(RELEASES[RELEASES.len() - 1]).join(file)
}

/// Returns the lines of one of that record's lists, without comments.
pub fn lines(file: &str) -> Vec<String> {
    let text = std::fs::read_to_string(record(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

/// Returns the entries of a list that start with `prefix`, with each `{a,b}` expanded.
///
/// # Panics
/// If there is no such entry, because a check of an empty list would always pass.
pub fn entries(file: &str, prefix: &str) -> Vec<String> {
    let mut entries: Vec<String> = lines(file).iter().flat_map(|line| expand(line)).collect();
    entries.retain(|entry| entry.starts_with(prefix));
    assert!(!entries.is_empty(), "{file} has no entry that starts with {prefix:?}");
    entries
}

fn expand(line: &str) -> Vec<String> {
    let Some((before, rest)) = line.split_once('{') else { return vec![line.to_owned()] };
    let (alternatives, after) = rest.split_once('}').unwrap_or_else(|| panic!("no closing brace: {line}"));
    alternatives.split(',').flat_map(|word| expand(&format!("{before}{word}{after}"))).collect()
}

/// Checks that `observed` contains every entry of the list that starts with `prefix`. It may contain more.
pub fn assert_produced(file: &str, prefix: &str, observed: &BTreeSet<String>) {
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

/// Checks that `program` accepts every released command line that starts with the words `name`, without running it.
pub fn assert_accepts_released_arguments(program: &str, name: &str) {
    for line in entries("commands.txt", &format!("{name} ")) {
        let arguments: Vec<&str> = line[name.len()..].split_whitespace().collect();
        // The parser rejects an unknown flag or a bad value before it reaches `--help`.
        let options = arguments.iter().take_while(|argument| **argument != "--");
        let output = Command::new(program).args(options).arg("--help").output();
        let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
