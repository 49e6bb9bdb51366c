//! A client of Consul's HTTP API. Both systems get the same requests from it.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use coterie_common::Address;
use coterie_common::net::Failure;
use serde_json::Value;

/// The timeout for an answer. Consul may suspect a node for 24 s before it declares the node dead.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection for one request. It is opened first, so that no measured request waits for a handshake.
#[derive(Debug)]
pub(crate) struct Connection {
    server: Address,
    stream: TcpStream,
    /// The method and the path, once the request is sent.
    request: String,
}

/// A successful answer.
#[derive(Debug)]
pub(crate) struct Answer {
    /// The value of `X-Consul-Index`, or 0.
    pub(crate) index: u64,
    pub(crate) body: String,
}

impl Connection {
    pub(crate) fn open(server: Address) -> io::Result<Self> {
        let stream = TcpStream::connect(server.socket())?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        Ok(Connection { server, stream, request: String::new() })
    }

    /// Sends a request without waiting for the answer. With HTTP/1.0, the answer ends with the connection.
    pub(crate) fn send(mut self, method: &str, path: &str, body: &str) -> io::Result<Self> {
        self.request = format!("{method} {path}");
        let (server, length) = (self.server, body.len());
        let request =
            format!("{method} {path} HTTP/1.0\r\nHost: {server}\r\nContent-Length: {length}\r\n\r\n{body}");
        self.stream.write_all(request.as_bytes())?;
        Ok(self)
    }

    /// Whether the server has answered or closed the connection.
    pub(crate) fn is_answered(&self) -> io::Result<bool> {
        self.stream.set_nonblocking(true)?;
        let is_open =
            self.stream.peek(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        self.stream.set_nonblocking(false)?;
        Ok(!is_open)
    }

    /// Waits for the answer. Fails unless its status is 200.
    pub(crate) fn answer(mut self) -> Result<Answer, Failure> {
        let mut text = String::new();
        let read = self.stream.read_to_string(&mut text);
        let failure = |problem| Failure::running(format!("{} at {} {problem}", self.request, self.server));
        read.map_err(|error| failure(format!("got no answer: {error}")))?;
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
        let status = head.split(' ').nth(1).unwrap_or("no status");
        if status != "200" {
            return Err(failure(format!("returned {status}: {body:?}")));
        }
        let mut headers = head.lines().filter_map(|line| line.split_once(": "));
        let index = headers.find(|(name, _)| name.eq_ignore_ascii_case("x-consul-index"));
        Ok(Answer {
            index: index.and_then(|(_, value)| value.parse().ok()).unwrap_or(0),
            body: body.to_owned(),
        })
    }
}

impl Answer {
    /// Returns the elements of a body that is a JSON array.
    pub(crate) fn elements(&self) -> Result<Vec<Value>, Failure> {
        serde_json::from_str(&self.body)
            .map_err(|error| Failure::running(format!("the answer {:?} is not a list: {error}", self.body)))
    }

    /// Returns the sorted instance IDs in the answer to a health query.
    pub(crate) fn instances(&self) -> Result<Vec<String>, Failure> {
        let id = |entry: &Value| entry["Service"]["ID"].as_str().unwrap_or_default().to_owned();
        let mut ids: Vec<String> = self.elements()?.iter().map(id).collect();
        ids.sort();
        Ok(ids)
    }
}

pub(crate) fn get(server: Address, path: &str) -> Result<Answer, Failure> {
    Connection::open(server)?.send("GET", path, "")?.answer()
}

pub(crate) fn put(server: Address, path: &str, body: &str) -> Result<(), Failure> {
    Connection::open(server)?.send("PUT", path, body)?.answer().map(drop)
}

/// Sends a query for the passing instances of `service`. It blocks while their index is `index`, and never for 0.
pub(crate) fn query(server: Address, service: &str, index: u64) -> io::Result<Connection> {
    let path = format!("/v1/health/service/{service}?passing&index={index}&wait=10m");
    Connection::open(server)?.send("GET", &path, "")
}
