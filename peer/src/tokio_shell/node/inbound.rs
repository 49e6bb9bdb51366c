//! Turns new connections, frames and the results of background tasks into inputs for the core.

use std::io;

use coterie_common::access::denials::Denial;
use coterie_common::base::limits::BROADCAST_BACKLOG_MAX;
use coterie_common::net::limiter::{Limit, host_of};
use coterie_common::net::resolve::prefetch_seeds;
use coterie_common::net::{ConnectionEvent, Outbox, Stream, Violation, connection};
use coterie_common::wire::message::{CloseReason, LinkMessage, SessionMessage};
use coterie_common::{Message, Token, Wire};

use super::{ConnectionKey, Node, NodeEvent, OpenConnection, Origin, PeerStatus};
use crate::core::{ConnectionId, Counter, DialFailure, Input, SeedSlot};

impl Node {
    pub(super) fn handle_node_event(&mut self, event: NodeEvent) {
        match event {
            NodeEvent::Accepted(stream) => self.handle_accepted(stream),
            NodeEvent::SessionDialled(seed, number, stream) => {
                self.handle_session_dialled(seed, number, stream);
            }
            NodeEvent::Dialled(address, wire, Ok(stream)) => {
                self.limiter.add_outbound(self.last_number + 1, host_of(&stream));
                let connection = self.add_connection(stream, wire);
                self.step(Input::Dialled { address, connection });
            }
            NodeEvent::Dialled(address, _, Err(error)) => {
                let failure = match error.kind() {
                    io::ErrorKind::ConnectionRefused => DialFailure::Refused,
                    _ => DialFailure::Other,
                };
                self.step(Input::DialFailed { address, failure });
            }
            NodeEvent::Probed(target, finding, host, connect_time) => {
                self.probing.running.remove(&target);
                self.step(Input::Probed { target, finding, host, connect_time });
            }
            NodeEvent::JurorAnswered(juror, message) => self.step(Input::JurorAnswered { juror, message }),
            NodeEvent::Status(reply) => {
                let _ = reply.send(PeerStatus {
                    catalog: self.core.complete_catalog().cloned(),
                    view: self.core.view().clone().with_cluster(self.core.cluster()),
                    epoch_resets: self.app.epoch_resets,
                    incarnation: self.core.incarnation(),
                    neighbours: self.core.neighbours().collect(),
                    campaigns: self.core.campaigns(),
                    held_shards: self.core.held_shards(),
                    counters: self.core.counters().clone(),
                    is_ready: self.core.passes_health_check(),
                    reaches_quorum: self.core.reaches_quorum(),
                    health_warnings: self.core.health_warnings(),
                    health_score: self.core.health_score(),
                    full_probes: self.core.full_probes(),
                    suspicions: self.core.suspicions().len(),
                    histograms: self.core.histograms().clone(),
                });
            }
            NodeEvent::Seeds(reply) => {
                let _ = reply.send(self.core.seeds());
            }
            NodeEvent::TokenRead(result) => {
                self.core.note_token_file_error(result.as_ref().err().cloned());
                let token = result.ok().flatten();
                if let Some(token) = &token {
                    self.options.core.token = Some(Token::clone(token));
                    self.update_credentials();
                }
                self.step(Input::TokenRead(token));
            }
            NodeEvent::Input(input) => self.step(input),
            NodeEvent::Own(event) => self.handle_own_event(event),
            NodeEvent::Warning(warning, detail) => self.core.set_warning(warning, detail),
            NodeEvent::Move(address, listener) => {
                if let Err(error) = self.move_to(address, listener) {
                    self.exit_result = Some(Err(format!("cannot move to {address}: {error}")));
                }
            }
            NodeEvent::Stop => self.handle_stop(),
            NodeEvent::ExitWithoutLeave => self.exit_without_leave(),
        }
    }

    pub(super) fn handle_session_dialled(
        &mut self,
        seed: SeedSlot,
        number: u64,
        stream: Result<Stream, String>,
    ) {
        let Some(session) = self.sessions.get_mut(&seed).filter(|s| s.attempt == number) else { return };
        match stream {
            Ok(stream) => {
                let key = ConnectionKey::Session(seed, number);
                session.outbox =
                    Some(connection::spawn_to_seed(key, &self.options.auth, stream, self.inbox.0.clone()));
                self.step(Input::SessionUp { seed });
            }
            Err(error) => {
                self.sessions.remove(&seed);
                self.step(Input::SessionDown { seed, reason: error });
            }
        }
    }

    pub(super) fn handle_accepted(&mut self, stream: Stream) {
        // The connection has already closed.
        let Some(host) = host_of(&stream) else { return };
        let admission = self.limiter.admit(self.last_number + 1, host);
        match admission.exceeded {
            None => {}
            Some(Limit::PerHost) => self.core.count(Counter::ConnectionsWithAHostOverLimit),
            Some(Limit::Total) => self.core.count(Counter::ConnectionsOverLimit),
        }
        if admission.is_accepted {
            // The first frame determines the real encoding.
            self.add_connection(stream, Wire::Native);
        }
        // Never evict a neighbour. The number of links has its own limit.
        let evicted = admission.evict.map(ConnectionId).filter(|id| !self.core.has_link_on(*id));
        if let Some(evicted) = evicted {
            self.evict(evicted);
        }
    }

    /// Closes a connection to stay within the connection limit. Does nothing if it has already ended.
    fn evict(&mut self, id: ConnectionId) {
        self.send(&[id], &Message::Close(CloseReason::Full));
        if let Some(connection) = self.remove_connection(id) {
            connection.outbox.close();
            self.step(Input::ConnectionEnded { connection: id });
        }
    }

    /// Switches to the key of a new run ID in a secure cluster. Reopens all sessions, because the seeds authenticated
    /// them with the old key.
    pub(super) fn rotate_key(&mut self) {
        if !self.options.auth.is_secure() {
            return;
        }
        self.options.auth.set_key(&self.core.key().into());
        for (seed, session) in std::mem::take(&mut self.sessions) {
            session.outbox.inspect(Outbox::close);
            self.step(Input::SessionDown {
                seed,
                reason: "was disconnected because this peer changed its key".to_owned(),
            });
        }
    }

    /// Removes a connection from all tables and returns it.
    pub(super) fn remove_connection(&mut self, id: ConnectionId) -> Option<OpenConnection> {
        self.app.congested.remove(&id);
        self.limiter.remove(id.0);
        self.connections.remove(&id)
    }

    fn add_connection(&mut self, stream: Stream, wire: Wire) -> ConnectionId {
        self.last_number += 1;
        let id = ConnectionId(self.last_number);
        let key = ConnectionKey::Connection(id);
        let origin = Origin::of(&stream);
        let inbox = connection::Inbox::with_gossip_queue(self.inbox.0.clone(), self.gossip.0.clone());
        let outbox = connection::spawn(key, &self.options.auth, stream, inbox);
        self.connections.insert(id, OpenConnection { outbox, wire, origin });
        id
    }

    pub(super) fn handle_event(&mut self, key: ConnectionKey, event: ConnectionEvent) {
        match key {
            ConnectionKey::Connection(id) => self.handle_connection_event(id, event),
            ConnectionKey::Session(seed, number) => {
                if self.sessions.get(&seed).is_some_and(|session| session.attempt == number) {
                    self.handle_session_event(seed, event);
                }
            }
        }
    }

    pub(super) fn handle_connection_event(&mut self, id: ConnectionId, event: ConnectionEvent) {
        let Some(connection) = self.connections.get_mut(&id) else {
            if let ConnectionEvent::Message { wire, message } = event
                && self.core.accepts_after_close(id, &message)
            {
                self.step(Input::Frame { connection: id, wire, message });
            }
            return;
        };
        match event {
            ConnectionEvent::Message {
                message: Message::Link(LinkMessage::ChangeRequest(change)), ..
            } if !self.core.has_link_on(id) => {
                self.handle_change_request(id, change.into());
            }
            ConnectionEvent::Message { message: Message::Link(LinkMessage::Change(message)), .. }
                if !self.core.has_link_on(id) =>
            {
                self.handle_change_message(id, message);
            }
            ConnectionEvent::Message { wire, message } => {
                connection.wire = wire;
                self.limiter.mark_active(id.0);
                self.step(Input::Frame { connection: id, wire, message });
            }
            ConnectionEvent::Progress(progress) => {
                self.step(Input::LinkProgress { connection: id, progress });
            }
            // More frames may have been queued since the event was requested.
            ConnectionEvent::Drained if connection.outbox.has_backlog(BROADCAST_BACKLOG_MAX) => {
                connection.outbox.mark();
            }
            ConnectionEvent::Drained => {
                if self.app.congested.remove(&id).is_some_and(|congested| congested.dropped_gossip) {
                    self.step(Input::SendQueueDrained { connection: id });
                }
            }
            ConnectionEvent::Ended(error) => {
                let remote = connection.outbox.remote();
                let has_timed_out = connection.outbox.has_timed_out();
                self.remove_connection(id);
                if let Some(error) = error {
                    self.core.count(Counter::ConnectionsBrokenOff);
                    self.connection_warnings.report(self.clock.now(), &remote, &error);
                    if error == Violation::WrongKey {
                        self.record_denial(Denial::of_connection(remote, error.to_string()));
                    }
                }
                self.step(if has_timed_out {
                    Input::ConnectionTimedOut { connection: id }
                } else {
                    Input::ConnectionEnded { connection: id }
                });
            }
        }
    }

    pub(super) fn handle_session_event(&mut self, seed: SeedSlot, event: ConnectionEvent) {
        match event {
            ConnectionEvent::Message { message, .. } => {
                if let Message::Session(SessionMessage::Seeds { seeds, keys, .. }) = &message {
                    prefetch_seeds(seeds);
                    self.options.auth.update_seeds(keys.clone());
                }
                self.step(Input::Session { seed, message });
            }
            ConnectionEvent::Progress(progress) => self.step(Input::SessionProgress { seed, progress }),
            ConnectionEvent::Drained => {}
            ConnectionEvent::Ended(error) => {
                self.sessions.remove(&seed);
                let reason = Violation::describe_end(error);
                self.step(Input::SessionDown { seed, reason });
            }
        }
    }
}
