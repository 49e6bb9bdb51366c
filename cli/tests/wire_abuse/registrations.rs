//! Invalid registrations, reports and links.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};

use serde_json::{Value, json};

use super::shared::{
    StubMember, assert_detects_death, assert_no_panics, assert_serves, native_cluster, register_request,
    wait_for_links,
};
use super::sockets::{connect, json_frame, ping, read_message, round_trip, wait_for_close};
use crate::common::{ClusterLogs, TestCluster, wait_until};

/// Registers at `seed`, and returns the first answer that is a verdict on the joiner.
///
/// A seed that stalls during a probe does not count the silence. It answers `cannot_probe`, and the joiner asks again.
fn verdict_on(seed: SocketAddr, request: &Value) -> Value {
    let mut answer = Value::Null;
    wait_until("a probe during which the seeds do not stall", || {
        answer = round_trip(seed, request);
        answer["reason"] != "cannot_probe" || answer["retry"] != true
    });
    answer
}

/// If a rejection included the probe result, a client could use the seeds to scan ports that it cannot reach itself.
#[test]
fn rejection_does_not_reveal_probe_result() {
    let cluster = native_cluster(1, 0);
    let mute = TcpListener::bind((cluster.ip, 0)).expect("a port is free");
    let gone = TcpListener::bind((cluster.ip, 0)).expect("a port is free");
    let silent = mute.local_addr().expect("the listener is bound");
    let refuses = gone.local_addr().expect("the listener is bound");
    drop(gone);
    let reason_for = |address: SocketAddr| {
        let answer = verdict_on(cluster.socket(0), &register_request(address));
        answer["reason"].as_str().expect("a reason is given").replace(&address.to_string(), "there")
    };
    assert_eq!(reason_for(refuses), reason_for(silent));
}

#[test]
fn invalid_registrations_are_rejected_with_reason() {
    let mut cluster = native_cluster(3, 2);
    let mark = cluster.mark();
    // A listener that accepts connections and never answers.
    let mute = TcpListener::bind((cluster.ip, 0)).expect("a port is free");
    let living = StubMember::start(&cluster);
    // A closed port. It is chosen last, so that no listener of this test gets it.
    let unknown = {
        let gone = TcpListener::bind((cluster.ip, 0)).expect("a port is free");
        gone.local_addr().expect("the listener is bound")
    };
    assert_eq!(round_trip(cluster.socket(0), &living.request())["status"], "ok");
    let a_seed = cluster.socket(1);
    let a_peer = cluster.socket(cluster.peers()[0]);
    let socket = |text: &str| text.parse::<SocketAddr>().expect("an address");
    let mut with_other_run_id = register_request(living.me);
    with_other_run_id["life"] = json!(77);
    let cases = [
        ("a closed port", register_request(unknown), "not_answering", true),
        (
            "a silent listener",
            register_request(mute.local_addr().expect("the listener is bound")),
            "not_answering",
            true,
        ),
        ("another host's address", register_request(socket("127.255.255.254:9")), "not_answering", true),
        ("0.0.0.0", register_request(socket("0.0.0.0:6001")), "bad_request", false),
        ("::", register_request(socket("[::]:6001")), "bad_request", false),
        ("port 0", register_request(socket("127.0.0.1:0")), "bad_request", false),
        ("multicast", register_request(socket("224.0.0.1:6001")), "bad_request", false),
        ("a seed's address", register_request(a_seed), "bad_request", false),
        ("a live native peer's address", register_request(a_peer), "address_in_use", false),
        ("a live JSON peer's address, with a run ID", with_other_run_id, "address_in_use", false),
    ];
    for (description, request, reason, retry) in &cases {
        for seed in cluster.seeds() {
            let answer = verdict_on(cluster.socket(seed), request);
            assert_eq!(
                (&answer["type"], &answer["status"]),
                (&json!("REGISTER_RESPONSE"), &json!("rejected")),
                "{description}: {answer}"
            );
            let given = answer["reason"].as_str().expect("a reason is given");
            assert_eq!(given.split(':').next(), Some(*reason), "{description} at seed {seed}: {answer}");
            assert_eq!(answer["retry"], *retry, "{description}: {answer}");
            let name = format!("{}:{}", request["ip"].as_str().expect("text"), request["port"]);
            cluster.wait_for(&format!("the rejection of {description}"), mark, &[seed], |_, e| {
                let peer = e.get("peer").replace(['[', ']'], "");
                e.event == "REGISTER_REJECTED" && peer == name && e.get("reason").starts_with(reason)
            });
        }
    }
    let last = StubMember::start(&cluster);
    assert_eq!(round_trip(cluster.socket(0), &last.request())["status"], "ok");
    let seeds = cluster.seeds();
    let name = last.me.to_string();
    cluster.wait_for("a later registration", mark, &seeds, |_, e| {
        e.event == "REGISTERED" && e.get("peer") == name
    });
    let admitted: BTreeSet<&str> = cluster.seen[mark..]
        .iter()
        .filter(|(_, e)| e.event == "REGISTERED")
        .map(|(_, e)| e.get("peer"))
        .collect();
    assert_eq!(
        admitted,
        BTreeSet::from([living.me.to_string().as_str(), name.as_str()]),
        "no other peer may be admitted"
    );
    assert!(
        cluster.seen[mark..].iter().all(|(_, e)| e.event != "DEAD_CONFIRMED" && e.event != "DECLARED_DEAD")
    );
}

#[test]
fn registrations_are_rate_limited_per_session() {
    let mut cluster = native_cluster(1, 1);
    let member = StubMember::start(&cluster);
    let mut stream = connect(cluster.socket(0));
    stream.write_all(&json_frame(&member.request()).repeat(200)).expect("the node reads the data");
    let answers: Vec<Value> =
        (0..200).map(|_| read_message(&stream).expect("each request is answered")).collect();
    let too_often =
        |answer: &&Value| answer["reason"].as_str().is_some_and(|reason| reason.starts_with("too_often"));
    let rejected: Vec<&Value> = answers.iter().filter(too_often).collect();
    assert!(!rejected.is_empty(), "200 registrations in one write must exceed the rate limit");
    assert!(
        rejected.iter().all(|answer| answer["status"] == "rejected" && answer["retry"] == true),
        "{rejected:?}"
    );
    assert_eq!(answers.iter().filter(|a| a["status"] == "ok").count() + rejected.len(), 200, "{answers:?}");
    wait_until("a registration to be granted again", || {
        stream.write_all(&json_frame(&member.request())).expect("the connection is open");
        read_message(&stream).expect("an answer")["status"] == "ok"
    });
    assert_no_panics(&mut cluster);
}

pub(crate) fn report(dead: SocketAddr, timestamp: f64) -> Value {
    json!({
        "type": "DEAD_REPORT", "dead_ip": dead.ip().to_string(), "dead_port": dead.port(),
        "timestamp": timestamp, "reporter": "127.0.0.1:1",
    })
}

#[test]
fn invalid_reports_open_no_ballot() {
    let mut cluster = native_cluster(3, 3);
    let mark = cluster.mark();
    let peers = cluster.peers();
    let living = cluster.socket(peers[0]);
    let victim = cluster.socket(peers[2]);
    let unknown = "127.255.255.254:9".parse::<SocketAddr>().expect("an address");
    let member = StubMember::start(&cluster);
    // Keep the sessions open, so that the seeds open no ballot for an absent member.
    let mut sessions = Vec::new();
    for seed in cluster.seeds() {
        let mut non_member = connect(cluster.socket(seed));
        non_member.write_all(&json_frame(&report(living, 1.5))).expect("the node reads the data");
        let mut session = connect(cluster.socket(seed));
        session.write_all(&json_frame(&member.request())).expect("the node reads the data");
        assert_eq!(read_message(&session).expect("an answer")["status"], "ok");
        session.write_all(&json_frame(&report(unknown, f64::MAX))).expect("the node reads the data");
        session.write_all(&json_frame(&report(member.me, -1e300))).expect("the node reads the data");
        for (dead, reason) in [(living, "stranger"), (unknown, "not_member"), (member.me, "oneself")] {
            let name = dead.to_string();
            cluster.wait_for(&format!("{reason} at seed {seed}"), mark, &[seed], |_, e| {
                e.event == "DEAD_REJECTED"
                    && e.get("dead") == name
                    && e.get("reason").split(':').next() == Some(reason)
            });
        }
        for stream in [&mut non_member, &mut session] {
            stream.write_all(&json_frame(&ping())).expect("the connection is open");
            assert_eq!(read_message(stream).expect("the connection stays open")["type"], "PONG");
        }
        sessions.push(session);
    }
    // A real death follows. It must be the only one that gets a ballot.
    assert_detects_death(&mut cluster);
    let proposed: BTreeSet<&str> =
        cluster.seen.iter().filter(|(_, e)| e.event == "DEAD_PROPOSAL").map(|(_, e)| e.get("dead")).collect();
    let victim = victim.to_string();
    assert_eq!(proposed, BTreeSet::from([victim.as_str()]));
    let confirmed: BTreeSet<&str> = cluster
        .seen
        .iter()
        .filter(|(_, e)| e.event == "DEAD_CONFIRMED")
        .map(|(_, e)| e.get("dead"))
        .collect();
    assert_eq!(confirmed, BTreeSet::from([victim.as_str()]));
    assert_other_nodes_alive(&mut cluster, peers[2]);
}

pub(crate) fn assert_other_nodes_alive(cluster: &mut TestCluster, killed: usize) {
    for node in (0..cluster.cluster.nodes.len()).filter(|node| *node != killed) {
        assert!(cluster.cluster.is_alive(node), "node {node} has exited: {}", cluster.stderr());
    }
    assert!(!cluster.stderr().contains("panicked"), "{}", cluster.stderr());
}

/// A member's record names its wire format, so a JSON `HELLO` in a native member's name comes from an impostor.
#[test]
fn impostor_hello_does_not_take_link() {
    let mut cluster = native_cluster(1, 2);
    wait_for_links(&mut cluster);
    let first = cluster.peers()[0];
    let second = cluster.peers()[1];
    let mark = cluster.mark();
    let name = cluster.socket(second);
    let mut impostor = connect(cluster.socket(first));
    impostor
        .write_all(&json_frame(&json!({"type": "HELLO", "ip": name.ip().to_string(), "port": name.port()})))
        .expect("the node reads the data");
    impostor.write_all(&json_frame(&ping())).expect("the node reads the data");
    // A reply or a close both show that the peer has read the `HELLO`.
    let _ = read_message(&impostor);
    cluster.write_stdin(first, "to the real neighbour");
    cluster.wait_for("gossip at the real neighbour", mark, &[second], |_, e| {
        e.event == "GOSSIP" && e.get("content") == "to the real neighbour"
    });
    cluster.write_stdin(second, "from the real neighbour");
    cluster.wait_for("gossip from the real neighbour", mark, &[first], |_, e| {
        e.event == "GOSSIP" && e.get("content") == "from the real neighbour"
    });
}

#[test]
fn hello_from_non_member_is_closed() {
    let mut cluster = native_cluster(1, 2);
    wait_for_links(&mut cluster);
    let mark = cluster.mark();
    let peer = cluster.peers()[0];
    let mut non_member = connect(cluster.socket(peer));
    let own = cluster.socket(peer);
    let unknown = json!({"type": "HELLO", "ip": "127.255.255.254", "port": 9});
    let gossip =
        json!({"type": "GOSSIP", "content": "non-member", "origin_ip": "127.255.255.254", "origin_port": 9});
    non_member
        .write_all(&[json_frame(&unknown), json_frame(&gossip)].concat())
        .expect("the node reads the data");
    let mut mirror = connect(own);
    mirror
        .write_all(&json_frame(&json!({"type": "HELLO", "ip": own.ip().to_string(), "port": own.port()})))
        .expect("the node reads the data");
    wait_for_close("a HELLO in the peer's own name", &mirror);
    wait_for_close("a HELLO from a non-member", &non_member);
    let newcomer = assert_serves(&mut cluster, "from a member");
    let members = [cluster.address(2).to_string(), newcomer.me.to_string()];
    let links: Vec<&str> = cluster.seen[mark..]
        .iter()
        .filter(|(i, e)| *i == peer && e.event == "LINK_UP")
        .map(|(_, e)| e.get("peer"))
        .collect();
    assert!(links.iter().all(|link| members.iter().any(|member| member == link)), "{links:?}");
    let delivered = cluster.seen[mark..].iter().filter(|(_, e)| e.get("content") == "non-member").count();
    assert_eq!(delivered, 0, "gossip from a non-member must be dropped");
    assert_no_panics(&mut cluster);
}
