//! Requests that native nodes answer on connections without a handshake.

use std::io::{self};
use std::net::{SocketAddr, TcpListener, TcpStream};

use coterie_local_cluster::LogEvent;
use serde_json::json;

use super::json_peer::JsonPeer;
use super::shared::{native_cluster, wait_for_gossip, wait_for_members};
use super::wire::{address_in, connect, read_message, round_trip, text, write_frame};
use crate::common::status;
use crate::common::{ClusterLogs, NO_LINK_PINGS, TestCluster};

#[test]
fn requests_need_no_handshake() {
    let mut cluster = native_cluster(1, 2);
    let program = JsonPeer::joined(&cluster);
    wait_for_members(&mut cluster, 3);
    let juror = cluster.peers()[0];
    let other = cluster.peers()[1];
    let ping = json!({"type": "PING", "from_ip": "192.0.2.7", "from_port": 9});
    let vote_request = |suspect: SocketAddr| {
        json!({
            "type": "SUSPECT_REQUEST", "suspect_ip": suspect.ip().to_string(), "suspect_port": suspect.port(),
            "requester_ip": "192.0.2.7", "requester_port": 9, "a_field_of_theirs": {"deep": [1, null]},
        })
    };
    let unknown = [
        json!({"type": "HEARTBEAT_V2", "n": 1}),
        json!({"type": "", "nested": {"type": "PING"}}),
        json!({"type": "SEED_HELLO", "ip": "192.0.2.7"}),
        json!({"type": "REGISTER_RESPONSE", "status": "ok", "peer_list": []}),
    ];

    for node in [0, juror] {
        let address = cluster.socket(node);
        let pong = round_trip(address, &ping);
        assert_eq!(
            (text(&pong, "type"), address_in(&pong, "from_")),
            ("PONG", address.to_string()),
            "{pong}"
        );
        let stream = connect(address);
        for message in &unknown {
            write_frame(&stream, message).expect("the node reads the data");
        }
        let mut numbered = ping.clone();
        numbered["nonce"] = json!(4711);
        write_frame(&stream, &numbered).expect("the node reads the data");
        let pong = read_message(&stream).expect("the node skips unknown types");
        assert_eq!((text(&pong, "type"), &pong["nonce"]), ("PONG", &json!(4711)), "{pong}");
        if node == juror {
            assert!(pong["life"].is_u64() && pong["incarnation"].is_u64(), "{pong}");
            write_frame(&stream, &vote_request(cluster.socket(other))).expect("the node reads the data");
        } else {
            write_frame(&stream, &json!({"type": "PEER_LIST_REQUEST", "ip": "192.0.2.7", "port": 9}))
                .expect("the node reads the data");
        }
        let answer = read_message(&stream).expect("the node answers on the same connection");
        let expected = if node == juror { "SUSPECT_RESPONSE" } else { "PEER_LIST_RESPONSE" };
        assert_eq!(text(&answer, "type"), expected, "{answer}");
    }

    // Send a vote request as the first frame: about a native member, a JSON member, and the juror itself.
    for suspect in [cluster.socket(other), program.me(), cluster.socket(juror)] {
        let answer = round_trip(cluster.socket(juror), &vote_request(suspect));
        assert_eq!(text(&answer, "type"), "SUSPECT_RESPONSE");
        assert_eq!(address_in(&answer, "suspect_"), suspect.to_string());
        assert_eq!(answer["alive"], true, "{answer}");
        assert_eq!(address_in(&answer, "responder_"), cluster.address(juror).to_string());
    }

    // For a non-member, the juror votes dead at once without probing.
    let non_member = TcpListener::bind((cluster.ip, 0)).expect("a port is free");
    non_member.set_nonblocking(true).expect("the socket option is supported");
    let suspect = non_member.local_addr().expect("the listener is bound");
    let answer = round_trip(cluster.socket(juror), &vote_request(suspect));
    assert_eq!(
        (address_in(&answer, "suspect_"), &answer["alive"]),
        (suspect.to_string(), &json!(false)),
        "{answer}"
    );
    let accepted = non_member.accept().map_err(|e| e.kind());
    assert!(
        matches!(accepted, Err(io::ErrorKind::WouldBlock)),
        "a juror must not act as a port scanner: {accepted:?}"
    );
}

#[test]
fn connect_only_probes_cause_no_warning() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 2, &NO_LINK_PINGS);
    let program = JsonPeer::joined(&cluster);
    for peer in cluster.peers() {
        program.dial(cluster.socket(peer));
    }
    wait_for_members(&mut cluster, 3);
    let stderr = cluster.stderr();
    let before = status(cluster.socket(0));
    let mark = cluster.mark();
    for node in 0..3 {
        for _ in 0..200 {
            drop(TcpStream::connect(cluster.socket(node)).expect("the node listens"));
        }
        // An answer on a later connection shows that the node has accepted the earlier ones.
        let pong = round_trip(
            cluster.socket(node),
            &json!({"type": "PING", "from_ip": "192.0.2.7", "from_port": 9}),
        );
        assert_eq!(pong["type"], "PONG");
    }
    cluster.write_stdin(1, "after the probes");
    program.wait_for("gossip", |h| h.is("GOSSIP") && h.message["content"] == "after the probes");
    wait_for_gossip(&mut cluster, mark, "after the probes", &[2]);
    let unwanted = ["SUSPICION", "LINK_DOWN", "DEAD_REPORT", "DEAD_CONFIRMED", "SEED_LOST"];
    let found: Vec<&LogEvent> = cluster.seen[mark..]
        .iter()
        .map(|(_, e)| e)
        .filter(|e| unwanted.contains(&e.event.as_str()))
        .collect();
    assert_eq!(found, Vec::<&LogEvent>::new());
    assert_eq!(cluster.stderr(), stderr, "an empty connection must not cause a warning");
    let broken =
        |status: &str| status.lines().find(|l| l.starts_with("connections_broken_off")).map(str::to_owned);
    assert_eq!(
        broken(&status(cluster.socket(0))),
        broken(&before),
        "an empty connection must not count as an error"
    );
}
