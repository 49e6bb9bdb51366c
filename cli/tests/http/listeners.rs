//! `--http-monitor`, and the limits on connections. `cli/tests/with_tools/https.rs` tests HTTPS.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use socket2::{Domain, Socket, Type};

use crate::common::http::{get, http_address, http_request, login};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, unique_ip, wait_until};

/// Binds a port without listening. A node can still bind it, but the kernel gives it to nobody else.
fn reserve_port() -> (Socket, SocketAddr) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::new(unique_ip(), 0).into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    (socket, address)
}

#[test]
fn monitor_port_of_secure_cluster_serves_three_paths_without_addresses() {
    let (_reserved, monitor) = reserve_port();
    let mut cluster = TestCluster::form_secure(1, 0);
    cluster.restart_seed(&["--http", "0", "--http-monitor", &monitor.to_string()]);
    cluster
        .cluster
        .layout
        .peer_args
        .extend(["--campaign", "jobs", "--tag", "team=hidden"].map(str::to_owned));
    let peer = cluster.add_peer();
    let member = cluster.address(peer).to_string();
    let api = http_address(&cluster, 0);
    let scrape = format!("GET /metrics HTTP/1.1{}", login(api));
    wait_until("the leader in a scrape with the token", || {
        http_request(api, &scrape, "").2.contains(&member)
    });
    for metrics in [get(monitor, "/metrics").2, get(api, "/metrics").2] {
        assert!(metrics.contains("coterie_election_leader{election=\"jobs\"} 1"), "{metrics}");
        assert!(!metrics.contains(&cluster.ip.to_string()) && !metrics.contains("hidden"), "{metrics}");
    }
    assert_eq!(get(monitor, "/health").2, "ok\n");
    wait_until("the seed to be ready", || get(monitor, "/ready").0 == 200);
    for request in ["GET /", "GET /openapi.json", "GET /v1/members", "GET //v1/members", "POST /v1/leave"] {
        assert_eq!(http_request(monitor, &format!("{request} HTTP/1.1"), "").0, 404, "{request}");
    }
    assert_eq!(http_request(monitor, "POST /ready HTTP/1.1", "").0, 405);
}

#[test]
fn free_monitor_port_is_logged() {
    let options = ["--http-monitor", "0"];
    let mut cluster = TestCluster::prepare(1, 1, &options, &options);
    cluster.start_all();
    for node in [0, 1] {
        let log = cluster.whole_log(node);
        let listening = log.iter().find(|event| event.event == "LISTENING").unwrap();
        assert_eq!(get(listening.get("http_monitor").parse().unwrap(), "/health").2, "ok\n");
    }
}

#[test]
fn unready_peer_hides_its_address_on_the_monitor_port() {
    let (_reserved, monitor) = reserve_port();
    let mut cluster = TestCluster::form_secure(1, 0);
    // The seed is silent, so `/ready` finds no cause in time and falls back to the result of its own check.
    cluster.pause(0);
    cluster.cluster.layout.peer_args.extend(["--http-monitor".to_owned(), monitor.to_string()]);
    let peer = cluster.cluster.add(coterie_common::Role::Peer).unwrap();
    cluster.start(peer);
    cluster.wait_for_all("LISTENING", &[peer]);
    let (status, _, body) = get(monitor, "/ready");
    assert!(status == 503 && !body.contains(&cluster.address(peer).to_string()), "{status} {body}");
    cluster.resume(0);
}

#[test]
fn stalled_clients_are_replaced_and_do_not_block_probes() {
    let (_reserved, monitor) = reserve_port();
    let mut cluster =
        TestCluster::prepare(1, 0, &["--http", "0", "--http-monitor", &monitor.to_string()], &[]);
    cluster.start_all();
    for (at, limit) in [(monitor, 64), (http_address(&cluster, 0), 256)] {
        let stall = |_| {
            let mut stream = TcpStream::connect(at).unwrap();
            stream.write_all(b"GET /hea").unwrap();
            stream
        };
        let mut stalled: Vec<TcpStream> = (0..limit).map(stall).collect();
        assert_eq!(get(at, "/health").0, 200);
        // The probe replaced the oldest connection. If it had waited for the timeout, the second would be closed too.
        wait_until("the oldest connection to close", || !crate::common::is_open(&stalled[0]));
        stalled[1].write_all(b"lth HTTP/1.0\r\n\r\n").unwrap();
        assert!(read_all(&mut stalled[1]).ends_with("ok\n"));
    }
    let mut kept = TcpStream::connect(monitor).unwrap();
    kept.write_all(b"GET /health HTTP/1.1\r\nHost: node\r\nConnection: keep-alive\r\n\r\n").unwrap();
    assert!(read_all(&mut kept).contains("connection: close"));
}

fn read_all(stream: &mut TcpStream) -> String {
    let mut text = String::new();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.read_to_string(&mut text).unwrap();
    text
}
