//! Runs golden scripts. A script lists commands for a core, each followed by all of its effects.
//!
//! ```text
//! # A comment that describes the scenario.
//! > command words
//! effect
//! effect
//! ```
//! `UPDATE_GOLDEN=1` rewrites the effects. It keeps the commands, the comments and the empty lines.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// The output of a command that has no effects.
const NOTHING: &str = "(nothing)";

/// A core under test that runs the commands of one script.
pub trait Player {
    /// Runs a command and returns one line per effect.
    fn play(&mut self, command: &str) -> Vec<String>;
}

/// Runs every script below `scripts` and returns their number. Panics with a diff of each script whose output differs.
pub fn play_all<P: Player>(scripts: &str, package: &str, new_player: impl Fn() -> P) -> usize {
    let update = std::env::var_os("UPDATE_GOLDEN").is_some();
    let files = files(Path::new(scripts));
    let mut failures = String::new();
    for file in &files {
        let expected = std::fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        assert!(expected.starts_with("# "), "{}: a script must start with a comment", file.display());
        let actual = play(&expected, &mut new_player());
        if expected == actual {
            continue;
        }
        if update {
            std::fs::write(file, actual).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        } else {
            let _ = write!(failures, "\n{} differs:\n{}", file.display(), diff(&expected, &actual));
        }
    }
    assert!(
        failures.is_empty(),
        "{failures}\nIf the change is intended, run: UPDATE_GOLDEN=1 cargo test -p {package} --test integration golden\n"
    );
    files.len()
}

/// Returns the scripts in `directory` and its subdirectories, sorted by path.
fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap_or_else(|e| panic!("{}: {e}", directory.display()));
    let mut scripts = Vec::new();
    for entry in entries {
        let path = entry.unwrap_or_else(|e| panic!("{e}")).path();
        if path.is_dir() {
            scripts.extend(files(&path));
        } else if path.extension().is_some_and(|e| e == "txt") {
            scripts.push(path);
        }
    }
    scripts.sort();
    scripts
}

/// Runs a script and returns its text with the actual effects in place of the expected ones.
fn play(expected: &str, player: &mut impl Player) -> String {
    let mut actual = String::new();
    for line in expected.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            actual.push_str(line);
            actual.push('\n');
            let effects = player.play(command);
            let shown = if effects.is_empty() { vec![NOTHING.to_owned()] } else { effects };
            shown.iter().for_each(|effect| actual.extend([effect.as_str(), "\n"]));
        } else if line.is_empty() || line.starts_with('#') {
            actual.extend([line, "\n"]);
        }
    }
    actual
}

/// Returns a line diff with `-` for expected and `+` for actual lines. Each difference follows its command.
fn diff(expected: &str, actual: &str) -> String {
    let old: Vec<&str> = expected.lines().collect();
    let new: Vec<&str> = actual.lines().collect();
    let mut longest = vec![vec![0_usize; new.len() + 1]; old.len() + 1];
    for i in (0..old.len()).rev() {
        for j in (0..new.len()).rev() {
            longest[i][j] = if old[i] == new[j] {
                longest[i + 1][j + 1] + 1
            } else {
                longest[i + 1][j].max(longest[i][j + 1])
            };
        }
    }
    let mut i = 0;
    let mut j = 0;
    let mut out = String::new();
    let mut command = None;
    while i < old.len() || j < new.len() {
        if i < old.len() && j < new.len() && old[i] == new[j] {
            if old[i].starts_with("> ") {
                command = Some(old[i]);
            }
            i += 1;
            j += 1;
            continue;
        }
        if let Some(command) = command.take() {
            let _ = writeln!(out, "  {command}");
        }
        if i < old.len() && (j == new.len() || longest[i + 1][j] >= longest[i][j + 1]) {
            let _ = writeln!(out, "- {}", old[i]);
            i += 1;
        } else {
            let _ = writeln!(out, "+ {}", new[j]);
            j += 1;
        }
    }
    out
}
