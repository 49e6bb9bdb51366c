//! Dispatches a seed's inbound events: Raft's requests and notices, task results and messages.

use coterie_common::access::denials::Denial;
use coterie_common::base::clock::wall;
use coterie_common::net::limiter::{Limit, host_of};
use coterie_common::net::{ConnectionEvent, Failure, Stream, Violation};
use coterie_common::wire::message::{CloseReason, MeshMessage, OperatorMessage, SessionMessage};
use coterie_common::{Message, VersionRange, Wire};

use super::Node;
use super::access::{Access, Verdict};
use super::connections::ConnectionKind;
use super::data_directory::{
    check_own_directory, check_supported, copied_directory_failure, diverged_directory_failure, log_stopped,
};
use super::events::TaskEvent;
use super::shutdown::Reason;
use crate::core::Counter;
use crate::core::{Input, SessionId};
use crate::raft::{Divergence, Notice, StateRequest};
use crate::tokio_shell::metrics::all_metrics;

impl Node {
    pub(super) fn handle_state_request(&mut self, request: StateRequest) -> Result<(), Failure> {
        let version_before = self.core.registry().version();
        match request {
            StateRequest::Apply(commits, done) => {
                commits.iter().try_for_each(|commit| check_supported(commit.version(), &self.options))?;
                self.step(Input::Committed(commits));
                let _ = done.send(());
            }
            StateRequest::Copy(reply) => {
                let _ = reply.send(self.core.registry().clone());
            }
            StateRequest::Replace(registry, done) => {
                check_supported(registry.version(), &self.options)?;
                self.step(Input::Restored(registry));
                let _ = done.send(());
            }
        }
        if self.core.registry().version() != version_before {
            self.close_outdated_seeds();
        }
        self.send_history_if_changed();
        self.release_held_sessions();
        check_own_directory(self.core.registry(), self.identity, &self.options)
    }

    pub(super) fn handle_notice(&mut self, notice: Notice) -> Result<(), Failure> {
        match notice {
            Notice::Leader(leader, term) => self.step(Input::Leader { leader, term }),
            Notice::Failed(entry) => self.step(Input::ProposalFailed(entry)),
            Notice::Lost(entry) => self.step(Input::ProposalLost(entry)),
            Notice::Watchdog(reply) => {
                // The watchdog may have timed out already.
                let _ = reply.send(self.core.reaches_quorum());
            }
            Notice::Diverged(Divergence { leader, term, committed }) => {
                let leader =
                    self.handshakes.entry(leader).map_or_else(|| leader.to_string(), ToString::to_string);
                let report = format!(
                    "it has committed {committed}, which seed {leader} lacks as the leader of term {term}"
                );
                // The seed exits even if it cannot write the mark.
                let _ = self.log.store.mark_as_diverged(&report);
                return Err(diverged_directory_failure(&self.options, &self.log.store, &report));
            }
            Notice::Fatal(_) if self.shutdown.has_begun() => {}
            Notice::Fatal(error) => return Err(log_stopped(&self.options.data, &error)),
        }
        Ok(())
    }

    pub(super) fn handle_task_event(&mut self, task_event: TaskEvent) -> Result<(), Failure> {
        match task_event {
            TaskEvent::Accepted(stream) => self.handle_accepted(stream),
            // Two dials overlapped, for example because this seed adopted another ID meanwhile.
            TaskEvent::Dialled(seed, _) if self.connections.has_kind(ConnectionKind::MeshOut(seed)) => {}
            TaskEvent::Dialled(seed, Ok(stream)) => {
                let id = self.connections.add_dialled(stream, seed);
                self.send_hello(id);
            }
            TaskEvent::Dialled(seed, Err(cause)) => {
                self.set_connection_warning(seed, Some(cause));
                self.redial(seed);
                self.poll_raft_start()?;
            }
            TaskEvent::PortRefused(seed) => {
                if !self.connections.has_any(seed) {
                    self.step(Input::SeedRefuses { seed, last: self.directories.own().last });
                }
            }
            TaskEvent::Probed(order, finding, host, connect_time) => {
                self.step(Input::Probed { target: order.target(), finding, host, connect_time });
            }
            TaskEvent::VotersUnchanged(problem) => {
                self.warnings.warn(
                    self.clock.now(),
                    "voters",
                    &format!("cannot change the voters yet: {problem}"),
                );
                self.step(Input::VotersUnchanged);
            }
            TaskEvent::ReadReady(read, index) => self.step(Input::ReadReady { read, index }),
            TaskEvent::RaftStarted(started) => {
                self.log.handle_started(started.map_err(Failure::running)?);
            }
            TaskEvent::Register(joiner, reply) => {
                let request = self.callers.add(reply);
                self.step(Input::Register { request, joiner });
            }
            TaskEvent::Inspect(reply) => {
                let _ = reply.send((
                    self.core.registry().clone(),
                    self.core.leader(),
                    self.core.counters().clone(),
                ));
            }
            TaskEvent::Metrics(reply) => {
                let _ = reply.send(all_metrics(&mut self.core, self.options.max_version));
            }
            TaskEvent::Problems(reply) => drop(reply.send(self.core.problems())),
            TaskEvent::Holders(reply) => drop(reply.send(self.core.registry().holders().len())),
            TaskEvent::TakeSnapshot => {
                if let Some(consensus) = self.log.consensus() {
                    tokio::spawn(async move { consensus.snapshot().await });
                }
            }
            // Fail now. Raft would notice only at its next write, which may be much later.
            TaskEvent::WriteFailed(error) => return Err(log_stopped(&self.options.data, &error)),
            TaskEvent::Warning(warning, detail) => self.core.set_warning(warning, detail),
            TaskEvent::Denied(denial) => self.record_denial(denial),
            TaskEvent::Log(line) => self.event_log.log(&line),
            TaskEvent::CheckToken(token, reply) => {
                let _ = reply.send(self.admit_http_reader(&token));
            }
            TaskEvent::SeedKeys(reply) => {
                let _ = reply.send(self.core.registry().seed_keys());
            }
            TaskEvent::Stop => self.stop(Reason::Requested),
            TaskEvent::Stopped => self.shutdown.complete(),
        }
        Ok(())
    }

    /// Admits an inbound connection within the connection limits.
    fn handle_accepted(&mut self, stream: Stream) {
        // A connection without a remote address has already closed.
        let Some(host) = host_of(&stream) else { return };
        let admission = self.connections.admit(stream, host);
        match admission.exceeded {
            None => {}
            Some(Limit::PerHost) => self.core.count(Counter::ConnectionsWithAHostOverLimit),
            Some(Limit::Total) => self.core.count(Counter::ConnectionsOverLimit),
        }
        if let Some(evicted) = admission.evict {
            self.close_with_reason(evicted, CloseReason::Full);
        }
    }

    pub(super) fn handle_connection_event(&mut self, id: u64, event: ConnectionEvent) -> Result<(), Failure> {
        match event {
            ConnectionEvent::Message { wire, message } => self.handle_message(id, wire, message),
            ConnectionEvent::Progress(progress) => {
                self.step(Input::SessionProgress(SessionId(id), progress));
                Ok(())
            }
            ConnectionEvent::Drained => {
                self.step(Input::SessionDrained(SessionId(id)));
                Ok(())
            }
            ConnectionEvent::Ended(error) => {
                let has_error = error.is_some();
                if let Some(error) = error {
                    self.core.count(Counter::ConnectionsBrokenOff);
                    let remote = self.connections.get(id).map(|connection| connection.outbox.remote());
                    let remote = remote.unwrap_or_default();
                    self.warnings.connections.report(self.clock.now(), &remote, &error);
                    if error == Violation::WrongKey {
                        self.record_denial(Denial::of_connection(remote, error.to_string()));
                    }
                    if let Some(ConnectionKind::MeshOut(seed)) = self.connections.get(id).map(|c| c.kind) {
                        self.set_connection_warning(seed, Some(error.to_string()));
                    }
                } else if let Some(connection) = self.connections.get(id)
                    && let ConnectionKind::MeshOut(seed) = connection.kind
                    && !connection.has_close_reason
                    && self.connections.process_at(id).is_none()
                {
                    let cause = "accepted the connection and closed it without an answer";
                    self.set_connection_warning(seed, Some(cause.to_owned()));
                }
                if let Some(connection) = self.connections.remove(id) {
                    match connection.kind {
                        ConnectionKind::Session(_) if !has_error && !connection.outbox.has_timed_out() => {
                            self.step(Input::SessionHungUp(SessionId(id)));
                        }
                        kind => self.handle_closed(id, kind),
                    }
                }
                Ok(())
            }
        }
    }

    fn handle_message(&mut self, id: u64, wire: Wire, message: Message) -> Result<(), Failure> {
        let Some(kind) = self.connections.get(id).map(|c| c.kind) else { return Ok(()) };
        match (kind, message) {
            // The next message shows whether the other end is a seed or a client.
            (ConnectionKind::New | ConnectionKind::MeshOut(_), Message::Versions(build)) => {
                if let Some(connection) = self.connections.get_mut(id) {
                    connection.build.get_or_insert(build);
                }
                Ok(())
            }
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
                if let Some(connection) = self.connections.get_mut(id) {
                    connection.has_close_reason = true;
                }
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
                if let Some(process) = self.connections.process_at(id) {
                    self.directories.handle_pong(self.clock.now(), process);
                }
                Ok(())
            }
            (ConnectionKind::MeshIn(_), _) | (ConnectionKind::MeshOut(_), _) => Ok(()),
            (ConnectionKind::New | ConnectionKind::Session(_), message) if !self.shutdown.has_begun() => {
                self.handle_session_message(id, wire, message);
                Ok(())
            }
            (ConnectionKind::New | ConnectionKind::Session(_), _) => Ok(()),
        }
    }

    /// Passes a session's message to the core if the access rules allow it.
    pub(super) fn handle_session_message(&mut self, id: u64, wire: Wire, message: Message) {
        self.connections.set_kind(id, ConnectionKind::Session(wire));
        if let Some(connection) = self.connections.get(id) {
            // A withdrawal must not wait until a joiner's whole view is written.
            connection.outbox.yield_between_fragments();
        }
        if let Some(connection) = self.connections.get_mut(id)
            && let Some(build) = connection.build.take()
        {
            let own = VersionRange::up_to(self.options.max_version);
            connection.accepts_compression = wire == Wire::Native && own.negotiate(build.versions).is_ok();
            self.step(Input::Session { session: SessionId(id), wire, message: Message::Versions(build) });
        }
        let Some(message) = self.unless_held(id, wire, message) else { return };
        let Some(connection) = self.connections.get_mut(id) else { return };
        let access = Access { options: &self.options, registry: self.core.registry() };
        if let Some((rejection, reason)) = access.change_rejection(connection, &message) {
            self.record_denied_message(id, &message, &reason);
            return self.send(id, &Message::Session(rejection));
        }
        let was_reader = connection.reader_token.is_some();
        let verdict = access.authorize_read(connection, &message);
        // `poll_tokens` records the later reads of the connection.
        let is_presented = matches!(message, Message::Session(SessionMessage::Authorize(_)));
        let token = if is_presented {
            access.named_token(connection)
        } else {
            connection.token_used_for_reads().filter(|_| !was_reader)
        };
        if let Some(token) = token {
            self.core.note_token_read(token, wall());
        }
        match verdict {
            Verdict::Allow => {
                if let Some(actor) = self.log_if_privileged(id, &message).map(Box::new) {
                    self.step(Input::Operator { session: SessionId(id), wire, actor });
                }
                self.step(Input::Session { session: SessionId(id), wire, message });
            }
            Verdict::Hold(incarnation) => self.hold_session(id, incarnation, wire, message),
            Verdict::Discard => {}
            Verdict::Deny(rejection) => self.record_denied_message(id, &message, rejection.message()),
            Verdict::RejectBroadcast(reason) => {
                self.record_denied_message(id, &message, &reason);
                self.send(id, &Message::Session(SessionMessage::BroadcastResult(Err(reason))));
            }
            Verdict::RejectPermit(rejection) => {
                self.record_denied_message(id, &message, rejection.message());
                self.send(
                    id,
                    &Message::Session(SessionMessage::Operator(OperatorMessage::Permit(Err(rejection)))),
                );
            }
            Verdict::CloseUntilRejoin(reason) => self.close_with_reason(id, CloseReason::Rejected(reason)),
            Verdict::Close(reason) => {
                self.record_denied_message(id, &message, &reason);
                self.close_with_reason(id, CloseReason::Rejected(reason));
            }
        }
    }

    /// Closes the connections whose member or token has been revoked since they were authorised.
    pub(super) fn close_revoked_connections(&mut self) {
        for id in self.connections.authorized_ids() {
            let access = Access { options: &self.options, registry: self.core.registry() };
            if let Some(connection) = self.connections.get(id)
                && let Err(rejection) = access.check_credentials(connection)
            {
                self.end_access(id, &rejection);
            }
        }
    }

    /// Answers a ping from another seed.
    fn handle_ping(&mut self, id: u64, nonce: u64) {
        let address = self.options.address;
        let ready = self.core.is_ready();
        self.send(id, &Message::Pong { nonce, address, run_id: None, incarnation: None, ready });
    }

    /// Notifies the core that a connection has closed, and redials if it was an outbound mesh connection.
    pub(super) fn handle_closed(&mut self, id: u64, kind: ConnectionKind) {
        match kind {
            ConnectionKind::New => {}
            ConnectionKind::Session(_) => self.step(Input::SessionClosed(SessionId(id))),
            ConnectionKind::MeshIn(seed) => {
                if !self.connections.has_kind(kind) {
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
}
