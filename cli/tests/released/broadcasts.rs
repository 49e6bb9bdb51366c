//! The released stream of broadcasts at `GET /v1/messages`.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;

use super::http::content_type;
use crate::common::http::{http_address, send};
use crate::common::{DEADLINE, Observed, TestCluster};

/// The server-sent events of one request.
struct Stream {
    kind: &'static str,
    lines: Lines<BufReader<TcpStream>>,
}

impl Stream {
    fn open(observed: &mut Observed, peer: SocketAddr, kind: &'static str, last_id: &str) -> Self {
        // An answer in HTTP/1.0 has no chunks.
        let request = format!("GET /v1/messages HTTP/1.0\r\nLast-Event-ID: {last_id}");
        let mut stream = Stream { kind, lines: BufReader::new(send(peer, &request, "")).lines() };
        let head = stream.read_block().join("\n").to_lowercase();
        observed.add(format!("{kind} {} {}", head.split(' ').nth(1).unwrap(), content_type(&head)));
        stream
    }

    fn read_block(&mut self) -> Vec<String> {
        self.lines.by_ref().map(Result::unwrap).take_while(|line| !line.is_empty()).collect()
    }

    /// Records the next event, and returns its ID.
    fn read_event(&mut self, observed: &mut Observed) -> String {
        // An idle stream sends a comment every 15 s, so the second one marks the deadline.
        let mut blocks = (0..2).map(|_| self.read_block());
        let block = blocks.find(|block| !block[0].starts_with(':')).expect("an event");
        let field = |name| block.iter().find_map(|line| line.strip_prefix(name)).expect(name);
        let source = format!("{} {}", self.kind, field("event: "));
        let data: Value = field("data: ").parse().unwrap();
        observed.add_json(&source, &data);
        for (key, value) in data.as_object().unwrap() {
            observed.add(format!("{source} {key}={value}"));
        }
        observed.add(source);
        field("id: ").to_owned()
    }
}

fn broadcast(peer: SocketAddr, content: &[u8]) {
    let head =
        format!("POST /v1/broadcast HTTP/1.1\r\nHost: {peer}\r\nContent-Length: {}\r\n\r\n", content.len());
    let mut stream = TcpStream::connect(peer).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(&[head.as_bytes(), content].concat()).unwrap();
    let status = BufReader::new(stream).lines().next().unwrap().unwrap();
    assert!(status.contains(" 202 "), "{status}");
}

#[test]
fn released_stream_of_broadcasts_is_served() {
    let cluster = TestCluster::form_with_long_timeouts(1, 1, &["--http=0"]);
    let (peer, observed) = (http_address(&cluster, 1), &mut Observed::default());
    let mut new = Stream::open(observed, peer, "new", "");
    new.read_event(observed);
    let [first, second] = [&b"hello"[..], b"\xff\xfe"].map(|content| {
        broadcast(peer, content);
        new.read_event(observed)
    });
    let mut resumed = Stream::open(observed, peer, "resumed", &first);
    resumed.read_event(observed);
    assert_eq!(resumed.read_event(observed), second);
    Stream::open(observed, peer, "foreign", "unknown").read_event(observed);
    observed.assert_covers("broadcasts.txt", "");
}
