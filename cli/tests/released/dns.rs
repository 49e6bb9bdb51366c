//! Released DNS names, with their record types and response codes.

use std::net::{SocketAddr, UdpSocket};

use crate::common::manifest;
use crate::common::{DEADLINE, TestCluster, became_true};

/// Returns the response to a query.
fn query(server: SocketAddr, name: &str, record_type: &str) -> Vec<u8> {
    let record_type = match record_type {
        "A" => 1,
        "NS" => 2,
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
    let length = socket.recv(&mut response).unwrap();
    response[..length].to_vec()
}

/// Checks the entries of `list` at the seed and at each peer.
pub(super) fn assert_answers(cluster: &TestCluster, list: &str) {
    for node in [cluster.seeds(), cluster.peers()].concat() {
        let server = cluster.server_address(node, "dns");
        for entry in manifest::entries(list, "") {
            let [name, record_type, code, answers, ref data @ ..] = entry.split(' ').collect::<Vec<_>>()[..]
            else {
                panic!("fewer than four words: {entry}")
            };
            let expected: (u8, u8) = (code.parse().unwrap(), answers.parse().unwrap());
            let data: Vec<u8> = data.iter().flat_map(|it| it.parse::<u16>().unwrap().to_be_bytes()).collect();
            let is_answered = became_true(|| {
                let response = query(server, name, record_type);
                (response[3] & 0x0F, response[7]) == expected
                    && (data.is_empty() || response.windows(data.len()).any(|bytes| bytes == data))
            });
            assert!(is_answered, "{entry}: found {:?}", query(server, name, record_type));
        }
    }
}

#[test]
fn released_dns_names_are_answered() {
    let instances =
        "--service=api:81,id=a,tag=canary,tag=v1.2,weight=5,api:82,id=b,db:83,address=db.invalid,job:none";
    let peer = ["--dns=0", "--messages=0", "--tag=name=one", "--service=web:80", "--campaign=scheduler"];
    let unhealthy = ["--service=down:84", "--health-check=down=cmd:false"];
    let mut cluster =
        TestCluster::prepare(1, 1, &["--dns=0"], &[&peer[..], &[instances], &unhealthy].concat());
    cluster.start_all();
    assert_answers(&cluster, "dns.txt");
}

#[test]
fn released_dns_names_of_consul_are_answered() {
    let dns = ["--dns=0", "--dns-domain=consul", "--consul-datacenter=east", "--dns-max-answers=1"];
    let instances = "--service=api:81,id=a,tag=canary,weight=5,api:82,id=b,address=192.0.2.1";
    let peer =
        ["--messages=0", "--tag=name=one", instances, "--service=down:84", "--health-check=down=cmd:false"];
    let mut cluster = TestCluster::prepare(1, 1, &dns, &[&dns[..], &peer].concat());
    cluster.start_all();
    assert_answers(&cluster, "dns-consul.txt");
}
