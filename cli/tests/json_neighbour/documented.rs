//! Replays the example conversations in `docs/reference/wire.md` against a running cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{TcpListener, TcpStream};

use serde_json::Value;

use super::shared::native_cluster;
use super::wire::{connect, read_message, text, write_frame};
use crate::common::ClusterLogs;

const DOCUMENT: &str = include_str!("../../../docs/reference/wire.md");

/// Returns each documented conversation as its counterpart and its messages. The flag is true for a sent message.
fn conversations() -> Vec<(&'static str, Vec<(bool, Value)>)> {
    let blocks = DOCUMENT.split("```conversation ").skip(1);
    let parsed = blocks.map(|block| {
        let (counterpart, lines) = block.split("```").next().unwrap().split_once('\n').unwrap();
        let parse = |line: &'static str| {
            let (direction, message) = line.split_once(' ').unwrap();
            (direction == ">", serde_json::from_str(message).unwrap_or_else(|e| panic!("{line}: {e}")))
        };
        (counterpart, lines.lines().map(parse).collect())
    });
    parsed.collect()
}

/// Replaces the document's addresses in `message` with those of this cluster.
fn with_cluster_addresses(mut message: Value, ports: &BTreeMap<u64, (String, u16)>) -> Value {
    let fields = message.as_object_mut().unwrap();
    let named: Vec<String> = fields.keys().filter(|key| key.ends_with("port")).cloned().collect();
    for port in named {
        let (ip, number) = &ports[&fields[&port].as_u64().unwrap()];
        fields.insert(port.replace("port", "ip"), ip.as_str().into());
        fields.insert(port, (*number).into());
    }
    message
}

fn fields(message: &Value) -> BTreeSet<&String> {
    message.as_object().unwrap().keys().collect()
}

/// Reads until a message of the expected type arrives, skipping pings and gossip, and checks its fields.
fn expect_message(stream: &TcpStream, expected: &Value) -> Value {
    loop {
        let message = read_message(stream).expect("the node answers");
        if message["type"] == expected["type"] {
            assert_eq!(fields(&message), fields(expected), "{message} is documented as {expected}");
            assert_eq!(message["status"], expected["status"], "{message}");
            assert_eq!(message["alive"], expected["alive"], "{message}");
            if let Some(first) = expected["peer_list"].get(0) {
                assert_eq!(fields(&message["peer_list"][0]), fields(first), "{message}");
            }
            return message;
        }
    }
}

#[test]
fn documented_conversations_match_real_nodes() {
    let mut cluster = native_cluster(1, 2);
    let listener = TcpListener::bind((cluster.ip, 0)).unwrap();
    let [peer, other] = [0, 1].map(|number| cluster.socket(cluster.peers()[number]));
    let seed = cluster.socket(0);
    let own = listener.local_addr().unwrap();
    let place = |at: std::net::SocketAddr| (at.ip().to_string(), at.port());
    let ports = BTreeMap::from([
        (5_011, place(seed)),
        (6_001, place(peer)),
        (6_002, place(other)),
        (7_001, place(own)),
    ]);
    let with_seed = connect(seed);
    let with_peer = connect(peer);
    let conversations = conversations();
    let answers = &conversations.iter().find(|(counterpart, _)| *counterpart == "listener").unwrap().1;
    let [(false, ping), (true, pong)] = &answers[..] else { panic!("expected a ping and its pong") };
    let ping = ping.clone();
    let pong = with_cluster_addresses(pong.clone(), &ports);
    // Answer every ping with the documented pong until the test ends.
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let ping = ping.clone();
            let mut pong = pong.clone();
            std::thread::spawn(move || {
                while let Ok(message) = read_message(&stream) {
                    if message["type"] == "PING" {
                        assert_eq!(fields(&message), fields(&ping));
                        pong["nonce"] = message["nonce"].clone();
                        write_frame(&stream, &pong).unwrap();
                    }
                }
            });
        }
    });
    let mut sent = 0;
    for (counterpart, lines) in conversations.iter().filter(|(counterpart, _)| *counterpart != "listener") {
        let stream = if *counterpart == "seed" { &with_seed } else { &with_peer };
        for (is_sent, message) in lines {
            let message = with_cluster_addresses(message.clone(), &ports);
            if *is_sent {
                write_frame(stream, &message).unwrap();
                sent += 1;
            } else {
                expect_message(stream, &message);
            }
        }
    }
    assert_eq!(sent, 6, "number of documented messages to send");
    // The documented messages established a link and delivered a broadcast.
    let peers = cluster.peers();
    let own = own.to_string();
    cluster.wait_for("the broadcast", 0, &peers, |_, e| e.event == "GOSSIP" && e.get("content") == "hello");
    cluster.wait_for("the link", 0, &peers[..1], |_, e| e.event == "LINK_UP" && e.get("peer") == own);
    assert_eq!(text(&conversations[0].1[0].1, "type"), "REGISTER_REQUEST");
}
