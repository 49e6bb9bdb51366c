//! Released reports of failing work, stopped elections and unreachable members.

use std::net::SocketAddr;

use serde_json::json;

use super::log::add_logs;
use crate::common::candidate::Candidate;
use crate::common::http::{self, get, http_address};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, Observed, TestCluster, wait_until};

const PEER: usize = 1;

/// Records the seed's reports until they include all `entries`. It records a metric without its labels.
fn observe_until(observed: &mut Observed, seed: SocketAddr, entries: [&str; 2]) {
    wait_until(&entries.join(" and "), || {
        for path in ["/v1/seeds", "/v1/shard-groups/jobs"] {
            observed.add_json(path, &http::json(seed, path));
        }
        for (series, value) in get(seed, "/metrics").2.lines().filter_map(|line| line.split_once(' ')) {
            observed.add(format!("{} {value}", series.split('{').next().unwrap()));
        }
        entries.iter().all(|entry| observed.contains(entry))
    });
}

fn form(options: &[&str]) -> TestCluster {
    let [seed_options, peer_options] =
        [&[][..], &["--messages=0"]].map(|own| [&["--http=0"], own, options, &LONG_TIMEOUTS].concat());
    let mut cluster = TestCluster::prepare(1, 1, &seed_options, &peer_options);
    cluster.start_all();
    cluster
}

fn add_failing_work(observed: &mut Observed) {
    let mut cluster = form(&[]);
    let [seed, peer] = [0, PEER].map(|node| http_address(&cluster, node));
    let start = |target| Candidate::start(peer, target);
    let has_logged = |event| cluster.whole_log(PEER).iter().any(|it| it.event == event);

    // A candidate fails when it is dropped.
    start("/v1/elections/cron/candidates?ttl=2s").expect("leading");
    let stopped = ["/v1/seeds .stopped_elections[] string", "coterie_election_leader_active 0"];
    observe_until(observed, seed, stopped);
    wait_until("a pause of the candidacies", || {
        start("/v1/shard-groups/mail/candidates?shards=1&ttl=2s").expect("leading");
        wait_until("the failure", || http::json(seed, "/v1/shard-groups/mail")["candidates"] == json!([]));
        has_logged("CANDIDACY_FAILING")
    });

    // The worker keeps releasing its shard, so a pause follows each pause. An array is the form for many shards.
    let worker = start("/v1/shard-groups/jobs/candidates?shards=1&ttl=60s");
    let withdrawal = format!("DELETE /v1/candidates/{} HTTP/1.1", worker.id());
    let releases = std::thread::spawn(move || {
        let grants = std::iter::from_fn(|| worker.next_line()).take_while(|it| it.json["event"] == "leading");
        grants.map(|line| worker.release(&json!([line.json]))).collect::<Vec<_>>()
    });
    let failing =
        ["/v1/shard-groups/jobs .failing_shards[] number", "coterie_shard_group_candidates_failing 1"];
    observe_until(observed, seed, failing);
    assert_eq!(http::http_request(peer, &withdrawal, "").0, 204);
    assert_eq!(releases.join().unwrap()[0], 204);

    cluster.wait_for_all("SHARD_FAILING", &[PEER]);
    add_logs(observed, cluster);
}

fn add_unreachable_member(observed: &mut Observed) {
    // With this lease, a killed peer stays a member for the rest of the test.
    let mut cluster = form(&["--lease=60s"]);
    cluster.wait_for_all("ACTIVE", &[PEER]);
    cluster.kill(PEER);
    let seed = http_address(&cluster, 0);
    observe_until(observed, seed, ["/v1/seeds .unreachable[] string", "coterie_members_unreachable 1"]);
    add_logs(observed, cluster);
}

#[test]
fn released_reports_of_failures_are_produced() {
    let mut observed = Observed::default();
    add_failing_work(&mut observed);
    add_unreachable_member(&mut observed);
    observed.assert_covers("failures.txt", "");
}
