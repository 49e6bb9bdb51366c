//! The benchmarks that take long, or need another system. Run them one at a time, optimized.
//!
//! A benchmark fails if it sees a wrong result, such as the removal of a live member.

use std::io::Write;

use crate::{json_results, number, text_results};

#[test]
fn starved_crowd_removes_only_the_killed_peer() {
    let results = json_results(&["crowd", "--peers", "150", "--idle", "12", "--burst", "8"]);
    assert!(number(&results, "idle", "suspicions") <= 2.0, "more than ten suspicions a minute: {results:?}");
    let suspicions = number(&results, "starved", "suspicions");
    assert!(
        number(&results, "starved", "false_suspicions") < suspicions,
        "the killed peer was not suspected: {results:?}"
    );
}

#[test]
fn cluster_settles_after_mass_pause() {
    let text = text_results(&["crowd", "--peers", "40", "--idle", "2", "--burst", "12", "--stop"]);
    assert!(text.lines().last().is_some_and(|line| line.starts_with("settled ")), "{text}");
}

#[test]
fn three_hundred_peers_form_and_remove_only_the_stopped() {
    let text = text_results(&["form", "--peers", "300", "--newcomers", "5", "--stopped", "30"]);
    for phase in ["formed: 300 members", "5 newcomers", "30 stopped"] {
        assert!(text.lines().any(|line| line.starts_with(phase)), "no line starts with {phase:?}:\n{text}");
    }
}

#[test]
fn members_are_served_again_after_all_seeds_restart() {
    let results = json_results(&["return", "--members", "50"]);
    assert_eq!(number(&results, "served again", "count"), 100.0);
    assert_eq!(number(&results, "left", "members"), 59.0, "nine more join during the benchmark");
}

#[test]
fn six_hundred_sessions_receive_every_join() {
    let results = json_results(&["sessions", "--sessions", "600", "--for", "2s", "--joins", "3"]);
    let kib = number(&results, "memory", "kib_each");
    assert!(kib > 0.0 && kib <= 40.0, "{results:?}");
    assert_eq!(number(&results, "joins", "count"), 3.0);
}

/// The members of the larger fleet take turns for their pushes.
#[test]
fn fleets_lose_no_live_member_and_are_compared() {
    let results = json_results(&["fleet", "--members", "320,3200", "--deaths", "3", "--for", "3s"]);
    let ratio = number(&results, "3200 rest", "memory_mib") / number(&results, "320 rest", "memory_mib");
    assert!(
        (number(&results, "3200 compared rest_memory", "ratio") / ratio - 1.0).abs() < 1e-3,
        "{results:?}"
    );
    let per_session =
        number(&results, "3200 change cost", "bytes") / number(&results, "3200 death cost", "sockets");
    assert!(per_session < 200.0, "a change of health repeats the member's tags: {per_session} bytes");
}

/// `serf` and `etcd` must be on the `PATH`.
#[test]
fn serf_and_etcd_are_measured_in_the_same_run() {
    for (program, args) in [("serf", ["detect", "--peers", "3"]), ("etcd", ["failover", "--seeds", "3"])] {
        let results = json_results(&[&args[..], &["--rounds", "1", "--compare", "2"]].concat());
        // Both wait for a timeout of about a second. A shorter time means that the wrong event was measured.
        assert!(number(&results, program, "max_ms") > 500.0, "{results:?}");
        assert_eq!(number(&results, program, "count"), 2.0);
        assert!(number(&results, "compared", "times_as_long") > 0.0, "{results:?}");
    }
}

/// `etcd` must be on the `PATH`.
#[test]
fn every_election_case_is_measured_beside_etcd() {
    // With more rounds than candidates, a former leader leads again.
    let results = json_results(&["election", "--candidates", "3", "--rounds", "4", "--compare", "2"]);
    for (case, etcd_rounds) in [("kill", 2.0), ("resign", 4.0), ("lease", 2.0), ("stop", 2.0)] {
        let (etcd, compared) = (format!("{case} etcd"), format!("{case} compared"));
        assert_eq!((number(&results, case, "count"), number(&results, &etcd, "count")), (4.0, etcd_rounds));
        let ratio = number(&results, &etcd, "median_ms") / number(&results, case, "median_ms");
        assert!((number(&results, &compared, "times_as_long") / ratio - 1.0).abs() < 1e-3, "{results:?}");
        assert_eq!(number(&results, &compared, "etcd_lease_ms"), 2000.0);
    }
    // These wait for a lease or a timeout. A shorter time means that the wrong event or setting was measured.
    for (name, least_ms) in [("lease", 100.0), ("stop", 100.0), ("kill etcd", 500.0), ("stop etcd", 500.0)] {
        assert!(number(&results, name, "max_ms") > least_ms, "{results:?}");
    }
    let ratio = number(&results, "kill", "median_ms") / number(&results, "detect", "median_ms");
    assert!((number(&results, "kill in detects", "median") / ratio - 1.0).abs() < 1e-3, "{results:?}");
}

/// Debian's `zookeeper` and `python3-kazoo` must be installed.
#[test]
fn every_shard_group_case_is_measured_beside_kazoo() {
    // With more rounds than workers, a restarted worker is killed again.
    let results = json_results(&["shard-group", "--rounds", "10", "--compare", "2"]);
    for (ratio, key, time, base, rounds) in [
        ("kill in takeovers", "median", "kill", "takeover", 10.0),
        ("kill compared", "times_as_long", "kill kazoo", "kill", 2.0),
        ("withdraw in resignations", "median", "withdraw", "resignation", 10.0),
        ("join in resignations", "median", "join", "resignation", 10.0),
        ("large in smalls", "median", "death large", "death small", 10.0),
    ] {
        assert_eq!([time, base].map(|name| number(&results, name, "count")), [rounds, 10.0]);
        let expected = number(&results, time, "median_ms") / number(&results, base, "median_ms");
        assert!((number(&results, ratio, key) / expected - 1.0).abs() < 1e-3, "{results:?}");
        // The test harness does not capture this, so the log of a passing run has the ratios.
        writeln!(std::io::stderr(), "{time} / {base} = {expected:.2}").unwrap();
    }
    // kazoo waits for a session to expire. A shorter time means that the wrong event was measured.
    assert!(number(&results, "kill kazoo", "min_ms") > 2000.0, "{results:?}");
}

/// `consul` must be on the `PATH`.
#[test]
fn every_consul_case_is_measured_beside_consul() {
    let results = &json_results(&["consul", "--rounds", "4", "--compare", "2"]);
    for (case, consul_rounds) in [("kill", 2.0), ("register", 4.0)] {
        let (consul, compared) = (format!("{case} consul"), format!("{case} compared"));
        assert_eq!((number(results, case, "count"), number(results, &consul, "count")), (4.0, consul_rounds));
        let ratio = number(results, &consul, "median_ms") / number(results, case, "median_ms");
        assert!((number(results, &compared, "times_as_long") / ratio - 1.0).abs() < 1e-3, "{results:?}");
    }
    // Consul waits for a suspicion to time out. A shorter time means that the wrong event was measured.
    assert!(number(results, "kill consul", "min_ms") > 2000.0, "{results:?}");
    let woken = ["queries", "wakeups", "answered"].map(|key| number(results, "queries woken", key));
    assert_eq!(woken, [1000.0, 0.0, 0.0]);
}
