//! The history of events, as `coterie explain` and `/v1/history` show it.

use std::fs;
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::key_file::read_key;
use coterie_common::net::token_file::write_token;
use coterie_common::{Restriction, Rights, Scope, Token};
use serde_json::{Value, json};

use super::secure::key_of;
use super::tokens::{coterie, expect, token_file};
use crate::common::http::{get, http_address, http_request, json};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, became_true};
use crate::services::backend::Backend;

fn run(cluster: &TestCluster, line: &str) -> (Option<i32>, String) {
    coterie(cluster, &line.split(' ').collect::<Vec<_>>())
}

/// Waits until a command succeeds and prints a line with all of `parts`. Returns that line.
#[track_caller]
fn wait_for_line(cluster: &TestCluster, command: &str, parts: &[&str]) -> String {
    let (mut printed, mut found) = (String::new(), None);
    became_true(|| {
        let (code, text) = run(cluster, command);
        let line = text.lines().find(|line| code == Some(0) && parts.iter().all(|part| line.contains(part)));
        (found, printed) = (line.map(str::to_owned), text.clone());
        found.is_some()
    });
    found.unwrap_or_else(|| panic!("{command}: no line with {parts:?} in\n{printed}"))
}

fn start_peer(cluster: &mut TestCluster, options: &[&str]) -> (usize, String) {
    let options = [&["--messages=0", "--http=0"], &LONG_TIMEOUTS[..], options].concat();
    cluster.cluster.layout.peer_args = options.into_iter().map(str::to_owned).collect();
    let peer = cluster.add_peer();
    (peer, cluster.address(peer).to_string())
}

#[test]
fn every_seed_answers_the_six_questions_after_a_restart() {
    let mut cluster = TestCluster::form_secure_with(4, 0, &[&["--http=0"], &LONG_TIMEOUTS[..]].concat());
    let key = read_key(&key_of(&cluster, 0)).unwrap().secret;
    let token = Token::signed(&key, 1, wall().after(Duration::from_secs(86_400)), Token::REUSABLE);
    let (all, allowed_tags) = (vec!["*".into()], vec![("name".into(), "*".into())]);
    let scope = Scope {
        services: all.clone(),
        elections: all.clone(),
        shard_groups: all,
        allowed_tags,
        ..Scope::default()
    };
    let named = Restriction { name: Some("shop".to_owned()), rights: Rights::Scoped(scope.into()) };
    write_token(&token_file(&cluster), &token.restricted(&key, named)).unwrap();
    let work = ["--campaign=cron", "--shard-group=jobs:8"];
    let (victim, dead) = start_peer(&mut cluster, &[&work[..], &["--tag=name=first"]].concat());
    cluster.wait_for_all("LEADING", &[victim]);
    wait_for_line(&cluster, "explain --shard-group jobs --shard 7", &["went to", &dead]);
    let backend = Backend::start(cluster.ip, 503);
    let service = format!("--service=web:{}", backend.address.port());
    let check = format!("--health-check=web=http://{}/up", backend.address);
    let (_, survivor) = start_peer(&mut cluster, &[&work[..], &[&service, &check]].concat());
    wait_for_line(&cluster, "services", &["healthy=false", "reason=\"http check: status 503\""]);
    cluster.kill(victim);
    wait_for_line(&cluster, "elections", &["cron", &survivor]);
    expect(&cluster, &["drain", &survivor], 0, "");
    // The request reaches the leader through another seed.
    let leader = cluster.leader();
    let mut followers = cluster.seeds().into_iter().filter(|seed| *seed != leader);
    let [contacted, removed] = [(); 2].map(|()| followers.next().unwrap());
    let [at, gone] = [contacted, removed].map(|seed| cluster.address(seed).to_string());
    expect(&cluster, &["seed-remove", &gone, "--seed", &at], 0, "");
    let operator = read_key(&key_of(&cluster, contacted)).unwrap().secret.public().to_string();

    let seeds: Vec<usize> = cluster.seeds().into_iter().filter(|seed| *seed != removed).collect();
    seeds.iter().for_each(|seed| cluster.kill(*seed));
    let mark = cluster.mark();
    seeds.iter().for_each(|seed| cluster.start(*seed));
    cluster.wait_for("the seeds to listen", mark, &seeds, |_, event| event.event == "LISTENING");
    let mut answers = Vec::new();
    for seed in seeds {
        let explain = |subject: &str, parts: &[&str]| {
            wait_for_line(&cluster, &format!("explain {subject} --seed {}", cluster.address(seed)), parts)
        };
        let death = explain("--member first", &[&format!(": member {dead}#"), "died", "voted to remove it"]);
        let evidence = death.rsplit_once("evidence: coterie ").unwrap().1;
        wait_for_line(&cluster, evidence, &[&format!("death of {dead}")]);
        let cause = format!("cause: member {dead}#");
        let lines = [
            explain("--election cron --since 1h", &[&format!("the leader {survivor}#"), &cause, evidence]),
            explain(
                "--shard-group jobs --shard 7",
                &[&format!("shard 7 of jobs went to member {dead}#"), "token shop"],
            ),
            explain("--shard-group jobs", &[&format!("went to member {survivor}#"), &cause, evidence]),
            explain("--service web", &["unhealthy (\"http check: status 503\")"]),
            explain("--cluster", &["started its drain", "the member claims: \"requested by", "with the key"]),
            explain("--cluster", &[&format!("seed {gone} was removed"), &operator, &format!("at seed {at}")]),
        ];
        let printed = run(&cluster, "explain --election cron --format json").1;
        let served = json(http_address(&cluster, seed), "/v1/history?election=cron");
        assert_eq!(
            served["events"],
            serde_json::from_str::<Value>(printed.lines().next().unwrap()).unwrap()["events"]
        );
        assert_eq!(
            get(http_address(&cluster, seed), served["events"][1]["cause"]["evidence"].as_str().unwrap()).0,
            200
        );
        answers.push(lines);
    }
    assert!(answers.iter().all(|it| *it == answers[0]), "{answers:#?}");
}

#[test]
fn members_claim_why_their_work_and_instances_have_ended() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 0, &[]);
    let (peer, _) = start_peer(&mut cluster, &[]);
    let http = http_address(&cluster, peer);
    assert_eq!(coterie(&cluster, &["lead", "cron", "--", "sh", "-c", "exit 3"]).0, Some(3));
    wait_for_line(
        &cluster,
        "explain --election cron",
        &["no leader", "after a failure", "has exited with status 3"],
    );

    let write = |request: &str, body: &str| {
        let (status, _, answer) = http_request(http, &format!("{request} HTTP/1.1"), body);
        assert!((200..300).contains(&status), "{request}: {answer}");
    };
    write(
        "PUT /v1/registrations/w1",
        r#"{"service": "web", "port": 80, "checks": [{"ttl": "1h", "name": "ready"}]}"#,
    );
    write("PUT /v1/registrations/w1/health", r#"{"health": "degraded", "output": "secret"}"#);
    wait_for_line(&cluster, "explain --service web", &["w1", "is degraded (\"ready: reported degraded\")"]);
    assert!(became_true(
        || json(http, "/v1/services/web")["instances"][0]["reason"] == "ready: reported degraded"
    ));
    write("PUT /v1/registrations/w1/drain?reason=secret", "");
    write("DELETE /v1/registrations/w1", "");
    wait_for_line(&cluster, "explain --service web", &["is draining", "requested over HTTP by 127."]);
    wait_for_line(&cluster, "explain --service web", &["was removed", "a client has deregistered it"]);
    assert!(!get(http, "/v1/history").2.contains("secret"));
    assert_eq!(json(http, "/v1/history?until=1h")["events"], json!([]));
    assert_eq!(json(http, "/v1/history?limit=1")["has_more"], true);
    for query in [
        "servce=web",
        "service=a&election=b",
        "shard=1",
        "since=x",
        "since=1h&until=2h",
        "limit=0",
        "member=x",
    ] {
        assert_eq!(get(http, &format!("/v1/history?{query}")).0, 400, "{query}");
    }
    for options in
        ["last --cluster", "--cluster --service a", "--shard 1", "--since x", "--cluster --format shiviz"]
    {
        assert_eq!(run(&cluster, &format!("explain {options}")).0, Some(2), "{options}");
    }
}

#[test]
fn services_show_why_a_check_fails() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 0, &[]);
    let backend = Backend::start(cluster.ip, 500);
    let check = format!("--health-check=web=http://{}/up", backend.address);
    let (peer, _) = start_peer(&mut cluster, &["--service=web:80", &check]);
    let http = http_address(&cluster, peer);
    let registration = r#"{"service": "api", "checks": [{"ttl": "1h"}]}"#;
    assert_eq!(http_request(http, "PUT /v1/registrations/api HTTP/1.1", registration).0, 204);
    wait_for_line(&cluster, "services", &["2 instances"]);
    wait_for_line(&cluster, "services", &["web", "reason=\"http check: status 500\""]);
    wait_for_line(&cluster, "services", &["api", "reason=\"api:1: no result yet\""]);
}

#[test]
fn printed_seed_list_has_a_rotated_key() {
    let mut cluster = TestCluster::form_secure(3, 0);
    let (file, old) = (cluster.path().join("config.csv"), cluster.path().join("old.csv"));
    fs::copy(&file, &old).unwrap();
    cluster.stop(0);
    expect(&cluster, &["keygen", "--exchange", &cluster.address(0).to_string()], 0, "");
    let rotated = fs::read_to_string(&file).unwrap();
    cluster.start(0);
    cluster.wait_for_all("SEED_KEY", &cluster.seeds());
    let (code, printed) = run(&cluster, "status --format seed-list --config old.csv");
    let parse = |text: &str| {
        let seeds = SeedList::parse("config.csv", text).unwrap().seeds;
        seeds.iter().map(|seed| (seed.to_string(), seed.key)).collect::<std::collections::BTreeMap<_, _>>()
    };
    assert_eq!(code, Some(0), "{printed}");
    assert_eq!(parse(&printed), parse(&rotated));
    assert_ne!(parse(&printed), parse(&fs::read_to_string(old).unwrap()));
}
