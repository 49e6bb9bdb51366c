//! Tests of the HTTP API and the hooks.

mod access;
pub(crate) mod backend;
pub(crate) mod candidates;
mod elections;
mod foreign_files;
mod hooks;
mod listeners;
mod messages;
mod metrics;
mod proxies;
mod reads;
mod services;
mod shard_groups;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};

use crate::common::http::{cluster, get, http_address, http_request, json, member_count, send};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, wait_until};
use serde_json::Value;

#[test]
fn every_node_serves_members_and_readiness() {
    let cluster = cluster(3, 2);
    let peer = cluster.address(cluster.peers()[0]).to_string();
    for node in 0..5 {
        let at = http_address(&cluster, node);
        assert_eq!(get(at, "/health").2, "ok\n");
        wait_until("the node to be ready", || get(at, "/ready").0 == 200);
        wait_until("both members", || member_count(at) == 2);
        let view = json(at, "/v1/view");
        let epoch = view["epoch"].as_u64().unwrap();
        assert_eq!(view["members"].as_array().unwrap().len(), 2, "{view}");
        assert_eq!(json(at, &format!("/v1/members/{peer}"))["address"], *peer);
        let (status, head, _) = get(at, &format!("/v1/view?epoch={epoch}&wait=10ms"));
        let tag = head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
        assert!(status == 304 && tag.starts_with(&format!("\"{epoch}-")), "{head}");
        // A bare epoch must not match, because it may come from another cluster.
        for (known, status) in [(tag, 304), (&format!("W/{tag}"), 304), (&format!("\"{epoch}\""), 200)] {
            let response = http_request(at, &format!("GET /v1/view HTTP/1.1\r\nIf-None-Match: {known}"), "");
            assert_eq!(response.0, status, "{known}");
        }
        for (path, status, detail) in [
            ("/v1/members/127.0.0.1:1", 404, "127.0.0.1:1 is not a member"),
            ("/v1/members/invalid", 400, "\\\"invalid\\\" is not an address"),
            ("/v1/view?wait=long", 400, "wait=long"),
            ("/nothing", 404, "unknown path /nothing"),
            ("/v1/leave", 405, "method GET is not allowed; use POST"),
        ] {
            let (found, head, body) = get(at, path);
            assert!(found == status && body.contains(detail), "{path}: {found} {body}");
            assert!(head.contains("application/problem+json"), "{path}: {head}");
        }
    }
}

#[test]
fn event_stream_delivers_death_and_resumes() {
    let mut cluster = cluster(1, 3);
    let [one, two, three] = [0, 1, 2].map(|number| cluster.peers()[number]);
    let seed = http_address(&cluster, 0);
    wait_until("all members", || member_count(seed) == 3);
    let listen = |node: usize, cluster: &TestCluster, last: &str| {
        let stream = send(http_address(cluster, node), &format!("GET /v1/events HTTP/1.1{last}"), "");
        BufReader::new(stream).lines().map_while(Result::ok)
    };
    let mut readers = [0, one].map(|node| listen(node, &cluster, ""));
    // A stream that starts after the death would begin with a view and have no event for it.
    let [_, before] = readers
        .each_mut()
        .map(|lines| lines.find_map(|line| Some(line.strip_prefix("id: ")?.to_owned())).unwrap());
    let died = format!("\"address\":\"{}\"", cluster.address(three));
    let mut epochs = Vec::new();
    cluster.kill(three);
    for mut lines in readers {
        let event = lines.find(|line| line.contains("\"what\":\"died\"") && line.contains(&died));
        let event: Value = serde_json::from_str(event.unwrap().strip_prefix("data: ").unwrap()).unwrap();
        assert_eq!((&event["members"], &event["changes"][0]["certainty"]), (&2.into(), &"refused".into()));
        epochs.push(event["epoch"].as_u64().unwrap());
    }
    assert_eq!(epochs[0], epochs[1], "all nodes report the same epoch");
    let mut lines = listen(one, &cluster, &format!("\r\nLast-Event-ID: {before}"));
    let first = lines.find(|line| line.starts_with("event: ")).unwrap();
    assert_eq!(first, "event: changes", "a resumed stream must not repeat the whole view");
    // A long poll returns when the next change is committed.
    let waiting = std::thread::spawn({
        let at = http_address(&cluster, one);
        let path = format!("/v1/view?epoch={}&wait=30s", epochs[0]);
        move || json(at, &path)["epoch"].as_u64()
    });
    cluster.kill(two);
    assert!(waiting.join().unwrap() > Some(epochs[0]));
}

#[test]
fn every_node_serves_death_evidence() {
    let mut cluster = cluster(3, 3);
    let [one, _, dead] = [0, 1, 2].map(|number| cluster.peers()[number]);
    let seed = http_address(&cluster, 0);
    let peer = http_address(&cluster, one);
    wait_until("all members", || member_count(peer) == 3 && member_count(seed) == 3);
    let address = cluster.address(dead).to_string();
    let member_path = format!("/v1/members/{address}");
    let incarnation = json(peer, &member_path)["incarnation"].as_u64().unwrap();
    let linked = |at| json(at, "/v1/overlay").get(&address).is_some();
    wait_until("the peer's links", || linked(seed) && linked(peer));
    cluster.kill(dead);
    wait_until("the death", || member_count(peer) == 2 && member_count(seed) == 2);
    for at in [seed, peer] {
        let deaths = json(at, "/v1/deaths");
        let found = (&deaths[0]["address"], &deaths[0]["incarnation"], &deaths[0]["certainty"]);
        assert_eq!(found, (&address.as_str().into(), &incarnation.into(), &"refused".into()), "{deaths}");
        let evidence = json(at, &format!("/v1/deaths/{incarnation}"));
        assert_eq!((&evidence["epoch"], &evidence["address"]), (&deaths[0]["epoch"], &deaths[0]["address"]));
        assert!(evidence["seeds"].as_array().unwrap().len() >= 2, "a quorum must have voted: {evidence}");
        let former = json(at, &member_path);
        assert!(former["incarnation"].is_null() && former["ended"][0]["how"] == "died", "{former}");
        assert_eq!(get(at, "/v1/deaths/999999").0, 404);
        assert_eq!(get(at, "/v1/deaths/invalid").0, 400);
    }
    cluster.kill(2);
    let gone = cluster.address(2).to_string();
    wait_until("a leader", || {
        get(peer, "/v1/seeds").0 == 200 && json(peer, "/v1/seeds")["leader"].is_string()
    });
    let seeds = json(peer, "/v1/seeds")["seeds"].as_array().unwrap().clone();
    assert_eq!(seeds.len(), 3);
    for seed in seeds {
        let is_silent = seed["status"].is_null() && seed["error"].is_string();
        assert_eq!(is_silent, seed["seed"] == gone.as_str(), "{seed}");
    }
}

#[test]
fn hooks_follow_membership_changes() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name);
    let read = |name: &str| std::fs::read_to_string(file(name)).unwrap_or_default();
    std::fs::write(file("in"), "{% for member in members %}{{ member.port }} {% endfor %}").unwrap();
    let template = format!("{}:{}", file("in").display(), file("out").display());
    // The command sees the files as they are after the change.
    let command = format!("cat >> {} && cat {} >> {0}", file("events").display(), file("out").display());
    let hosts = file("hosts");
    let seed_hosts = file("seed_hosts");
    let arguments = [
        "--hosts-file",
        hosts.to_str().unwrap(),
        "--template",
        &template,
        "--on-event",
        &command,
        "--tag",
        "name=one",
        "--messages",
        "0",
    ];
    let mut cluster = TestCluster::prepare(1, 1, &["--hosts-file", seed_hosts.to_str().unwrap()], &arguments);
    cluster.start_all();
    wait_until("both files", || read("hosts").contains("\tone\n") && read("seed_hosts").contains("\tone\n"));
    let port = format!("{} ", cluster.address(1).port());
    wait_until("the template", || read("out") == port);
    wait_until("the command", || read("events").ends_with(&port));
    let events = read("events");
    let event: Value = serde_json::from_str(events.lines().next().unwrap()).unwrap();
    assert_eq!((&event["event"], event["members"].as_array().unwrap().len()), (&"view".into(), 1), "{event}");
}

/// The node retries a failed command, and catches up on deaths that occurred while it was down.
#[test]
fn on_death_hook_retries_and_catches_up() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    // The command fails on its first run.
    let command = format!("cat >> {}; mkdir {} && exit 1; true", file("input"), file("failed"));
    let done = file("done");
    let options = ["--on-death", &command, "--on-death-file", &done];
    let mut cluster = TestCluster::prepare(3, 3, &options, &["--messages", "0"]);
    // Only seed 0 has the hook.
    cluster.cluster.layout.seed_args = Vec::new();
    (1..cluster.cluster.nodes.len()).for_each(|index| cluster.start(index));
    cluster.cluster.layout.seed_args = options.map(str::to_owned).into();
    cluster.start(0);
    let peers = cluster.peers();
    cluster.wait_for("all peers to join", 0, &peers, |_, e| e.event == "JOINED");
    let delivered = || -> Vec<Value> {
        let text = std::fs::read_to_string(file("input")).unwrap_or_default();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    wait_until("the checkpoint file", || std::fs::exists(&done).unwrap());
    cluster.kill(peers[0]);
    wait_until("the death, twice", || delivered().len() == 2);
    let death = &delivered()[0];
    assert_eq!(death, &delivered()[1]);
    assert_eq!(death["address"], cluster.address(peers[0]).to_string());
    assert_eq!((&death["how"], &death["certainty"]), (&"died".into(), &"refused".into()), "{death}");
    assert!(death["evidence"]["seeds"].as_array().unwrap().len() >= 2, "{death}");
    let checkpoint = format!(" {}\n", death["epoch"]);
    wait_until("the checkpoint to advance", || {
        std::fs::read_to_string(&done).unwrap().ends_with(&checkpoint)
    });
    let mark = cluster.mark();
    cluster.kill(0);
    cluster.kill(peers[1]);
    let dead = cluster.address(peers[1]);
    cluster.wait_for_death(mark, dead, &[1, 2]);
    cluster.start(0);
    wait_until("the death during the downtime", || delivered().len() == 3);
    assert_eq!(delivered()[2]["address"], dead.to_string());
}

#[test]
fn local_writes_succeed_and_cross_origin_fails() {
    let mut cluster = cluster(1, 2);
    let peers = cluster.peers();
    let seed = http_address(&cluster, 0);
    let peer = http_address(&cluster, peers[0]);
    assert_eq!(http_request(peer, "POST /v1/broadcast HTTP/1.1", "hello").0, 202);
    cluster.wait_for("the peer's broadcast", 0, &peers[1..], |_, e| {
        e.event == "GOSSIP" && e.get("content") == "hello"
    });
    assert_eq!(http_request(seed, "POST /v1/broadcast HTTP/1.1", "from a seed").0, 202);
    cluster.wait_for("the seed's broadcast", 0, &peers, |_, e| e.get("content") == "from a seed");
    let page = "POST /v1/leave HTTP/1.1\r\nOrigin: http://elsewhere.example";
    assert_eq!(http_request(peer, page, "").0, 403);
    assert_eq!(http_request(peer, "POST /v1/broadcast HTTP/1.1", &"x".repeat((1 << 20) + 1)).0, 413);
    assert_eq!(http_request(peer, "POST /v1/leave HTTP/1.1", "").0, 202);
    let left = cluster.address(peers[0]).to_string();
    cluster.wait_for("the peer to leave", 0, &peers[1..], |_, e| e.event == "LEFT" && e.get("peer") == left);
}

/// The only peer has sessions with two of the three seeds.
#[test]
fn every_seed_accepts_a_broadcast() {
    let mut cluster = cluster(3, 1);
    for seed in cluster.seeds() {
        let (at, content) = (http_address(&cluster, seed), format!("from seed {seed}"));
        wait_until("the seed to accept it", || {
            http_request(at, "POST /v1/broadcast HTTP/1.1", &content).0 == 202
        });
        cluster.wait_for("the broadcast", 0, &cluster.peers(), |_, e| e.get("content") == content);
    }
}

/// The peer has sessions with two seeds, so a retry through the other one would broadcast the message twice.
#[test]
fn seed_reports_unacknowledged_broadcast_and_does_not_repeat_it() {
    let options = ["--http", "0", "--failure-timeout", "60s"];
    let mut cluster = TestCluster::prepare(3, 1, &options, &options);
    cluster.start_all();
    let (seed, peer) = (http_address(&cluster, 0), cluster.peers()[0]);
    let post = |content| http_request(seed, "POST /v1/broadcast HTTP/1.1", content);
    wait_until("the seed to accept a message", || post("first").0 == 202);
    cluster.pause(peer);
    let (status, _, body) = post("uncertain");
    assert!(status == 503 && body.contains("did not acknowledge"), "{status} {body}");
    cluster.resume(peer);
    assert_eq!(post("last").0, 202);
    for content in ["uncertain", "last"] {
        cluster.wait_for("the broadcast", 0, &[peer], |_, e| e.get("content") == content);
    }
    assert_eq!(cluster.whole_log(peer).iter().filter(|e| e.get("content") == "uncertain").count(), 1);
}

/// A new cluster starts at a lower epoch. The HTTP view must follow it and drop the former cluster's members.
#[test]
fn http_view_follows_new_cluster() {
    let mut cluster = cluster(1, 3);
    let peers = cluster.peers();
    let at = http_address(&cluster, peers[0]);
    wait_until("all members", || member_count(at) == 3);
    peers[1..].iter().for_each(|peer| cluster.kill(*peer));
    wait_until("both deaths", || member_count(at) == 1);
    let before = json(at, "/v1/view")["epoch"].as_u64().unwrap();
    cluster.kill(0);
    std::fs::remove_dir_all(cluster.cluster.nodes[0].record.data.clone().unwrap()).unwrap();
    cluster.cluster.layout.seed_args.push("--first-epoch=0".to_owned());
    cluster.start(0);
    wait_until("the view of the new cluster", || json(at, "/v1/view")["epoch"].as_u64().unwrap() < before);
    assert_eq!(member_count(at), 1);
}

/// Sends each request that `docs/reference/http.md` lists.
#[test]
fn documented_http_requests_succeed() {
    let mut cluster = cluster(1, 2);
    let at = http_address(&cluster, 1);
    wait_until("both members", || member_count(at) == 2);
    cluster.kill(2);
    wait_until("the death", || member_count(at) == 1);
    let dead = json(at, "/v1/deaths")[0]["incarnation"].to_string();
    let requests =
        include_str!("../../../docs/reference/http.md").lines().filter_map(|line| line.strip_prefix("| `"));
    let requests: Vec<&str> = requests.filter_map(|line| line.split('`').next()).collect();
    // `documented_requests_of_candidates_succeed` sends these, because they need an open stream.
    let requests: Vec<&str> = requests.into_iter().filter(|line| !line.contains("/candidates")).collect();
    let is_request = |line: &&&str| line.starts_with("GET ") || line.starts_with("POST ");
    let mut requests: Vec<&str> = requests.iter().filter(is_request).copied().collect();
    assert_eq!(requests.len(), 35);
    // The peer exits after this request, so it goes last.
    requests.sort_by_key(|request| *request == "POST /v1/leave");
    let streams = ["GET /v1/events", "GET /v1/messages"];
    for request in requests.into_iter().filter(|request| !streams.contains(request)) {
        let request = request.replace("127.0.0.1:6001", &cluster.address(1).to_string());
        let request = request.replace("/v1/deaths/4", &format!("/v1/deaths/{dead}"));
        let (status, _, body) = http_request(at, &format!("{request} HTTP/1.1"), "hello");
        assert!([200, 202].contains(&status), "{request}: {status} {body}");
    }
}

#[test]
fn metrics_are_served_and_slow_requests_time_out() {
    let cluster = cluster(1, 1);
    for (node, own) in [(0, "coterie_seeds_available 1\n"), (1, "coterie_links 0\n")] {
        let at = http_address(&cluster, node);
        wait_until("the role's own metrics", || get(at, "/metrics").2.contains(own));
        wait_until("the members", || get(at, "/metrics").2.contains("coterie_members 1\n"));
        let (_, head, text) = get(at, "/metrics");
        assert!(head.contains("text/plain; version=0.0.4"), "{head}");
        assert!(text.contains("# TYPE coterie_ready gauge\n"), "{text}");
        let (_, head, text) =
            http_request(at, "GET /metrics HTTP/1.1\r\nAccept: application/openmetrics-text", "");
        assert!(head.contains("application/openmetrics-text") && text.ends_with("# EOF\n"), "{head}{text}");
    }
    let half_body = "POST /v1/broadcast HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\nhel";
    let slow = ["GET /health HTTP/1.1\r\nHo", half_body].map(|half| {
        let mut slow = TcpStream::connect(http_address(&cluster, 1)).unwrap();
        slow.set_read_timeout(Some(DEADLINE)).unwrap();
        slow.write_all(half.as_bytes()).unwrap();
        slow
    });
    let [head, body] = slow.map(|mut slow| {
        let mut answer = Vec::new();
        // The connection may end with an EOF or a reset.
        let _ = slow.read_to_end(&mut answer);
        let _ = slow.shutdown(Shutdown::Both);
        String::from_utf8(answer).unwrap()
    });
    assert!(!head.starts_with("HTTP/1.1 200"), "{head}");
    assert!(body.starts_with("HTTP/1.1 408"), "{body}");
}
