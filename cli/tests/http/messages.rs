//! `GET /v1/messages`: payloads, resumption and loss notices.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::{Value, json};

use crate::common::http::{cluster, get, http_address, json, login, member_count, send};
use crate::common::{ClusterLogs, DEADLINE, LONG_TIMEOUTS, TestCluster, wait_until};

const MIB: usize = 1 << 20;

/// An open stream, and the ID of the last event that was read from it.
struct Client {
    lines: Lines<BufReader<TcpStream>>,
    id: String,
}

impl Client {
    /// Opens a stream with `id` as `Last-Event-ID`. HTTP/1.0 keeps chunk headers out of the lines.
    fn open(peer: SocketAddr, id: &str) -> Self {
        let request = format!("GET /v1/messages HTTP/1.0\r\nLast-Event-ID: {id}{}", login(peer));
        let mut client =
            Client { lines: BufReader::new(send(peer, &request, "")).lines(), id: id.to_owned() };
        let head = client.block().join("\n");
        for part in ["200 OK", "content-type: text/event-stream", "x-accel-buffering: no"] {
            assert!(head.contains(part), "{head}");
        }
        client
    }

    /// Opens a stream, and reads its `start` event.
    fn start(peer: SocketAddr, id: &str) -> Self {
        let mut client = Client::open(peer, id);
        client.expect("start");
        client
    }

    /// Returns the lines before the next empty one.
    fn block(&mut self) -> Vec<String> {
        self.lines.by_ref().map(Result::unwrap).take_while(|line| !line.is_empty()).collect()
    }

    /// Returns the data of the next event, which must have this name. Fails at the third keep-alive in a row.
    #[track_caller]
    fn expect(&mut self, name: &str) -> Value {
        let block = (0..3).map(|_| self.block()).find(|block| *block != [":"]).expect(name);
        let [event, data, id] = &block[..] else { panic!("expected {name}: {block:?}") };
        assert_eq!(*event, format!("event: {name}"), "{data:.200}");
        self.id = id.strip_prefix("id: ").unwrap().to_owned();
        serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap()
    }
}

fn broadcast(at: SocketAddr, content: impl AsRef<[u8]>) {
    let mut stream = TcpStream::connect(at).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let head = format!("POST /v1/broadcast HTTP/1.0\r\nContent-Length: {}\r\n\r\n", content.as_ref().len());
    stream.write_all(&[head.as_bytes(), content.as_ref()].concat()).unwrap();
    assert_eq!(BufReader::new(stream).lines().next().unwrap().unwrap(), "HTTP/1.0 202 Accepted");
}

/// Starts a seed and two linked peers. Returns the cluster and the peers' HTTP addresses.
fn two_peers() -> (TestCluster, [SocketAddr; 2]) {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 2, &["--http", "0"]);
    cluster.wait_for_all("LINK_UP", &[1, 2]);
    let peers = [1, 2].map(|peer| http_address(&cluster, peer));
    (cluster, peers)
}

#[test]
fn every_payload_arrives_without_a_seed() {
    let (mut cluster, [sender, receiver]) = two_peers();
    wait_until("both members", || member_count(receiver) == 2);
    let origin = cluster.address(1).to_string();
    let incarnation = json(receiver, &format!("/v1/members/{origin}"))["incarnation"].take();
    cluster.kill(0);
    let mut client = Client::start(receiver, "");
    let text = |text: String| (text.clone().into_bytes(), "content", text);
    let payloads = [
        text("\"}\r\n\nevent: missed\ndata: \0\u{1b}[2J\u{2028}é\\".to_owned()),
        text("€".repeat(MIB / 3) + "\n"),
        (vec![0xfb, 0xff], "content_base64", "+/8=".to_owned()),
        (vec![0xff; MIB], "content_base64", "////".repeat(MIB / 3) + "/w=="),
    ];
    for (sequence, (content, key, value)) in (1..).zip(payloads) {
        broadcast(sender, content);
        let expected =
            json!({"origin": origin, "incarnation": incarnation, "sequence": sequence, key: value});
        let message = client.expect("message");
        assert!(message == expected, "{:.200}", message.to_string());
    }
}

#[test]
fn peer_streams_its_own_broadcasts_and_those_of_a_seed() {
    let cluster = cluster(1, 1);
    let mut client = Client::start(http_address(&cluster, 1), "");
    for (node, content) in [(1, "from the peer"), (0, "from the seed")] {
        broadcast(http_address(&cluster, node), content);
        assert_eq!(client.expect("message")["content"], content);
    }
}

#[test]
fn client_resumes_before_and_after_its_first_message() {
    let (mut cluster, [sender, receiver]) = two_peers();
    let mut id = Client::start(receiver, "").id;
    for word in ["one", "two"] {
        broadcast(sender, word);
        cluster.wait_for("the message", 0, &[2], |_, e| e.event == "GOSSIP" && e.get("content") == word);
        let mut client = Client::start(receiver, &id);
        assert_eq!(client.id, id, "`start` must not skip the message");
        assert_eq!(client.expect("message")["content"], word);
        id = client.id;
    }
    let mut new_client = Client::start(receiver, "");
    broadcast(sender, "three");
    assert_eq!(new_client.expect("message")["content"], "three");
}

#[test]
fn id_of_another_process_gives_one_notice() {
    let (mut cluster, [sender, receiver]) = two_peers();
    let [of_other_peer, before_restart] = [sender, receiver].map(|peer| Client::start(peer, "").id);
    cluster.kill(2);
    let mark = cluster.mark();
    cluster.start(2);
    cluster.wait_for("the restart", mark, &[2], |_, e| e.event == "LINK_UP");
    let receiver = http_address(&cluster, 2);
    for id in [&of_other_peer, &before_restart, "invalid", "é"] {
        let mut client = Client::open(receiver, id);
        assert_eq!(client.expect("missed"), json!({"count": 1}));
        broadcast(sender, id);
        for mut client in [Client::start(receiver, &client.id), client] {
            assert_eq!(client.expect("message")["content"], id);
        }
    }
}

/// The history holds 15 messages of 1 MiB, because each entry has an overhead.
#[test]
fn stalled_client_delays_no_other_and_learns_of_its_gap() {
    let (_cluster, [sender, receiver]) = two_peers();
    let [stalled, mut reading] = [(); 2].map(|()| Client::start(receiver, ""));
    for sequence in 1..=17 {
        broadcast(sender, vec![b'x'; MIB]);
        assert_eq!(reading.expect("message")["sequence"], sequence);
    }
    let mut resumed = Client::start(receiver, &stalled.id);
    assert_eq!(resumed.expect("missed"), json!({"count": 2}));
    assert_eq!(resumed.expect("message")["sequence"], 3);
}

#[test]
fn rejoin_gives_a_notice_without_a_message() {
    let mut cluster = cluster(1, 2);
    let peer = http_address(&cluster, 2);
    let mut client = Client::start(peer, "");
    let before = client.id.clone();
    cluster.pause(2);
    cluster.wait_for_death(0, cluster.address(2), &[0]);
    cluster.resume(2);
    let notice = client.expect("missed");
    assert!(notice["count"].as_u64() >= Some(1), "{notice}");
    assert_eq!(Client::start(peer, &before).expect("missed"), notice);
}

#[test]
fn stream_starts_at_the_join_and_reports_a_new_cluster() {
    let mut cluster = TestCluster::prepare(1, 1, &[], &["--http", "0", "--messages", "0"]);
    cluster.start(1);
    cluster.wait_for_all("LISTENING", &[1]);
    let peer = http_address(&cluster, 1);
    let mut client = Client::open(peer, "");
    cluster.start(0);
    client.expect("start");
    assert_eq!(member_count(peer), 1);
    coterie_test_support::backup::lose_seeds(&mut cluster);
    cluster.start(0);
    client.expect("missed");
}

#[test]
fn secure_peer_streams_within_the_rules_for_reads() {
    let options = [&["--http", "0", "--http-monitor", "0"], &LONG_TIMEOUTS[..]].concat();
    let mut cluster = TestCluster::form_secure_with_gossip(1, 2, &options);
    cluster.wait_for_all("LINK_UP", &[1, 2]);
    let peer = http_address(&cluster, 2);
    let mut clients: Vec<Client> = (0..192).map(|_| Client::open(peer, "")).collect();
    for (at, status, detail) in [
        (peer, 503, "too many event streams"),
        (http_address(&cluster, 0), 404, "send this request to a peer"),
        (cluster.server_address(2, "http_monitor"), 404, "--http-monitor serves only"),
    ] {
        let (found, _, body) = get(at, "/v1/messages");
        assert!(found == status && body.contains(detail), "{found} {body}");
    }
    cluster.write_stdin(1, "signed");
    for client in &mut clients {
        client.expect("start");
        assert_eq!(client.expect("message")["content"], "signed");
    }
    drop(clients);
    wait_until("a free place", || {
        BufReader::new(send(peer, &format!("HEAD /v1/messages HTTP/1.1{}", login(peer)), ""))
            .lines()
            .next()
            .unwrap()
            .unwrap()
            .contains("200")
    });
}
