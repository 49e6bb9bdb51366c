//! A minimal HTTP client on raw sockets, so that tests see the exact bytes of a response.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Mutex;

use serde_json::Value;

use crate::DEADLINE;
#[cfg(feature = "cluster")]
use crate::TestCluster;

/// The token file of each HTTP port of a secure node.
static TOKEN_FILES: Mutex<BTreeMap<SocketAddr, Option<PathBuf>>> = Mutex::new(BTreeMap::new());

/// Sets the file with the token for reads at `at`. `TestCluster::server_address` does so for its nodes.
pub fn set_token_file(at: SocketAddr, file: Option<PathBuf>) {
    TOKEN_FILES.lock().unwrap().insert(at, file);
}

/// Returns the header that allows a read at `to`, after a line break. It is empty for a node of an insecure cluster.
pub fn login(to: SocketAddr) -> String {
    let file = TOKEN_FILES.lock().unwrap().get(&to).cloned().flatten();
    let secrets = file.and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
    let secret = secrets.trim_start_matches('\u{feff}').lines().next();
    secret.map_or_default(|secret| format!("\r\nAuthorization: Bearer {secret}"))
}

/// Starts a cluster in which every node serves HTTP.
#[cfg(feature = "cluster")]
pub fn cluster(seeds: usize, peers: usize) -> TestCluster {
    let arguments = ["--http", "0"];
    let peer_arguments = ["--http", "0", "--messages", "0"];
    let mut cluster = TestCluster::prepare(seeds, peers, &arguments, &peer_arguments);
    cluster.start_all();
    cluster
}

/// Returns a node's HTTP address, from its latest `LISTENING` event.
#[cfg(feature = "cluster")]
pub fn http_address(cluster: &TestCluster, node: usize) -> SocketAddr {
    cluster.server_address(node, "http")
}

/// Sends a request, and returns the open connection. `head` is the request line and any further headers.
pub fn send(to: SocketAddr, head: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(to).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let length = body.len();
    write!(stream, "{head}\r\nHost: {to}\r\nContent-Length: {length}\r\n\r\n{body}").unwrap();
    stream
}

/// Sends a request. Returns the status, the lowercased head and the body of the response.
pub fn http_request(to: SocketAddr, head: &str, body: &str) -> (u16, String, String) {
    let mut answer = String::new();
    send(to, &format!("{head}\r\nConnection: close"), body).read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), head.to_lowercase(), body.to_owned())
}

/// Sends a GET request, like [`http_request`]. A read under `/v1/` carries the header of [`login`].
pub fn get(to: SocketAddr, path: &str) -> (u16, String, String) {
    let login = if path.contains("/v1/") { login(to) } else { String::new() };
    http_request(to, &format!("GET {path} HTTP/1.1{login}"), "")
}

/// Sends a GET request that must succeed, and parses the body.
pub fn json(to: SocketAddr, path: &str) -> Value {
    let (status, _, body) = get(to, path);
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap_or_else(|error| panic!("{path}: {error}: {body}"))
}

/// Returns whether a node rejects a request for `path` because its servers have no view yet. A rejoin period does not
/// count.
pub fn lacks_first_view(at: SocketAddr, path: &str) -> bool {
    let (status, _, reason) = get(at, path);
    status == 503 && reason.contains("has no view of the members") && !reason.contains("retry later")
}

/// Returns the number of members in a node's view, or 0 if the node has no view yet.
pub fn member_count(at: SocketAddr) -> usize {
    match get(at, "/v1/members") {
        (503, _, reason) if reason.contains("has no view of the members") => 0,
        _ => json(at, "/v1/members").as_array().unwrap().len(),
    }
}
