//! A client that keeps an instance attached at a peer.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;

use crate::http::{http_request, send};

/// One process of an instance. Dropping it closes its stream, as a crash does.
pub struct Attachment {
    /// The ID of the instance.
    pub id: String,
    check: String,
    peer: SocketAddr,
    headers: String,
    _stream: TcpStream,
}

impl Attachment {
    /// Attaches with `query` and `definition`. Every request carries `headers`, each of which follows a line break.
    pub fn start(peer: SocketAddr, query: &str, definition: &Value, headers: &str) -> Self {
        let stream =
            send(peer, &format!("POST /v1/attachments{query} HTTP/1.1{headers}"), &definition.to_string());
        let mut lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let status = lines.next().unwrap();
        let first = lines.find(|line| line.starts_with('{')).unwrap();
        assert_eq!(status, "HTTP/1.1 200 OK", "{first}");
        let first: Value = serde_json::from_str(&first).unwrap();
        let [id, check] = ["id", "check"].map(|key| first[key].as_str().unwrap().to_owned());
        Attachment { id, check, peer, headers: headers.to_owned(), _stream: stream }
    }

    fn request(&self, method: &str, suffix: &str, body: &str) -> u16 {
        let Attachment { id, check, headers, .. } = self;
        let head = format!("{method} /v1/registrations/{id}{suffix}?check={check} HTTP/1.1{headers}");
        http_request(self.peer, &head, body).0
    }

    /// Reports this process's `health`, and returns the status.
    pub fn report(&self, health: &str) -> u16 {
        self.request("PUT", "/health", &format!(r#"{{"health": "{health}"}}"#))
    }

    /// Detaches in order, and returns the status.
    pub fn detach(self) -> u16 {
        self.request("DELETE", "", "")
    }
}
