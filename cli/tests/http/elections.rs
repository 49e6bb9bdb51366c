//! The leaders of elections in the HTTP API, the metrics and the operator commands.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::common::http::{cluster, get, http_address, http_request, json, member_count};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, command, run, wait_until};

/// Starts one seed and one peer that does not campaign. Returns them with their HTTP addresses.
fn observers(seed_options: &[&str]) -> (TestCluster, [SocketAddr; 2]) {
    let options = [&["--http", "0"], &LONG_TIMEOUTS[..]].concat();
    let mut cluster = TestCluster::prepare(1, 1, &[&options, seed_options].concat(), &options);
    cluster.start_all();
    let nodes = [0, 1].map(|node| http_address(&cluster, node));
    wait_until("the views", || nodes.iter().all(|at| member_count(*at) == 1));
    (cluster, nodes)
}

/// Adds a peer that campaigns in `election`.
fn add_candidate(cluster: &mut TestCluster, election: &str, tag: &str) -> usize {
    let options = ["--http", "0", "--campaign", election, "--tag", tag];
    cluster.cluster.layout.peer_args =
        options.iter().chain(&LONG_TIMEOUTS).map(|&arg| arg.to_owned()).collect();
    cluster.add_peer()
}

/// Runs a command against the seed. Returns its exit code, and its stdout followed by its stderr.
fn coterie(cluster: &TestCluster, args: &[&str]) -> (i32, String) {
    let output = run(&[args, &["--seed", &cluster.address(0).to_string()]].concat());
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Starts a long poll at each node, runs `change`, and returns the answer, which must be the same at both.
fn poll_during(nodes: [SocketAddr; 2], path: &str, change: impl FnOnce()) -> Value {
    let [first, second] = std::thread::scope(|scope| {
        let polls = nodes.map(|at| scope.spawn(move || json(at, &format!("{path}&wait=25s"))));
        change();
        polls.map(|poll| poll.join().unwrap())
    });
    assert_eq!(first["leader"]["token"], second["leader"]["token"], "{first} {second}");
    first
}

fn election_series(at: SocketAddr) -> Vec<String> {
    let text = get(at, "/metrics").2;
    text.lines().filter(|line| line.starts_with("coterie_election_lead")).map(str::to_owned).collect()
}

#[test]
fn long_polls_and_metrics_follow_an_election() {
    let (mut cluster, nodes) = observers(&[]);
    for at in nodes {
        assert_eq!(json(at, "/v1/elections"), json!({ "epoch": 0, "elections": [] }));
        assert_eq!(json(at, "/v1/elections/jobs"), json!({ "election": "jobs", "leader": null }));
        assert_eq!(get(at, "/v1/elections?epoch=0&wait=10ms").0, 304);
        assert_eq!(get(at, "/v1/elections/jobs?token=0&wait=10ms").0, 304);
        assert!(election_series(at).is_empty());
    }
    let mut first = 0;
    let answer = poll_during(nodes, "/v1/elections/jobs?token=0", || {
        first = add_candidate(&mut cluster, "jobs", "name=one");
    });
    assert_eq!(answer["leader"]["address"], cluster.address(first).to_string());
    let token = answer["leader"]["token"].as_u64().unwrap();
    let second = add_candidate(&mut cluster, "jobs", "role=spare");
    let seed_series = |cluster: &TestCluster, leader| {
        [
            r#"coterie_election_leader_active{election="jobs"} 1"#.to_owned(),
            format!(r#"coterie_election_leader{{election="jobs",address="{}"}} 1"#, cluster.address(leader)),
        ]
    };
    let wait_for_leading = |cluster: &TestCluster, peer, value: u8| {
        let series = format!(r#"coterie_election_leading{{election="jobs"}} {value}"#);
        wait_until(&series, || election_series(http_address(cluster, peer)) == [series.as_str()]);
    };
    wait_for_leading(&cluster, first, 1);
    wait_for_leading(&cluster, second, 0);
    assert_eq!(election_series(nodes[0]), seed_series(&cluster, first));

    // Another election ends a poll of all leaders, but not a poll of this one.
    let head = get(nodes[1], "/v1/elections/jobs").1;
    let tag = head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    let mut other = 0;
    let all = poll_during(nodes, &format!("/v1/elections?epoch={token}"), || {
        other = add_candidate(&mut cluster, "mail", "name=other");
    });
    assert_eq!(all["elections"][0]["leader"]["name"], "one");
    assert_eq!(all["elections"][1]["election"], "mail");
    let conditional = format!("GET /v1/elections/jobs?wait=10ms HTTP/1.1\r\nIf-None-Match: {tag}");
    assert_eq!(http_request(nodes[1], &conditional, "").0, 304);
    assert_eq!(get(nodes[1], &format!("/v1/elections/jobs?token={token}&wait=10ms")).0, 304);
    let vacant =
        poll_during(nodes, &format!("/v1/elections/mail?token={}", all["epoch"]), || cluster.kill(other));
    assert_eq!(vacant, json!({ "election": "mail", "leader": null }));

    let next = poll_during(nodes, &format!("/v1/elections/jobs?token={token}"), || cluster.kill(first));
    assert_eq!(next["leader"]["address"], cluster.address(second).to_string());
    assert!(next["leader"]["token"].as_u64() > Some(token) && next["leader"]["name"].is_null(), "{next}");
    assert_eq!(http_request(nodes[1], &conditional, "").0, 200);
    wait_for_leading(&cluster, second, 1);
    // The only candidate of `mail` has died, so that election keeps a series.
    let mut series = seed_series(&cluster, second).to_vec();
    series.insert(1, r#"coterie_election_leader_active{election="mail"} 0"#.to_owned());
    assert_eq!(election_series(nodes[0]), series);

    // A restarted seed has the leaders as soon as it has the view.
    cluster.stop(0);
    let mark = cluster.mark();
    cluster.start(0);
    cluster.wait_for("the seed to start", mark, &[0], |_, event| event.event == "LISTENING");
    let seed = http_address(&cluster, 0);
    wait_until("the seed's view", || member_count(seed) == 2);
    assert_eq!(json(seed, "/v1/elections/jobs"), next);
}

#[test]
fn commands_work_while_elections_are_held() {
    let (mut cluster, nodes) = observers(&[]);
    assert_eq!(coterie(&cluster, &["elections"]), (0, "no election has a leader\n".to_owned()));
    let leader = add_candidate(&mut cluster, "jobs", "name=two words");
    cluster.wait_for_all("LEADING", &[leader]);
    let answer = json(nodes[0], "/v1/elections/jobs?wait=25s");
    let address = cluster.address(leader);
    let (incarnation, token) = (&answer["leader"]["incarnation"], &answer["leader"]["token"]);
    let line = format!("jobs leader={address} incarnation={incarnation} token={token} name=\"two words\"\n");
    for args in [&["elections"][..], &["elections", "jobs"], &["elections", "--linearizable"]] {
        assert_eq!(coterie(&cluster, args), (0, line.clone()), "{args:?}");
    }
    assert_eq!(coterie(&cluster, &["elections", "mail"]), (0, "mail leader=none\n".to_owned()));
    for (name, path) in [(&[][..], "/v1/elections"), (&["jobs"], "/v1/elections/jobs")] {
        let printed = coterie(&cluster, &[&["elections", "--format", "json"], name].concat()).1;
        assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), json(nodes[0], path));
    }

    // Every observer now receives the leaders after the view, and again when the leader dies.
    let seed = cluster.address(0).to_string();
    let mut watch =
        command().args(["watch", "--for", "60s", "--seed", &seed]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains("2 members"));
    cluster.kill(leader);
    assert!(lines.next().unwrap().contains(&address.to_string()));
    let joined = cluster.add_peer();
    assert!(lines.any(|line| line.contains(&cluster.address(joined).to_string())));
    watch.kill().unwrap();
    watch.wait().unwrap();
    for args in [&["members"][..], &["explain"], &["top"], &["status"], &["send", "hello"]] {
        let (code, printed) = coterie(&cluster, args);
        assert_eq!(code, 0, "{args:?}: {printed}");
    }
}

#[test]
fn bad_election_requests_name_their_cause() {
    let (cluster, nodes) = observers(&[]);
    for at in nodes {
        for (path, status, detail) in [
            ("/v1/elections/a%20b", 400, "invalid election name"),
            (&format!("/v1/elections/{}", "a".repeat(64)), 400, "use 1 to 63 ASCII letters"),
            ("/v1/elections/%ff", 400, "UTF-8"),
            ("/v1/elections/jobs?token=-1", 400, "token"),
            ("/v1/elections/jobs?epoch=0&wait=60s", 400, "use `token`"),
            ("/v1/elections?wait=long", 400, "wait=long"),
        ] {
            let (found, head, body) = get(at, path);
            assert!(found == status && body.contains(detail), "{path}: {found} {body}");
            assert!(head.contains("application/problem+json"), "{path}: {head}");
        }
    }
    let (code, printed) = coterie(&cluster, &["elections", "a/b"]);
    assert!(code == 2 && printed.contains("invalid election name"), "{code} {printed}");
}

#[test]
fn election_routes_need_a_view_but_no_seed() {
    let mut cluster = cluster(1, 1);
    let member = http_address(&cluster, 1);
    wait_until("the view", || member_count(member) == 1);
    cluster.kill(0);
    assert_eq!(json(member, "/v1/elections")["elections"], json!([]));
    let joiner = cluster.cluster.add(coterie_common::Role::Peer).unwrap();
    cluster.start(joiner);
    cluster.wait_for_all("LISTENING", &[joiner]);
    for path in ["/v1/elections", "/v1/elections/jobs"] {
        let (status, _, body) = get(http_address(&cluster, joiner), path);
        assert!(status == 503 && body.contains("has no view"), "{path}: {status} {body}");
    }
}

#[test]
fn election_request_needs_a_token_in_a_secure_cluster() {
    let cluster = TestCluster::form_secure_with(1, 1, &["--http", "0"]);
    for at in [0, 1].map(|node| http_address(&cluster, node)) {
        for path in ["/v1/elections", "/v1/elections/jobs"] {
            wait_until("a read with the token", || get(at, path).0 == 200);
            assert_eq!(http_request(at, &format!("GET {path} HTTP/1.1"), "").0, 403);
        }
    }
}
