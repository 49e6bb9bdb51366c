//! Turns new connections, frames and the results of background tasks into inputs for the core.

use std::io;

use coterie_common::limits::SPEAKS_BELOW;
use coterie_common::message::{CloseReason, SessionMessage};
use coterie_common::net::visitors::{Limit, host_of};
use coterie_common::net::{ConnectionEvent, Outbox, Stream, connection};
use coterie_common::{Message, Wire};

use super::{Arrival, Key, Look, Node, OpenConnection};
use crate::core::{ConnectionId, DialFailure, Input, SeedSlot};

impl Node {
    pub(super) fn on_arrival(&mut self, arrival: Arrival) {
        match arrival {
            Arrival::Accepted(stream) => self.on_accepted(stream),
            Arrival::SessionDialled(seed, number, stream) => self.on_session_dialled(seed, number, stream),
            Arrival::Dialled(address, wire, Ok(stream)) => {
                self.visitors.invited(self.last_number + 1, host_of(&stream));
                let connection = self.keep(stream, wire);
                self.step(Input::Dialled { address, connection });
            }
            Arrival::Dialled(address, _, Err(error)) => {
                let failure = match error.kind() {
                    io::ErrorKind::ConnectionRefused => DialFailure::Refused,
                    _ => DialFailure::Other,
                };
                self.step(Input::DialFailed { address, failure });
            }
            Arrival::Probed(target, finding, host) => {
                self.probing.under_way.remove(&target);
                self.step(Input::Probed { target, finding, host });
            }
            Arrival::Answered(juror, message) => self.step(Input::Answered { juror, message }),
            Arrival::Look(reply) => {
                let _ = reply.send(Look {
                    view: self.core.view().clone(),
                    epoch_resets: self.speech.epoch_resets,
                    incarnation: self.core.incarnation(),
                    neighbours: self.core.neighbours().collect(),
                    counters: self.core.counters().clone(),
                    strain: self.core.strain(),
                    suspicions: self.core.suspicions().len(),
                    measured: self.core.measured().clone(),
                });
            }
            Arrival::Seeds(reply) => {
                let _ = reply.send(self.core.seeds());
            }
            Arrival::Told(input) => self.step(input),
            Arrival::Warning(what, why) => self.core.trouble(&what, why),
            Arrival::Stop => {
                // Send the queued broadcasts before leaving.
                while let Ok(content) = self.speech.words.1.try_recv() {
                    self.step(Input::Broadcast(content));
                }
                self.step(Input::Stop);
            }
        }
    }

    pub(super) fn on_session_dialled(&mut self, seed: SeedSlot, number: u64, stream: Result<Stream, String>) {
        let Some(session) = self.sessions.get_mut(&seed).filter(|s| s.dialling == number) else { return };
        match stream {
            Ok(stream) => {
                let outbox = connection::spawn(
                    Key::Session(seed, number),
                    &self.options.guard,
                    stream,
                    self.inbox.0.clone(),
                );
                session.outbox = Some(outbox);
                self.step(Input::SessionUp { seed });
            }
            Err(error) => {
                self.sessions.remove(&seed);
                self.step(Input::SessionDown { seed, why: error });
            }
        }
    }

    pub(super) fn on_accepted(&mut self, stream: Stream) {
        // The connection has already closed.
        let Some(host) = host_of(&stream) else { return };
        let admission = self.visitors.comes(self.last_number + 1, host);
        match admission.over {
            None => {}
            Some(Limit::OfHost) => self.core.note("connections_with_a_host_over_limit"),
            Some(Limit::OfAll) => self.core.note("connections_over_limit"),
        }
        if admission.is_let_in {
            // The first frame determines the real encoding.
            self.keep(stream, Wire::Native);
        }
        // Never evict a neighbour. The number of links has its own limit.
        let leaves = admission.leaves.map(ConnectionId).filter(|id| !self.core.has_link_on(*id));
        if let Some(leaves) = leaves {
            self.turn_away(leaves);
        }
    }

    /// Closes a connection to stay within the connection limit. Does nothing if it has already ended.
    fn turn_away(&mut self, id: ConnectionId) {
        self.say(&[id], &Message::Close(CloseReason::Full));
        if let Some(connection) = self.forget(id) {
            connection.outbox.close();
            self.step(Input::Ended { connection: id });
        }
    }

    /// Switches to the key of a new run ID in a secure cluster. Reopens all sessions, because the seeds authenticated
    /// them with the old key.
    pub(super) fn go_by_another_key(&mut self) {
        if !self.options.guard.is_closed() {
            return;
        }
        self.options.guard.go_by(&self.core.key().into());
        for (seed, session) in std::mem::take(&mut self.sessions) {
            session.outbox.inspect(Outbox::close);
            self.step(Input::SessionDown {
                seed,
                why: "was disconnected because this peer changed its key".to_owned(),
            });
        }
    }

    /// Removes a connection from all tables and returns it.
    pub(super) fn forget(&mut self, id: ConnectionId) -> Option<OpenConnection> {
        self.speech.crowded.remove(&id);
        self.visitors.leaves(id.0);
        self.connections.remove(&id)
    }

    fn keep(&mut self, stream: Stream, wire: Wire) -> ConnectionId {
        self.last_number += 1;
        let id = ConnectionId(self.last_number);
        let outbox =
            connection::spawn(Key::Connection(id), &self.options.guard, stream, self.inbox.0.clone());
        self.connections.insert(id, OpenConnection { outbox, wire });
        id
    }

    pub(super) fn on_event(&mut self, key: Key, event: ConnectionEvent) {
        match key {
            Key::Connection(id) => self.on_connection_event(id, event),
            Key::Session(seed, number) => {
                if self.sessions.get(&seed).is_some_and(|session| session.dialling == number) {
                    self.on_session_event(seed, event);
                }
            }
        }
    }

    pub(super) fn on_connection_event(&mut self, id: ConnectionId, event: ConnectionEvent) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        match event {
            ConnectionEvent::Message { wire, message } => {
                connection.wire = wire;
                self.visitors.speaks(id.0);
                self.step(Input::Frame { connection: id, wire, message });
            }
            // More frames may have been queued since the event was requested.
            ConnectionEvent::Drained if connection.outbox.has_waiting(SPEAKS_BELOW) => {
                connection.outbox.mark();
            }
            ConnectionEvent::Drained => {
                if self.speech.crowded.remove(&id).is_some_and(|crowded| crowded.leaves_out) {
                    self.step(Input::CaughtUp { connection: id });
                }
            }
            ConnectionEvent::Ended(error) => {
                let remote = connection.outbox.remote();
                self.forget(id);
                if let Some(error) = error {
                    self.core.note("connections_broken_off");
                    tracing::info!("the connection with {remote} was closed: {error}");
                }
                self.step(Input::Ended { connection: id });
            }
        }
    }

    pub(super) fn on_session_event(&mut self, seed: SeedSlot, event: ConnectionEvent) {
        match event {
            ConnectionEvent::Message { message, .. } => {
                if let Message::Session(SessionMessage::Seeds { keys, .. }) = &message {
                    self.options.guard.learn(keys.clone());
                }
                self.step(Input::Session { seed, message });
            }
            ConnectionEvent::Drained => {}
            ConnectionEvent::Ended(error) => {
                self.sessions.remove(&seed);
                let why = error.unwrap_or_else(|| "closed the connection".to_owned());
                self.step(Input::SessionDown { seed, why });
            }
        }
    }
}
