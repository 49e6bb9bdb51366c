//! The entry point through which `testing/fuzz` reaches the parser of the prompt. It is not a stable API.

use super::command::parse;

/// Parses `line` as a command, and does not run it. Panics if the line yields neither an action nor an error.
pub fn prompt_line(line: &str) {
    assert!(!parse(line).is_empty(), "the prompt would ignore {line:?}");
}
