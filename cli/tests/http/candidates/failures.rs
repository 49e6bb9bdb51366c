//! HTTP workers that crash, fail on their shards, or end on purpose.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::history::Claims;
use coterie_common::net::Authenticator;
use coterie_common::net::observer::Observer;
use coterie_common::state::shard_group::GroupSummary;
use coterie_common::wire::message::Failures;
use serde_json::Value;

use super::{ELECTION, form, group, lead, shards_of, wait_for_metric, write};
use crate::common::candidate::{Candidate, Line};
use crate::common::http::json;
use crate::common::{ClusterLogs, TestCluster, wait_until};

/// The number of quick ends after which a peer pauses a shard or an election.
const ENDS_BEFORE_PAUSE: usize = 5;

/// Returns the shard groups and the failures that the first seed knows.
pub(crate) fn observe(cluster: &TestCluster) -> (Vec<GroupSummary>, Failures) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut seed =
            Observer::open(&Authenticator::default(), &cluster.address(0).to_string()).await.unwrap();
        seed.status().await.unwrap();
        (seed.shard_groups().await.unwrap(), seed.failures().clone())
    })
}

fn wait_for_outages(cluster: &TestCluster) {
    wait_until("both outages", || {
        let (groups, failures) = observe(cluster);
        failures.stopped_elections == ["jobs"]
            && groups.iter().any(|it| it.candidates.is_empty() && it.unowned == 1)
    });
}

/// Releases `line` and each later grant of its shard, until the peer pauses the shard. Returns the last grant.
fn fail(worker: &Candidate, mut line: Line) -> Line {
    for _ in 1..ENDS_BEFORE_PAUSE {
        assert_eq!(worker.release(&line.json), 204);
        let next = worker.expect("leading");
        assert_eq!(next.json["shard"], line.json["shard"]);
        line = next;
    }
    assert_eq!(worker.release(&line.json), 204);
    line
}

/// Releases `line` with the report of a failure.
fn report_failure(worker: &Candidate, line: &Line) {
    let mut body = line.json.clone();
    body["failed"] = true.into();
    assert_eq!(worker.release(&body), 204);
}

/// Works on `line` for longer than a quick end may take, and then reports a failure.
fn fail_slowly(worker: &Candidate, line: &Line) {
    coterie_common::base::clock::sleep_thread(Duration::from_millis(5_200));
    report_failure(worker, line);
}

/// Returns the claim of each entry in the history of `subject` that has this kind of cause.
fn claims(peer: std::net::SocketAddr, subject: &str, cause: &str) -> Vec<Option<String>> {
    let history = json(peer, &format!("/v1/history?{subject}"));
    let mut events: Vec<&Value> = history["events"].as_array().unwrap().iter().collect();
    events.retain(|it| it["cause"]["kind"] == cause);
    events.dedup_by_key(|it| it["epoch"].clone());
    events.iter().map(|it| it["claim"].as_str().map(str::to_owned)).collect()
}

/// Starts two workers in a group of two shards, and returns each with its shard.
fn two_workers(peers: [std::net::SocketAddr; 2]) -> [(Candidate, Line); 2] {
    let first = Candidate::start(peers[0], &group(2));
    let both = [(); 2].map(|()| first.expect("leading"));
    let second = Candidate::start(peers[1], &group(2));
    let moved = first.expect("release");
    assert_eq!(first.release(&moved.json), 204);
    let kept = both.into_iter().find(|line| line.json["shard"] != moved.json["shard"]).unwrap();
    let granted = second.expect("leading");
    [(first, kept), (second, granted)]
}

fn count_events(cluster: &TestCluster, node: usize, name: &str) -> usize {
    cluster.whole_log(node).iter().filter(|it| it.event == name).count()
}

#[test]
fn crashed_or_hung_http_worker_is_an_outage_and_a_withdrawn_one_is_not() {
    let (cluster, [peer]) = form(&[], &[]);
    let start = |ttl| [ELECTION, &group(1)].map(|target| lead(peer, &target.replace("60s", ttl)).0);
    drop(start("60s"));
    wait_for_outages(&cluster);

    // The next candidates end both outages, and their withdrawals start none.
    start("60s").iter().for_each(|worker| assert_eq!(worker.withdraw(), 204));
    wait_until("a vacancy", || json(peer, "/v1/elections/jobs")["leader"].is_null());
    wait_until("no group and no failure", || observe(&cluster) == Default::default());

    let workers = start("2s");
    workers.iter().for_each(|worker| _ = worker.hang());
    wait_for_outages(&cluster);
}

#[test]
fn stop_of_the_peer_is_no_outage_for_its_http_workers() {
    // The workers never release. The peer stops their renewals, and leaves when the last one has ended.
    let (mut cluster, [peer]) = form(&["--lease", "3s"], &["--stop-timeout", "3s"]);
    let _workers = [ELECTION, &group(1)].map(|target| lead(peer, target));
    assert_eq!(cluster.stop(1), Some(0));
    cluster.wait_for_all("ELECTION_VACANT", &[0]);
    wait_until("no group and no failure", || observe(&cluster) == Default::default());
}

#[test]
fn shard_of_a_failing_worker_reaches_a_healthy_one_and_returns() {
    let (mut cluster, peers) = form(&[], &[]);
    let [(failing, line), (healthy, _)] = two_workers(peers);
    let last = fail(&failing, line);
    let lent = healthy.expect("leading");
    assert!(lent.json["shard"] == last.json["shard"] && lent.token() > last.token());
    let shard = last.json["shard"].to_string();
    cluster.wait_for("the event", 0, &[1], |_, it| {
        it.event == "SHARD_FAILING" && [it.get("group"), it.get("shard")] == ["jobs", &shard]
    });

    assert_eq!(healthy.release(&healthy.expect("release").json), 204);
    assert_eq!(failing.expect("leading").json["shard"], last.json["shard"]);
    assert_eq!(observe(&cluster).1, Failures::default());
}

#[test]
fn history_distinguishes_a_reported_failure_from_a_plain_release() {
    let (_cluster, [peer]) = form(&[], &[]);
    for target in [ELECTION, &group(1)] {
        let (worker, line) = lead(peer, target);
        report_failure(&worker, &line);
        assert_eq!(worker.release(&worker.expect("leading").json), 204);
        worker.expect("leading");
        assert_eq!(worker.withdraw(), 204);
    }
    let failed = Some(Claims::WORK_FAILED.to_owned());
    assert_eq!(claims(peer, "shard_group=jobs", "released"), [failed.clone(), None]);
    assert_eq!(claims(peer, "election=jobs", "failed"), [failed]);
}

#[test]
fn slow_failures_move_the_shard_to_a_healthy_worker() {
    let (_cluster, peers) = form(&[], &[]);
    let [(failing, line), (healthy, _)] = two_workers(peers);
    fail_slowly(&failing, &line);
    (1..ENDS_BEFORE_PAUSE).for_each(|_| fail_slowly(&failing, &failing.expect("leading")));
    assert_eq!(healthy.expect("leading").json["shard"], line.json["shard"]);
}

/// After a pause that has run its course, the sixth failure would start the next one.
#[test]
fn slow_pause_of_a_sole_worker_ends_and_restarts_the_count() {
    let (mut cluster, [peer]) = form(&[], &[]);
    let (worker, mut line) = lead(peer, &group(1));
    for _ in 0..=ENDS_BEFORE_PAUSE {
        fail_slowly(&worker, &line);
        line = worker.expect("leading");
    }
    assert_eq!(worker.withdraw(), 204);
    cluster.wait_for_all("HTTP_CANDIDATE_ENDED", &[1]);
    assert_eq!(count_events(&cluster, 1, "SHARD_FAILING"), 1);
}

#[test]
fn sole_failing_worker_retries_after_a_growing_pause() {
    let (_cluster, [peer]) = form(&[], &[]);
    let (worker, line) = lead(peer, &group(1));
    let mut last = fail(&worker, line);
    for seconds in [1, 2] {
        let next = worker.expect("leading");
        assert!((next.at - last.at).as_secs() >= seconds);
        assert_eq!(worker.release(&next.json), 204);
        last = next;
    }
}

#[test]
fn shard_that_fails_everywhere_is_named_and_moves_no_other() {
    let (cluster, peers) = form(&[], &[]);
    let [(first, line), (second, healthy)] = two_workers(peers);
    let poison = line.json["shard"].clone();
    std::thread::scope(|scope| {
        let is_named = || {
            let failures = observe(&cluster).1;
            failures
                .of_group("jobs")
                .is_some_and(|it| it.candidates.len() == 2 && it.unowned == [poison.as_u64().unwrap() as u32])
        };
        assert_eq!(first.release(&line.json), 204);
        let ids = [first, second].map(|worker| {
            let (id, poison) = (worker.id().to_owned(), &poison);
            scope.spawn(move || {
                while let Some(line) = worker.next_line().filter(|line| line.json["event"] != "lost") {
                    assert_eq!(line.json["shard"], *poison);
                    worker.release(&line.json);
                }
            });
            id
        });
        wait_until("the name of the shard", is_named);
        let owners = json(peers[1], "/v1/shard-groups/jobs/owners");
        assert!(owners.to_string().contains(&format!("\"token\":{}", healthy.token())), "{owners}");
        for (peer, id) in peers.into_iter().zip(ids) {
            assert_eq!(write(peer, &format!("DELETE /v1/candidates/{id}")), 204);
        }
    });
}

#[test]
fn few_releases_and_many_resignations_on_purpose_cause_no_pause() {
    let (cluster, [peer]) = form(&[], &[]);
    for (target, releases) in [(ELECTION, 3 * ENDS_BEFORE_PAUSE), (&group(1), ENDS_BEFORE_PAUSE - 1)] {
        let (worker, mut line) = lead(peer, target);
        for _ in 0..releases {
            assert_eq!(worker.release(&line.json), 204);
            line = worker.expect("leading");
        }
        assert_eq!(worker.withdraw(), 204);
    }
    wait_until("no group and no failure", || observe(&cluster) == Default::default());
    assert_eq!(["SHARD_FAILING", "LEADER_FAILING"].map(|name| count_events(&cluster, 1, name)), [0, 0]);
}

#[test]
fn http_leader_in_a_crash_loop_is_paced() {
    let (mut cluster, [peer]) = form(&[], &[]);
    let times: Vec<_> = (0..=ENDS_BEFORE_PAUSE)
        .map(|_| {
            let elected = lead(peer, ELECTION).1.at;
            wait_until("the outage", || observe(&cluster).1.stopped_elections == ["jobs"]);
            elected
        })
        .collect();
    assert!((times[ENDS_BEFORE_PAUSE] - times[ENDS_BEFORE_PAUSE - 1]).as_millis() >= 250);
    cluster
        .wait_for("the event", 0, &[1], |_, it| it.event == "LEADER_FAILING" && it.get("election") == "jobs");
}

#[test]
fn http_worker_in_a_crash_loop_is_paced() {
    let (mut cluster, [peer]) = form(&[], &[]);
    let times: Vec<_> = (0..=ENDS_BEFORE_PAUSE)
        .map(|_| {
            let granted = lead(peer, &group(1)).1.at;
            wait_until("the outage", || observe(&cluster).0.iter().all(|it| it.candidates.is_empty()));
            granted
        })
        .collect();
    assert!((times[ENDS_BEFORE_PAUSE] - times[ENDS_BEFORE_PAUSE - 1]).as_millis() >= 250);
    cluster
        .wait_for("the event", 0, &[1], |_, it| it.event == "CANDIDACY_FAILING" && it.get("group") == "jobs");
}

/// The peer keeps what a vanished client holds until its renewal has run out. That time is neither work nor a gap.
#[test]
fn crash_loop_of_http_workers_with_leases_causes_a_pause() {
    let (mut cluster, [peer]) = form(&["--lease", "10s"], &[]);
    std::thread::scope(|scope| {
        for target in [ELECTION, &group(1)].map(|target| target.replace("60s", "6s")) {
            scope.spawn(move || {
                for _ in 0..ENDS_BEFORE_PAUSE {
                    assert!(lead(peer, &target).0.renew().is_some());
                }
            });
        }
    });
    ["LEADER_FAILING", "CANDIDACY_FAILING"].into_iter().for_each(|event| cluster.wait_for_all(event, &[1]));
}

#[test]
fn accepted_worker_outlasts_a_group_with_another_count() {
    let (cluster, [peer, other]) = form(&[], &[]);
    let (worker, line) = lead(peer, &group(1));
    assert_eq!(write(peer, "PUT /v1/drain"), 204);
    worker.expect("release");
    assert_eq!(worker.release(&line.json), 204);
    wait_until("the end of the group", || observe(&cluster).0.is_empty());
    let (stray, _) = lead(other, &group(2));
    assert_eq!(write(peer, "DELETE /v1/drain"), 204);
    wait_for_metric(peer, "health_warnings 1");
    assert_eq!(stray.withdraw(), 204);
    assert_eq!(shards_of(&[worker.expect("leading")]), BTreeSet::from([0]));
}
