//! With small inputs, each benchmark completes and reports what it has measured.

use coterie_test_support::program;
use serde_json::Value;

use crate::{command, json_results, number, text_results};

/// The floor is the time that a detection would take on this machine if Coterie's code took none.
#[test]
fn detect_reports_multiples_of_the_floor() {
    // A peer that the seeds have removed on a busy machine confirms no death, so the timeouts are long.
    let results =
        json_results(&["detect", "--peers=3", "--rounds=3", "--readers=2", "--compare=0", "--network=wan"]);
    let floor = number(&results, "floor", "median_ms");
    assert!(floor > 0.0, "{results:?}");
    for (multiple, time) in [("median", "median_ms"), ("p99", "p99_ms")] {
        let expected = number(&results, "both", time) / floor;
        assert!((number(&results, "in floors", multiple) / expected - 1.0).abs() < 1e-3, "{results:?}");
    }
}

#[test]
fn failover_times_every_round() {
    let results = json_results(&["failover", "--rounds", "2", "--compare", "0"]);
    assert_eq!(number(&results, "registered", "count"), 2.0);
}

#[test]
fn election_times_every_takeover() {
    let output = command()
        .args(["election", "--cases", "kill,resign", "--candidates", "3", "--rounds", "2"])
        .env("PATH", "")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    for start in ["etcd is not on the PATH; skipping", "kill  ", "detect  ", "the takeover takes", "resign  "]
    {
        assert!(text.lines().any(|line| line.starts_with(start)), "no line starts with {start:?}:\n{text}");
    }
}

#[test]
fn discovery_times_every_kill() {
    let results = &json_results(&["discovery", "--rounds", "2"]);
    for case in ["service", "peer"] {
        for client in ["dns", "balancer"] {
            let name = format!("{case} {client}");
            assert_eq!(number(results, &name, "count"), 2.0);
            let ratio = number(results, &name, "median_ms") / number(results, "detect", "median_ms");
            assert!(
                (number(results, &format!("{case} in detects"), client) / ratio - 1.0).abs() < 1e-3,
                "{results:?}"
            );
        }
        let failed = |key| number(results, &format!("{case} failed requests"), key);
        assert_eq!(failed("total"), 2.0 * failed("mean"));
    }
}

#[test]
fn consul_times_every_change_and_wakes_no_other_query() {
    let results = &json_results(&["consul", "--rounds", "2", "--queries", "30", "--compare", "0"]);
    for name in ["kill", "register", "no queries", "queries"] {
        assert_eq!(number(results, name, "count"), 2.0);
    }
    let ratio = number(results, "queries", "median_ms") / number(results, "no queries", "median_ms");
    assert!((number(results, "queries compared", "times_as_long") / ratio - 1.0).abs() < 1e-3, "{results:?}");
    let woken =
        ["queries", "changes", "wakeups", "answered"].map(|key| number(results, "queries woken", key));
    assert_eq!(woken, [30.0, 4.0, 0.0, 0.0]);
}

#[test]
fn shard_group_times_every_move() {
    let args = "shard-group --workers 3 --shards 12 --registry-candidates 20 --registry-shards 1500 --rounds 2 --compare 0";
    let results = json_results(&args.split(' ').collect::<Vec<_>>());
    for (ratio, time, base) in [
        ("kill in takeovers", "kill", "takeover"),
        ("withdraw in resignations", "withdraw", "resignation"),
        ("join in resignations", "join", "resignation"),
        ("large in smalls", "death large", "death small"),
    ] {
        assert_eq!([time, base].map(|name| number(&results, name, "count")), [2.0; 2]);
        let expected = number(&results, time, "median_ms") / number(&results, base, "median_ms");
        assert!((number(&results, ratio, "median") / expected - 1.0).abs() < 1e-3, "{results:?}");
    }
}

#[test]
fn memory_times_each_size_and_page_kind() {
    let text = text_results(&["memory", "--sizes", "1,8", "--rounds", "2"]);
    let sizes: Vec<&str> =
        text.lines().filter_map(|line| line.split_once(" MiB, ")).map(|(size, _)| size.trim()).collect();
    assert_eq!(sizes, ["1", "8", "1", "8", "1", "8"], "{text}");
    let results = json_results(&["memory", "--sizes", "1", "--rounds", "2"]);
    assert_eq!(results.len(), 3, "expected small pages, huge pages and a sidecar: {results:?}");
    assert!(results.iter().all(|line| line["count"] == 2.0 && line["median_ms"].as_f64() > Some(0.0)));
}

/// Values above zero show that the benchmark looks at the right processes.
#[test]
fn idle_reports_memory_and_traffic() {
    let results = json_results(&["idle", "--peers", "2", "--for", "1s", "--lease", "200ms"]);
    assert!(
        number(&results, "seed", "memory_mib_max") > 0.0 && number(&results, "peer", "memory_mib_max") > 0.0
    );
    // With openraft's feature `runtime-stats`, the tables of its histograms would take 26 MiB.
    let own = number(&results, "seed", "own_memory_mib_max");
    assert!(own > 0.0 && own < 20.0, "a seed has {own} MiB of private memory");
    assert!(number(&results, "sent", "bytes_per_second") > 0.0);
}

#[test]
fn form_reports_each_phase() {
    let results = json_results(&["form", "--peers", "10", "--newcomers", "1", "--stopped", "2"]);
    let names: Vec<&Value> = results.iter().map(|line| &line["name"]).collect();
    assert_eq!(names, ["formed", "newcomers", "stopped"]);
}

#[test]
fn crowd_benchmark_settles_after_a_pause() {
    let text = text_results(&["crowd", "--peers", "3", "--idle", "1", "--burst", "1", "--stop"]);
    assert!(text.lines().last().is_some_and(|line| line.starts_with("settled ")), "{text}");
}

#[test]
fn sessions_reports_the_load_of_each_seed() {
    let results = json_results(&["sessions", "--sessions", "20", "--joins", "1", "--for", "500ms"]);
    let has_three_seeds =
        |line: &Value| line["seeds_core_percent"].as_array().is_some_and(|it| it.len() == 3);
    assert!(results.iter().any(has_three_seeds), "{results:?}");
}

#[test]
fn fleet_runs_every_phase() {
    let results =
        &json_results(&["fleet", "--members", "20", "--peers", "3", "--deaths", "2", "--for", "500ms"]);
    assert_eq!(number(results, "20 death", "count"), 2.0);
    for phase in ["start", "health", "deployment", "loss of a tenth", "loss of the leader"] {
        assert!(number(results, &format!("20 {phase}"), "sent_bytes") > 0.0, "{results:?}");
        assert!(number(results, &format!("20 {phase} withdrawal"), "count") >= 1.0, "{results:?}");
    }
    assert!(
        number(results, "20 deployment", "entries") >= 20.0,
        "five members drain, leave, join and advertise"
    );
    let is_measured = |key| number(results, "20 deployment cores", key) > 0.0;
    assert!(is_measured("seeds") && is_measured("load"), "{results:?}");
    assert!(number(results, "20 loss of the leader", "terms") >= 1.0, "{results:?}");
}

#[test]
fn fleet_is_compared_with_a_baseline() {
    use std::os::unix::fs::PermissionsExt;

    let directory = tempfile::tempdir().unwrap();
    let (baseline, calls) = (directory.path().join("baseline"), directory.path().join("calls"));
    let script =
        format!("#!/bin/sh\necho \"$1\" >>'{}'\nexec '{}' \"$@\"\n", calls.display(), program().display());
    std::fs::write(&baseline, script).unwrap();
    std::fs::set_permissions(&baseline, PermissionsExt::from_mode(0o755)).unwrap();
    let options = "fleet --members 20 --peers 3 --deaths 1 --for 500ms --baseline".split(' ');
    let results = &json_results(&options.chain(baseline.to_str()).collect::<Vec<_>>());
    let calls = std::fs::read_to_string(calls).unwrap();
    assert_eq!(["seed", "peer"].map(|role| calls.lines().filter(|it| *it == role).count()), [3, 3]);
    let [own, base] =
        ["20", "20-baseline"].map(|it| number(results, &format!("{it} health withdrawal"), "median_ms"));
    let ratio = number(results, "20 against baseline withdrawal", "ratio");
    assert!((ratio * base / own - 1.0).abs() < 1e-2, "{results:?}");
    assert!(number(results, "20 against baseline start_bytes", "ratio") > 0.0, "{results:?}");
}

#[test]
fn secure_fleet_with_leases_gets_its_third_back() {
    let options = "fleet --members 24 --peers 3 --deaths 1 --for 12s --secure --lease 3s --all-read-services";
    let results = &json_results(&options.split(' ').collect::<Vec<_>>());
    let third = |key| number(results, "24 return of a third", key);
    assert_eq!(["members", "rejoined", "lost_leases"].map(third), [6.0, 6.0, 0.0], "{results:?}");
}
