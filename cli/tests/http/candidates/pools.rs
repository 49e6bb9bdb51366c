//! Connection pools and slow requests do not block probes and renewals.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use super::{ELECTION, form, lead};
use crate::common::http::{get, send};
use crate::common::{DEADLINE, is_open, wait_until};

/// Reads a response, and returns its head. It reads the body too, unless that is a stream.
fn read_response(stream: &TcpStream) -> String {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(reader.read_line(&mut head).unwrap(), 0, "the connection closed after {head:?}");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    head
}

/// Sends a request that must succeed, and keeps the connection open.
pub(super) fn open(peer: SocketAddr, request: &str) -> TcpStream {
    let stream = send(peer, &format!("{request} HTTP/1.1"), "");
    let head = read_response(&stream);
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{request}: {head}");
    stream
}

/// Sends the start of a request.
fn begin(peer: SocketAddr, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(peer).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    stream
}

#[test]
fn oversized_pool_loses_no_request() {
    let (_cluster, [peer]) = form(&[], &[]);
    let mut kept = Vec::new();
    for _ in 0..300 {
        let stream = send(peer, "GET /health HTTP/1.1", "");
        if !read_response(&stream).contains("connection: close") {
            kept.push(stream);
        }
    }
    assert_eq!(kept.len(), 240);
    wait_until("the peer to be ready", || get(peer, "/ready").0 == 200);
    assert!(kept.iter().all(is_open));
}

#[test]
fn full_port_evicts_idle_connections_except_that_of_renewals() {
    let (_cluster, [peer]) = form(&[], &[]);
    let (leader, _) = lead(peer, ELECTION);
    // Its own renewals would move the reservation to another connection.
    leader.hang();
    let renew = format!("POST /v1/candidates/{}/renew", leader.id());
    let mut renewals = open(peer, &renew);
    let pool: Vec<TcpStream> = (0..230).map(|_| open(peer, "GET /health")).collect();
    let _readers: Vec<TcpStream> = (0..40).map(|_| open(peer, "GET /v1/events")).collect();
    wait_until("the oldest idle connection to close", || !is_open(&pool[0]));
    assert_eq!(get(peer, "/ready").0, 200);
    assert!(pool[40..].iter().all(is_open));

    write!(renewals, "{renew} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let head = read_response(&renewals);
    assert!(head.starts_with("HTTP/1.1 200") && !head.contains("connection: close"), "{head}");
}

#[test]
fn slow_requests_leave_connections_for_probes_and_renewals() {
    let (_cluster, [peer]) = form(&[], &[]);
    let (leader, _) = lead(peer, ELECTION);
    let head = "POST /v1/broadcast HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n";
    let mut slow: Vec<TcpStream> = (0..300).map(|_| begin(peer, head)).collect();
    assert!(read_response(&slow[299]).starts_with("HTTP/1.1 503"));
    assert_eq!(get(peer, "/ready").0, 200);
    assert!(!leader.renew().unwrap().is_zero());
    // If they had waited for the timeout of the bodies, this request would have failed.
    slow[0].write_all(b"a").unwrap();
    assert!(read_response(&slow[0]).starts_with("HTTP/1.1 202"));
    assert_eq!(get(peer, "/v1/members").0, 200);
}

#[test]
fn full_port_evicts_releases_whose_bodies_stall() {
    let (mut cluster, [peer]) = form(&[], &[]);
    wait_until("the peer to be ready", || get(peer, "/ready").0 == 200);
    let head = "POST /v1/candidates/a/release HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n";
    // The connections wait in the backlog, so the timeout of the first body does not run while the others connect.
    cluster.pause(1);
    let mut stalled: Vec<TcpStream> = (0..300).map(|_| begin(peer, head)).collect();
    cluster.resume(1);
    wait_until("the peer to be ready", || get(peer, "/ready").0 == 200);
    // The timeout of the body would have sent status 408.
    assert_eq!(stalled[0].read(&mut [0]).unwrap(), 0);
}

#[test]
fn request_head_is_limited_to_408_kib() {
    let (_cluster, [peer]) = form(&[], &[]);
    let start = "GET /health HTTP/1.1\r\nCookie: ";
    let padding = "a".repeat((408 << 10) - start.len() - 4);
    for (end, status) in [("\r\n\r\n", "HTTP/1.1 200"), ("aaaa", "HTTP/1.1 431")] {
        let head = read_response(&begin(peer, &format!("{start}{padding}{end}")));
        assert!(head.starts_with(status), "{head}");
    }
}
