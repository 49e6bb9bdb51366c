//! The view and the catalog that `peer --state-dir` keeps over a restart.

use std::fs;
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::process::Stdio;

use coterie_common::net::ports::free;
use coterie_integrations::dns::{service_ports, service_query};
use coterie_local_cluster::NodeProcess;
use coterie_local_cluster::directory::seed_list_path;
use serde_json::json;
use tempfile::TempDir;

use crate::common::backup::{lose_seeds, restore, save};
use crate::common::http::{get, http_address, http_request, json, login};
use crate::common::{ClusterLogs, DEADLINE, LONG_TIMEOUTS, TestCluster, command, varied_text, wait_until};
use crate::registrations::register;

const SERVER: usize = 1;
const READER: usize = 2;

/// Starts a seed, a peer with 40 large instances of `web` and one of `db`, and a peer with a state directory.
fn form(secure: bool) -> (TestCluster, TempDir) {
    let options = [&["--http=0"], &LONG_TIMEOUTS[..]].concat();
    let mut cluster = if secure {
        TestCluster::form_secure_with(1, 0, &[&LONG_TIMEOUTS[..], &["--http=0"]].concat())
    } else {
        TestCluster::form_seeds(1, &options.join(" "))
    };
    let files = tempfile::tempdir().unwrap();
    let set_options = |cluster: &mut TestCluster, own: &[String]| {
        let shared = options.iter().chain(&["--messages=0"]).map(|it| (*it).to_owned());
        cluster.cluster.layout.peer_args = shared.chain(own.iter().cloned()).collect();
    };
    set_options(&mut cluster, &["--service=db:5432".to_owned(), "--campaign=cron".to_owned()]);
    cluster.add_peer();
    for number in 0..if secure { 0 } else { 40 } {
        let definition =
            json!({"service": "web", "port": 80, "metadata": {"note": varied_text(number, 400)}});
        register(http_address(&cluster, SERVER), &format!("web-{number}"), &definition);
    }
    let path = files.path().display();
    let own = [
        format!("--state-dir={path}/state"),
        "--dns=0".to_owned(),
        "--consul=0".to_owned(),
        format!("--hosts-file={path}/hosts"),
    ];
    set_options(&mut cluster, &own);
    cluster.add_peer();
    wait_until("the service", || ports(&cluster, "db") == [5432]);
    (cluster, files)
}

/// Returns the ports of `service` in the reader's DNS, which are none after an error.
fn ports(cluster: &TestCluster, service: &str) -> Vec<u16> {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.send_to(&service_query(service), cluster.server_address(READER, "dns")).unwrap();
    let mut response = [0; 4_096];
    let length = socket.recv(&mut response).unwrap();
    service_ports(&response[..length]).unwrap_or_default()
}

fn etag_of(head: &str) -> &str {
    head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap().trim_matches('"')
}

fn start_reader(cluster: &mut TestCluster, event: &str) {
    let mark = cluster.mark();
    cluster.start(READER);
    cluster.wait_for(event, mark, &[READER], |_, it| it.event == event);
}

/// Starts the reader, waits until it serves what the seed serves, and returns the bytes that the seed has sent meanwhile.
fn bytes_of_start(cluster: &mut TestCluster) -> u64 {
    let sent = |cluster: &TestCluster| {
        let metrics = get(http_address(cluster, 0), "/metrics").2;
        let line = metrics.lines().find_map(|line| line.strip_prefix("coterie_session_bytes_sent_total "));
        line.unwrap().parse::<u64>().unwrap()
    };
    let before = sent(cluster);
    start_reader(cluster, "JOINED");
    let bytes = sent(cluster) - before;
    let instances = |node| get(http_address(cluster, node), "/v1/services/web").2;
    wait_until("the same instances", || instances(0).contains("web-39") && instances(READER) == instances(0));
    bytes
}

#[test]
fn restarted_peer_fetches_only_what_it_lacks_unless_its_file_is_useless() {
    let (mut cluster, files) = form(false);
    let file = files.path().join("state/view.bin");
    cluster.stop(READER);
    register(http_address(&cluster, SERVER), "web-0", &json!({"service": "web", "port": 81}));
    let (mark, resumed) = (cluster.mark(), bytes_of_start(&mut cluster));
    assert!(
        cluster.seen()[mark..].iter().all(|(node, it)| *node != READER || it.event != "LEFT"),
        "a replayed event"
    );

    cluster.stop(READER);
    let mut damaged = fs::read(&file).unwrap();
    damaged.truncate(1_000);
    fs::write(&file, damaged).unwrap();
    let whole = bytes_of_start(&mut cluster);
    assert!(cluster.stderr().contains("view.bin, because it is damaged"), "{}", cluster.stderr());
    assert!(resumed * 3 < whole, "{resumed} bytes with the file, and {whole} without");

    let backup = save(&cluster);
    cluster.stop(READER);
    lose_seeds(&mut cluster);
    let mark = cluster.mark();
    restore(&mut cluster, &backup);
    cluster.wait_for("the restored seed", mark, &[0], |_, it| it.event == "LEADER");
    start_reader(&mut cluster, "JOINED");
    wait_until("the warning", || {
        cluster.stderr().contains("ignoring the saved view, because it belongs to another cluster")
    });
}

#[test]
fn peer_that_restarts_without_seeds_serves_its_saved_data_and_is_not_ready() {
    let (mut cluster, files) = form(true);
    wait_until("the first save", || files.path().join("state/view.bin").exists());
    cluster.kill(0);
    cluster.kill(READER);
    fs::write(files.path().join("hosts"), "# a later view\n").unwrap();
    start_reader(&mut cluster, "LISTENING");
    wait_until("the saved data", || ports(&cluster, "db") == [5432]);
    let at = http_address(&cluster, READER);
    assert_eq!(json(at, "/v1/members").as_array().unwrap().len(), 2);
    // This ETag stands for a list that the predecessor has served after its last save.
    let header = format!("If-None-Match: \"{}\"{}", etag_of(&get(at, "/v1/services/other").1), login(at));
    for (query, status) in [("?wait=10ms", 304), ("", 200)] {
        let request = format!("GET /v1/services/db{query} HTTP/1.1\r\n{header}");
        assert_eq!(http_request(at, &request, "").0, status, "only a watcher keeps its list");
    }
    for path in ["/ready", "/v1/elections/cron", "/v1/shard-groups"] {
        assert_eq!(get(at, path).0, 503, "{path}");
    }
    let consul = |query: &str| {
        get(cluster.server_address(READER, "consul"), &format!("/v1/health/service/db?{query}"))
    };
    let (status, head, body) = consul("stale");
    assert!(status == 200 && body.contains("5432") && head.contains("knownleader: false"), "{head}\n{body}");
    assert_eq!(consul("max_stale=4s").0, 503, "the data is at least 5 s old");
    assert_eq!(fs::read_to_string(files.path().join("hosts")).unwrap(), "# a later view\n");

    cluster.kill(SERVER);
    cluster.start(0);
    wait_until("the peer's own view", || get(at, "/ready").0 == 200 && ports(&cluster, "db").is_empty());
    assert_eq!(get(at, "/v1/elections").0, 200);
}

#[test]
fn peer_with_auto_restarts_without_seeds_and_serves_a_recent_change() {
    let (mut cluster, files) = form(false);
    let state = files.path().join("auto");
    let port = free(Ipv4Addr::LOCALHOST.into(), 1).unwrap()[0].port().to_string();
    let at = free(cluster.ip, 1).unwrap()[0].socket();
    let mut peer = command();
    peer.args([
        "peer",
        "auto",
        &port,
        "--messages=0",
        "--log-file=none",
        &format!("--http={at}"),
        "--state-dir",
    ]);
    peer.arg(&state)
        .arg("--config")
        .arg(seed_list_path(cluster.path()))
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    let first = NodeProcess::spawn(&mut peer).unwrap();
    wait_until("the first save", || state.join("view.bin").exists() && state.join("address").exists());
    register(http_address(&cluster, SERVER), "late", &json!({"service": "late-service", "port": 82}));
    wait_until("the next save", || {
        String::from_utf8_lossy(&fs::read(state.join("view.bin")).unwrap()).contains("late-service")
    });
    cluster.kill(0);
    drop(first);
    let _second = NodeProcess::spawn(&mut peer).unwrap();
    wait_until("the saved data", || {
        TcpStream::connect(at).is_ok() && get(at, "/v1/services/late-service").2.contains(":82")
    });
}
