//! Restricts where the code may use clocks, randomness, I/O and third-party libraries.

use std::path::PathBuf;

use super::sources::{CORES, code_of, read, root, sources_of};

#[test]
fn cores_use_no_clock_rng_or_io() {
    let banned = [
        "tokio",
        "async ",
        ".await",
        "std::net::Tcp",
        "std::fs",
        "std::io",
        "std::thread",
        "SystemTime",
        "std::time::Instant",
        "std::env",
        "HashMap",
        "HashSet",
        "rand::rng(",
        "println!",
        "eprintln!",
        "openraft",
    ];
    for core in CORES {
        for path in sources_of(&[core]) {
            let code = code_of(&path);
            for word in banned {
                assert!(!code.contains(word), "{} contains {word:?}", path.display());
            }
        }
    }
}

#[test]
fn libraries_stay_in_their_modules() {
    let allowed: [(&str, &[&str]); 7] = [
        ("axum::", &["integrations/src"]),
        ("prometheus_client::", &["common/src/health/metric.rs"]),
        ("minijinja::", &["integrations/src/files/template.rs"]),
        ("bincode::", &["common/src/base/binary.rs"]),
        ("openraft", &["seed/src/raft"]),
        ("redb::", &["seed/src/raft"]),
        (
            "turmoil::",
            &[
                "common/src/net/transport/tcp.rs",
                "common/src/base/clock.rs",
                "coterie/src/simulated.rs",
                "coterie/src/testing.rs",
                "testing/turmoil",
            ],
        ),
    ];
    for (word, allowed) in allowed {
        let is_allowed =
            |path: &PathBuf| allowed.iter().any(|allowed_path| path.starts_with(root().join(allowed_path)));
        for part in [
            "common/src",
            "integrations/src",
            "supervision/src",
            "peer/src",
            "seed/src",
            "coterie/src",
            "cli/src",
            "testing/lab/src",
            "testing/simulator",
            "testing/turmoil",
            "testing/bench/src",
            "cli/cluster",
        ] {
            for path in sources_of(&[part]).into_iter().filter(|path| !is_allowed(path)) {
                let code = code_of(&path).replace("openraft=off", "");
                assert!(
                    !code.contains(word),
                    "{} contains {word:?}, which is allowed only in {allowed:?}",
                    path.display()
                );
            }
        }
    }
}

/// An application gets neither this workspace's lock file nor its patches, and patch releases of openraft change its API.
#[test]
fn applications_get_the_tested_openraft() {
    let workspace = read(&root().join("Cargo.toml"));
    assert!(workspace.contains("\nopenraft = { version = \"="), "openraft has no exact version");
    assert!(!workspace.contains("\n[patch"), "the workspace patches a dependency");
}

/// Without its `serde` feature, no type of openraft can reach the wire or the disk.
#[test]
fn openraft_is_built_without_serde() {
    let lock = read(&root().join("Cargo.lock"));
    let package =
        lock.split("[[package]]").find(|package| package.contains("name = \"openraft\"\n")).unwrap();
    assert!(!package.contains("\"serde\""), "{package}");
}

/// A leader that is replaced early may still run briefly with a valid Raft lease, so a lease read could be stale.
#[test]
fn raft_lease_reads_are_not_used() {
    let reads = |path: &PathBuf| code_of(path).contains("LeaseRead");
    let found: Vec<PathBuf> = sources_of(&["seed/src"]).into_iter().filter(reads).collect();
    assert!(found.is_empty(), "{found:?}");
}

/// A simulated node differs from a real one only in the files that this test lists.
#[test]
fn simulation_cfg_stays_in_known_files() {
    let known = [
        "common/src/base/clock.rs",
        "common/src/net/program/cpu_watch.rs",
        "common/src/net/transport/icmp.rs",
        "common/src/net/transport/tcp.rs",
        "peer/src/tokio_shell/mod.rs",
        "peer/src/tokio_shell/node/mod.rs",
        "seed/src/raft/runtime.rs",
        "seed/src/tokio_shell/mod.rs",
        "seed/src/tokio_shell/node/mod.rs",
    ];
    let sources = sources_of(&["common/src", "peer/src", "seed/src"]).into_iter();
    let mut found: Vec<PathBuf> =
        sources.filter(|path| code_of(path).contains("coterie_simulated")).collect();
    found.sort();
    assert_eq!(found, known.map(|file| root().join(file)));
}
