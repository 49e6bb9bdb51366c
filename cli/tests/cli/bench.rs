//! `coterie bench` with invalid options, or without the programs that it calls. `cli/tests/bench.rs` runs the benchmarks.

use std::process::Command;

use serde_json::Value;

use super::output::stderr;
use crate::common::benchmark::text_results;
use crate::common::{command, program, run};

#[test]
fn missing_serf_and_etcd_are_reported() {
    for (other, args) in [("serf", ["detect", "--peers", "3"]), ("etcd", ["failover", "--seeds", "3"])] {
        let output = Command::new(program())
            .arg("bench")
            .args(args)
            .args(["--rounds", "1"])
            .env("PATH", "")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{text}{}", stderr(&output));
        assert!(text.contains(&format!("{other} is not on the PATH; skipping the comparison")), "{text}");
    }
}

/// The counted operations also run without valgrind.
#[test]
fn instruction_count_requires_valgrind() {
    for operation in ["ping", "gossip", "join", "encode", "decode"] {
        assert_eq!(text_results(&["instructions", "--chore", operation, "--times", "3"]), "");
    }
    let output = command().args(["bench", "instructions", "--json"]).env("PATH", "").output().unwrap();
    assert!(!output.status.success() && stderr(&output).contains("valgrind"), "{output:?}");
    let document: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&document["complete"], &document["results"]), (&false.into(), &Vec::<Value>::new().into()));
}

#[test]
fn impossible_options_are_rejected_before_anything_starts() {
    for (args, reason) in [
        ("bench detect --lease=1h", "must be between 200ms and 60s"),
        ("bench election --candidates 2", "at least three candidates"),
        ("bench failover --seeds=2", "three seeds"),
        ("bench form --peers 3 --stopped 4", "coterie: --stopped 4 must not exceed --peers 3\n"),
        ("bench return --members 0", "coterie: --members must be greater than zero\n"),
        ("bench sessions --sessions 0", "coterie: --sessions must be greater than zero\n"),
        ("bench sessions --joins 0", "coterie: --joins must be greater than zero\n"),
        ("bench shard-group --shards 8", "coterie: --shards 8 must be at least --workers 9\n"),
        ("bench shard-group --registry-shards 999", "must be at least --registry-candidates 1000\n"),
        ("peer --on-death= 6001", "--on-death"),
    ] {
        let output = run(&args.split(' ').collect::<Vec<_>>());
        assert!(output.status.code() == Some(2) && stderr(&output).contains(reason), "{args}: {output:?}");
    }
}

#[cfg(feature = "dns")]
#[test]
fn fleet_rejects_too_few_members() {
    let output = Command::new(program()).args(["bench", "fleet", "--members", "46"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr(&output).contains("use at least 47"), "{}", stderr(&output));
}
