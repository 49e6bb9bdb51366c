//! A client of Consul's HTTP API, which both systems serve. It connects on the node's own host, over loopback.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use coterie_lab::within;

/// The bearer token, which a secure cluster requires for writes.
pub(super) const TOKEN: &str = "token-of-the-lab-benchmark";

/// The timeout for an answer. Consul holds a request for up to 7 s while it has no leader.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// An HTTP port of one node.
#[derive(Clone, Debug)]
pub(super) struct Api {
    pub(super) network: Arc<File>,
    pub(super) port: u16,
}

/// A request that was sent.
#[derive(Debug)]
pub(super) struct Request(TcpStream);

/// An answer with status 200.
#[derive(Debug)]
pub(super) struct Answer {
    /// The value of `X-Consul-Index`, or 0.
    pub(super) index: u64,
    pub(super) body: String,
}

impl Api {
    pub(super) fn send(&self, method: &str, path: &str, body: &str) -> io::Result<Request> {
        let mut stream = within(&self.network, || TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)))?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let headers =
            format!("Host: localhost\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())?;
        Ok(Request(stream))
    }

    pub(super) fn get(&self, path: &str) -> io::Result<Answer> {
        self.send("GET", path, "")?.answer()
    }

    pub(super) fn register(&self, definition: &Value) -> io::Result<Request> {
        self.send("PUT", "/v1/agent/service/register", &definition.to_string())
    }

    /// Returns the number of instances of a service. The answer need not come from the leader.
    pub(super) fn instances(&self, service: &str) -> io::Result<usize> {
        Ok(self.list(&format!("/v1/catalog/service/{service}?stale"))?.len())
    }

    /// Returns whether the catalog lists the node `name` as alive.
    pub(super) fn lists_alive(&self, name: &str) -> io::Result<bool> {
        let checks = self.list(&format!("/v1/health/node/{name}"))?;
        Ok(checks.iter().any(|check| check["CheckID"] == "serfHealth" && check["Status"] == "passing"))
    }

    pub(super) fn list(&self, path: &str) -> io::Result<Vec<Value>> {
        Ok(serde_json::from_str(&self.get(path)?.body)?)
    }

    /// Returns a value from Coterie's monitoring port.
    pub(super) fn metric(&self, series: &str) -> io::Result<usize> {
        let text = self.get("/metrics")?.body;
        let value = text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        value.ok_or_else(|| io::Error::other(format!("the node has no metric {series}")))
    }
}

impl Request {
    pub(super) fn answer(mut self) -> io::Result<Answer> {
        let mut bytes = Vec::new();
        self.0.read_to_end(&mut bytes).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::other(format!("no answer within {ANSWER_TIMEOUT:?}")),
            _ => error,
        })?;
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
        let status = head.split(' ').nth(1).unwrap_or("missing");
        if status != "200" {
            return Err(io::Error::other(format!(
                "status {status}: {}",
                body.lines().next().unwrap_or_default()
            )));
        }
        let head = head.to_ascii_lowercase();
        let index = head.lines().find_map(|line| line.strip_prefix("x-consul-index: ")?.parse().ok());
        Ok(Answer { index: index.unwrap_or(0), body: body.to_owned() })
    }
}
