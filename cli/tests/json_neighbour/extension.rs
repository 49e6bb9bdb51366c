//! The extension of the JSON protocol, from a client that is written from its page.

use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};

use super::documented::{conversations, fields};
use super::shared::native_cluster;
use super::wire::{connect, read_message, write_frame};
use crate::common::{ClusterLogs, TestCluster};

const PAGE: &str = include_str!("../../../docs/reference/wire-extension.md");

/// Listens beside the cluster, and answers every ping with the run ID for its port. Returns the port.
fn listen(cluster: &TestCluster, run_id: impl FnOnce(u16) -> u64) -> u16 {
    let listener = TcpListener::bind((cluster.ip, 0)).unwrap();
    let own = listener.local_addr().unwrap();
    let run_id = run_id(own.port());
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || {
                while let Ok(message) = read_message(&stream) {
                    let pong = json!({"type": "PONG", "from_ip": own.ip().to_string(), "from_port": own.port(),
                        "nonce": message["nonce"], "life": run_id});
                    if message["type"] == "PING" && write_frame(&stream, &pong).is_err() {
                        return;
                    }
                }
            });
        }
    });
    own.port()
}

/// Reads until a message of type `kind` arrives.
fn expect(stream: &TcpStream, kind: &str) -> Value {
    loop {
        let message = read_message(stream).unwrap_or_else(|error| panic!("no {kind}: {error}"));
        if message["type"] == kind {
            return message;
        }
    }
}

/// Reads until the admission arrives. Repeats `request` after a rejection, which a stall during the seed's probe causes.
fn expect_admission(stream: &TcpStream, request: &Value) -> Value {
    let mut rejections = 0;
    loop {
        let message = read_message(stream).unwrap_or_else(|error| panic!("no admission: {error}"));
        if message["type"] == "COTERIE_ADMITTED" {
            return message;
        }
        if message["type"] == "REGISTER_RESPONSE" {
            rejections += 1;
            assert!(rejections < 5 && message["retry"] == true, "{message}");
            write_frame(stream, request).unwrap();
        }
    }
}

fn announce(stream: &TcpStream) {
    for (_, message) in conversations(PAGE)[0].1.iter().filter(|(is_sent, _)| *is_sent) {
        write_frame(stream, message).unwrap();
    }
}

#[test]
fn documented_conversations_match_a_real_seed() {
    let cluster = native_cluster(1, 1);
    let port = listen(&cluster, |_| 5_820);
    let stream = connect(cluster.socket(0));
    let (mut last, mut sent) = (Value::Null, Value::Null);
    for (is_sent, mut message) in conversations(PAGE).into_iter().flat_map(|(_, lines)| lines) {
        if !is_sent {
            last = match message["type"].as_str().unwrap() {
                "COTERIE_ADMITTED" => expect_admission(&stream, &sent),
                kind => expect(&stream, kind),
            };
            assert_eq!(fields(&last), fields(&message), "{last} is documented as {message}");
            if let Some(first) = message["members"].get(0) {
                assert_eq!(fields(&last["members"][0]), fields(first), "{last}");
            }
            continue;
        }
        if message["port"] == 7_001 {
            (message["ip"], message["port"]) = (cluster.ip.to_string().into(), port.into());
        }
        write_frame(&stream, &message).unwrap();
        sent = message;
    }
    let own = last["members"].as_array().unwrap().iter().find(|member| member["port"] == port).unwrap();
    assert_eq!((&own["tags"], &own["incarnation"]), (&json!({"role": "worker"}), &last["incarnation"]));
}

#[test]
fn seed_limited_to_version_3_keeps_the_basic_protocol() {
    let mut cluster = TestCluster::prepare(1, 1, &["--max-cluster-version", "3"], &[]);
    cluster.start_all();
    let stream = connect(cluster.socket(0));
    announce(&stream);
    let pong = read_message(&stream).unwrap();
    assert_eq!((&pong["type"], pong.get("ready")), (&json!("PONG"), None));
}

#[test]
fn member_holds_a_lease_changes_its_state_and_leaves() {
    let mut cluster = TestCluster::prepare(1, 1, &["--lease", "30s"], &["--messages", "0"]);
    cluster.start_all();
    let key = coterie_common::SecretKey::from_bytes([7; 32]);
    let ip = cluster.ip;
    let run_id = |port| key.public().run_id(coterie_common::Address::new(ip, port)).0;
    let port = listen(&cluster, run_id);
    let stream = connect(cluster.socket(0));
    announce(&stream);
    let send = |message: Value| write_frame(&stream, &message).unwrap();
    let request =
        json!({"type": "COTERIE_REGISTER", "ip": ip.to_string(), "port": port, "life": run_id(port)});
    send(request.clone());
    let incarnation = expect_admission(&stream, &request)["incarnation"].as_u64().unwrap();

    send(json!({"type": "PING", "from_ip": ip.to_string(), "from_port": port, "nonce": 77}));
    let lease = expect(&stream, "COTERIE_LEASE");
    assert_eq!([&lease["nonce"], &lease["ms"], &lease["granted"]], [77, 30_000, incarnation]);

    let std::net::IpAddr::V4(v4) = ip else { panic!("the test cluster uses IPv4") };
    let small = u8::try_from(incarnation).unwrap();
    let id = [&[0][..], &v4.octets(), &[0xfb], &port.to_le_bytes(), &[small]].concat();
    let send_signed = |action: u8, rest: &[u8], mut message: Value| {
        let bytes = [b"\x1ccoterie: a member's own wish", &[action][..], &id, rest].concat();
        message["proof"] = coterie_common::Proof::new(&key, &bytes).to_string().into();
        (message["ip"], message["port"]) = (ip.to_string().into(), port.into());
        message["incarnation"] = incarnation.into();
        send(message);
    };
    let tags = [&[small][..], b"\x01\x01k\x01v"].concat();
    send_signed(1, &tags, json!({"type": "COTERIE_SET_TAGS", "after": incarnation, "tags": {"k": "v"}}));
    assert_eq!(expect(&stream, "COTERIE_CHANGES")["changes"][0]["tags"], json!({"k": "v"}));

    let campaigns = json!([{"number": 9, "election": "jobs"}]);
    let request = json!({"type": "COTERIE_SET_CAMPAIGNS", "sequence": 1, "campaigns": campaigns});
    send_signed(2, b"\x01\x01\x09\x04jobs", request);
    assert_eq!(expect(&stream, "COTERIE_LEADERS")["elections"]["jobs"]["number"], 9);

    let services = json!({"web": {"port": 80, "healthy": true}});
    let request =
        json!({"type": "COTERIE_SET_SERVICES", "sequence": 1, "services": services, "draining": false});
    send_signed(3, b"\x01\x01\x03web\x50\x01\x00", request);
    assert_eq!(expect(&stream, "COTERIE_CATALOG")["members"][0]["services"], services);
    assert_eq!(read_message(&stream).unwrap()["type"], "COTERIE_CHANGES");

    send_signed(0, b"", json!({"type": "COTERIE_LEAVE"}));
    assert_eq!(expect(&stream, "COTERIE_CHANGES")["changes"][0]["what"], "left");
    assert_eq!(expect(&stream, "COTERIE_CLOSE")["reason"], "ended");
    let peers = cluster.peers();
    cluster.wait_for("the leave", 0, &peers, |_, e| e.event == "VIEW" && e.number("left") == Some(1));
}
