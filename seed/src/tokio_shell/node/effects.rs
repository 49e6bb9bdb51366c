//! Performs the core's effects. Slow effects are started here and never awaited.

use std::collections::BTreeMap;

use coterie_common::net::task::report;
use coterie_common::wire::message::{CloseReason, SessionMessage};
use coterie_common::{Finding, HostEvidence, Message, ProbeOrder, Wire, wire::codec};

use super::Node;
use super::connections::ConnectionKind;
use super::events::TaskEvent;
use crate::core::Counter;
use crate::core::{Effect, SessionId};
use crate::tokio_shell::config::ProbeMode;

impl Node {
    pub(super) fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Log(line) => self.event_log.log(&line),
            Effect::Warn(text) => tracing::warn!("{text}"),
            Effect::Send { to, message } => self.send_audited(to.0, &message),
            Effect::Grant { to, mut lease } => {
                // Withhold the grant if the log has a voter change that is not applied yet. Checking after the ping has
                // arrived is enough, because a later change affects only the next grant.
                lease.granted.take_if(|_| self.log.store.voters_at() > self.core.registry().applied());
                self.send(to.0, &Message::Session(SessionMessage::Lease(lease)));
            }
            Effect::Push { to, message } => self.send_shared(to, &message, true),
            Effect::SendShared { to, message } => self.send_shared(to, &message, false),
            Effect::Close { session, reason } => {
                self.send(session.0, &Message::Close(reason));
                if let Some(connection) = self.connections.remove(session.0) {
                    connection.outbox.close();
                }
            }
            Effect::ToSeed { to, message } => self.mesh.send(to, message),
            Effect::Propose(entry) => self.log.propose(entry),
            Effect::Seeds { seeds, gone } => self.sync_seeds(&seeds, &gone),
            Effect::ChangeVoters(voters) => self.log.change_voters(voters),
            Effect::Probe(order) => self.probe(order),
            Effect::ReadIndex(read) => self.log.read_index(read, self.core.leader()),
            Effect::Reply { request, answer } => self.callers.answer(request, answer),
            Effect::IgnoreLeader(term) => self.log.consensus().iter().for_each(|log| log.ignore_leader(term)),
            Effect::StartElection(term) => {
                if let Some(log) = self.log.consensus() {
                    tokio::spawn(async move { log.start_election(term).await });
                }
            }
        }
    }

    pub(super) fn send(&mut self, id: u64, message: &Message) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        let wire = match connection.kind {
            ConnectionKind::Session(wire) => wire,
            ConnectionKind::New | ConnectionKind::MeshOut(_) | ConnectionKind::MeshIn(_) => Wire::Native,
        };
        let me = self.options.address;
        let queued = connection.outbox.unwritten();
        let sent = if connection.accepts_compression && message.has_members() {
            let frames = self.compressor.compress(codec::encode(message, wire, me));
            connection.outbox.send_encoded(message, wire, frames)
        } else {
            connection.outbox.send_message(message, wire, me)
        };
        if let ConnectionKind::Session(_) = connection.kind {
            self.core
                .count_many(Counter::SessionBytesSent, connection.outbox.unwritten().saturating_sub(queued));
        }
        if sent.is_err() {
            self.cut_off(id);
        }
    }

    /// Sends a message to many sessions, encoding it once per wire format. If it `is_push`, each connection reports when it
    /// has written the message.
    fn send_shared(&mut self, to: Vec<SessionId>, message: &Message, is_push: bool) {
        let mut encoded: BTreeMap<(Wire, bool), bytes::Bytes> = BTreeMap::new();
        let mut bytes = 0;
        for SessionId(id) in to {
            let Some(connection) = self.connections.get(id) else { continue };
            let ConnectionKind::Session(wire) = connection.kind else { continue };
            let me = self.options.address;
            let is_compressed = connection.accepts_compression && message.has_members();
            let encode = || {
                if is_compressed {
                    self.compressor.compress(codec::encode(message, wire, me))
                } else {
                    codec::encode(message, wire, me)
                }
            };
            let frames = encoded.entry((wire, is_compressed)).or_insert_with(encode).clone();
            bytes += frames.len();
            match connection.outbox.send(frames, message.is_urgent()) {
                Ok(()) if is_push => connection.outbox.mark(),
                Ok(()) => {}
                Err(_) => self.cut_off(id),
            }
        }
        self.core.count_many(Counter::SessionBytesSent, bytes);
    }

    /// Closes a connection with a reason and removes it. Its queued messages are then ignored.
    pub(super) fn close_with_reason(&mut self, id: u64, reason: CloseReason) {
        self.send(id, &Message::Close(reason));
        if let Some(connection) = self.connections.remove(id) {
            connection.outbox.close();
            self.handle_closed(id, connection.kind);
        }
    }

    /// Drops a connection whose send queue has overflowed, because the other end is not reading.
    fn cut_off(&mut self, id: u64) {
        self.core.count(Counter::ConnectionsCutOff);
        if let Some(connection) = self.connections.remove(id) {
            connection.outbox.abort();
            self.handle_closed(id, connection.kind);
        }
    }

    fn probe(&self, order: ProbeOrder) {
        let prober = self.prober.clone();
        let probing = self.options.probe_mode;
        let fallback = move |_| TaskEvent::Probed(order, Finding::CannotProbe, HostEvidence::Unknown, None);
        let work = async move {
            let (finding, host, connect_time) = match probing {
                ProbeMode::Sockets => prober.probe(order).await,
                ProbeMode::Assumed => (Finding::Alive, HostEvidence::Unknown, None),
            };
            TaskEvent::Probed(order, finding, host, connect_time)
        };
        report(self.task_events.0.clone(), work, fallback);
    }
}
