//! Helpers that read the source tree as text.

use std::path::{Path, PathBuf};

/// The crates that the tidy checks cover.
pub(crate) const CRATES: [&str; 13] = [
    "common",
    "integrations",
    "supervision",
    "peer",
    "seed",
    "coterie",
    "cli",
    "testing/bench",
    "testing/lab",
    "testing/simulator",
    "testing/support",
    "testing/turmoil",
    "testing/tidy",
];

/// The directories of the peer's and the seed's state machines (the cores).
pub(crate) const CORES: [&str; 2] = ["peer/src/core", "seed/src/core"];

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

/// Returns a path relative to the repository's root.
pub(crate) fn relative_path(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).display().to_string()
}

pub(crate) fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the files with this extension below a directory, sorted by name.
pub(crate) fn files_below(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && path.file_name().is_none_or(|name| name != "target") {
            found.extend(files_below(&path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Returns the Rust files below a directory, sorted by name.
pub(crate) fn sources(directory: &Path) -> Vec<PathBuf> {
    files_below(directory, "rs")
}

/// Returns the Rust files below each of `parts`.
pub(crate) fn sources_of(parts: &[&str]) -> Vec<PathBuf> {
    parts.iter().flat_map(|part| sources(&root().join(part))).collect()
}

/// Returns the paths of all golden scripts.
pub(crate) fn scripts() -> Vec<PathBuf> {
    ["peer/tests/scripts", "seed/tests/scripts"]
        .iter()
        .flat_map(|folder| files_below(&root().join(folder), "txt"))
        .collect()
}

/// Returns the lines of a file that precede its test module. Returns no lines for a `tests.rs`.
pub(crate) fn before_tests(path: &Path) -> Vec<String> {
    if path.ends_with("tests.rs") {
        return Vec::new();
    }
    let text = read(path);
    text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Returns a file's code without its test module and its comment lines.
pub(crate) fn code_of(path: &Path) -> String {
    let lines = before_tests(path);
    lines.iter().filter(|line| !line.trim_start().starts_with("//")).cloned().collect::<Vec<_>>().join("\n")
}

/// An item in braces, such as a struct or a function.
pub(crate) struct Block {
    /// The rest of the first line after the keyword, starting with the name.
    pub(crate) head: String,
    /// The lines between the first and the last.
    pub(crate) body: Vec<String>,
}

/// Returns the items that `keyword` declares. Relies on rustfmt, which indents a closing brace like its opening line.
pub(crate) fn blocks(lines: &[String], keyword: &str) -> Vec<Block> {
    let mut found = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let indent = line.len() - line.trim_start().len();
        let declared = strip_visibility(line.trim_start());
        let Some(head) = declared.strip_prefix(&format!("{keyword} ")) else { continue };
        let end = format!("{}}}", &line[..indent]);
        let body = lines[index + 1..].iter().take_while(|line| **line != end).cloned().collect();
        if line.trim_end().ends_with('{')
            || line.trim_end().ends_with('(')
            || line.trim_end().ends_with("where")
        {
            found.push(Block { head: head.to_owned(), body });
        }
    }
    found
}

/// Removes a leading `pub`, `pub(..)`, `const` and `async` from a declaration.
fn strip_visibility(line: &str) -> &str {
    let line = match line.strip_prefix("pub") {
        Some(rest) if rest.starts_with('(') => rest.split_once(") ").map_or(line, |(_, rest)| rest),
        Some(rest) => rest.trim_start(),
        None => line,
    };
    line.trim_start_matches("const ").trim_start_matches("async ")
}
