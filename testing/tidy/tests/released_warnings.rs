//! Checks that the code and the manual keep the released keys of the health warnings.
//!
//! Most warnings need a rare fault, so this reads the source as text. `released_reports_of_problems_are_produced` gets
//! some of them from real nodes.

use coterie_test_support::manifest;

use super::sources::{code_of, read, root, sources_of};

/// The crates whose code raises warnings.
const NODE_SOURCES: [&str; 4] = ["common/src", "integrations/src", "peer/src", "seed/src"];

/// Returns whether `text` is the released `key`, in which a star stands for any text.
fn is_key(text: &str, key: &str) -> bool {
    match key.split_once('*') {
        Some((start, end)) => text.starts_with(start.trim_end()) && text.ends_with(end.trim_start()),
        None => text == key,
    }
}

fn assert_has_each_key(texts: &[&str], place: &str) {
    let mut missing = manifest::entries("warnings.txt", "");
    missing.retain(|key| !texts.iter().any(|text| is_key(text, key)));
    assert!(missing.is_empty(), "{place} lacks the keys of these released warnings: {missing:#?}");
}

#[test]
fn released_warning_keys_are_in_the_code() {
    let files: Vec<String> = sources_of(&NODE_SOURCES).iter().map(|path| code_of(path)).collect();
    let literals: Vec<&str> = files.iter().flat_map(|code| code.split('"')).collect();
    assert_has_each_key(&literals, "the code");
}

#[test]
fn released_warning_keys_are_in_the_manual() {
    let page = read(&root().join("docs/reference/health.md")).replace('`', "");
    let first_cells = page.lines().filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
    // One row may describe several keys.
    let keys: Vec<&str> = first_cells.flat_map(|cell| cell.split(", ").chain([cell])).collect();
    assert_has_each_key(&keys, "health.md");
}

#[test]
fn only_a_star_matches_other_text() {
    assert!(is_key("seed {seed} is not connected", "seed * is not connected"));
    assert!(!is_key("seed {seed} is disconnected", "seed * is not connected"));
    assert!(!is_key("the disk is slow", "disk") && !is_key("disks", "disk"));
}
