//! Checks that tests are not lost: every test file is compiled, `.ci/run` tests every feature, and the records of
//! released commits are unchanged.

use std::collections::BTreeSet;
use std::path::Path;

use coterie_common::base::log_event::hex;
use sha2::{Digest, Sha256};

use super::documents::tests_in;
use super::sources::{CRATES, read, relative_path, root, scripts, sources_of};

/// The tests that `.ci/run` does not run, or that need other programs.
const SLOW_TESTS: [&str; 10] = [
    "cli/tests/rolling_upgrade",
    "cli/tests/stores",
    "cli/tests/with_python",
    "cli/tests/with_tools",
    "seed/tests/benchmarks",
    "testing/bench/tests/bench",
    "testing/lab/tests/hosts",
    "testing/lab/tests/nemesis",
    "testing/simulator/tests/long",
    "testing/turmoil",
];

/// Features that cannot be tested without root, a browser, Python or Prometheus.
const NEED_MORE_THAN_RUST: [&str; 10] = [
    "Clients in Go, Java and Node",
    "Grafana dashboard",
    "Container",
    "Hung disks",
    "Soak test with real packet loss and delay",
    "Effect of each fault on the other nodes",
    "Python",
    "Web page",
    "Quick start from a fresh clone",
    "Controls on the web page",
];

/// Cargo silently ignores a file in `tests/` that no module declares.
#[test]
fn every_test_file_is_declared() {
    for directory in CRATES.map(|name| root().join(name).join("tests")) {
        if !directory.join("main.rs").exists() {
            continue;
        }
        let manifest = read(&directory.with_file_name("Cargo.toml"));
        let is_program = |file: &Path| {
            manifest.contains(&format!("\"tests/{}\"", file.strip_prefix(&directory).unwrap().display()))
        };
        for file in sources_of(&[&relative_path(&directory)]).iter().filter(|file| !is_program(file)) {
            let module: &Path = if file.ends_with("mod.rs") { file.parent().unwrap() } else { file };
            let declaration = format!("mod {};", module.file_stem().unwrap().display());
            let parents = ["main.rs", "system.rs", "mod.rs"].map(|name| module.with_file_name(name));
            let is_declared =
                parents.iter().any(|parent| parent.exists() && read(parent).contains(&declaration));
            assert!(is_declared, "no parent module declares {}", relative_path(file));
        }
    }
}

#[test]
fn every_feature_is_tested_for_each_change() {
    let mut files = sources_of(&CRATES);
    files.retain(|file| !SLOW_TESTS.iter().any(|slow| relative_path(file).starts_with(slow)));
    let mut quick = tests_in(&files);
    quick.extend(scripts().iter().map(|path| path.file_stem().unwrap().display().to_string()));
    let table = read(&root().join("docs/internals/requirements.md"));
    let mut without_quick_test = BTreeSet::new();
    for row in table.lines().filter(|line| line.starts_with("| ") && !line.ends_with("| Tests |")) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [feature, .., tests] = cells[..] else { panic!("too few cells: {row}") };
        if !tests.split('`').any(|name| quick.contains(name)) {
            without_quick_test.insert(feature);
        }
    }
    assert_eq!(without_quick_test, NEED_MORE_THAN_RUST.into());
}

#[test]
fn released_records_are_unchanged() {
    let checksums = read(&root().join("testing/released/SHA256SUMS"));
    assert!(checksums.lines().count() > 0);
    for line in checksums.lines() {
        let (checksum, name) = line.split_once("  ").unwrap();
        let bytes = std::fs::read(root().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(hex(&Sha256::digest(bytes)), checksum, "{name} records a release and must not change");
    }
}
