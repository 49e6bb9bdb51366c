//! The exchange of [`SyncMessage`]s with the native neighbours.

use std::collections::BTreeMap;

use coterie_common::base::limits::MEMBERS_MAX;
use coterie_common::wire::message::{LinkMessage, OriginSummary, Span, SyncMessage};
use coterie_common::{Address, Epoch, MemberId, Message, Wire};

use super::fetch::{Request, SPANS_MAX};
use super::origin::Origin;
use super::{Gossip, RumorSource, report_missed};
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect, MissCause, Missed};
use crate::core::membership::Membership;
use crate::core::overlay::{Link, LinkNumber, Overlay};

/// The number of origins in one summary. It bounds the signatures that one frame makes the receiver verify.
const SUMMARY_ORIGINS_MAX: usize = 64;

/// An answer to a request ends at this many rumors or bytes. Both are well below the backlog at which a link drops gossip.
const ANSWER_RUMORS_MAX: usize = 1_024;
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// The state of the exchange with one neighbour.
#[derive(Clone, Debug)]
pub(super) struct SyncedLink {
    /// The link's number when it last got the whole summary. The number changes whenever frames may have been lost.
    number: Option<LinkNumber>,
    connection: ConnectionId,
    /// In a secure cluster, the entries whose origins are newer than the view, by the epoch of their join.
    early: BTreeMap<(Epoch, Address), OriginSummary>,
    /// The neighbour's own broadcasts that it wants confirmed.
    to_confirm: Option<Span>,
}

impl Gossip {
    /// Handles a message from a neighbour.
    pub(crate) fn handle_sync(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        link: &Link,
        message: SyncMessage,
    ) {
        let Some(synced) = self.synced.get_mut(&link.id) else { return cx.count(Counter::FramesOutOfPlace) };
        match message {
            SyncMessage::Begin => cx.count(Counter::FramesOutOfPlace),
            SyncMessage::Rumor { rumor, age_ms } => {
                let source = RumorSource::new(link, cx.now, age_ms);
                self.handle_rumor(cx, members, overlay, rumor, source);
            }
            SyncMessage::Summary(entries) => {
                for entry in entries.into_iter().take(SUMMARY_ORIGINS_MAX) {
                    self.handle_entry(cx, members, link.id, entry);
                }
            }
            SyncMessage::Request { origin, spans } => {
                self.serve(cx, link, origin, &spans[..spans.len().min(SPANS_MAX)]);
            }
            SyncMessage::Served { origin, span } => {
                self.fetcher.handle_served(cx.now, &self.rumors.origins, link.id, origin, span);
            }
            SyncMessage::Confirm(span) => synced.to_confirm = Some(span),
            SyncMessage::Confirmed(number) => {
                self.own.iter_mut().for_each(|own| own.handle_confirmed(number));
            }
        }
    }

    /// Handles one entry of a neighbour's summary.
    fn handle_entry(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        neighbour: MemberId,
        entry: OriginSummary,
    ) {
        let run_id = cx.config.signs.then(|| members.run_id_of(entry.origin)).flatten();
        if cx.config.signs && run_id.is_none() {
            return self.handle_unknown_origin(cx, members, neighbour, entry);
        }
        let OriginSummary { origin, head, held, expired } = entry;
        let origins = &mut self.rumors.origins;
        if let Some(head) = head.filter(|head| head.sent.high > origins.get(origin).map_or(0, Origin::stated))
        {
            if cx.config.signs && head.signer(origin) != run_id {
                return cx.count(Counter::GossipForged);
            }
            origins.set_head(cx.now, origin, head);
        }
        if let Some(expired) = expired {
            origins.record_expired(cx.now, origin, expired);
        }
        self.fetcher.handle_offer(cx.now, neighbour, origin, held);
    }

    /// Handles an entry that cannot be verified. It is ignored if the origin departed before this peer joined.
    fn handle_unknown_origin(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        neighbour: MemberId,
        entry: OriginSummary,
    ) {
        let joined = Epoch(entry.origin.incarnation.0);
        if joined > members.view().epoch {
            if let Some(link) = self.synced.get_mut(&neighbour).filter(|link| link.early.len() < MEMBERS_MAX)
            {
                link.early.insert((joined, entry.origin.address), entry);
            }
        } else if joined > self.covered && self.rumors.origins.get(entry.origin).is_none() {
            // One notice covers all unknown origins up to the view's epoch, because they have all departed.
            self.covered = members.view().epoch;
            report_missed(cx, Missed { origin: None, count: 1, cause: MissCause::Unverifiable });
        }
    }

    /// Sends the requested rumors. Each is served once per link, so repeated requests cause no repeated work.
    fn serve(&mut self, cx: &mut Context, link: &Link, origin: MemberId, spans: &[Span]) {
        let (Some(first), Some(last)) = (spans.first(), spans.last()) else { return };
        let mut served = Span { low: first.low, high: last.high };
        self.rumors.origins.handle_request(cx.now, origin);
        let held = self.rumors.origins.get(origin).into_iter();
        let held = held.flat_map(|origin| spans.iter().flat_map(move |span| origin.held_within(*span)));
        let held: Vec<_> = held.take(ANSWER_RUMORS_MAX).collect();
        let mut bytes = 0;
        for (count, (number, id)) in (1..).zip(held) {
            if let Some((rumor, age_ms)) = self.rumors.serve(cx.now, id, link.number) {
                bytes += rumor.bytes();
                cx.count(Counter::GossipRepaired);
                send(cx, link.connection, SyncMessage::Rumor { rumor, age_ms });
            }
            if bytes >= ANSWER_BYTES_MAX || count == ANSWER_RUMORS_MAX {
                served.high = number;
                break;
            }
        }
        send(cx, link.connection, SyncMessage::Served { origin, span: served });
    }

    /// Sends the summaries, requests and confirmations that are due.
    pub(super) fn poll_sync(&mut self, cx: &mut Context, members: &Membership, overlay: &Overlay) {
        self.follow_links(cx, members, overlay);
        while let Some((neighbour, entry)) = self.take_early_entry(members.view().epoch) {
            self.handle_entry(cx, members, neighbour, entry);
        }
        let all = |gossip: &Self| gossip.synced.values().map(|link| link.connection).collect::<Vec<_>>();
        if let Some(entry) =
            self.poll_own_head(cx.now).and_then(|id| self.rumors.origins.summary_of(cx.now, id))
        {
            send_summary(cx, &all(self), &[entry]);
            self.request_confirmation(cx, &all(self));
        }
        let changed = self.rumors.origins.poll_summary(cx.now);
        if !changed.is_empty() {
            send_summary(cx, &all(self), &changed);
        }
        for Request { neighbour, origin, spans } in self.fetcher.poll(cx.now, &self.rumors.origins) {
            send(cx, self.synced[&neighbour].connection, SyncMessage::Request { origin, spans });
        }
        // A leaving peer confirms nothing, because it will not supply the others.
        for (id, link) in self.synced.iter_mut().filter(|_| members.is_member()) {
            if let Some(span) =
                link.to_confirm.take_if(|span| self.rumors.origins.first_unseen(*id, span.low) > span.high)
            {
                send(cx, link.connection, SyncMessage::Confirmed(span.high));
            }
        }
    }

    /// Removes an entry whose origin has joined by `epoch`, and returns it with the neighbour that sent it.
    fn take_early_entry(&mut self, epoch: Epoch) -> Option<(MemberId, OriginSummary)> {
        self.synced.iter_mut().find_map(|(id, link)| {
            Some((*id, link.early.first_entry().filter(|entry| entry.key().0 <= epoch)?.remove()))
        })
    }

    /// Forgets the links that have ended, and sends the whole summary on those that are new or may have lost frames.
    fn follow_links(&mut self, cx: &mut Context, members: &Membership, overlay: &Overlay) {
        let links = || overlay.links().filter(|link| link.wire == Wire::Native);
        if links().map(|link| Some(link.number)).eq(self.synced.values().map(|link| link.number)) {
            return;
        }
        let mut before = std::mem::take(&mut self.synced);
        for &Link { id, number, connection, .. } in links() {
            let new = SyncedLink { number: None, connection, early: BTreeMap::new(), to_confirm: None };
            let mut link = SyncedLink { connection, ..before.remove(&id).unwrap_or(new) };
            if link.number.replace(number) != Some(number) {
                let summary = self.rumors.origins.whole_summary(cx.now, members);
                send_summary(cx, &[connection], &summary);
                self.request_confirmation(cx, &[connection]);
                self.fetcher.restart(cx.now, id);
            }
            self.synced.insert(id, link);
        }
        before.into_keys().for_each(|id| self.fetcher.remove(cx.now, id));
    }

    /// Asks neighbours to confirm this peer's broadcasts. It omits the evicted ones, which the neighbours report as missed.
    fn request_confirmation(&mut self, cx: &mut Context, to: &[ConnectionId]) {
        let Some((id, unconfirmed)) = self.own.as_ref().and_then(|own| Some((own.id, own.unconfirmed()?)))
        else {
            return;
        };
        let Some(OriginSummary { head: Some(head), held, .. }) = self.rumors.origins.summary_of(cx.now, id)
        else {
            return;
        };
        // A confirmation also shows that the neighbour has the statement of these numbers.
        let high = head.sent.high.min(unconfirmed.high);
        let low = held.map_or(high.saturating_add(1), |held| held.low.max(unconfirmed.low));
        to.iter().for_each(|to| send(cx, *to, SyncMessage::Confirm(Span { low, high })));
    }
}

fn send(cx: &mut Context, to: ConnectionId, message: SyncMessage) {
    cx.send(to, Message::Link(LinkMessage::Sync(message)));
}

pub(super) fn send_summary(cx: &mut Context, to: &[ConnectionId], entries: &[OriginSummary]) {
    for part in entries.chunks(SUMMARY_ORIGINS_MAX).filter(|_| !to.is_empty()) {
        let message = Message::Link(LinkMessage::Sync(SyncMessage::Summary(part.to_vec())));
        cx.emit(Effect::SendMany { to: to.to_vec(), message });
    }
}
