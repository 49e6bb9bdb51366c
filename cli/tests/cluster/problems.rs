//! The list of problems, and the seeds' own outages in the history.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use coterie_common::base::clock::sleep_thread;
use coterie_common::{Role, Token};
use serde_json::{Value, json};

use super::tokens::{coterie, token_file};
use crate::common::http::{get, http_address, json};
use crate::common::{ClusterLogs, TestCluster, became_true, status, wait_until};

pub(super) fn list(cluster: &TestCluster, node: usize) -> Vec<Value> {
    json(http_address(cluster, node), "/v1/problems")["problems"].as_array().unwrap().clone()
}

/// Waits until `node` lists a problem of `kind` whose detail has `text`.
pub(super) fn wait_for(cluster: &TestCluster, node: usize, kind: &str, text: &str) -> Value {
    let mut found = None;
    let is_listed = became_true(|| {
        found = list(cluster, node)
            .into_iter()
            .find(|it| it["kind"] == kind && it["detail"].as_str().unwrap().contains(text));
        found.is_some()
    });
    assert!(is_listed, "no {kind} with {text:?}: {:#?}", list(cluster, node));
    found.unwrap()
}

pub(super) fn wait_until_clear(cluster: &TestCluster, node: usize) {
    assert!(
        became_true(|| list(cluster, node).iter().all(|it| it["severity"] == "note")),
        "{:#?}",
        list(cluster, node)
    );
}

pub(super) fn start_and_wait(cluster: &mut TestCluster, seeds: &[usize]) {
    let mark = cluster.mark();
    seeds.iter().for_each(|seed| cluster.start(*seed));
    cluster.wait_for("the start", mark, seeds, |_, it| it.event == "LISTENING");
    wait_until("the seeds", || seeds.iter().all(|seed| get(http_address(cluster, *seed), "/ready").0 == 200));
}

pub(super) fn history(cluster: &TestCluster, query: &str) -> Vec<Value> {
    json(http_address(cluster, 0), &format!("/v1/history?{query}"))["events"].as_array().unwrap().clone()
}

pub(super) fn form(seeds: usize, peers: usize, seed_options: &str, peer_options: &[&str]) -> TestCluster {
    let shared = ["--http", "0", "--failure-timeout", "4s"];
    let seed_options: Vec<_> = shared.into_iter().chain(seed_options.split_whitespace()).collect();
    let mut cluster = TestCluster::prepare(seeds, peers, &seed_options, &[&shared, peer_options].concat());
    cluster.start_all();
    cluster
}

#[test]
fn bad_service_file_is_listed_before_and_after_it_stops_its_peers() {
    let directory = tempfile::tempdir().unwrap();
    let write = |key: &str| {
        fs::write(
            directory.path().join("web.json"),
            json!({"service": {"name": "web", key: 80}}).to_string(),
        )
        .unwrap();
    };
    write("port");
    let mut cluster = form(3, 3, "", &["--services-dir", directory.path().to_str().unwrap()]);
    wait_until_clear(&cluster, 0);
    write("secret");
    let warning = "3 members warn: an edit of --services-dir is not applied, so a restart may fail";
    for node in 0..=3 {
        let problem = wait_for(&cluster, node, "member_warning", warning);
        assert!(!problem.to_string().contains("secret") && problem["since"].is_string(), "{problem}");
        assert_eq!(problem["names"].as_array().unwrap().len(), 3);
    }
    for command in ["doctor", "top", "status"] {
        let (code, text) = coterie(&cluster, &[command]);
        assert!(text.contains(warning) && (code == Some(0)) != text.contains("FAIL"), "{text}");
    }
    let series = r#"coterie_problems{kind="member_warning",severity="warning"} 1"#;
    assert!(get(http_address(&cluster, 1), "/metrics").2.contains(series));

    assert_eq!([3, 4].map(|peer| cluster.stop(peer)), [Some(0); 2]);
    wait_for(&cluster, 0, "former_warning", "2 members are gone");
    assert_eq!(wait_for(&cluster, 0, "instances_lost", "lost 2 of 3")["names"], json!(["web"]));
    assert!(!coterie(&cluster, &["doctor"]).1.contains("ok    service web"));
    cluster.stop(0);
    start_and_wait(&mut cluster, &[0]);
    wait_for(&cluster, 0, "instances_lost", "lost 2 of 3");
    write("port");
    cluster.start(3);
    wait_until_clear(&cluster, 0);
}

#[test]
fn warning_of_a_hook_omits_its_command() {
    let cluster = form(1, 1, "", &["--on-event", "false secret"]);
    coterie(&cluster, &["tag", &cluster.address(1).to_string(), "a=b"]);
    assert!(!wait_for(&cluster, 0, "member_warning", "--on-event is failing").to_string().contains("secret"));
    assert_eq!(wait_for(&cluster, 0, "single_seed", "")["severity"], "note");
}

#[test]
fn doctor_prints_a_dead_seed_once() {
    let mut cluster = form(3, 1, "", &[]);
    wait_until_clear(&cluster, 0);
    let dead = cluster.address(2).to_string();
    cluster.kill(2);
    for seed in [0, 1] {
        let warning = format!("seed {dead} is not connected");
        wait_until("the warning", || status(cluster.socket(seed)).contains(&warning));
        wait_for(&cluster, seed, "seed_unavailable", &dead);
    }
    let (code, text) = coterie(&cluster, &["doctor"]);
    let is_finding = |line: &&str| line.starts_with("FAIL  ") || line.starts_with("WARN  ");
    // The check of the port depends on this host.
    let is_about_it = |line: &&str| line.contains(&dead) && !line.contains("ephemeral range");
    let findings: Vec<_> = text.lines().filter(is_finding).filter(is_about_it).collect();
    assert!(findings.len() == 1 && findings[0].starts_with("FAIL") && code == Some(1), "{text}");
    assert!(
        text.contains(&format!("Also reported by {}, {}.", cluster.address(0), cluster.address(1))),
        "{text}"
    );
}

#[test]
fn seeds_with_different_leases_are_reported_and_block_no_work() {
    let mut cluster = form(3, 1, "--lease=2s", &["--campaign", "cron"]);
    wait_until_clear(&cluster, 0);
    cluster.stop(2);
    wait_for(&cluster, 0, "seed_unavailable", &cluster.address(2).to_string());
    wait_for(&cluster, 0, "no_fault_tolerance", "a quorum needs 2 of 3");
    *cluster.cluster.layout.seed_args.last_mut().unwrap() = "--lease=3s".to_owned();
    start_and_wait(&mut cluster, &[2]);
    for seed in cluster.seeds() {
        // The comma shows that the reports of both equal seeds have arrived.
        let problem = wait_for(&cluster, seed, "settings_differ", ", ");
        assert_eq!(problem["summary"], "the seeds differ in --lease");
        assert_eq!(problem["names"], json!([cluster.address(2).to_string()]));
    }
    // A new holder needs the grant of the seed that differs.
    cluster.stop(1);
    cluster.cluster.layout.peer_args = ["--campaign", "other"].map(str::to_owned).into();
    let peer = cluster.add_peer();
    cluster.wait_for_all("LEADING", &[peer]);
}

#[test]
fn process_that_keeps_failing_to_join_is_listed_until_it_joins() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &["--http", "0"]);
    let (peer, token) = (cluster.cluster.add(Role::Peer).unwrap(), fs::read(token_file(&cluster)).unwrap());
    fs::remove_file(token_file(&cluster)).unwrap();
    wait_until("the problem", || {
        cluster.start(peer);
        list(&cluster, 0).iter().any(|it| it["kind"] == "joins_failing")
    });
    assert_eq!(
        wait_for(&cluster, 0, "joins_failing", "requires a token")["names"],
        json!([cluster.address(peer).to_string()])
    );
    wait_until("the exit", || !cluster.cluster.is_alive(peer));
    let foreign = fs::read_to_string(token_file(&TestCluster::form_secure(1, 0))).unwrap();
    fs::write(token_file(&cluster), &foreign).unwrap();
    cluster.start(peer);
    let id = foreign.trim().parse::<Token>().unwrap().id();
    wait_for(&cluster, 0, "joins_failing", &format!("presents the token {id}"));
    wait_until("the exit", || !cluster.cluster.is_alive(peer));
    fs::write(token_file(&cluster), token).unwrap();
    cluster.start(peer);
    wait_until_clear(&cluster, 0);
}

#[test]
fn lost_zone_is_named_until_its_members_are_replaced() {
    let mut cluster = form(1, 3, "", &["--tag=role=web", "--tag=zone=b"]);
    cluster.cluster.layout.peer_args.pop();
    cluster.add_peer();
    (1..=3).for_each(|peer| cluster.kill(peer));
    // Joins between the deaths would be a rolling update.
    wait_for(&cluster, 0, "members_lost", "3 members with zone=b have");
    for _ in 0..3 {
        let passing = cluster.add_peer();
        cluster.stop(passing - 1);
    }
    wait_for(&cluster, 0, "members_lost", "3 members with zone=b have");
    (0..3).for_each(|_| _ = cluster.add_peer());
    wait_until_clear(&cluster, 0);
}

#[test]
fn lost_zone_of_two_members_is_named() {
    let mut cluster = form(1, 2, "", &["--tag=zone=b"]);
    cluster.cluster.layout.peer_args.pop();
    cluster.add_peer();
    (1..=2).for_each(|peer| cluster.kill(peer));
    wait_for(&cluster, 0, "members_lost", "2 members with zone=b have");
}

#[test]
fn restarted_seed_hides_no_outage() {
    let mut cluster = form(3, 1, "", &["--service=db:80"]);
    wait_until("the service", || coterie(&cluster, &["services"]).1.contains("db"));
    cluster.kill(3);
    (0..3).for_each(|seed| drop(wait_for(&cluster, seed, "service_unavailable", "db")));
    cluster.stop(0);
    start_and_wait(&mut cluster, &[0]);
    wait_until("the outage", || coterie(&cluster, &["doctor"]).1.contains("OUTAGE: service db"));
}

#[test]
fn history_names_the_lost_quorum_as_the_cause_of_stopped_work() {
    let mut cluster = form(3, 1, "--lease=5s", &["--campaign=cron", "--shard-group=jobs:2"]);
    let of_kind = |cluster: &TestCluster, kind: &str| {
        Vec::from_iter(history(cluster, "").into_iter().filter(|it| it["kind"] == kind))
    };
    cluster.wait_for_all("LEADING", &[3]);
    wait_until("the shards", || !of_kind(&cluster, "shards_granted").is_empty());
    assert_eq!(of_kind(&cluster, "seeds_restarted"), [Value::Null; 0]);
    for (seeds, kind) in [(&[1, 2][..], "quorum_lost"), (&[0, 1, 2], "seeds_restarted")] {
        let mark = cluster.mark();
        seeds.iter().for_each(|seed| cluster.kill(*seed));
        wait_for(&cluster, 3, if seeds.len() == 2 { "no_quorum" } else { "no_seed" }, "");
        cluster.wait_for("the end of the lease", mark, &[3], |_, it| it.event == "LEADERSHIP_ENDED");
        start_and_wait(&mut cluster, seeds);
        cluster.wait_for("the next leadership", mark, &[3], |_, it| it.event == "LEADING");
        wait_until(kind, || !of_kind(&cluster, kind).is_empty());
        let outage = of_kind(&cluster, kind).pop().unwrap();
        assert!(outage["duration_ms"].as_u64() > Some(2_000), "{outage}");
        for subject in ["election=cron", "shard_group=jobs"] {
            let is_named = became_true(|| {
                history(&cluster, subject).iter().any(|it| it["cause"]["from"] == outage["from"])
            });
            assert!(is_named, "{:#?}", history(&cluster, subject));
        }
        wait_for(&cluster, 0, "past_outage", "");
    }
    assert!(!of_kind(&cluster, "seed_leader_changed").is_empty());
}

/// The file `last-ready` can be a second older than the last entry. Here it is decades older.
#[test]
fn outage_starts_after_the_last_event_before_it() {
    let mut cluster = form(1, 1, "", &[]);
    let last = history(&cluster, "").iter().map(|it| it["at"].as_str().unwrap().to_owned()).max().unwrap();
    cluster.kill(0);
    let mark = cluster.cluster.nodes[0].record.data.clone().unwrap().join("last-ready");
    fs::File::create(mark).unwrap().set_modified(UNIX_EPOCH).unwrap();
    start_and_wait(&mut cluster, &[0]);
    let outage = || history(&cluster, "").into_iter().find(|it| it["kind"] == "seeds_restarted");
    wait_until("the outage", || outage().is_some());
    assert!(outage().unwrap()["from"].as_str().unwrap() > last.as_str(), "{:#?}", history(&cluster, ""));
}

#[test]
fn outage_names_the_seeds_that_stalled() {
    let mut cluster = form(3, 1, "", &[]);
    wait_until_clear(&cluster, 0);
    (1..=2).for_each(|seed| cluster.pause(seed));
    wait_for(&cluster, 0, "no_quorum", "");
    // A shorter gap counts as an ordinary election.
    sleep_thread(Duration::from_secs(2));
    (1..=2).for_each(|seed| cluster.resume(seed));
    let is_named = became_true(|| {
        let stalled = |it: &Value| {
            let text = it["text"].as_str().unwrap();
            text.contains("had stalled")
                && [1, 2].iter().any(|seed| text.contains(&cluster.address(*seed).to_string()))
        };
        get(http_address(&cluster, 0), "/ready").0 == 200 && history(&cluster, "").iter().any(stalled)
    });
    assert!(is_named, "{:#?}", history(&cluster, ""));
}

#[test]
fn seeds_list_the_candidates_that_wait() {
    let mut cluster = form(1, 1, "", &["--campaign=cron"]);
    cluster.wait_for_all("LEADING", &[1]);
    let second = cluster.add_peer();
    let address = cluster.address(second).to_string();
    let expected = json!({"cron": {"count": 1, "waiting": [address], "candidates": [{"address": address}]}});
    wait_until("the queue", || json(http_address(&cluster, 0), "/v1/seeds")["candidates"] == expected);
}

/// Each silent seed delays the next query, so the ready seed is asked long after the first answer.
#[tokio::test]
async fn ready_seed_is_preferred_behind_many_silent_ones() {
    let ready = form(1, 0, "", &[]);
    let mut unready = form(2, 0, "", &[]);
    unready.kill(1);
    wait_for(&unready, 0, "no_quorum", "");
    let silent = [(); 8].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let mut seeds = vec![unready.address(0).to_string()];
    seeds.extend(silent.iter().map(|it| it.local_addr().unwrap().to_string()));
    seeds.push(ready.address(0).to_string());
    let list = coterie_common::net::problems::fetch_problems(&Default::default(), seeds).await;
    assert_eq!(list.seed, Some(ready.address(0).to_string()), "{list:?}");
}
