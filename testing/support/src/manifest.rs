//! Reads the lists in `released`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The releases whose lists apply together. Each lists what it added to the one before.
pub const RELEASES: [&str; 6] = ["ca2e877", "5f91e979", "fcc609fa", "f8074e71", "e5bb60ff", "64252871"];

/// Returns the path of a file in `released`.
pub fn path(file: &str) -> PathBuf {
    let mut candidates = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().map(|it| it.join("released"));
    let directory = candidates.find(|directory| directory.join("SHA256SUMS").exists());
    directory.unwrap_or_else(|| panic!("the directory `released` is missing")).join(file)
}

/// Returns the lines of a list, without comments.
///
/// A name such as `log.txt` stands for that list of every release, and `ca2e877/log.txt` for one release's.
pub fn lines(file: &str) -> Vec<String> {
    let mut paths = vec![path(file)];
    if !file.contains('/') {
        paths = RELEASES.iter().map(|release| path(release).join(file)).filter(|it| it.exists()).collect();
    }
    let read = |path| std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{file}: {error}"));
    let text = paths.iter().map(read).collect::<Vec<_>>().join("\n");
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

/// Checks that `program` accepts every released command line that starts with the words `name`.
pub fn assert_accepts_released_arguments(program: &str, name: &str) {
    for line in entries("commands.txt", &format!("{name} ")) {
        assert_accepts(program, &words(&line[name.len()..]));
    }
}

/// Checks that `program` accepts `arguments`, without running the command.
pub fn assert_accepts(program: &str, arguments: &[String]) {
    // The parser rejects an unknown flag or a bad value before it reaches `--help`.
    let options = arguments.iter().take_while(|argument| *argument != "--");
    let output = Command::new(program).args(options).arg("--help").output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Returns the argument lists that b7a2f8a accepted after `coterie` and `command`.
pub fn b7a2f8a_arguments(command: &str) -> Vec<Vec<String>> {
    let prefix = format!("coterie {command}");
    entries("b7a2f8a/commands.txt", &prefix).iter().map(|line| words(&line[prefix.len()..])).collect()
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}
