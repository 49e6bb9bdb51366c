//! Read access to a node's HTTP ports: in a secure cluster, on a keyless loopback port, and beyond the loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;

use coterie_common::Role;

use crate::common::http::{get, http_address, http_request, json, send};
use crate::common::{ClusterLogs, DEADLINE, LONG_TIMEOUTS, TestCluster, command, wait_until};

const PORTS: &[&str] = if cfg!(feature = "consul") { &["--http=0", "--consul=0"] } else { &["--http=0"] };

/// The options of a peer whose tag and address must stay hidden.
const LEADER: [&str; 3] = ["--messages=0", "--campaign=jobs", "--tag=team=hidden"];

/// Sends `request` without a body, and returns the whole response. `host` may be followed by further headers.
fn exchange(mut stream: impl Read + Write, request: &str, host: &str) -> String {
    let mut answer = String::new();
    write!(stream, "{request} HTTP/1.0\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n").unwrap();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

fn ask(at: SocketAddr, request: &str, host: &str) -> String {
    let stream = TcpStream::connect(at).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    exchange(stream, request, host)
}

fn status(answer: &str) -> u16 {
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

/// Starts a keyless seed with `options` and a peer that leads an election.
fn keyless(options: &[&str]) -> TestCluster {
    let [seed, peer] = [options, &LEADER].map(|options| [options, &LONG_TIMEOUTS].concat());
    let mut cluster = TestCluster::prepare(1, 1, &seed, &peer);
    cluster.start_all();
    cluster.wait_for_all("LEADING", &[1]);
    cluster
}

#[test]
fn secure_node_shows_no_member_to_a_local_client_without_a_token() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &[PORTS, &LONG_TIMEOUTS].concat());
    cluster.cluster.layout.peer_args.drain(..2);
    cluster
        .cluster
        .layout
        .peer_args
        .extend(LEADER.into_iter().chain(["--socket=peer.sock"]).map(str::to_owned));
    let peer = cluster.add_peer();
    let member = cluster.address(peer).to_string();
    for node in [0, peer] {
        let at = http_address(&cluster, node);
        wait_until("the leader's metric", || get(at, "/metrics").2.contains(r#"{election="jobs"}"#));
        assert!(get(at, "/v1/members").2.contains("hidden"));
        let document = json(at, "/openapi.json");
        let paths = document["paths"].as_object().unwrap().iter().filter(|(_, item)| item["get"].is_object());
        let paths = paths.map(|(path, _)| path.replace(['{', '}'], ""));
        let mut refused = Vec::new();
        for path in paths.chain(["/", "/openapi.json", "/page/login"].map(str::to_owned)) {
            let (status, _, body) = http_request(at, &format!("GET {path} HTTP/1.1"), "");
            assert!(!body.contains(&member) && !body.contains(r#""team""#), "{path}: {body}");
            assert_eq!(status == 403, path.starts_with("/v1/") || path == "/page/login", "{path}: {status}");
            refused.extend((status == 403).then_some(path));
        }
        for path in ["/v1/members", "/v1/history", "/v1/prometheus/targets", "/v1/events", "/v1/messages"] {
            assert!(refused.iter().any(|it| it == path), "{path}");
        }
        if cfg!(feature = "consul") {
            let consul = cluster.server_address(node, "consul");
            for path in ["catalog/nodes", "agent/members", "agent/self", "health/state/any", "status/leader"]
            {
                assert_eq!(http_request(consul, &format!("GET /v1/{path} HTTP/1.1"), "").0, 403, "{path}");
                assert_eq!(get(consul, &format!("/v1/{path}")).0, 200, "{path}");
            }
        }
    }
    let socket = UnixStream::connect(cluster.path().join("peer.sock")).unwrap();
    assert!(exchange(socket, "GET /v1/members", "any.example").contains("hidden"));
    assert!(!cluster.stderr().contains("refuses every request"), "{}", cluster.stderr());
}

#[test]
fn secure_peer_without_a_token_names_the_option_and_keeps_running() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    cluster.stop(0);
    let layout = &mut cluster.cluster.layout;
    for args in [&mut layout.seed_args, &mut layout.peer_args] {
        args.extend(PORTS.iter().map(|it| (*it).to_owned()));
    }
    let peer = cluster.cluster.add(Role::Peer).unwrap();
    // `TestCluster::start` would add a token.
    cluster.cluster.start_all().unwrap();
    cluster.wait_for_all("JOINED", &[peer]);
    let at = http_address(&cluster, peer);
    wait_until("the peer to be ready", || get(at, "/ready").0 == 200);
    let (status, _, body) = get(at, "/v1/members");
    assert!(status == 403 && body.contains("start this node with --http-read-token"), "{body}");
    // The seed accepts named tokens, so only the peer warns.
    let warnings = || cluster.stderr().matches("add --http-read-token for reads").count();
    wait_until("a warning for each port", || warnings() >= PORTS.len());
    assert_eq!(warnings(), PORTS.len(), "{}", cluster.stderr());
    assert!(cluster.stderr().contains(&format!("--http {at} refuses every request")));
}

#[test]
fn removed_secret_ends_only_its_own_streams() {
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("secrets");
    std::fs::write(&file, "old\nnew").unwrap();
    let options = [&["--http=0", "--http-read-token", file.to_str().unwrap()], &LONG_TIMEOUTS[..]].concat();
    let mut cluster = TestCluster::form_secure_with(1, 1, &options);
    let at = http_address(&cluster, 1);
    let open = |path, secret| {
        let stream = send(at, &format!("GET {path} HTTP/1.0\r\nCoterie-Token: {secret}"), "");
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        assert_eq!(lines.next().unwrap(), "HTTP/1.0 200 OK");
        lines
    };
    let ended = ["/v1/events", "/v1/messages"].map(|path| open(path, "old"));
    let mut kept = open("/v1/events", "new");
    std::fs::write(&file, "new").unwrap();
    for mut lines in ended {
        // An open stream sends a comment every 15 s.
        assert!(lines.by_ref().filter(|line| line.starts_with(':')).nth(1).is_none());
    }
    let joiner = cluster.add_peer();
    let joiner = cluster.address(joiner).to_string();
    assert!(kept.any(|line| line.contains(&joiner)));
}

#[test]
fn keyless_loopback_port_answers_another_name_only_with_a_token() {
    let mut cluster = keyless(PORTS);
    let (at, member) = (http_address(&cluster, 0), cluster.address(1).to_string());
    wait_until("the leader's address", || ask(at, "GET /metrics", "localhost").contains(&member));
    for host in ["localhost:8080", "127.0.0.1", "[::1]:8080"] {
        assert!(ask(at, "GET /v1/members", host).contains("hidden"), "{host}");
    }
    for request in ["GET /v1/members", "GET /v1/events", "GET /page/login", "POST /v1/leave"] {
        let answer = ask(at, request, "other.example");
        assert!(status(&answer) == 403 && answer.contains("unknown_host"), "{answer}");
        assert!(answer.contains("--insecure") && answer.contains(r#""accepts":[]"#), "{answer}");
    }
    for request in ["GET /", "GET /health", "GET /ready", "GET /metrics"] {
        let answer = ask(at, request, "other.example");
        assert!(status(&answer) == 200 && !answer.contains(&member), "{answer}");
    }
    if cfg!(feature = "consul") {
        let consul = cluster.server_address(0, "consul");
        let statuses =
            ["localhost", "other.example"].map(|it| status(&ask(consul, "GET /v1/catalog/nodes", it)));
        assert_eq!(statuses, [200, 403]);
    }
    assert!(ask(at, "GET /page/login", "localhost").ends_with(r#"{"login":null,"is_rejected":false}"#));
    assert!(
        ask(at, "GET /page/login", "localhost\r\nCoterie-Token: wrong").ends_with(r#""is_rejected":true}"#)
    );

    std::fs::write(cluster.path().join("secret"), "right").unwrap();
    cluster.restart_seed(&["--http=0", "--http-token=secret"]);
    let read = |token| {
        ask(http_address(&cluster, 0), "GET /v1/members", &format!("a.example\r\nCoterie-Token: {token}"))
    };
    wait_until("a read with the token", || read("right").contains("hidden"));
    assert_eq!(status(&read("wrong")), 403);
}

#[test]
fn keyless_node_serves_other_hosts_only_with_insecure() {
    let mut cluster = keyless(&["--http-monitor=0.0.0.0:0"]);
    let member = cluster.address(1).to_string();
    let local =
        |cluster: &TestCluster, server| SocketAddr::new(cluster.ip, cluster.server_address(0, server).port());
    let metrics = |cluster: &TestCluster| get(local(cluster, "http_monitor"), "/metrics").2;
    wait_until("the leader's metric", || {
        metrics(&cluster).contains(r#"coterie_election_leader{election="jobs"}"#)
    });
    assert!(!metrics(&cluster).contains(&member));

    cluster.restart_seed(&["--insecure", "--http=0.0.0.0:0", "--http-monitor=0.0.0.0:0"]);
    wait_until("a read", || ask(local(&cluster, "http"), "GET /v1/members", "seed1:8080").contains("hidden"));
    wait_until("the leader's address", || metrics(&cluster).contains(&member));

    cluster.stop(1);
    cluster.stop(0);
    let ports = [
        ("--http", "--http-cert", true),
        ("--consul", "--http-cert", cfg!(feature = "consul")),
        ("--dns", "--dns-allow", cfg!(feature = "dns")),
    ];
    for (option, remedy, _) in ports.into_iter().filter(|(.., is_built)| *is_built) {
        for (node, role) in ["seed", "peer"].into_iter().enumerate() {
            let mut start = command();
            start.args([role, &cluster.address(node).to_string(), option, "0.0.0.0:0"]);
            let output = start.current_dir(cluster.path()).output().unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            let names_both = |line: &str| [option, remedy, "--insecure"].iter().all(|it| line.contains(it));
            assert!(output.status.code() == Some(2) && error.lines().any(names_both), "{output:?}");
        }
    }
}
