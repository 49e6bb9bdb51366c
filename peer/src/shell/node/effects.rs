//! Performs the core's effects. Slow work starts in other tasks, so nothing here blocks.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::limits::{GOSSIP_WAITS_MAX, SPEAKS_BELOW};
use coterie_common::message::LinkMessage;
use coterie_common::net::task::report;
use coterie_common::net::{Whom, diagnostics, probe};
use coterie_common::{Address, Finding, HostEvidence, MemberId, Message, ProbeOrder, Wire, codec};
use tokio::time::timeout;

use super::{Arrival, CrowdedLink, DIAL_TIME_MAX, Node, PeerEvent, SeedConnection};
use crate::core::{ConnectionId, Effect, Input, SeedSlot};

impl Node {
    pub(super) fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Log(line) => self.journal.log(&line),
            Effect::Send { to, message } => self.say(&[to], &message),
            Effect::SendMany { to, message } => self.say(&to, &message),
            Effect::Close(connection) => {
                if let Some(connection) = self.forget(connection) {
                    connection.outbox.close();
                }
            }
            Effect::Dial { address, wire } => self.dial(address, wire),
            Effect::OpenSession { seed, address } => self.open_session(seed, &address),
            Effect::Tell { seed, message } => self.tell(seed, &message),
            Effect::CloseSession(seed) => {
                if let Some(outbox) = self.sessions.remove(&seed).and_then(|session| session.outbox) {
                    outbox.close();
                }
            }
            Effect::Probe { target, order } => self.probe(target, order),
            Effect::CancelProbe(target) => {
                if let Some(probe) = self.probing.under_way.remove(&target) {
                    probe.abort();
                }
            }
            Effect::Ask { juror, wire, message, patience } => self.ask(juror, wire, message, patience),
            Effect::Print(text) => diagnostics::say(&text),
            Effect::Warn(text) => tracing::warn!("{text}"),
            Effect::Deliver(rumor) => {
                let _ = self.speech.happenings.send(PeerEvent::Message(rumor));
            }
            Effect::Changed { epoch, changes } => {
                let members = self.core.view().len();
                let history = (self.core.cluster(), self.speech.epoch_resets);
                if self.speech.history.replace(history).is_some_and(|previous| previous != history) {
                    let _ = self.speech.happenings.send(PeerEvent::Anew);
                }
                let _ = self.speech.happenings.send(PeerEvent::Changed {
                    epoch,
                    members,
                    changes: changes.into(),
                });
            }
            Effect::ChangesSkipped => {
                let _ = self.speech.happenings.send(PeerEvent::Skipped);
            }
            Effect::EpochsReset => self.speech.epoch_resets += 1,
            Effect::Active(activity) => self.speech.activity.set(&self.clock, activity),
            Effect::TagsRefused { tags, why } => {
                tracing::warn!("tag update rejected: {why}");
                let _ = self.speech.happenings.send(PeerEvent::TagsRefused { tags, why });
            }
            Effect::Exit(result) => {
                self.speech.activity.set(&self.clock, None);
                self.ended = Some(result);
            }
        }
    }

    /// Sends a message on each connection, encoding it once per wire format. A link whose queue is full gets no gossip,
    /// and catches up once the queue drains.
    pub(super) fn say(&mut self, to: &[ConnectionId], message: &Message) {
        let mut encoded: BTreeMap<Wire, Bytes> = BTreeMap::new();
        let mut cut_off = Vec::new();
        let is_gossip = matches!(message, Message::Link(LinkMessage::Gossip(_)));
        for id in to {
            let Some(connection) = self.connections.get(id) else { continue };
            if is_gossip && connection.outbox.has_waiting(GOSSIP_WAITS_MAX) {
                self.core.note("gossip_left_out");
                self.is_crowded(*id, true);
                continue;
            }
            let wire = connection.wire;
            let me = self.options.address;
            let frames = encoded.entry(wire).or_insert_with(|| codec::encode(message, wire, me)).clone();
            if connection.outbox.send(frames, message.is_urgent()).is_err() {
                cut_off.push(*id);
            } else if connection.outbox.has_waiting(SPEAKS_BELOW) {
                self.is_crowded(*id, false);
            }
        }
        for id in cut_off {
            // Disconnect a neighbour that does not read, instead of waiting for it.
            if let Some(connection) = self.forget(id) {
                connection.outbox.cut();
            }
            self.step(Input::CutOff { connection: id });
        }
    }

    /// Marks a connection as congested, and requests an event when its queue drains.
    fn is_crowded(&mut self, id: ConnectionId, leaves_out: bool) {
        match self.speech.crowded.entry(id) {
            Entry::Occupied(mut entry) => entry.get_mut().leaves_out |= leaves_out,
            Entry::Vacant(entry) => {
                entry.insert(CrowdedLink { since: self.clock.now(), leaves_out });
                if let Some(connection) = self.connections.get(&id) {
                    connection.outbox.mark();
                }
            }
        }
    }

    pub(super) fn tell(&mut self, seed: SeedSlot, message: &Message) {
        let Some(outbox) = self.sessions.get(&seed).and_then(|session| session.outbox.as_ref()) else {
            return;
        };
        if outbox.say(message, Wire::Native, self.options.address).is_err() {
            outbox.cut();
            self.sessions.remove(&seed);
            self.step(Input::SessionDown { seed, why: "stopped reading from the connection".to_owned() });
        }
    }

    // ---- background tasks ----

    pub(super) fn dial(&self, address: Address, wire: Wire) {
        let arrivals = self.arrivals.0.clone();
        let guard = self.options.guard.clone();
        let whom = self.whom(address, wire);
        let work =
            async move { Arrival::Dialled(address, wire, guard.dial(address, whom, DIAL_TIME_MAX).await) };
        report(arrivals, work, move |why| Arrival::Dialled(address, wire, Err(io::Error::other(why))));
    }

    /// Returns the identity that the node at `address` must prove.
    fn whom(&self, address: Address, wire: Wire) -> Whom<'static> {
        let member = self.core.view().at(address);
        member.map_or(Whom::Anybody(wire), |member| Whom::Life(address, member.life, wire))
    }

    pub(super) fn open_session(&mut self, seed: SeedSlot, address: &str) {
        self.last_number += 1;
        let number = self.last_number;
        let arrivals = self.arrivals.0.clone();
        let address = address.to_owned();
        let guard = self.options.guard.clone();
        self.sessions.insert(seed, SeedConnection { dialling: number, outbox: None });
        let dialled = async move { guard.dial_named(&address, Whom::Seed(&address), DIAL_TIME_MAX).await };
        let work = async move { Arrival::SessionDialled(seed, number, dialled.await) };
        report(arrivals, work, move |why| Arrival::SessionDialled(seed, number, Err(why)));
    }

    pub(super) fn probe(&mut self, target: MemberId, order: ProbeOrder) {
        let prober = self.probing.prober.clone();
        let arrivals = self.arrivals.0.clone();
        let work = async move {
            let (finding, host) = prober.probe(order).await;
            Arrival::Probed(target, finding, host)
        };
        let otherwise = move |_| Arrival::Probed(target, Finding::CannotProbe, HostEvidence::Unknown);
        self.probing.under_way.insert(target, report(arrivals, work, otherwise));
    }

    pub(super) fn ask(&self, juror: Address, wire: Wire, message: LinkMessage, patience: Duration) {
        let arrivals = self.arrivals.0.clone();
        let me = self.options.address;
        let guard = self.options.guard.clone();
        let whom = self.whom(juror, wire);
        tokio::spawn(async move {
            let question = async {
                let mut stream = guard.dial(juror, whom, patience).await.ok()?;
                stream.say(&Message::Link(message), wire, me).await.ok()?;
                let is_answer = |message| match message {
                    Message::Link(
                        answer @ (LinkMessage::SuspectResponse { .. } | LinkMessage::SuspectUndecided { .. }),
                    ) => Some(answer),
                    _ => None,
                };
                probe::read_message(&mut stream, is_answer).await.ok()?
            };
            if let Ok(Some(answer)) = timeout(patience, question).await {
                let _ = arrivals.send(Arrival::Answered(juror, answer)).await;
            }
        });
    }
}
