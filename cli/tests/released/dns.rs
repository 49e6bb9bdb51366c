//! Released DNS names, with their record types and response codes.

use std::net::{SocketAddr, UdpSocket};

use crate::common::manifest;
use crate::common::{ClusterLogs, DEADLINE, TestCluster, became_true};

/// Returns the response code and the number of answers for a query.
fn query(server: SocketAddr, name: &str, record_type: &str) -> (u8, u8) {
    let record_type = match record_type {
        "A" => 1,
        "AAAA" => 28,
        "SRV" => 33,
        other => panic!("unknown record type {other}"),
    };
    let mut packet = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        packet.push(label.len().try_into().unwrap());
        packet.extend(label.bytes());
    }
    packet.extend([0, 0, record_type, 0, 1]);
    let socket = UdpSocket::bind((server.ip(), 0)).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.send_to(&packet, server).unwrap();
    let mut response = [0; 512];
    socket.recv(&mut response).unwrap();
    (response[3] & 0x0F, response[7])
}

#[test]
fn released_dns_names_are_answered() {
    let peer = ["--dns=0", "--messages=0", "--tag=name=one", "--service=web:80", "--campaign=scheduler"];
    let mut cluster = TestCluster::prepare(1, 1, &["--dns=0"], &peer);
    cluster.start_all();
    cluster.wait_for_all("LISTENING", &[0, 1]);
    for (_, listening) in cluster.seen.iter().filter(|(_, event)| event.event == "LISTENING") {
        let server = listening.get("dns").parse().unwrap();
        for entry in manifest::entries("dns.txt", "") {
            let [name, record_type, code, answers] = entry.split(' ').collect::<Vec<_>>()[..] else {
                panic!("not four words: {entry}")
            };
            let expected = (code.parse().unwrap(), answers.parse().unwrap());
            let is_answered = became_true(|| query(server, name, record_type) == expected);
            assert!(is_answered, "{entry}: found {:?}", query(server, name, record_type));
        }
    }
}
