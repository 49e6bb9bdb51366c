//! Performs the core's effects. Slow work starts in other tasks, so nothing here blocks.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::limits::{BROADCAST_BACKLOG_MAX, GOSSIP_BACKLOG_MAX};
use coterie_common::net::resolve::prefetch_seeds;
use coterie_common::net::task::report;
use coterie_common::net::token_file::read_token_again;
use coterie_common::net::{Identity, diagnostics, probe};
use coterie_common::wire::message::LinkMessage;
use coterie_common::{
    Address, EventLine, Finding, HostEvidence, MemberId, Message, ProbeOrder, Wire, wire::codec,
};
use tokio::time::timeout;

use super::leave_gate::DRAINED_LEADER_TIME_MAX;
use super::{CongestedLink, DIAL_TIME_MAX, Node, NodeEvent, PeerEvent, SeedConnection};
use crate::core::{CampaignState, ConnectionId, Counter, Effect, Input, SeedSlot};

/// The `tracing` target of a peer's events, at the level `TRACE`. The field `event` has the name of the event.
pub const EVENT_TARGET: &str = "coterie::event";

impl Node {
    pub(super) fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Log(line) => self.log(&line),
            Effect::Send { to, message } => self.send(&[to], &message),
            Effect::SendMany { to, message } => self.send(&to, &message),
            Effect::Close(connection) => {
                if let Some(connection) = self.remove_connection(connection) {
                    connection.outbox.close();
                }
            }
            Effect::Dial { address, wire } => self.dial(address, wire),
            Effect::OpenSession { seed, address, repeat_after } => {
                self.open_session(seed, &address, repeat_after);
            }
            Effect::SendToSeed { seed, message } => self.send_to_seed(seed, &message),
            Effect::CloseSession(seed) => {
                if let Some(outbox) = self.sessions.remove(&seed).and_then(|session| session.outbox) {
                    outbox.close();
                }
            }
            Effect::Probe { target, order } => self.probe(target, order),
            Effect::CancelProbe(target) => {
                if let Some(probe) = self.probing.running.remove(&target) {
                    probe.abort();
                }
            }
            Effect::RequestVote { juror, wire, message, timeout: time_limit } => {
                self.request_vote(juror, wire, message, time_limit);
            }
            Effect::Print(text) => diagnostics::print_line(&text),
            Effect::Warn(text) => tracing::warn!("{text}"),
            Effect::Deliver(rumor) => {
                let _ = self.app.events.send(PeerEvent::Message(rumor));
            }
            Effect::Sent(rumor) => {
                let _ = self.app.events.send(PeerEvent::Sent(rumor));
            }
            Effect::Missed(missed) => {
                let _ = self.app.events.send(PeerEvent::Missed(missed));
            }
            Effect::Changed { epoch, changes } => {
                let members = self.core.view().len();
                let history = (self.core.cluster(), self.app.epoch_resets);
                if self.app.history.replace(history).is_some_and(|previous| previous != history) {
                    let _ = self.app.events.send(PeerEvent::Reset);
                }
                let (changes, catalog) = (changes.into(), self.core.complete_catalog().cloned());
                let _ = self.app.events.send(PeerEvent::Changed { epoch, members, changes, catalog });
            }
            Effect::ChangesSkipped => {
                let _ = self.app.events.send(PeerEvent::Skipped);
            }
            Effect::Campaign(id, state) => {
                let leads = matches!(state, CampaignState::Leading { .. });
                self.campaigns.set_state(id, state);
                // A program can reclaim its leadership at a peer that is already drained.
                if leads && self.core.has_paused_campaigns() {
                    self.campaigns.drain_leaders(DRAINED_LEADER_TIME_MAX);
                }
            }
            Effect::Candidacy(id, event) => self.candidacies.publish(id, event),
            // `step` publishes the leaders, because a lapsed lease changes what is known of them too.
            Effect::Leaders(_) => {}
            Effect::ReadToken => self.read_token(),
            Effect::EpochsReset => self.app.epoch_resets += 1,
            Effect::Active(activity) => self.app.activity.set(&self.clock, activity),
            Effect::TagsRejected { tags, reason } => {
                tracing::warn!("tag update rejected: {reason}");
                let _ = self.app.events.send(PeerEvent::TagsRejected { tags, reason });
            }
            Effect::Exit(result) => {
                self.app.activity.set(&self.clock, None);
                self.exit_result = Some(result);
            }
        }
    }

    /// Writes `line` to the event log, and to `tracing` unless it has the text of a broadcast.
    fn log(&self, line: &EventLine) {
        self.event_log.log(line);
        if !matches!(line.event(), "GOSSIP" | "GOSSIP_SENT") {
            tracing::trace!(target: EVENT_TARGET, event = line.event(), "{}: {}", self.options.address, line.body());
        }
    }

    /// Sends a message on each connection, encoding it once per wire format. A link whose queue is full gets no gossip,
    /// and catches up once the queue drains.
    pub(super) fn send(&mut self, to: &[ConnectionId], message: &Message) {
        let mut encoded: BTreeMap<Wire, Bytes> = BTreeMap::new();
        let mut cut_off = Vec::new();
        let is_gossip = message.rumor().is_some();
        for id in to {
            let Some(connection) = self.connections.get(id) else { continue };
            if is_gossip && connection.outbox.has_backlog(GOSSIP_BACKLOG_MAX) {
                self.core.count(Counter::GossipLeftOut);
                self.mark_congested(*id).dropped_gossip = true;
                continue;
            }
            let wire = connection.wire;
            let me = self.options.address;
            let frames = encoded.entry(wire).or_insert_with(|| codec::encode(message, wire, me)).clone();
            if connection.outbox.send(frames, message.is_urgent()).is_err() {
                cut_off.push(*id);
            } else if connection.outbox.has_backlog(BROADCAST_BACKLOG_MAX) {
                self.mark_congested(*id);
            }
        }
        for id in cut_off {
            // Disconnect a neighbour that does not read, instead of waiting for it.
            if let Some(connection) = self.remove_connection(id) {
                connection.outbox.abort();
            }
            self.step(Input::SendQueueOverflowed { connection: id });
        }
    }

    /// Marks a connection as congested, and requests an event when its queue drains.
    fn mark_congested(&mut self, id: ConnectionId) -> &mut CongestedLink {
        self.app.congested.entry(id).or_insert_with(|| {
            let since = self.clock.now();
            if let Some(connection) = self.connections.get(&id) {
                connection.outbox.mark();
            }
            CongestedLink { since, dropped_gossip: false }
        })
    }

    pub(super) fn send_to_seed(&mut self, seed: SeedSlot, message: &Message) {
        let Some(outbox) = self.sessions.get(&seed).and_then(|session| session.outbox.as_ref()) else {
            return;
        };
        if outbox.send_message(message, Wire::Native, self.options.address).is_err() {
            outbox.abort();
            self.sessions.remove(&seed);
            self.step(Input::SessionDown { seed, reason: "stopped reading from the connection".to_owned() });
        }
    }

    // ---- background tasks ----

    fn read_token(&self) {
        let file = self.options.core.token_file.clone();
        let work = async move {
            let read = move || file.map_or(Ok(None), |file| read_token_again(&file));
            let result = tokio::task::spawn_blocking(read).await.unwrap_or(Ok(None));
            NodeEvent::TokenRead(result.map(|token| token.map(Box::new)).map_err(|error| error.to_string()))
        };
        report(self.node_events.0.clone(), work, |_| NodeEvent::TokenRead(Ok(None)));
    }

    pub(super) fn dial(&self, address: Address, wire: Wire) {
        let auth = self.options.auth.clone();
        let expected_remote = self.expected_remote(address, wire);
        let work = async move {
            NodeEvent::Dialled(address, wire, auth.dial(address, expected_remote, DIAL_TIME_MAX).await)
        };
        report(self.node_events.0.clone(), work, move |reason| {
            NodeEvent::Dialled(address, wire, Err(io::Error::other(reason)))
        });
    }

    /// Returns the identity that the node at `address` must prove.
    fn expected_remote(&self, address: Address, wire: Wire) -> Identity<'static> {
        let member = self.core.view().at(address);
        member.map_or(Identity::Any(wire), |member| Identity::Member(address, member.life, wire))
    }

    pub(super) fn open_session(&mut self, seed: SeedSlot, address: &str, repeat_after: Option<Duration>) {
        self.last_number += 1;
        let number = self.last_number;
        let node_events = self.node_events.0.clone();
        let address = address.to_owned();
        let auth = self.options.auth.clone();
        self.sessions.insert(seed, SeedConnection { attempt: number, outbox: None });
        prefetch_seeds(self.core.seeds().iter().filter(|other| **other != address));
        let dialled = async move {
            auth.dial_named_repeatedly(&address, Identity::Seed(&address), DIAL_TIME_MAX, repeat_after).await
        };
        let work = async move { NodeEvent::SessionDialled(seed, number, dialled.await) };
        report(node_events, work, move |reason| NodeEvent::SessionDialled(seed, number, Err(reason)));
    }

    pub(super) fn probe(&mut self, target: MemberId, order: ProbeOrder) {
        let prober = self.probing.prober.clone();
        let node_events = self.node_events.0.clone();
        let work = async move {
            let (finding, host, connect_time) = prober.probe(order).await;
            NodeEvent::Probed(target, finding, host, connect_time)
        };
        let on_failure =
            move |_| NodeEvent::Probed(target, Finding::CannotProbe, HostEvidence::Unknown, None);
        self.probing.running.insert(target, report(node_events, work, on_failure));
    }

    pub(super) fn request_vote(
        &self,
        juror: Address,
        wire: Wire,
        message: LinkMessage,
        time_limit: Duration,
    ) {
        let node_events = self.node_events.0.clone();
        let me = self.options.address;
        let auth = self.options.auth.clone();
        let expected_remote = self.expected_remote(juror, wire);
        tokio::spawn(async move {
            let request = async {
                let mut stream = auth.dial(juror, expected_remote, time_limit).await.ok()?;
                stream.send_message(&Message::Link(message), wire, me).await.ok()?;
                let is_answer = |message| match message {
                    Message::Link(
                        answer @ (LinkMessage::SuspectResponse { .. } | LinkMessage::SuspectUndecided { .. }),
                    ) => Some(answer),
                    _ => None,
                };
                probe::read_message(&mut stream, is_answer).await.ok()?
            };
            if let Ok(Some(answer)) = timeout(time_limit, request).await {
                let _ = node_events.send(NodeEvent::JurorAnswered(juror, answer)).await;
            }
        });
    }
}
