//! A client of a peer's routes for candidates. A thread reads its stream and answers the heartbeats.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use serde_json::{Value, json};

use crate::http::send;
use crate::{DEADLINE, wait_until};

/// A line of the stream.
#[derive(Debug)]
pub struct Line {
    /// Its content.
    pub json: Value,
    /// When it was read, on the clock that includes suspend.
    pub at: Duration,
}

impl Line {
    /// Returns the fencing token.
    pub fn token(&self) -> u64 {
        self.json["token"].as_u64().unwrap()
    }
}

/// One candidate. Dropping it closes its stream.
pub struct Candidate {
    socket: TcpStream,
    lines: mpsc::Receiver<Line>,
    client: Arc<Client>,
}

struct Client {
    peer: SocketAddr,
    id: String,
    headers: String,
    /// Whether it answers heartbeats, and the latest end of its renewals.
    state: Mutex<(bool, Duration)>,
}

impl Client {
    /// Sends a request about the candidate. Fails if the peer has exited.
    fn request(&self, method: &str, suffix: &str, body: &str) -> io::Result<(u16, String)> {
        let Client { peer, id, headers, .. } = self;
        let (mut stream, mut answer, length) = (TcpStream::connect(peer)?, String::new(), body.len());
        stream.set_read_timeout(Some(DEADLINE))?;
        let head = format!("{method} /v1/candidates/{id}{suffix} HTTP/1.0{headers}");
        stream.write_all(format!("{head}\r\nContent-Length: {length}\r\n\r\n{body}").as_bytes())?;
        stream.read_to_string(&mut answer)?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok((head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned()))
    }

    fn renew(&self, deadline: &mut Duration) -> Option<Duration> {
        let asked = time_including_suspend();
        let (_, body) = self.request("POST", "/renew", "").ok().filter(|(status, _)| *status == 200)?;
        let valid = Duration::from_millis(serde_json::from_str::<Value>(&body).ok()?["valid_ms"].as_u64()?);
        *deadline = (asked + valid).max(*deadline);
        Some(valid)
    }
}

impl Candidate {
    /// Starts a candidate with a request such as `/v1/elections/jobs/candidates`.
    pub fn start(peer: SocketAddr, target: &str) -> Self {
        Self::start_with(peer, target, "")
    }

    /// Like [`start`](Self::start). Every request carries `headers`, each of which follows a line break.
    pub fn start_with(peer: SocketAddr, target: &str, headers: &str) -> Self {
        Self::open(peer, target, headers, "").unwrap_or_else(|status| panic!("{target}: {status}"))
    }

    /// Reclaims the work of `running` at the successor of this candidate's peer. The error is the status of a refusal.
    pub fn resume(&self, peer: SocketAddr, target: &str, running: &[Line]) -> Result<Self, u16> {
        self.resume_as(self.id(), peer, target, running)
    }

    /// Like [`resume`](Self::resume), for the candidate `id`. It repeats the request while the peer answers 503.
    pub fn resume_as(&self, id: &str, peer: SocketAddr, target: &str, running: &[Line]) -> Result<Self, u16> {
        let held = running.iter().map(|it| json!({"token": it.token(), "shard": it.json["shard"]}));
        let (body, mut result) = (Value::from_iter(held).to_string(), Err(503));
        wait_until("an answer to the claim", || {
            result = Self::open(peer, &format!("{target}&resume={id}"), &self.client.headers, &body);
            !matches!(result, Err(503))
        });
        result
    }

    fn open(peer: SocketAddr, target: &str, headers: &str, body: &str) -> Result<Self, u16> {
        let socket = send(peer, &format!("POST {target} HTTP/1.1{headers}"), body);
        let mut text = BufReader::new(socket.try_clone().unwrap()).lines().map_while(Result::ok);
        let status: u16 = text.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
        if status != 200 {
            return Err(status);
        }
        // A chunk holds whole lines, so the other lines are headers and the sizes of chunks.
        let mut events = text
            .filter(|line| line.starts_with('{'))
            .map(|line| serde_json::from_str::<Value>(&line).unwrap());
        let id = events.next().unwrap()["candidate"].as_str().unwrap().to_owned();
        let state = Mutex::new((true, Duration::ZERO));
        let client = Arc::new(Client { peer, id, headers: headers.to_owned(), state });
        let (renewing, (sender, lines)) = (Arc::clone(&client), mpsc::channel());
        std::thread::spawn(move || {
            for json in events {
                if json["event"] != "heartbeat" {
                    let _ = sender.send(Line { json, at: time_including_suspend() });
                } else if let (true, deadline) = &mut *renewing.state.lock().unwrap() {
                    renewing.renew(deadline);
                }
            }
        });
        Ok(Candidate { socket, lines, client })
    }

    /// Returns the candidate's ID.
    pub fn id(&self) -> &str {
        &self.client.id
    }

    /// Returns the next line other than a heartbeat, or `None` at the end of the stream or after the deadline.
    pub fn next_line(&self) -> Option<Line> {
        self.lines.recv_timeout(DEADLINE).ok()
    }

    /// Returns the next line other than a heartbeat, which must be of the kind `event`.
    #[track_caller]
    pub fn expect(&self, event: &str) -> Line {
        let line = self.lines.recv_timeout(DEADLINE);
        assert!(line.as_ref().is_ok_and(|line| line.json["event"] == event), "expected {event}: {line:?}");
        line.unwrap()
    }

    /// Reads the last line, which must give `reason`.
    #[track_caller]
    pub fn expect_loss(&self, reason: &str) -> Line {
        let line = self.expect("lost");
        assert_eq!(line.json["reason"], reason, "{line:?}");
        line
    }

    /// Returns the time until which the client may act, on the clock that includes suspend.
    pub fn deadline(&self) -> Duration {
        self.client.state.lock().unwrap().1
    }

    /// Renews once. Returns `None` if the peer refuses.
    pub fn renew(&self) -> Option<Duration> {
        self.client.renew(&mut self.client.state.lock().unwrap().1)
    }

    /// Stops answering heartbeats, as a paused process does. Returns the deadline.
    pub fn hang(&self) -> Duration {
        self.client.state.lock().unwrap().0 = false;
        self.deadline()
    }

    /// Closes the stream, as a killed process does. Returns the deadline.
    pub fn close(self) -> Duration {
        self.hang()
    }

    /// Releases what `line` names, and returns the status.
    pub fn release(&self, line: &Value) -> u16 {
        self.client.request("POST", "/release", &line.to_string()).unwrap().0
    }

    /// Asks for no further work, and returns the status.
    pub fn stop(&self) -> u16 {
        self.client.request("POST", "/stop", "").unwrap().0
    }

    /// Withdraws, and returns the status, or 0 if the peer has exited without an answer.
    pub fn withdraw(&self) -> u16 {
        self.client.request("DELETE", "", "").map_or(0, |(status, _)| status)
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}
