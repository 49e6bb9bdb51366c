//! The README's test command reuses the build of its first command.

use std::collections::BTreeSet;
use std::process::Command;

use super::sources::{read, root};

/// Returns each crate that cargo selects with `arguments`, together with its features.
fn crates(arguments: &[&str]) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--frozen", "--prefix", "none", "--format", "{p} {f}"]).args(arguments);
    let output = cargo.current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout)
        .unwrap()
        .lines()
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

/// Cargo builds a crate again if its features differ, and with it every crate that depends on it.
#[test]
fn demo_and_tests_enable_the_same_features() {
    let config = read(&root().join(".cargo/config.toml"));
    let alias = config.lines().find_map(|line| line.strip_prefix("coterie = \"run --features ")).unwrap();
    let demo = crates(&["--edges", "normal,build", "--features", alias.split(' ').next().unwrap()]);
    assert!(demo.iter().any(|line| line.starts_with("tokio v")));
    let rebuilt: Vec<String> = demo.difference(&crates(&["--workspace"])).cloned().collect();
    assert!(
        rebuilt.is_empty(),
        "the tests enable other features of {rebuilt:#?}; add them to the alias `coterie`"
    );
}
