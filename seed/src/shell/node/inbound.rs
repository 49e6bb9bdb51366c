//! Dispatches a seed's inbound events: task results, session messages and the mesh handshake.

use std::time::Duration;

use coterie_common::message::{CloseReason, MeshMessage, SeedHello, SeedId};
use coterie_common::net::ConnectionEvent;
use coterie_common::net::Failure;
use coterie_common::net::task::report;
use coterie_common::{Message, Wire};

use super::connections::{ConnectionKind, SeedProcess};
use super::recovery::copied_directory_failure;
use super::seed_set::keys_of;
use super::shutdown::Reason;
use super::{Node, TaskEvent, log_stopped};
use crate::core::hello::validate_hello;
use crate::core::{Input, SessionId};
use crate::shell::mesh;
use crate::shell::replication::RaftClient;

/// Returns the subject of the health warning for an unreachable seed.
pub(super) fn not_connected(seed: &str) -> String {
    format!("seed {seed} is not connected")
}

impl Node {
    pub(super) fn dial(&self, seed: SeedId, pause: Duration) {
        let Some(entry) = self.handshakes.entry(seed).cloned() else { return };
        let task_events = self.task_events.0.clone();
        // This entry is the ID that this seed is about to adopt.
        if entry.to_string() == self.options.own.to_string() {
            return;
        }
        let at_once =
            self.handshakes.redials.get(&seed).map(|redial| redial.at_once.clone()).unwrap_or_default();
        let auth = self.options.auth.clone();
        let work = async move { TaskEvent::Dialled(seed, mesh::dial(&auth, entry, pause, &at_once).await) };
        report(task_events, work, move |cause| TaskEvent::Dialled(seed, Err(cause)));
    }

    /// If `seed` is the leader and its last connection has ended, checks whether its port refuses connections.
    fn check_leader_port(&self, seed: SeedId) {
        let entry = self.handshakes.entry(seed).cloned();
        let Some(entry) = entry.filter(|_| self.core.leader() == Some(seed)) else { return };
        if !self.connections.has_any(seed) && !self.shutdown.has_begun() {
            let task_events = self.task_events.0.clone();
            tokio::spawn(async move {
                if mesh::refuses_connections(&entry).await {
                    let _ = task_events.send(TaskEvent::PortRefused(seed)).await;
                }
            });
        }
    }

    fn redial(&mut self, seed: SeedId) {
        let pause = self.handshakes.redials.get_mut(&seed).map(|redial| redial.backoff.next_delay());
        if let Some(pause) = pause
            && !self.shutdown.has_begun()
        {
            self.dial(seed, pause);
        }
    }

    pub(super) fn handle_task_event(&mut self, task_event: TaskEvent) -> Result<(), Failure> {
        match task_event {
            TaskEvent::Accepted(stream) => self.handle_accepted(stream),
            // Two dials overlapped, for example because this seed adopted another ID meanwhile.
            TaskEvent::Dialled(seed, _) if self.connections.has_dialled(seed) => {}
            TaskEvent::Dialled(seed, Ok(stream)) => {
                let id = self.connections.add_dialled(stream, seed);
                let hello = Message::Mesh(MeshMessage::Hello(Box::new(self.hello())));
                self.send(id, &hello);
            }
            TaskEvent::Dialled(seed, Err(cause)) => {
                self.set_connection_warning(seed, Some(cause));
                self.redial(seed);
                self.poll_raft_start()?;
            }
            TaskEvent::PortRefused(seed) => {
                if !self.connections.has_any(seed) {
                    self.step(Input::SeedRefuses { seed, last: self.directory().last });
                }
            }
            TaskEvent::Probed(order, finding, host) => {
                self.step(Input::Probed { target: order.target(), finding, host });
            }
            TaskEvent::VotersUnchanged(problem) => {
                self.warn_rate_limited("voters", &format!("cannot change the voters yet: {problem}"));
                self.step(Input::VotersUnchanged);
            }
            TaskEvent::ReadReady(read, index) => self.step(Input::ReadReady { read, index }),
            TaskEvent::RaftStarted(started) => {
                self.log.consensus.send_replace(Some(started.map_err(Failure::running)?));
                self.log.is_starting = false;
            }
            TaskEvent::Register(candidate, reply) => {
                let request = self.callers.add(reply);
                self.step(Input::Register { request, candidate });
            }
            TaskEvent::Inspect(reply) => {
                let _ = reply.send((
                    self.core.registry().clone(),
                    self.core.leader(),
                    self.core.counters().clone(),
                ));
            }
            TaskEvent::TakeSnapshot => {
                if let Some(consensus) = self.log.consensus() {
                    tokio::spawn(async move { consensus.snapshot().await });
                }
            }
            // Fail now. Raft would notice only at its next write, which may be much later.
            TaskEvent::WriteFailed(error) => return Err(log_stopped(&self.options.data, &error)),
            TaskEvent::Warning(subject, cause) => self.core.set_warning(&subject, cause),
            TaskEvent::Stop => self.stop(Reason::Requested),
            TaskEvent::Stopped => self.shutdown.complete(),
        }
        Ok(())
    }

    /// Begins a graceful shutdown: closes the sessions, transfers leadership and stops Raft. The mesh stays in service
    /// meanwhile.
    pub(super) fn stop(&mut self, reason: Reason) {
        self.shutdown.begin(reason);
        self.step(Input::Stop);
        let consensus = self.log.consensus();
        let task_events = self.task_events.0.clone();
        let work = async move {
            if let Some(consensus) = consensus {
                consensus.stop().await;
            }
            TaskEvent::Stopped
        };
        report(task_events, work, |_| TaskEvent::Stopped);
    }

    pub(super) fn handle_connection_event(&mut self, id: u64, event: ConnectionEvent) -> Result<(), Failure> {
        match event {
            ConnectionEvent::Message { wire, message } => self.handle_message(id, wire, message),
            ConnectionEvent::Drained => {
                self.step(Input::SessionDrained(SessionId(id)));
                Ok(())
            }
            ConnectionEvent::Ended(error) => {
                if let Some(error) = error {
                    self.core.count("connections_broken_off");
                    let remote = self.connections.get(id).map(|connection| connection.outbox.remote());
                    let remote = remote.unwrap_or_default();
                    // Rate-limit the warning by host, not by port.
                    let host = remote.rsplit_once(':').map_or(remote.as_str(), |(host, _)| host);
                    let text = format!("the connection with {remote} was closed: {error}");
                    self.warn_rate_limited(&format!("broken off {host}"), &text);
                    if let Some(ConnectionKind::MeshOut(seed)) = self.connections.get(id).map(|c| c.kind) {
                        self.set_connection_warning(seed, Some(error));
                    }
                }
                self.handle_ended(id);
                Ok(())
            }
        }
    }

    fn handle_message(&mut self, id: u64, wire: Wire, message: Message) -> Result<(), Failure> {
        let Some(kind) = self.connections.get(id).map(|c| c.kind) else { return Ok(()) };
        match (kind, message) {
            (ConnectionKind::New, Message::Mesh(MeshMessage::Hello(hello))) => {
                self.handle_inbound_hello(id, *hello)
            }
            (ConnectionKind::MeshOut(seed), Message::Mesh(message)) => {
                self.handle_mesh_reply(id, seed, message)
            }
            (
                ConnectionKind::MeshOut(_) | ConnectionKind::MeshIn(_),
                Message::Close(reason @ (CloseReason::Removed(seed) | CloseReason::Replaced(seed))),
            ) => {
                if seed == self.identity.id {
                    self.stop_once(Reason::from_close_reason(&reason));
                }
                Ok(())
            }
            (
                ConnectionKind::MeshOut(seed) | ConnectionKind::MeshIn(seed),
                Message::Close(CloseReason::DirectoryCopy(copy_reason)),
            ) => {
                let reporter =
                    self.handshakes.entry(seed).map_or_else(|| seed.to_string(), ToString::to_string);
                let report = format!("{copy_reason} (reported by seed {reporter})");
                // The seed exits even if it cannot write the mark.
                let _ = self.log.store.mark_as_copy(&report);
                Err(copied_directory_failure(&self.options, &self.log.store, &report))
            }
            (ConnectionKind::MeshOut(seed), Message::Close(reason)) => {
                self.set_connection_warning(seed, Some(format!("closed the connection: {reason}")));
                Ok(())
            }
            (ConnectionKind::MeshIn(seed), Message::Mesh(message)) => {
                self.handle_mesh_message(id, seed, message)
            }
            (ConnectionKind::MeshIn(_) | ConnectionKind::MeshOut(_), Message::Ping { nonce }) => {
                self.handle_ping(id, nonce);
                Ok(())
            }
            (ConnectionKind::MeshIn(_) | ConnectionKind::MeshOut(_), Message::Pong { .. }) => {
                self.handle_pong(id);
                Ok(())
            }
            (ConnectionKind::MeshIn(_), _) | (ConnectionKind::MeshOut(_), _) => Ok(()),
            (ConnectionKind::New | ConnectionKind::Session(_), message) if !self.shutdown.has_begun() => {
                self.connections.set_kind(id, ConnectionKind::Session(wire));
                if !self.reject_forbidden_change(id, &message) && !self.intercept_read(id, &message) {
                    self.step(Input::Session { session: SessionId(id), wire, message });
                }
                Ok(())
            }
            (ConnectionKind::New | ConnectionKind::Session(_), _) => Ok(()),
        }
    }

    fn handle_ended(&mut self, id: u64) {
        if let Some(connection) = self.connections.remove(id) {
            self.handle_closed(id, connection.kind);
        }
    }

    /// Notifies the core that a connection has closed, and redials if it was an outbound mesh connection.
    pub(super) fn handle_closed(&mut self, id: u64, kind: ConnectionKind) {
        match kind {
            ConnectionKind::New => {}
            ConnectionKind::Session(_) => self.step(Input::SessionClosed(SessionId(id))),
            ConnectionKind::MeshIn(seed) => {
                if self.connections.ids_where(|kind| kind == ConnectionKind::MeshIn(seed)).is_empty() {
                    self.step(Input::SeedSilent(seed));
                    self.check_leader_port(seed);
                }
            }
            ConnectionKind::MeshOut(seed) => {
                self.mesh.disconnect(seed);
                self.handshakes.hellos.remove(&seed);
                self.step(Input::SeedDown(seed));
                self.check_leader_port(seed);
                self.redial(seed);
            }
        }
    }

    // ---- the mesh ----

    /// Handles the first hello on an inbound mesh connection.
    fn handle_inbound_hello(&mut self, id: u64, hello: SeedHello) -> Result<(), Failure> {
        let Some(hello) = self.accept_hello(id, hello) else { return Ok(()) };
        self.connections.set_kind(id, ConnectionKind::MeshIn(hello.id));
        self.handshakes.dial_at_once(hello.id);
        let own = Message::Mesh(MeshMessage::Hello(Box::new(self.hello())));
        self.send(id, &own);
        self.record_unsolicited_hello(hello)?;
        self.dial_leaving_voters();
        Ok(())
    }

    /// Records a hello that did not come from dialling the sender's ID. A seed list may mix two clusters that use the
    /// same ID. In that case the seed that answered the dial keeps the ID.
    fn record_unsolicited_hello(&mut self, hello: SeedHello) -> Result<(), Failure> {
        let is_dialled = |kind| kind == ConnectionKind::MeshOut(hello.id);
        let held = self.handshakes.hellos.get(&hello.id).and_then(SeedHello::cluster);
        let clusters_differ = held.zip(hello.cluster()).is_some_and(|(held, other)| held != other);
        if clusters_differ && !self.connections.ids_where(is_dialled).is_empty() {
            return Ok(());
        }
        self.record_hello(hello)
    }

    /// Validates a hello and returns it if its sender may be in this seed's cluster. Otherwise closes the connection
    /// with the reason. Both ends check every hello, because either history may have changed.
    fn accept_hello(&mut self, id: u64, hello: SeedHello) -> Option<SeedHello> {
        let own = self.hello();
        let address = hello.address.clone();
        let checked = validate_hello(&own, self.core.registry(), hello).and_then(|hello| {
            self.check_directory(&hello)?;
            Ok(hello)
        });
        match checked {
            Ok(hello) => {
                self.connections.set_seed_process(id, SeedProcess::from_hello(&hello));
                self.remember(hello.directory_id, hello.directory);
                if let Some(history) = &hello.history {
                    // A seed that was added while this one was down may now lead, and be the only source of the entry
                    // that added it.
                    self.options.auth.add_unknown_seeds(keys_of(history.seeds.values()));
                    let cluster = history.cluster;
                    let index = hello.directory.committed.index;
                    self.step(Input::CommittedBefore { cluster, index });
                }
                Some(hello)
            }
            Err(reason) => {
                let cause = match &reason {
                    CloseReason::Rejected(cause) => cause.clone(),
                    other => other.to_string(),
                };
                self.warn_rate_limited(&address, &format!("rejected seed {address}: {cause}"));
                self.close_with_reason(id, reason);
                None
            }
        }
    }

    /// Closes a connection with a reason and removes it. Its queued messages are then ignored.
    pub(super) fn close_with_reason(&mut self, id: u64, reason: CloseReason) {
        self.send(id, &Message::Close(reason));
        if let Some(connection) = self.connections.remove(id) {
            connection.outbox.close();
            self.handle_closed(id, connection.kind);
        }
    }

    fn record_hello(&mut self, hello: SeedHello) -> Result<(), Failure> {
        let seed = hello.id;
        self.handshakes.hellos.insert(seed, hello);
        self.update_raft_gate(seed);
        self.poll_raft_start()
    }

    /// Handles a message on an outbound mesh connection.
    fn handle_mesh_reply(&mut self, id: u64, seed: SeedId, message: MeshMessage) -> Result<(), Failure> {
        match message {
            MeshMessage::Hello(hello) => match self.accept_hello(id, *hello) {
                Some(hello) if hello.id == seed => self.handle_expected_hello(id, seed, hello)?,
                Some(hello) => self.handle_unexpected_hello(id, seed, hello)?,
                None => {}
            },
            other => self.step(Input::Mesh { from: seed, message: other }),
        }
        Ok(())
    }

    /// Sets the health warning that `seed` is not connected, or clears it if `reason` is `None`. A removed seed gets no
    /// warning.
    pub(super) fn set_connection_warning(&mut self, seed: SeedId, cause: Option<String>) {
        if let Some(entry) = self.handshakes.entry(seed) {
            let is_current = self.handshakes.redials.contains_key(&seed);
            self.core.set_warning(&not_connected(&entry.to_string()), cause.filter(|_| is_current));
        }
    }

    /// Completes the handshake with a dialled seed that has answered with the expected ID.
    fn handle_expected_hello(&mut self, id: u64, seed: SeedId, hello: SeedHello) -> Result<(), Failure> {
        let directory_id = hello.directory_id;
        let address = hello.address.clone();
        let key_changes = hello.key_changes.clone();
        if let (Some(connection), Some(entry)) = (self.connections.get(id), self.handshakes.entry(seed)) {
            let log = || {
                RaftClient::open(
                    self.log.thread.tasks(),
                    entry.clone(),
                    self.raft_endpoint(hello.directory.process),
                )
            };
            self.mesh.connect(seed, id, &connection.outbox, log);
        }
        if let Some(redial) = self.handshakes.redials.get_mut(&seed) {
            redial.backoff.reset();
        }
        self.set_connection_warning(seed, None);
        self.record_hello(hello)?;
        // Handling the hello may have closed this connection.
        if self.connections.get(id).is_some() {
            self.step(Input::SeedUp { seed, directory_id, address, key_changes });
        }
        Ok(())
    }

    /// Handles a dialled seed that answers with an unexpected ID. A new seed derives IDs from its seed list, and they
    /// are wrong if the cluster has changed since. It uses the hello but closes the connection, which is filed under
    /// the wrong ID.
    fn handle_unexpected_hello(&mut self, id: u64, seed: SeedId, hello: SeedHello) -> Result<(), Failure> {
        if self.log.store.history().is_none() && hello.history.is_some() {
            self.record_unsolicited_hello(hello)?;
        } else {
            self.warn_rate_limited(
                "id",
                &format!(
                    "expected the seed with ID {seed} at its address, but ID {} answered; this is normal during \
                     seed-replace, otherwise check the seed lists",
                    hello.id
                ),
            );
        }
        if let Some(connection) = self.connections.get(id) {
            connection.outbox.close();
        }
        Ok(())
    }

    /// Handles a message on an inbound mesh connection.
    fn handle_mesh_message(&mut self, id: u64, seed: SeedId, message: MeshMessage) -> Result<(), Failure> {
        match message {
            MeshMessage::Hello(hello) => match self.accept_hello(id, *hello) {
                Some(hello) => self.record_unsolicited_hello(hello),
                None => Ok(()),
            },
            other => {
                if let MeshMessage::Directory(state) = &other {
                    self.handle_directory_state(seed, *state);
                }
                self.step(Input::Mesh { from: seed, message: other });
                Ok(())
            }
        }
    }
}
