//! What measures a cluster, with small numbers: `coterie bench`. Those that have bars have files of their own.

use std::process::Command;

use serde_json::Value;

fn bench(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_coterie")).arg("bench").args(args).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

/// What it finds, line by line.
fn bench_for_programs(args: &[&str]) -> Vec<Value> {
    let text = bench(&[args, &["--json"]].concat());
    let told: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
    assert_eq!(told["complete"], true, "{text}");
    told["results"].as_array().unwrap().clone()
}

#[test]
fn registrations_are_counted() {
    let text = bench(&["register", "--in-flight", "4", "--for", "500ms"]);
    let rates = text.split(" in flight: ").skip(1).map(|rest| rest.split_whitespace().next().unwrap());
    let rates: Vec<f64> = rates.map(|rate| rate.parse().unwrap()).collect();
    assert!(rates.len() == 2 && rates.iter().all(|rate| *rate > 0.0), "{text}");
}

/// It fails where somebody is missed that lives.
#[test]
fn a_crowd_whose_seeds_all_went_is_served_again() {
    let told = bench_for_programs(&["return", "--members", "50"]);
    let [.., served, left] = told.as_slice() else { panic!("{told:?}") };
    assert_eq!((&served["name"], &served["count"]), (&"served again".into(), &100.0.into()), "{told:?}");
    assert_eq!(left["members"], 59, "and those who joined on the way");
}

/// Where nothing proves that a leader is gone, half a second passes before another is elected.
#[test]
fn a_leader_that_is_killed_is_replaced_before_it_would_be_missed() {
    let text = bench(&["failover", "--rounds", "5", "--compare", "0"]);
    let median = text.split_once("median").and_then(|(_, rest)| rest.split_whitespace().next());
    assert!(median.unwrap().parse::<f64>().unwrap() < 250.0, "{text}");
}

/// Both wait for a time-out, of most of a second at least. Where one is not installed, that is said.
#[test]
fn serf_and_etcd_are_measured_in_the_same_run() {
    for (program, args) in [("serf", ["detect", "--peers", "3"]), ("etcd", ["failover", "--seeds", "3"])] {
        let text = bench(&[&args[..], &["--rounds", "1", "--compare", "2"]].concat());
        let line = text.lines().find(|line| line.starts_with(program)).expect(&text);
        if Command::new(program).arg("--version").output().is_err() {
            assert_eq!(line, format!("{program} is not on the PATH, so nothing is compared"));
            continue;
        }
        let most = line.split_once("max").and_then(|(_, rest)| rest.split_whitespace().next());
        assert!(most.expect(&text).parse::<f64>().unwrap() > 500.0, "{text}");
        assert!(text.contains("times as long, by the median of 2"), "{text}");
    }
}

/// More memory takes longer to free; how much longer is the machine's.
#[test]
fn the_ends_of_large_processes_are_timed() {
    let text = bench(&["memory", "--sizes", "1,8", "--rounds", "2"]);
    let sizes: Vec<&str> =
        text.lines().filter_map(|line| line.split_once(" MiB, ")).map(|(size, _)| size.trim()).collect();
    assert_eq!(sizes, ["1", "8", "1", "8", "1", "8"], "{text}");
}

/// What it takes is the machine's; that it takes something shows that the right processes are looked at.
#[test]
fn what_an_idle_cluster_takes_is_told() {
    let told = bench_for_programs(&["idle", "--peers", "2", "--for", "1s", "--lease", "200ms"]);
    let [seed, peer, sent] = told.as_slice() else { panic!("{told:?}") };
    let number = |line: &Value, name: &str| line[name].as_f64().unwrap_or_else(|| panic!("{name}: {line}"));
    assert!(number(seed, "memory_mib_max") > 0.0 && number(peer, "memory_mib_max") > 0.0);
    // What openraft would bring is more.
    let own = number(seed, "own_memory_mib_max");
    assert!(own > 0.0 && own < 20.0, "a seed has {own} MiB of its own");
    assert!(number(sent, "bytes_per_second") > 0.0);
}

/// Each value says in its name what it is.
#[test]
fn what_is_found_is_told_as_json() {
    let told = bench_for_programs(&["memory", "--sizes", "1", "--rounds", "2"]);
    assert_eq!(told.len(), 3, "small pages, large ones, and a sidecar: {told:?}");
    assert!(told.iter().all(|line| line["count"] == 2.0 && line["median_ms"].as_f64() > Some(0.0)));
    let told = bench_for_programs(&["form", "--peers", "20", "--newcomers", "1", "--stopped", "2"]);
    let names: Vec<&Value> = told.iter().map(|line| &line["name"]).collect();
    assert_eq!(names, ["formed", "newcomers", "stopped"]);
    let told = bench_for_programs(&["sessions", "--sessions", "20", "--joins", "1", "--for", "500ms"]);
    assert!(
        told.iter().any(|line| line["seeds_core_percent"].as_array().is_some_and(|seeds| seeds.len() == 3))
    );
}

/// What is counted is done without whom it is counted by, too.
#[test]
fn instructions_are_counted_by_valgrind_or_it_is_missed() {
    for chore in ["ping", "gossip", "join", "encode", "decode"] {
        assert_eq!(bench(&["instructions", "--chore", chore, "--times", "3"]), "");
    }
    let output = Command::new(env!("CARGO_BIN_EXE_coterie"))
        .args(["bench", "instructions", "--json"])
        .env("PATH", "")
        .output()
        .unwrap();
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("valgrind"),
        "{output:?}"
    );
    let told: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&told["complete"], &told["results"]), (&false.into(), &Vec::<Value>::new().into()));
}

#[test]
fn what_cannot_work_is_refused_before_anything_is_started() {
    for (args, why) in [
        (["bench", "detect", "--lease=1h"], "must be from 200ms to 60s"),
        (["bench", "failover", "--seeds=2"], "three seeds"),
        (["peer", "--on-death=", "6001"], "--on-death"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_coterie")).args(args).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && said.contains(why), "{args:?}: {said}");
    }
}
