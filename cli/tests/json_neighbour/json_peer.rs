//! An independent JSON peer, built on threads and blocking sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use serde_json::{Value, json};

use super::wire::*;
use crate::common::{TestCluster, wait_until};

/// The role of one of the JSON peer's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A session with the seed at this address.
    Seed(SocketAddr),
    /// A link that the JSON peer dialled.
    Dialled(SocketAddr),
    /// An inbound connection. It becomes a link when `HELLO` arrives.
    Accepted,
}

pub(crate) struct Connection {
    pub kind: Kind,
    pub stream: TcpStream,
    /// The neighbour's listening address, taken from `HELLO` or from the dial.
    pub neighbour: Option<String>,
    pub ended: bool,
}

/// A received message and the number of the connection that carried it.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub connection: u64,
    pub message: Value,
}

impl Received {
    pub(crate) fn is(&self, kind: &str) -> bool {
        self.message["type"] == kind
    }
}

/// Behaviour that varies between third-party peers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Behaviour {
    /// The duration of a probe. During that time the peer does not read the connection that carried the vote request.
    pub probe_time: Duration,
    /// Whether the peer drops unknown fields when it forwards a message.
    pub strips_unknown_fields: bool,
}

pub(crate) struct SharedState {
    pub me: SocketAddr,
    pub behaviour: Behaviour,
    pub connections: Mutex<BTreeMap<u64, Connection>>,
    pub last_connection: AtomicU64,
    pub received: Mutex<Vec<Received>>,
    /// The content hashes of all messages received or sent.
    pub seen_hashes: Mutex<BTreeSet<String>>,
    pub paused: Mutex<bool>,
    pub resumed: Condvar,
    pub dead: AtomicBool,
}

pub(crate) struct JsonPeer {
    pub state: Arc<SharedState>,
    pub accept_thread: Option<JoinHandle<()>>,
}

impl SharedState {
    /// Blocks while the peer is paused.
    pub(crate) fn wait_while_paused(&self) {
        let mut paused = self.paused.lock().expect("the mutex is not poisoned");
        while *paused {
            paused = self.resumed.wait(paused).expect("the mutex is not poisoned");
        }
    }

    pub(crate) fn add_connection(
        self: &Arc<Self>,
        stream: TcpStream,
        kind: Kind,
        neighbour: Option<String>,
    ) -> u64 {
        stream.set_read_timeout(None).expect("the socket option is supported");
        let number = self.last_connection.fetch_add(1, Ordering::SeqCst) + 1;
        let own = stream.try_clone().expect("a descriptor is available");
        let connection = Connection { kind, stream, neighbour, ended: false };
        self.connections.lock().expect("the mutex is not poisoned").insert(number, connection);
        let state = Arc::clone(self);
        std::thread::spawn(move || state.read(number, &own));
        number
    }

    pub(crate) fn read(&self, number: u64, stream: &TcpStream) {
        while let Ok(message) = read_message(stream) {
            self.wait_while_paused();
            if self.dead.load(Ordering::SeqCst) {
                break;
            }
            self.received
                .lock()
                .expect("the mutex is not poisoned")
                .push(Received { connection: number, message: message.clone() });
            if self.handle(number, stream, message).is_err() {
                break;
            }
        }
        if let Some(connection) = self.connections.lock().expect("the mutex is not poisoned").get_mut(&number)
        {
            connection.ended = true;
        }
        let _ = stream.shutdown(Shutdown::Both);
    }

    pub(crate) fn handle(&self, number: u64, stream: &TcpStream, message: Value) -> io::Result<()> {
        let ip = self.me.ip().to_string();
        let port = self.me.port();
        match text(&message, "type") {
            "HELLO" => {
                let mut connections = self.connections.lock().expect("the mutex is not poisoned");
                connections.get_mut(&number).expect("the connection is registered").neighbour =
                    Some(address_in(&message, ""));
                Ok(())
            }
            "PING" => write_frame(stream, &json!({"type": "PONG", "from_ip": ip, "from_port": port})),
            "GOSSIP" => {
                self.forward(number, message);
                Ok(())
            }
            "SUSPECT_REQUEST" => {
                if !self.behaviour.probe_time.is_zero() {
                    sleep_thread(self.behaviour.probe_time);
                }
                let suspect = address_in(&message, "suspect_");
                let alive = TcpStream::connect(&suspect).is_ok();
                write_frame(
                    stream,
                    &json!({
                        "type": "SUSPECT_RESPONSE", "suspect_ip": message["suspect_ip"],
                        "suspect_port": message["suspect_port"], "alive": alive,
                        "responder_ip": ip, "responder_port": port,
                    }),
                )
            }
            _ => Ok(()),
        }
    }

    /// Forwards a message with unseen content to every neighbour except its sender, on the newest connection to each.
    pub(crate) fn forward(&self, from: u64, mut message: Value) {
        let content = text(&message, "content").to_owned();
        assert_eq!(text(&message, "hash"), sha256_hex(&content), "the hash of {message}");
        if !self.seen_hashes.lock().expect("the mutex is not poisoned").insert(sha256_hex(&content)) {
            return;
        }
        if self.behaviour.strips_unknown_fields {
            message
                .as_object_mut()
                .expect("the message is an object")
                .retain(|field, _| !["id", "seq", "incarnation"].contains(&field.as_str()));
        }
        message["sender_ip"] = json!(self.me.ip().to_string());
        message["sender_port"] = json!(self.me.port());
        let connections = self.connections.lock().expect("the mutex is not poisoned");
        let sender = connections[&from].neighbour.clone();
        let mut newest: BTreeMap<&String, &Connection> = BTreeMap::new();
        for connection in connections.values().filter(|c| !c.ended && c.neighbour != sender) {
            if let Some(neighbour) = &connection.neighbour {
                newest.insert(neighbour, connection);
            }
        }
        for connection in newest.values() {
            // If the neighbour has just died, the connection's reader thread notices it.
            let _ = write_frame(&connection.stream, &message);
        }
    }
}

impl JsonPeer {
    /// Listens on a free port at the cluster's IP address, avoiding the ports reserved for its nodes.
    pub(crate) fn start(cluster: &TestCluster) -> Self {
        Self::start_with(cluster, Behaviour::default())
    }

    /// Starts a peer and registers it with every seed.
    pub(crate) fn joined(cluster: &TestCluster) -> Self {
        let program = Self::start(cluster);
        program.join(cluster);
        program
    }

    pub(crate) fn start_with(cluster: &TestCluster, behaviour: Behaviour) -> Self {
        let taken: Vec<SocketAddr> = (0..cluster.cluster.nodes.len()).map(|i| cluster.socket(i)).collect();
        let mut reserved = Vec::new();
        let listener = loop {
            let listener = TcpListener::bind((cluster.ip, 0)).expect("a port is free");
            if !taken.contains(&listener.local_addr().expect("the listener is bound")) {
                break listener;
            }
            reserved.push(listener);
        };
        Self::listen(listener, behaviour)
    }

    /// Listens at `me`, waiting until the port is free.
    pub(crate) fn start_at(me: SocketAddr) -> Self {
        let mut bound = None;
        wait_until(&format!("{me} to be free"), || {
            bound = TcpListener::bind(me).ok();
            bound.is_some()
        });
        Self::listen(bound.expect("the wait above succeeded"), Behaviour::default())
    }

    pub(crate) fn listen(listener: TcpListener, behaviour: Behaviour) -> Self {
        let state = Arc::new(SharedState {
            me: listener.local_addr().expect("the listener is bound"),
            behaviour,
            connections: Mutex::default(),
            last_connection: AtomicU64::new(0),
            received: Mutex::default(),
            seen_hashes: Mutex::default(),
            paused: Mutex::new(false),
            resumed: Condvar::new(),
            dead: AtomicBool::new(false),
        });
        let accepting = Arc::clone(&state);
        let accept_thread = std::thread::spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                accepting.wait_while_paused();
                if accepting.dead.load(Ordering::SeqCst) {
                    return;
                }
                accepting.add_connection(stream, Kind::Accepted, None);
            }
        });
        JsonPeer { state, accept_thread: Some(accept_thread) }
    }

    pub(crate) fn me(&self) -> SocketAddr {
        self.state.me
    }

    pub(crate) fn name(&self) -> String {
        self.state.me.to_string()
    }

    pub(crate) fn register_request(&self) -> Value {
        json!({"type": "REGISTER_REQUEST", "ip": self.me().ip().to_string(), "port": self.me().port()})
    }

    /// Registers with `seed` on a new session that stays open, and returns the response.
    pub(crate) fn register(&self, seed: SocketAddr) -> Value {
        let stream = connect(seed);
        write_frame(&stream, &self.register_request()).expect("the seed reads");
        let answer = read_message(&stream).expect("the seed answers");
        assert_eq!(answer["type"], "REGISTER_RESPONSE", "{answer}");
        self.state.add_connection(stream, Kind::Seed(seed), None);
        answer
    }

    /// Registers with every seed in turn and asserts that each accepts.
    pub(crate) fn join(&self, cluster: &TestCluster) {
        for seed in cluster.seeds() {
            let answer = self.register(cluster.socket(seed));
            assert_eq!(answer["status"], "ok", "{answer}");
        }
    }

    /// Dials a neighbour and sends `HELLO`. Returns the connection's number.
    pub(crate) fn dial(&self, peer: SocketAddr) -> u64 {
        let stream = connect(peer);
        let hello = json!({"type": "HELLO", "ip": self.me().ip().to_string(), "port": self.me().port()});
        write_frame(&stream, &hello).expect("the peer reads");
        self.state.add_connection(stream, Kind::Dialled(peer), Some(peer.to_string()))
    }

    /// Returns a `GOSSIP` message from this peer, without the optional fields that native peers add.
    pub(crate) fn gossip(&self, content: &str) -> Value {
        json!({
            "type": "GOSSIP", "content": content, "hash": sha256_hex(content),
            "origin_ip": self.me().ip().to_string(), "origin_port": self.me().port(),
        })
    }

    pub(crate) fn send_on(&self, connection: u64, message: &Value) {
        self.state
            .seen_hashes
            .lock()
            .expect("the mutex is not poisoned")
            .insert(sha256_hex(text(message, "content")));
        let connections = self.state.connections.lock().expect("the mutex is not poisoned");
        write_frame(&connections[&connection].stream, message).expect("the neighbour reads");
    }

    /// Sends a message on the open session with `seed`.
    pub(crate) fn send_to_seed(&self, seed: SocketAddr, message: &Value) {
        let connections = self.state.connections.lock().expect("the mutex is not poisoned");
        let open =
            connections.values().find(|c| c.kind == Kind::Seed(seed) && !c.ended).expect("a session is open");
        write_frame(&open.stream, message).expect("the seed reads");
    }

    pub(crate) fn report(&self, seed: SocketAddr, dead: SocketAddr) {
        self.send_to_seed(
            seed,
            &json!({
                "type": "DEAD_REPORT", "dead_ip": dead.ip().to_string(), "dead_port": dead.port(),
                "timestamp": 1_763_617_490.25, "reporter": "192.0.2.7:99",
            }),
        );
    }

    pub(crate) fn received(&self) -> Vec<Received> {
        self.state.received.lock().expect("the mutex is not poisoned").clone()
    }

    pub(crate) fn count(&self, wanted: impl Fn(&Received) -> bool) -> usize {
        self.received().iter().filter(|received| wanted(received)).count()
    }

    pub(crate) fn wait_for(&self, description: &str, wanted: impl Fn(&Received) -> bool) {
        wait_until(description, || self.received().iter().any(&wanted));
    }

    /// Returns the numbers of the connections that satisfy `wanted`, oldest first.
    pub(crate) fn connections(&self, wanted: impl Fn(&Connection) -> bool) -> Vec<u64> {
        let connections = self.state.connections.lock().expect("the mutex is not poisoned");
        connections.iter().filter(|(_, c)| wanted(c)).map(|(number, _)| *number).collect()
    }

    pub(crate) fn is_neighbour_of(&self, peer: SocketAddr) -> bool {
        !self.connections(|c| !c.ended && c.neighbour.as_deref() == Some(&peer.to_string())).is_empty()
    }

    /// Returns the seed at the other end of a connection, or `None` if the connection is not a session.
    pub(crate) fn seed_of(&self, number: u64) -> Option<SocketAddr> {
        match self.state.connections.lock().expect("the mutex is not poisoned")[&number].kind {
            Kind::Seed(seed) => Some(seed),
            Kind::Dialled(_) | Kind::Accepted => None,
        }
    }

    /// Returns how many `DEAD_CONFIRMED` messages about `dead` each seed has sent.
    pub(crate) fn death_notices(&self, dead: SocketAddr) -> BTreeMap<SocketAddr, usize> {
        let mut counts = BTreeMap::new();
        for received in self.received().iter().filter(|h| h.is("DEAD_CONFIRMED")) {
            if address_in(&received.message, "dead_") == dead.to_string() {
                let seed = self.seed_of(received.connection).expect("only seeds send DEAD_CONFIRMED");
                *counts.entry(seed).or_insert(0) += 1;
            }
        }
        counts
    }

    pub(crate) fn close(&self, number: u64) {
        let connections = self.state.connections.lock().expect("the mutex is not poisoned");
        connections[&number].stream.shutdown(Shutdown::Both).expect("the connection is open");
    }

    /// Stalls the peer and leaves its sockets open.
    pub(crate) fn pause(&self) {
        *self.state.paused.lock().expect("the mutex is not poisoned") = true;
    }

    pub(crate) fn resume(&self) {
        *self.state.paused.lock().expect("the mutex is not poisoned") = false;
        self.state.resumed.notify_all();
    }

    /// Simulates a crash: closes the listener and every socket without sending anything.
    pub(crate) fn kill(&mut self) {
        let Some(accept_thread) = self.accept_thread.take() else { return };
        self.state.dead.store(true, Ordering::SeqCst);
        self.resume();
        // Wake the accept thread so that it sees the flag. The connect fails only if that thread has already exited.
        let _ = TcpStream::connect(self.me());
        let _ = accept_thread.join();
        let mut connections = self.state.connections.lock().expect("the mutex is not poisoned");
        for connection in connections.values_mut() {
            // The shutdown fails if the connection is already closed.
            let _ = connection.stream.shutdown(Shutdown::Both);
            connection.ended = true;
        }
    }
}

impl Drop for JsonPeer {
    fn drop(&mut self) {
        self.kill();
    }
}
