//! Released routes and stream lines of HTTP candidates.

use std::io::{BufRead, BufReader, Lines};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;

use super::http::{content_type, request};
use crate::common::http::{http_address, send};
use crate::common::{Observed, TestCluster, wait_until};

/// The stream of one candidate.
struct Stream {
    kind: &'static str,
    lines: Lines<BufReader<TcpStream>>,
}

impl Stream {
    fn open(observed: &mut Observed, peer: SocketAddr, kind: &'static str, path: &str) -> Self {
        // An answer in HTTP/1.0 has no chunks.
        let mut lines = BufReader::new(send(peer, &format!("POST {path} HTTP/1.0"), "")).lines();
        let head: Vec<String> = lines.by_ref().map(Result::unwrap).take_while(|it| !it.is_empty()).collect();
        let head = head.join("\n").to_lowercase();
        observed.add(format!("{kind} stream {} {}", head.split(' ').nth(1).unwrap(), content_type(&head)));
        Stream { kind, lines }
    }

    /// Records the lines up to the next `event`, and returns that line.
    fn read_until(&mut self, observed: &mut Observed, event: &str) -> Value {
        let mut line = Value::Null;
        wait_until(event, || {
            line = self.lines.next().expect(event).unwrap().parse().unwrap();
            let source = format!("{} line {}", self.kind, line["event"].as_str().unwrap());
            observed.add_json(&source, &line);
            if let Some(reason) = line["reason"].as_str() {
                observed.add(format!("{source} reason={reason}"));
            }
            line["event"] == event
        });
        line
    }
}

#[test]
fn released_candidate_routes_and_lines_are_served() {
    let cluster = TestCluster::form_with_long_timeouts(1, 1, &["--http=0"]);
    let (peer, observed) = (http_address(&cluster, 1), &mut Observed::default());
    for (kind, path) in [
        ("election", "/v1/elections/scheduler/candidates?ttl="),
        ("group", "/v1/shard-groups/jobs/candidates?shards=1&ttl="),
    ] {
        let mut stream = Stream::open(observed, peer, kind, &format!("{path}60s"));
        let id = stream.read_until(observed, "waiting")["candidate"].as_str().unwrap().to_owned();
        let call = |observed: &mut Observed, route: &str, body: &str| {
            request(observed, peer, &format!("{kind} {route}"), &route.replace("ID", &id), body)
        };
        stream.read_until(observed, "leading");
        call(observed, "POST /v1/candidates/ID/renew", "");
        call(observed, "PUT /v1/drain?resign=true", "");
        let release = stream.read_until(observed, "release").to_string();
        assert_eq!([(); 2].map(|()| call(observed, "POST /v1/candidates/ID/release", &release)), [204, 409]);
        call(observed, "DELETE /v1/candidates/ID", "");
        stream.read_until(observed, "lost");
        call(observed, "DELETE /v1/drain", "");
        Stream::open(observed, peer, kind, &format!("{path}200ms")).read_until(observed, "lost");
    }
    observed.assert_covers("candidates.txt", "");
}
