//! Invalid options, missing programs, and the scripts behind the command.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod command;

use std::process::Output;

use command::{command, text_results};
use serde_json::Value;

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn missing_program_is_named() {
    let output = command().arg("detect").env("COTERIE_TESTED_PROGRAM", "/missing/coterie").output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("no program at /missing/coterie"), "{output:?}");
}

#[test]
fn each_script_is_listed_and_gets_its_arguments() {
    let list = text_results(&["--help"]);
    for name in ["takeover", "lease", "consul-failover", "health", "reads", "python-package"] {
        assert!(list.contains(&format!("\n  {name} ")), "{list}");
        let help = text_results(&[name, "--help"]);
        assert!(help.starts_with(&format!("usage: cargo benchmark {name} ")), "{help}");
        assert_eq!(command().args([name, "--unknown"]).output().unwrap().status.code(), Some(2));
    }
}

#[test]
fn missing_serf_and_etcd_are_reported() {
    for (other, args) in [("serf", ["detect", "--peers", "3"]), ("etcd", ["failover", "--seeds", "3"])] {
        let output = command().args(args).args(["--rounds", "1"]).env("PATH", "").output().unwrap();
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
    let output = command().args(["instructions", "--json"]).env("PATH", "").output().unwrap();
    assert!(!output.status.success() && stderr(&output).contains("valgrind"), "{output:?}");
    let document: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&document["complete"], &document["results"]), (&false.into(), &Vec::<Value>::new().into()));
}

#[test]
fn impossible_options_are_rejected_before_anything_starts() {
    for (args, reason) in [
        ("detect --lease=1h", "must be between 200ms and 60s"),
        ("election --candidates 2", "at least three candidates"),
        ("failover --seeds=2", "three seeds"),
        ("form --peers 3 --stopped 4", "benchmark: --stopped 4 must not exceed --peers 3\n"),
        ("return --members 0", "benchmark: --members must be greater than zero\n"),
        ("sessions --sessions 0", "benchmark: --sessions must be greater than zero\n"),
        ("sessions --joins 0", "benchmark: --joins must be greater than zero\n"),
        ("shard-group --shards 8", "benchmark: --shards 8 must be at least --workers 9\n"),
        ("shard-group --registry-shards 999", "must be at least --registry-candidates 1000\n"),
    ] {
        let output = command().args(args.split(' ')).output().unwrap();
        assert!(output.status.code() == Some(2) && stderr(&output).contains(reason), "{args}: {output:?}");
    }
}

#[test]
fn fleet_rejects_too_few_members() {
    let output = command().args(["fleet", "--members", "46"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr(&output).contains("use at least 47"), "{}", stderr(&output));
}
