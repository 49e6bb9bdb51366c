//! Dispatches a seed's inbound events: task results, session messages and the mesh handshake.

use std::time::Duration;

use coterie_common::message::{CloseReason, MeshMessage, SeedHello, SeedId};
use coterie_common::net::ConnectionEvent;
use coterie_common::net::Failure;
use coterie_common::net::task::report;
use coterie_common::{Message, Wire};

use super::connections::{ConnectionKind, Speaker};
use super::ending::Reason;
use super::recovery::is_a_copy;
use super::seats::keys_of;
use super::{Arrival, Node, log_stopped};
use crate::core::hello::welcome;
use crate::core::{Input, SessionId};
use crate::shell::mesh;
use crate::shell::replication::Route;

/// Returns the subject of the health warning for an unreachable seed.
pub(super) fn not_connected(seed: &str) -> String {
    format!("seed {seed} is not connected")
}

impl Node {
    pub(super) fn dial(&self, seed: SeedId, pause: Duration) {
        let Some(entry) = self.greetings.entry(seed).cloned() else { return };
        let arrivals = self.arrivals.0.clone();
        // This entry is the ID that this seed is about to adopt.
        if entry.to_string() == self.options.own.to_string() {
            return;
        }
        let at_once =
            self.greetings.redials.get(&seed).map(|redial| redial.at_once.clone()).unwrap_or_default();
        let guard = self.options.guard.clone();
        let work = async move { Arrival::Dialled(seed, mesh::dial(&guard, entry, pause, &at_once).await) };
        report(arrivals, work, move |why| Arrival::Dialled(seed, Err(why)));
    }

    /// If `seed` is the leader and its last connection has ended, checks whether its port refuses connections.
    fn try_port(&self, seed: SeedId) {
        let entry = self.greetings.entry(seed).cloned();
        let Some(entry) = entry.filter(|_| self.core.leader() == Some(seed)) else { return };
        if !self.connections.has_any(seed) && !self.ending.has_begun() {
            let arrivals = self.arrivals.0.clone();
            tokio::spawn(async move {
                if mesh::refuses(&entry).await {
                    let _ = arrivals.send(Arrival::Refuses(seed)).await;
                }
            });
        }
    }

    fn redial(&mut self, seed: SeedId) {
        let pause = self.greetings.redials.get_mut(&seed).map(|redial| redial.backoff.pause());
        if let Some(pause) = pause
            && !self.ending.has_begun()
        {
            self.dial(seed, pause);
        }
    }

    pub(super) fn on_arrival(&mut self, arrival: Arrival) -> Result<(), Failure> {
        match arrival {
            Arrival::Accepted(stream) => self.on_accepted(stream),
            // Two dials overlapped, for example because this seed adopted another ID meanwhile.
            Arrival::Dialled(seed, _) if self.connections.has_dialled(seed) => {}
            Arrival::Dialled(seed, Ok(stream)) => {
                let id = self.connections.keep(stream, seed);
                let hello = Message::Mesh(MeshMessage::Hello(Box::new(self.hello())));
                self.say(id, &hello);
            }
            Arrival::Dialled(seed, Err(why)) => {
                self.not_connected(seed, Some(why));
                self.redial(seed);
                self.begin_if_decided()?;
            }
            Arrival::Refuses(seed) => {
                if !self.connections.has_any(seed) {
                    self.step(Input::SeedRefuses { seed, last: self.directory().last });
                }
            }
            Arrival::Probed(order, finding, host) => {
                self.step(Input::Probed { target: order.target(), finding, host });
            }
            Arrival::VotersUnchanged(problem) => {
                self.say_sometimes("voters", &format!("cannot change the voters yet: {problem}"));
                self.step(Input::VotersUnchanged);
            }
            Arrival::ReadReady(read, index) => self.step(Input::ReadReady { read, index }),
            Arrival::Started(started) => {
                self.log.consensus.send_replace(Some(started.map_err(Failure::running)?));
                self.log.is_starting = false;
            }
            Arrival::Register(candidate, reply) => {
                let request = self.callers.add(reply);
                self.step(Input::Register { request, candidate });
            }
            Arrival::Look(reply) => {
                let _ = reply.send((
                    self.core.registry().clone(),
                    self.core.leader(),
                    self.core.counters().clone(),
                ));
            }
            Arrival::TakeSnapshot => {
                if let Some(consensus) = self.log.consensus() {
                    tokio::spawn(async move { consensus.snapshot().await });
                }
            }
            // Fail now. Raft would notice only at its next write, which may be much later.
            Arrival::NotWritten(error) => return Err(log_stopped(&self.options.data, &error)),
            Arrival::Warning(what, why) => self.core.trouble(&what, why),
            Arrival::Stop => self.stop(Reason::Asked),
            Arrival::Stopped => self.ending.complete(),
        }
        Ok(())
    }

    /// Begins a graceful shutdown: closes the sessions, transfers leadership and stops Raft. The mesh stays in service
    /// meanwhile.
    pub(super) fn stop(&mut self, reason: Reason) {
        self.ending.begin(reason);
        self.step(Input::Stop);
        let consensus = self.log.consensus();
        let arrivals = self.arrivals.0.clone();
        let work = async move {
            if let Some(consensus) = consensus {
                consensus.stop().await;
            }
            Arrival::Stopped
        };
        report(arrivals, work, |_| Arrival::Stopped);
    }

    pub(super) fn on_event(&mut self, id: u64, event: ConnectionEvent) -> Result<(), Failure> {
        match event {
            ConnectionEvent::Message { wire, message } => self.on_message(id, wire, message),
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
                    self.say_sometimes(&format!("broken off {host}"), &text);
                    if let Some(ConnectionKind::MeshOut(seed)) = self.connections.get(id).map(|c| c.kind) {
                        self.not_connected(seed, Some(error));
                    }
                }
                self.on_ended(id);
                Ok(())
            }
        }
    }

    fn on_message(&mut self, id: u64, wire: Wire, message: Message) -> Result<(), Failure> {
        let Some(kind) = self.connections.get(id).map(|c| c.kind) else { return Ok(()) };
        match (kind, message) {
            (ConnectionKind::New, Message::Mesh(MeshMessage::Hello(hello))) => self.on_dialled_by(id, *hello),
            (ConnectionKind::MeshOut(seed), Message::Mesh(message)) => self.on_mesh_reply(id, seed, message),
            (
                ConnectionKind::MeshOut(_) | ConnectionKind::MeshIn(_),
                Message::Close(reason @ (CloseReason::Removed(seed) | CloseReason::Replaced(seed))),
            ) => {
                if seed == self.identity.id {
                    self.end_as(Reason::told(&reason));
                }
                Ok(())
            }
            (
                ConnectionKind::MeshOut(seed) | ConnectionKind::MeshIn(seed),
                Message::Close(CloseReason::DirectoryCopy(doubt)),
            ) => {
                let reporter =
                    self.greetings.entry(seed).map_or_else(|| seed.to_string(), ToString::to_string);
                let report = format!("{doubt} (reported by seed {reporter})");
                // The seed exits even if it cannot write the mark.
                let _ = self.log.store.mark_as_copy(&report);
                Err(is_a_copy(&self.options, &self.log.store, &report))
            }
            (ConnectionKind::MeshOut(seed), Message::Close(reason)) => {
                self.not_connected(seed, Some(format!("closed the connection: {reason}")));
                Ok(())
            }
            (ConnectionKind::MeshIn(seed), Message::Mesh(message)) => self.on_mesh(id, seed, message),
            (ConnectionKind::MeshIn(_) | ConnectionKind::MeshOut(_), Message::Ping { nonce }) => {
                self.answer_ping(id, nonce);
                Ok(())
            }
            (ConnectionKind::MeshIn(_) | ConnectionKind::MeshOut(_), Message::Pong { .. }) => {
                self.note_answer(id);
                Ok(())
            }
            (ConnectionKind::MeshIn(_), _) | (ConnectionKind::MeshOut(_), _) => Ok(()),
            (ConnectionKind::New | ConnectionKind::Session(_), message) if !self.ending.has_begun() => {
                self.connections.set_kind(id, ConnectionKind::Session(wire));
                if !self.refuses_change(id, &message) && !self.refuses_question(id, &message) {
                    self.step(Input::Session { session: SessionId(id), wire, message });
                }
                Ok(())
            }
            (ConnectionKind::New | ConnectionKind::Session(_), _) => Ok(()),
        }
    }

    fn on_ended(&mut self, id: u64) {
        if let Some(connection) = self.connections.remove(id) {
            self.is_over(id, connection.kind);
        }
    }

    /// Notifies the core that a connection has closed, and redials if it was an outbound mesh connection.
    pub(super) fn is_over(&mut self, id: u64, kind: ConnectionKind) {
        match kind {
            ConnectionKind::New => {}
            ConnectionKind::Session(_) => self.step(Input::SessionClosed(SessionId(id))),
            ConnectionKind::MeshIn(seed) => {
                if self.connections.that_are(|kind| kind == ConnectionKind::MeshIn(seed)).is_empty() {
                    self.step(Input::SeedSilent(seed));
                    self.try_port(seed);
                }
            }
            ConnectionKind::MeshOut(seed) => {
                self.mesh.disconnect(seed);
                self.greetings.hellos.remove(&seed);
                self.step(Input::SeedDown(seed));
                self.try_port(seed);
                self.redial(seed);
            }
        }
    }

    // ---- the mesh ----

    /// Handles the first hello on an inbound mesh connection.
    fn on_dialled_by(&mut self, id: u64, hello: SeedHello) -> Result<(), Failure> {
        let Some(hello) = self.welcome(id, hello) else { return Ok(()) };
        self.connections.set_kind(id, ConnectionKind::MeshIn(hello.id));
        self.greetings.dial_at_once(hello.id);
        let own = Message::Mesh(MeshMessage::Hello(Box::new(self.hello())));
        self.say(id, &own);
        self.hear_hello(hello)?;
        self.meet_leaving();
        Ok(())
    }

    /// Records a hello that did not come from dialling the sender's ID. A seed list may mix two clusters that use the
    /// same ID. In that case the seed that answered the dial keeps the ID.
    fn hear_hello(&mut self, hello: SeedHello) -> Result<(), Failure> {
        let is_dialled = |kind| kind == ConnectionKind::MeshOut(hello.id);
        let held = self.greetings.hellos.get(&hello.id).and_then(SeedHello::cluster);
        let are_two = held.zip(hello.cluster()).is_some_and(|(held, other)| held != other);
        if are_two && !self.connections.that_are(is_dialled).is_empty() {
            return Ok(());
        }
        self.note_hello(hello)
    }

    /// Validates a hello and returns it if its sender may be in this seed's cluster. Otherwise closes the connection
    /// with the reason. Both ends check every hello, because either history may have changed.
    fn welcome(&mut self, id: u64, hello: SeedHello) -> Option<SeedHello> {
        let own = self.hello();
        let address = hello.address.clone();
        let checked = welcome(&own, self.core.registry(), hello).and_then(|hello| {
            self.check_directory(&hello)?;
            Ok(hello)
        });
        match checked {
            Ok(hello) => {
                self.connections.set_speaker(id, Speaker::of(&hello));
                self.remember(hello.directory_id, hello.directory);
                if let Some(history) = &hello.history {
                    // A seed that was added while this one was down may now lead, and be the only source of the entry
                    // that added it.
                    self.options.guard.hear_of(keys_of(history.seats.values()));
                    let cluster = history.cluster;
                    let index = hello.directory.committed.index;
                    self.step(Input::DecidedBefore { cluster, index });
                }
                Some(hello)
            }
            Err(reason) => {
                let why = match &reason {
                    CloseReason::Refused(why) => why.clone(),
                    other => other.to_string(),
                };
                self.say_sometimes(&address, &format!("rejected seed {address}: {why}"));
                self.refuse(id, reason);
                None
            }
        }
    }

    /// Closes a connection with a reason and removes it. Its queued messages are then ignored.
    pub(super) fn refuse(&mut self, id: u64, reason: CloseReason) {
        self.say(id, &Message::Close(reason));
        if let Some(connection) = self.connections.remove(id) {
            connection.outbox.close();
            self.is_over(id, connection.kind);
        }
    }

    fn note_hello(&mut self, hello: SeedHello) -> Result<(), Failure> {
        let seed = hello.id;
        self.greetings.hellos.insert(seed, hello);
        self.update_gate(seed);
        self.begin_if_decided()
    }

    /// Handles a message on an outbound mesh connection.
    fn on_mesh_reply(&mut self, id: u64, seed: SeedId, message: MeshMessage) -> Result<(), Failure> {
        match message {
            MeshMessage::Hello(hello) => match self.welcome(id, *hello) {
                Some(hello) if hello.id == seed => self.on_greeted(id, seed, hello)?,
                Some(hello) => self.on_met_another(id, seed, hello)?,
                None => {}
            },
            other => self.step(Input::Mesh { from: seed, message: other }),
        }
        Ok(())
    }

    /// Sets the health warning that `seed` is not connected, or clears it if `reason` is `None`. A removed seed gets no
    /// warning.
    pub(super) fn not_connected(&mut self, seed: SeedId, why: Option<String>) {
        if let Some(entry) = self.greetings.entry(seed) {
            let is_one = self.greetings.redials.contains_key(&seed);
            self.core.trouble(&not_connected(&entry.to_string()), why.filter(|_| is_one));
        }
    }

    /// Completes the handshake with a dialled seed that has answered with the expected ID.
    fn on_greeted(&mut self, id: u64, seed: SeedId, hello: SeedHello) -> Result<(), Failure> {
        let directory_id = hello.directory_id;
        let address = hello.address.clone();
        let key_changes = hello.key_changes.clone();
        if let (Some(connection), Some(entry)) = (self.connections.get(id), self.greetings.entry(seed)) {
            let log =
                || Route::open(self.log.thread.tasks(), entry.clone(), self.own_log(hello.directory.process));
            self.mesh.connect(seed, id, &connection.outbox, log);
        }
        if let Some(redial) = self.greetings.redials.get_mut(&seed) {
            redial.backoff.reset();
        }
        self.not_connected(seed, None);
        self.note_hello(hello)?;
        // Handling the hello may have closed this connection.
        if self.connections.get(id).is_some() {
            self.step(Input::SeedUp { seed, directory_id, address, key_changes });
        }
        Ok(())
    }

    /// Handles a dialled seed that answers with an unexpected ID. A new seed derives IDs from its seed list, and they
    /// are wrong if the cluster has changed since. It uses the hello but closes the connection, which is filed under
    /// the wrong ID.
    fn on_met_another(&mut self, id: u64, seed: SeedId, hello: SeedHello) -> Result<(), Failure> {
        if self.log.store.history().is_none() && hello.history.is_some() {
            self.hear_hello(hello)?;
        } else {
            self.say_sometimes(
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
    fn on_mesh(&mut self, id: u64, seed: SeedId, message: MeshMessage) -> Result<(), Failure> {
        match message {
            MeshMessage::Hello(hello) => match self.welcome(id, *hello) {
                Some(hello) => self.hear_hello(hello),
                None => Ok(()),
            },
            other => {
                if let MeshMessage::Directory(state) = &other {
                    self.note_directory(seed, *state);
                }
                self.step(Input::Mesh { from: seed, message: other });
                Ok(())
            }
        }
    }
}
