//! Released log events and their keys.
//!
//! The golden scripts hold the exact log lines of both cores, and their own tests keep them current. Real processes
//! produce the events that no script has.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use coterie_common::RejectReason;
use coterie_common::net::ports;
use coterie_common::wire::codec::from_bytes;
use coterie_local_cluster::NodeProcess;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::team::{self, PEER};
use crate::common::candidate::Candidate;
use crate::common::http::{http_address, http_request};
use crate::common::{ClusterLogs, TestCluster, command, status, unique_ip, wait_for_success, wait_until};
use crate::common::{Observed, manifest};

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the golden scripts of a crate. They are grouped in one directory per feature.
fn scripts(role: &str) -> Vec<PathBuf> {
    let entries =
        |directory: PathBuf| std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(role).join("tests/scripts"))
        .flat_map(entries)
        .collect()
}

/// Records the keys of `EVENT key=value ...` as `ROLE EVENT key`, and again with their values.
fn add_event(observed: &mut Observed, role: &str, text: &str) {
    let mut words = text.split(' ');
    let event = words.next().unwrap();
    for (key, value) in words.filter_map(|word| word.split_once('=')) {
        observed.add(format!("{role} {event} {key}"));
        observed.add(format!("{role} {event} {key}={value}"));
    }
}

fn add_scripts(observed: &mut Observed) {
    let of_role = |role| scripts(role).into_iter().map(move |script| (role, script));
    for (role, script) in of_role("seed").chain(of_role("peer")) {
        let text = read(&script);
        let effects = text.lines().filter(|line| !line.starts_with(['#', '>']));
        for (_, event) in effects.filter_map(|line| line.split_once("log ")) {
            add_event(observed, role, event);
        }
    }
}

/// Stops the cluster and records its logs. A line is `TIME ROLE ADDRESS EVENT key=value ...`.
pub(super) fn add_logs(observed: &mut Observed, mut cluster: TestCluster) {
    cluster.cluster.stop_all();
    cluster.poll_logs();
    for (node, event) in &cluster.seen {
        let [time, role, address, text] = event.line.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            panic!("{}", event.line)
        };
        assert!(humantime::parse_rfc3339(time).is_ok(), "{}", event.line);
        assert!(["SEED", "PEER"].contains(&role), "{}", event.line);
        assert_eq!(address, cluster.address(*node).to_string());
        add_event(observed, &role.to_lowercase(), text);
    }
}

fn restart_and_wait_for(cluster: &mut TestCluster, event: &str) {
    let mark = cluster.mark();
    cluster.start(0);
    cluster.wait_for(event, mark, &[0], |_, logged| logged.event == event);
    wait_for_success(&["seed", "--check", &cluster.address(0).to_string(), "--config", &list(cluster)]);
}

fn list(cluster: &TestCluster) -> String {
    cluster.path().join("config.csv").display().to_string()
}

/// Removes a seed, forces a new cluster, and makes that cluster secure.
fn insecure_cluster() -> TestCluster {
    let mut cluster = TestCluster::form(2, 2, &["--messages", "0"]);
    cluster.wait_for_all("LINK_UP", &cluster.peers());
    wait_for_success(&["send", "hello", "--config", &list(&cluster)]);
    cluster.wait("the message", 0, |events| events.iter().any(|(_, event)| event.event == "GOSSIP"));
    wait_for_success(&["seed-remove", &cluster.address(1).to_string(), "--config", &list(&cluster)]);
    cluster.wait_for_all("SHUTTING_DOWN", &[1]);
    let name = status(cluster.socket(0))
        .lines()
        .find_map(|line| line.strip_prefix("cluster ")?.split([' ', ',', ':']).next())
        .unwrap()
        .to_owned();
    cluster.stop(0);
    cluster.cluster.layout.seed_args = vec![format!("--force-new-cluster={name}")];
    restart_and_wait_for(&mut cluster, "CLUSTER_CHANGED");
    cluster.cluster.layout.seed_args.clear();
    cluster.cluster.stop_all();
    wait_for_success(&["keygen", "--config", &list(&cluster)]);
    let keys = read(list(&cluster).as_ref());
    for (seed, line) in keys.lines().enumerate() {
        cluster.cluster.nodes[seed].record.key = line.rsplit(',').next().map(str::to_owned);
    }
    restart_and_wait_for(&mut cluster, "CLOSED");
    cluster
}

/// Changes the health of a peer's service in both directions, and changes that peer by command and over HTTP.
fn cluster_with_service(service: &str) -> TestCluster {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("healthy");
    let check = format!("--health-check=cmd:test -e {}", file.display());
    let ports = ["--http=0", "--http-monitor=0"];
    let service = ["--messages=0", service, "--health-interval=100ms", &check];
    let mut cluster = TestCluster::prepare(1, 1, &ports, &[&ports[..], &service].concat());
    cluster.start_all();
    cluster.wait_for_all("CHECK_FAILED", &[1]);
    std::fs::write(&file, "").unwrap();
    cluster.wait_for_all("SERVICE_HEALTHY", &[1]);
    std::fs::remove_file(&file).unwrap();
    cluster.wait_for_all("SERVICE_UNHEALTHY", &[1]);
    let peer = cluster.address(1).to_string();
    for change in [&["drain", &peer][..], &["drain", &peer, "--undo"], &["tag", &peer, "role=web"]] {
        wait_for_success(&[change, &["--config", &list(&cluster)]].concat());
    }
    assert_eq!(http_request(http_address(&cluster, 1), "PUT /v1/drain HTTP/1.1", "").0, 204);
    cluster
}

/// Ends registrations and HTTP candidates in several ways, drains the peer, and removes it while it owns shards.
fn cluster_with_scope() -> TestCluster {
    let mut cluster = team::start();
    let failing = r#"{"service": "db", "checks": [{"ttl": "1h", "deregister_after": "1s"}]}"#;
    for (request, body, status) in [
        ("PUT /v1/registrations/failing", failing, 204),
        ("PUT /v1/registrations/other", r#"{"service": "other"}"#, 403),
        ("PUT /v1/registrations/db", r#"{"service": "db", "checks": [{"ttl": "1h"}]}"#, 204),
        ("PUT /v1/registrations/db/health", "", 204),
        ("PUT /v1/registrations/db/health", r#"{"health": "degraded", "output": "slow"}"#, 204),
        ("PUT /v1/registrations/db/health", r#"{"health": "unhealthy"}"#, 204),
        ("PUT /v1/registrations/db/drain?reason=disk", "", 204),
        ("DELETE /v1/registrations/db/drain", "", 204),
        ("DELETE /v1/registrations/db", "", 204),
    ] {
        team::write(&cluster, request, body, status);
    }
    let start = |path| Candidate::start_with(http_address(&cluster, PEER), path, &team::authorization());
    start("/v1/elections/backup/candidates?ttl=60s").withdraw();
    start("/v1/shard-groups/mail/candidates?shards=1&ttl=60s").close();
    team::write(&cluster, "PUT /v1/drain?resign=true", "", 204);
    for text in ["cause=failing", "reason=closed", "SHARDS_RELEASING group=jobs"] {
        cluster.wait_for(text, 0, &[PEER], |_, event| event.line.contains(text));
    }
    let mark = cluster.mark();
    team::write(&cluster, "DELETE /v1/drain", "", 204);
    cluster.wait_for("the shards", mark, &[PEER], |_, event| event.event == "SHARDS_GRANTED");
    wait_for_success(&["revoke", "one", "--config", &list(&cluster)]);
    cluster.wait_for_all("SHARDS_LOST", &[PEER]);
    cluster
}

/// Renews the peer's join token, and adds and removes a service file.
fn cluster_with_files() -> TestCluster {
    let mut cluster = team::start_with_files();
    let file = cluster.path().join("services/db.hcl");
    std::fs::write(&file, r#"service { name = "db" }"#).unwrap();
    team::replace_token(&cluster, &team::wider_scope());
    cluster.wait_for_all("INSTANCE_REGISTERED", &[PEER]);
    std::fs::remove_file(file).unwrap();
    cluster.wait_for_all("INSTANCE_DEREGISTERED", &[PEER]);
    cluster.wait_for_all("TOKEN_RENEWED", &[team::SEED, PEER]);
    cluster
}

/// Sends requests of operators, refused requests, and requests that only Consul can serve. The peer then leaves.
fn cluster_with_operators() -> TestCluster {
    let mut cluster = team::start_for_operators();
    let (key, peer) = (team::key_file(&cluster), cluster.address(PEER));
    for line in [
        &format!("token --key-file {key} --name alice --drain --to alice.token"),
        &format!("tag {peer} name=two --token-file alice.token"),
        &format!("drain {peer} --token-file alice.token"),
        "backup save cluster.backup",
    ] {
        let output = team::run(&cluster, line);
        assert!(output.status.success(), "{line}: {output:?}");
    }
    // Beside this copy of the seed list, the command finds no seed's key.
    std::fs::create_dir(cluster.path().join("laptop")).unwrap();
    std::fs::copy(list(&cluster), cluster.path().join("laptop/config.csv")).unwrap();
    let save = ["backup", "save", "refused.backup", "--token-file", "../alice.token"];
    assert!(
        !command().args(save).current_dir(cluster.path().join("laptop")).output().unwrap().status.success()
    );
    for node in [team::SEED, PEER] {
        team::request(cluster.server_address(node, "consul"), "PUT /v1/session/create", "");
        // A node logs only the first 10 denials of one host in a period of 10 s.
        for _ in 0..25 {
            assert_eq!(http_request(http_address(&cluster, node), "POST /v1/leave HTTP/1.1", "").0, 403);
        }
    }
    cluster.wait_for_all("DENIALS_OMITTED", &[team::SEED, PEER]);
    team::request(http_address(&cluster, PEER), "POST /v1/leave", "");
    cluster.wait_for_all("OPERATOR_REQUEST", &[PEER]);
    cluster
}

/// Starts at version 8, because a later version has large views without that event.
fn cluster_that_enables_large_views() -> TestCluster {
    let mut cluster = TestCluster::prepare(1, 0, &["--max-cluster-version=8"], &[]);
    cluster.start_all();
    wait_for_success(&["upgrade", "--large-views", "--config", &list(&cluster)]);
    cluster.wait_for_all("LARGE_VIEWS", &[0]);
    cluster
}

/// Revokes members and a token, and rotates the seed's key.
fn secure_cluster() -> TestCluster {
    let mut cluster = TestCluster::form_secure(1, 2);
    let token = cluster.path().join("join.token").display().to_string();
    wait_for_success(&[
        "revoke",
        "--keep-token",
        &cluster.address(2).to_string(),
        "--config",
        &list(&cluster),
    ]);
    wait_for_success(&["revoke", &cluster.address(1).to_string(), "--config", &list(&cluster)]);
    wait_for_success(&["revoke", "--token", &token, "--config", &list(&cluster)]);
    cluster.stop(0);
    wait_for_success(&["keygen", "--exchange", &cluster.address(0).to_string(), "--config", &list(&cluster)]);
    restart_and_wait_for(&mut cluster, "SEED_KEY");
    cluster
}

/// Logs JSON to a full device and then to a file, where the seed reports the lines that it lost.
fn add_json_log(observed: &mut Observed) {
    let directory = tempfile::tempdir().unwrap();
    let address = ports::free(unique_ip(), 1).unwrap()[0].to_string();
    let log = directory.path().join("log");
    std::fs::write(directory.path().join("config.txt"), &address).unwrap();
    symlink("/dev/full", &log).unwrap();
    let mut command = command();
    command.args(["seed", &address, "--log-file", "log", "--log-format", "json"]);
    command.current_dir(directory.path()).stdout(Stdio::null()).stderr(Stdio::null());
    let seed = NodeProcess::spawn(&mut command).unwrap();
    wait_for_success(&["seed", "--check", &address]);
    wait_until("lines to be lost", || status(address.parse().unwrap()).contains("(os error 28)"));
    std::fs::remove_file(&log).unwrap();
    kill_process(Pid::from_raw(seed.id().try_into().unwrap()).unwrap(), Signal::HUP).unwrap();
    wait_until("the report of lost lines", || {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        let mut events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let lost = events.find(|event| event["event"] == "LOST");
        lost.map(|lost| observed.add_json("json LOST", &lost)).is_some()
    });
}

/// Logs and the JSON protocol give the reason for a rejection by name. The binary protocol gives its number.
#[test]
fn released_rejection_reasons_keep_their_names() {
    for entry in manifest::entries("rejections.txt", "") {
        let (number, name) = entry.split_once(' ').unwrap();
        let reason: RejectReason = from_bytes(&[number.parse().unwrap()]).unwrap();
        assert_eq!(reason.to_string(), name);
    }
}

#[test]
fn released_log_events_are_produced() {
    let mut observed = Observed::default();
    add_scripts(&mut observed);
    add_logs(&mut observed, insecure_cluster());
    add_logs(&mut observed, secure_cluster());
    add_logs(&mut observed, cluster_with_service("--service=web:80"));
    add_logs(&mut observed, cluster_with_service("--service=web:80,id=web-1"));
    add_logs(&mut observed, cluster_with_scope());
    add_logs(&mut observed, cluster_with_files());
    add_logs(&mut observed, cluster_with_operators());
    add_logs(&mut observed, cluster_that_enables_large_views());
    add_json_log(&mut observed);
    observed.assert_covers("log.txt", "");
}
