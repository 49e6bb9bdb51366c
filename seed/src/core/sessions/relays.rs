//! Passes observers' broadcasts to peers, and answers each observer when a peer has its message.
//!
//! | The peer | The observer gets |
//! |---|---|
//! | accepts, or is too old to answer | `BroadcastResult(Ok)` |
//! | refuses, and so does every other peer | `BroadcastResult(Err)` |
//! | does not answer in time, or loses its session | a `Close` with the reason |
//!
//! Clients try another seed after `BroadcastResult(Err)`, so that answer must prove that no peer has the message. They
//! do not retry after a `Close`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::limits::{RELAY_BYTES_MAX, RELAY_TIME_MAX, RELAYS_MAX};
use coterie_common::wire::message::{CloseReason, Relay, SessionMessage};
use coterie_common::{Address, Instant, Wire};

use super::Sessions;
use super::silence::silence_max;
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::registry::Registry;

/// The silence after a request from which other peers are preferred. It exceeds a round trip between continents.
const ANSWER_OVERDUE_AFTER: Duration = Duration::from_millis(500);

/// The broadcasts that wait for a peer's answer.
#[derive(Clone, Debug, Default)]
pub(super) struct Relays {
    /// The requests by number. Invariant: at most `RELAYS_MAX`, with at most `RELAY_BYTES_MAX` of content.
    pending: BTreeMap<u64, Pending>,
    last_number: u64,
    /// The session ID at which the search for the next peer starts.
    next_session: u64,
}

/// An observer's request.
#[derive(Clone, Debug)]
struct Broadcast {
    observer: SessionId,
    content: Bytes,
    via: String,
    deadline: Instant,
    refused_by: BTreeSet<SessionId>,
}

/// A request, and the peer that must answer it.
#[derive(Clone, Debug)]
struct Pending {
    broadcast: Broadcast,
    session: SessionId,
    peer: Address,
}

impl Relays {
    fn bytes(&self) -> usize {
        self.pending.values().map(|pending| pending.broadcast.content.len()).sum()
    }

    pub(super) fn verify(&self) {
        let (count, bytes) = (self.pending.len(), self.bytes());
        assert!(count <= RELAYS_MAX && bytes <= RELAY_BYTES_MAX, "{count} broadcasts of {bytes} bytes wait");
    }
}

impl Sessions {
    /// Passes an observer's message to a peer. Returns false, without answering the observer, if there is no peer.
    #[must_use]
    pub(crate) fn relay(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        observer: SessionId,
        content: Bytes,
        via: String,
    ) -> bool {
        if self.relays.pending.len() >= RELAYS_MAX || self.relays.bytes() + content.len() > RELAY_BYTES_MAX {
            let reason = "too many messages wait for a peer's acknowledgement; retry later".to_owned();
            self.send(cx, observer, SessionMessage::BroadcastResult(Err(reason)));
            return true;
        }
        let deadline = cx.now + RELAY_TIME_MAX;
        self.pass_to_peer(
            cx,
            registry,
            Broadcast { observer, content, via, deadline, refused_by: BTreeSet::new() },
        )
    }

    /// Sends `broadcast` to a peer that has not refused it, and returns whether there is one.
    fn pass_to_peer(&mut self, cx: &mut Context, registry: &Registry, broadcast: Broadcast) -> bool {
        let Some((session, peer)) = self.choose_peer(cx, registry, &broadcast.refused_by) else {
            return false;
        };
        self.relays.next_session = session.0.wrapping_add(1);
        let (content, via) = (broadcast.content.clone(), broadcast.via.clone());
        self.relays.last_number += 1;
        let number = self.relays.last_number;
        self.relays.pending.insert(number, Pending { broadcast, session, peer });
        self.session(session).relayed_at.get_or_insert(cx.now);
        self.send(cx, session, SessionMessage::Relay(Relay::Request { number, content, via }));
        true
    }

    /// Chooses a native peer. Responsive peers come first. Equal peers take turns.
    fn choose_peer(
        &self,
        cx: &Context,
        registry: &Registry,
        excluded: &BTreeSet<SessionId>,
    ) -> Option<(SessionId, Address)> {
        let from = SessionId(self.relays.next_session);
        let silence = silence_max(cx);
        let peers = self.all.range(from..).chain(self.all.range(..from)).filter_map(|(id, session)| {
            let member = registry.member(session.member?)?;
            let is_unresponsive = session.is_quiet(cx.now, silence)
                || session.relayed_at.is_some_and(|at| cx.now.since(at) >= ANSWER_OVERDUE_AFTER);
            (session.wire == Wire::Native && !excluded.contains(id))
                .then_some((is_unresponsive, (*id, member.id.address)))
        });
        // The first peer is usually responsive, which saves a scan of all sessions.
        peers
            .clone()
            .find(|(is_unresponsive, _)| !is_unresponsive)
            .or_else(|| peers.clone().next())
            .map(|(_, peer)| peer)
    }

    /// Handles a peer's answer. Ignores a late one, and one from a session that did not get the request.
    pub(crate) fn handle_relay_answer(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        from: SessionId,
        number: u64,
        is_accepted: bool,
    ) {
        let Pending { mut broadcast, peer, .. } = match self.relays.pending.entry(number) {
            Entry::Occupied(entry) if entry.get().session == from => entry.remove(),
            Entry::Occupied(_) | Entry::Vacant(_) => return,
        };
        let observer = broadcast.observer;
        if !self.contains(observer) {
            return;
        }
        if is_accepted {
            return self.send(cx, observer, SessionMessage::BroadcastResult(Ok(peer)));
        }
        broadcast.refused_by.insert(from);
        if !self.pass_to_peer(cx, registry, broadcast) {
            let reason =
                "no peer that is connected to this seed accepted the message; retry later".to_owned();
            self.send(cx, observer, SessionMessage::BroadcastResult(Err(reason)));
        }
    }

    /// Ends the requests that have timed out or whose peer has lost its session.
    pub(crate) fn poll_relays(&mut self, cx: &mut Context) {
        for (number, pending) in std::mem::take(&mut self.relays.pending) {
            if cx.now < pending.broadcast.deadline && self.contains(pending.session) {
                self.relays.pending.insert(number, pending);
                continue;
            }
            cx.count(Counter::BroadcastsUnacknowledged);
            if self.contains(pending.broadcast.observer) {
                let reason = format!(
                    "peer {} did not acknowledge the message; it may still be broadcast, so a retry may deliver it twice",
                    pending.peer
                );
                self.close(cx, pending.broadcast.observer, CloseReason::Rejected(reason));
            }
        }
    }
}
