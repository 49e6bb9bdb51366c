//! A node or a command that waits or rejects names the cause, in text or in JSON.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Output, Stdio};

use serde_json::Value;

use crate::common::{
    ClusterLogs, DEADLINE, TestCluster, command, run, unique_ip, wait_for_success, wait_until,
};

/// The start of a TLS record that is not a valid `ClientHello`.
const TLS_RECORD: &[u8] = b"\x16\x03\x01\x00\x04\x02\x00\x00\x00";

/// Sends `bytes` to a node, and waits until it closes the connection.
fn send(node: SocketAddr, bytes: &[u8]) {
    let mut stream = TcpStream::connect(node).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(bytes).unwrap();
    let _ = stream.read_to_end(&mut Vec::new());
}

fn stderr_of(cluster: &TestCluster, node: usize) -> String {
    let path = coterie_local_cluster::directory::stderr_path(&cluster.cluster.nodes[node].record);
    std::fs::read_to_string(path).unwrap()
}

fn error_of(output: &Output) -> String {
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Starts a server that answers every connection with `reply`.
fn serve(reply: &'static [u8]) -> SocketAddr {
    let listener = TcpListener::bind((unique_ip(), 0)).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let _ = stream.write_all(reply);
            // Closing with unread data would reset the connection and discard the reply.
            let _ = stream.shutdown(std::net::Shutdown::Write);
            let _ = stream.read_to_end(&mut Vec::new());
        }
    });
    address
}

fn write_seed_list(directory: &std::path::Path, seeds: &[SocketAddr]) {
    let rows: Vec<String> = seeds.iter().map(|seed| format!("{},{}\n", seed.ip(), seed.port())).collect();
    std::fs::write(directory.join("config.csv"), rows.concat()).unwrap();
}

/// Runs the program in a directory whose seed list names `seeds`.
fn run_with_seeds(seeds: &[SocketAddr], args: &[&str]) -> Output {
    let directory = tempfile::tempdir().unwrap();
    write_seed_list(directory.path(), seeds);
    command().args(args).current_dir(directory.path()).stdin(Stdio::null()).output().unwrap()
}

/// Returns the error of a peer that cannot join through `seeds`.
fn join_error(seeds: &[SocketAddr]) -> String {
    let own = TestCluster::prepare(1, 1, &[], &[]).address(1).to_string();
    error_of(&run_with_seeds(seeds, &["peer", &own, "--join-timeout", "5s"]))
}

/// Sends each kind of bytes three times to a seed and a peer, and expects one warning per kind and no other.
fn assert_one_warning_each(cluster: &TestCluster, cases: &[(&[u8], &str)]) {
    for node in [0, 1] {
        // A TCP health check.
        drop(TcpStream::connect(cluster.socket(node)).unwrap());
        for (bytes, cause) in cases {
            (0..3).for_each(|_| send(cluster.socket(node), bytes));
            wait_until(cause, || stderr_of(cluster, node).contains(cause));
        }
        let text = stderr_of(cluster, node);
        assert_eq!(text.matches("the connection with 127.").count(), cases.len(), "{text}");
    }
}

#[test]
fn foreign_protocols_at_the_cluster_port_are_named_once() {
    assert_one_warning_each(
        &TestCluster::form(1, 1, &[]),
        &[
            (b"HEAD /health HTTP/1.1\r\n\r\n", "sent an HTTP request"),
            (TLS_RECORD, "started a TLS handshake"),
            (b"PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\n", "sent a PROXY protocol header"),
            (b"\x9a\x01", "not in the Coterie protocol"),
        ],
    );
}

#[test]
fn foreign_protocols_at_a_secure_port_are_named_once() {
    let cluster = TestCluster::form_secure(1, 1);
    assert_one_warning_each(
        &cluster,
        &[
            (b"GET /health HTTP/1.1\r\n\r\n", "sent an HTTP request"),
            (TLS_RECORD, "failed the TLS handshake"),
            (b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0", "sent a PROXY protocol header"),
            (b"\0\0\0\x02{}", "connected without TLS"),
        ],
    );
    let seed = cluster.socket(0);
    let error = error_of(&run_with_seeds(&[seed], &["seed", "--check", &seed.to_string()]));
    assert!(error.contains("requires TLS"), "{error}");
}

#[test]
fn secure_client_explains_a_failed_handshake() {
    let (secure, insecure) = (TestCluster::form_secure(1, 0), TestCluster::form(1, 0, &[]));
    let list = secure.path().join("config.csv").display().to_string();
    let web = serve(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    for (node, cause) in [(insecure.socket(0), "may run without keys"), (web, "not a node of a secure")] {
        let error = error_of(&run(&["status", "--config", &list, "--seed", &node.to_string()]));
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn peer_names_both_clusters_of_its_seed_list() {
    let clusters = [TestCluster::form(1, 0, &[]), TestCluster::form(1, 0, &[])];
    let seeds = [clusters[0].socket(0), clusters[1].socket(0)];
    let error = join_error(&seeds);
    for seed in seeds {
        let cluster = status_json(seed)["cluster"].as_str().unwrap().to_owned();
        assert!(error.contains(&format!("{seed} belongs to cluster {cluster}")), "{error}");
    }
}

#[test]
fn peer_names_a_listed_peer_and_a_seed_without_a_cluster() {
    let running = TestCluster::form(1, 1, &[]);
    let mut waiting = TestCluster::prepare(3, 0, &[], &[]);
    waiting.start(0);
    waiting.wait_for_all("LISTENING", &[0]);
    let error = join_error(&[running.socket(1), waiting.socket(0)]);
    let cause = "closed the session: protocol: this is a peer, not a seed";
    assert!(error.contains(&format!("{} {cause}", running.socket(1))), "{error}");
    assert!(error.contains(&format!("{} is not in a cluster yet", waiting.socket(0))), "{error}");
}

#[test]
fn commands_name_each_seed_with_its_cause() {
    let (web, ssh) = (serve(b"HTTP/1.1 400 Bad Request\r\n\r\n"), serve(b"SSH-2.0-test\r\n"));
    // Nothing listens at a new address.
    let closed = SocketAddr::new(unique_ip(), web.port());
    let error = error_of(&run_with_seeds(&[web, closed, ssh], &["members"]));
    for (seed, cause) in [(web, "replied in HTTP"), (closed, "refused the connection"), (ssh, "speaks SSH")] {
        assert!(error.contains(&format!("{seed}: {cause}")), "{error}");
        let error = error_of(&run_with_seeds(&[seed], &["seed", "--check", &seed.to_string()]));
        assert!(error.contains(&format!("{seed}: {cause}")), "{error}");
    }
}

#[test]
fn seed_names_a_listed_port_that_closes_without_an_answer() {
    let cluster = TestCluster::prepare(1, 0, &[], &[]);
    let (own, proxy) = (cluster.socket(0), serve(b""));
    write_seed_list(cluster.path(), &[own, proxy]);
    let log = cluster.path().join("stderr");
    let mut seed = command()
        .args(["seed", &own.to_string()])
        .current_dir(cluster.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    let warning = format!("{proxy} is not connected: accepted the connection and closed it");
    wait_until("the warning", || std::fs::read_to_string(&log).unwrap().contains(&warning));
    seed.kill().unwrap();
    seed.wait().unwrap();
}

fn status_json(seed: SocketAddr) -> Value {
    let output = wait_for_success(&["status", "--seed", &seed.to_string(), "--format", "json"]);
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn status_has_a_json_format_and_can_require_a_leader() {
    let mut cluster = TestCluster::form(3, 1, &[]);
    let seed = cluster.socket(0).to_string();
    wait_for_success(&["status", "--seed", &seed, "--require-leader"]);
    let status = status_json(cluster.socket(0));
    assert_eq!(status["seed"], seed);
    assert_eq!(status["is_leader"], status["leader"] == seed);
    assert_eq!([&status["voters"], &status["members"]], [3, 1]);
    assert_eq!([&status["counters"]["members_joined"], &status["counters"]["members_died"]], [1, 0]);
    assert_eq!(status["seeds"].as_array().unwrap().len(), 3);

    cluster.kill(1);
    cluster.kill(2);
    wait_until("no leader", || status_json(cluster.socket(0))["leader"].is_null());
    let output = run(&["status", "--seed", &seed, "--format", "json", "--require-leader"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(error_of(&output).contains("has no leader"), "{output:?}");
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    let seeds = status["seeds"].as_array().unwrap();
    let is_refused = |seed: &&Value| seed["error"].as_str().is_some_and(|error| error.contains("refused"));
    assert_eq!(seeds.iter().filter(is_refused).count(), 2, "{status}");
}

/// Parses each complete line of stderr as JSON, and returns its level and message.
fn json_lines(text: &str) -> Vec<(String, String)> {
    let parse = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"));
        assert!(line["time"].is_string(), "{line}");
        (line["level"].as_str().unwrap().to_owned(), line["message"].as_str().unwrap().to_owned())
    };
    text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(parse).collect()
}

#[test]
fn json_format_covers_warnings_console_replies_and_hooks() {
    let mut cluster = TestCluster::form(1, 0, &[]);
    cluster.cluster.layout.peer_args =
        ["--log-format", "json", "--on-event", r#"echo 'to "stdout"'; echo to stderr >&2"#]
            .map(str::to_owned)
            .into();
    let peer = cluster.cluster.add(coterie_common::Role::Peer).unwrap();
    cluster.start(peer);
    wait_for_success(&["peer", "--check", &cluster.address(peer).to_string()]);
    cluster.cluster.layout.peer_args.clear();
    cluster.add_peer();
    send(cluster.socket(peer), b"GET / HTTP/1.0\r\n\r\n");
    cluster.write_stdin(peer, "/help");
    let expected = [
        ("WARN", "sent an HTTP request"),
        ("INFO", "/members"),
        ("INFO", "to \"stdout\""),
        ("INFO", "to stderr"),
    ];
    for (level, text) in expected {
        let is_expected = |line: &(String, String)| line.0 == level && line.1.contains(text);
        wait_until(text, || json_lines(&stderr_of(&cluster, peer)).iter().any(is_expected));
    }
}

#[test]
fn json_format_covers_the_final_error() {
    let cases = [
        (["peer", "--bogus", "--log-format", "json"], "--bogus"),
        (["seed", "5011", "/missing/seeds.csv", "--log-format=json"], "/missing/seeds.csv"),
    ];
    for (args, cause) in cases {
        let lines = json_lines(&error_of(&run(&args)));
        assert!(
            matches!(&lines[..], [(level, text)] if level == "ERROR" && text.contains(cause)),
            "{lines:?}"
        );
    }
    let output = command().args(["members", "--bogus"]).env("COTERIE_LOG_FORMAT", "json").output().unwrap();
    assert!(error_of(&output).starts_with("coterie: "), "a command without the option writes text");
}
