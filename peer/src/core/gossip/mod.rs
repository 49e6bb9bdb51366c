//! Gossip: sends, receives, forwards and repairs broadcasts.
//!
//! A new rumor floods to every neighbour whose link it has not crossed yet. A large one is only announced, and each peer
//! fetches it once. Neighbours summarize the sequence numbers that they hold of each origin, and request what they lack.
//! That is the anti-entropy of Demers et al., *Epidemic algorithms*, PODC 1987. A gap that stays becomes a notice.
//!
//! The rumors of a JSON member have no numbers. Only a new native link repairs them, from a list of their IDs.
//!
//! This module reads the context, membership and the overlay. It does not depend on failure detection: it forwards on
//! every open link.

mod fetch;
mod origin;
mod origins;
mod own;
mod rumors;
mod sent_at;
mod sequences;
mod sync;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::limits::{
    BROADCAST_FLUSH_TIME_MAX, CONTENT_BYTES_MAX, EARLY_RUMORS_MAX, HELD_BYTES_MAX, HELLO_WAIT_MAX,
    RUMOR_AGE_MAX, VIA_BYTES_MAX,
};
use coterie_common::wire::message::{LinkMessage, Rumor, RumorId, SyncMessage};
use coterie_common::{Epoch, EventLine, Instant, MemberId, Message, RunId, Wire};

use fetch::Fetcher;
use own::{Audience, OwnBroadcasts};
use rumors::{Receipt, Rumors};
use sent_at::SentAt;
use sync::{SyncedLink, send_summary};

use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect, MissCause, Missed};
use crate::core::membership::Membership;
use crate::core::overlay::{Link, LinkNumber, Overlay};

/// The largest content that a relay sends unasked. Above it, the redundant copies cost more than a round trip.
const FLOODED_BYTES_MAX: usize = 64 << 10;

/// The minimum time between two sweeps of expired rumors and origins. Any step can sweep, so it needs no deadline.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The number of departed neighbours whose queued rumors still count: the default of `--max-neighbours`.
const LEFT_LINKS_KEPT: usize = 16;

/// The neighbour and the link from which a rumor arrived, and the rumor's send time according to that neighbour.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RumorSource {
    neighbour: MemberId,
    link: LinkNumber,
    sent_at: SentAt,
}

impl RumorSource {
    pub(crate) fn new(link: &Link, now: Instant, age_ms: u64) -> Self {
        RumorSource { neighbour: link.id, link: link.number, sent_at: SentAt::new(now, age_ms) }
    }
}

/// The rumors that this peer has seen, and the sequence numbers of its own.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gossip {
    /// Survives a rejoin, so that no rumor is delivered twice.
    rumors: Rumors,
    own: Option<OwnBroadcasts>,
    /// The number below each incarnation's first. 0 until the epochs are reset. On the wire, 0 means unnumbered.
    sequence_base: u64,
    /// Rumors whose origin is newer than the view, each with its arrival time and source.
    early: VecDeque<(Instant, Rumor, RumorSource)>,
    /// The native neighbours. Invariant: `fetcher` has the same ones.
    synced: BTreeMap<MemberId, SyncedLink>,
    fetcher: Fetcher,
    /// The links of the last neighbours that left. The leave may have overtaken their queued rumors.
    left: VecDeque<Link>,
    /// The epoch up to which an unverifiable origin needs no notice, because the admission or a notice covers it.
    covered: Epoch,
    /// The epoch of the last view that had this member.
    member_epoch: Epoch,
    /// Whether this process has been admitted before, to any cluster.
    was_member: bool,
    /// Whether this process has broadcast in the current history.
    has_sent: bool,
    /// Whether it has discarded its own broadcasts since its last admission, alone or with their history.
    has_discarded_own: bool,
    /// Until when a leave waits for a confirmation.
    flush_until: Option<Instant>,
    swept_at: Option<Instant>,
}

impl Gossip {
    /// Handles an admission. Each one after the first raises a notice, because origins may have come and gone unseen.
    pub(crate) fn handle_admission(&mut self, cx: &mut Context, members: &Membership) {
        let Some(me) = members.id() else { return };
        self.rumors.origins.handle_admission(cx.now, me.incarnation);
        self.has_discarded_own |= cx.config.signs && self.may_owe_newcomer(members, me);
        (self.own, self.covered) = (None, members.view().epoch);
        if std::mem::replace(&mut self.was_member, true) {
            report_missed(cx, Missed { origin: None, count: 1, cause: MissCause::Rejoined });
        }
        // Other members may lack the discarded broadcasts. A number that is stated and never sent gives them a notice.
        if std::mem::take(&mut self.has_discarded_own) {
            let sequence = self.next_sequence(cx, members, me, Audience::Empty);
            self.rumors.origins.skip_own(cx.now, me, sequence);
        }
    }

    /// Returns whether a member that joined after this peer's removal may be owed a broadcast of the former incarnation.
    /// Such a member lacks that key. A confirmation proves little, because its sender may have been cut off too.
    fn may_owe_newcomer(&self, members: &Membership, me: MemberId) -> bool {
        let has_newcomer =
            || members.view().members().any(|it| it.id != me && it.id.incarnation.0 > self.member_epoch.0);
        self.own.as_ref().is_some_and(|own| own.unconfirmed().is_some() || has_newcomer())
    }

    /// Takes this incarnation's next sequence number. It skips those that other peers would drop as seen. A process of a
    /// discarded history can have used them under the same member ID, and so can a forger.
    fn next_sequence(&mut self, cx: &Context, members: &Membership, me: MemberId, audience: Audience) -> u64 {
        let previous = self.own.as_ref().map_or(self.sequence_base, |own| own.sent.high);
        let sequence = self.rumors.origins.first_unseen(me, previous.saturating_add(1));
        let first = || OwnBroadcasts::new(me, sequence, cx.config.signs.then(|| members.key().clone()));
        self.own.get_or_insert_with(first).record_sent(cx.now, sequence, audience);
        self.has_sent = true;
        sequence
    }

    /// Remembers the link of a neighbour that has left. Its leave may have overtaken its rumors.
    pub(crate) fn handle_neighbour_left(&mut self, link: &Link) {
        self.left.truncate(LEFT_LINKS_KEPT - 1);
        self.left.push_front(link.clone());
    }

    /// Returns the link that `connection` belonged to, if its neighbour has left recently.
    pub(crate) fn left_link(&self, connection: ConnectionId) -> Option<&Link> {
        self.left.iter().find(|link| link.connection == connection)
    }

    /// Passes on what this peer knows before it leaves, because it may be the only one that has confirmed a rumor.
    pub(crate) fn handle_leave(&mut self, now: Instant) {
        self.rumors.origins.hurry_summary(now);
    }

    /// Ends an incarnation's numbers with a last statement. Drops the early rumors, because their links are closed and
    /// new neighbours offer them again.
    pub(crate) fn reset_sequence(&mut self, now: Instant) {
        self.own.iter_mut().for_each(OwnBroadcasts::hurry);
        self.poll_own_head(now);
        self.early.clear();
    }

    /// Forgets all rumors when this peer moves to another cluster, so that none leaks into it.
    pub(crate) fn clear(&mut self) {
        let has_discarded_own = self.has_discarded_own || self.has_sent;
        *self = Gossip { was_member: self.was_member, has_discarded_own, ..Gossip::default() };
    }

    /// Forgets the rumors of a discarded history. This peer may get an incarnation that its address had before, and
    /// others may remember that incarnation's sequence numbers. So the new numbers start from a base derived from
    /// `run_id`.
    pub(crate) fn reset_epochs(&mut self, run_id: RunId) {
        self.clear();
        self.sequence_base = (1 << 40) + (run_id.0 >> 24);
    }

    /// Broadcasts `content` to all other members, on behalf of an observer if `via` names one. Returns false, with a
    /// warning or a counter, if the message cannot be sent.
    pub(crate) fn broadcast(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        content: Bytes,
        via: Option<String>,
    ) -> bool {
        let Some(me) = members.id() else {
            cx.warn("cannot broadcast: this peer is not a member yet".to_owned());
            // The application may have queued the message just before this peer was removed.
            self.has_discarded_own |= self.was_member;
            return false;
        };
        if content.len() > CONTENT_BYTES_MAX {
            let bytes = content.len();
            cx.warn(format!("cannot broadcast {bytes} bytes; the limit is {CONTENT_BYTES_MAX} bytes"));
            return false;
        }
        if via.as_ref().is_some_and(|via| via.len() > VIA_BYTES_MAX) {
            // An observer chose the name, so a warning would not help the operator.
            cx.count(Counter::MessagesUnfit);
            return false;
        }
        let MemberId { address: origin, incarnation } = me;
        let sequence = self.next_sequence(cx, members, me, audience(members, overlay));
        let id = RumorId::of(origin, incarnation, sequence, &content);
        let rumor = Rumor { id, origin, incarnation, sequence, via, content, proof: None };
        let rumor = if cx.config.signs { rumor.signed(members.key()) } else { rumor };
        let line = EventLine::new("GOSSIP_SENT").content(&rumor.content);
        cx.log(with_via(line.with("origin", origin).with("from", origin), &rumor));
        self.rumors.insert(cx.now, &rumor, SentAt::new(cx.now, 0), None);
        self.forward(cx, overlay, &rumor, None);
        cx.emit(Effect::Sent(rumor));
        true
    }

    /// Handles a rumor received on a link. If it is valid and new, delivers and forwards it.
    pub(crate) fn handle_rumor(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        rumor: Rumor,
        source: RumorSource,
    ) {
        // Most rumors are duplicates, and a lookup is cheaper than hashing the content.
        if self.rumors.mark_if_known(cx.now, &rumor, source.link) {
            return cx.count(Counter::GossipDuplicates);
        }
        if !rumor.has_valid_id() || !rumor.fits() {
            // A rumor whose ID does not match its content could displace the real one.
            return cx.count(Counter::GossipUnsound);
        }
        if cx.config.signs {
            let origin = rumor.origin_id();
            let known = members.run_id_of(origin);
            if known.is_none() && origin.incarnation.0 > members.view().epoch.0 {
                return self.hold_early(cx, rumor, source);
            }
            // If the origin ended before this peer joined, its signature cannot be verified.
            if known.is_none() {
                return cx.count(Counter::GossipUnknownOrigin);
            }
            if rumor.signer() != known {
                return cx.count(Counter::GossipForged);
            }
        }
        match self.rumors.insert(cx.now, &rumor, source.sent_at, Some(source.link)) {
            Receipt::Duplicate => return cx.count(Counter::GossipDuplicates),
            Receipt::Replay => return cx.count(Counter::GossipReplays),
            Receipt::New => cx.count(Counter::GossipReceived),
        }
        let line = EventLine::new("GOSSIP").content(&rumor.content);
        cx.log(with_via(line.with("origin", rumor.origin).with("from", source.neighbour.address), &rumor));
        cx.emit(Effect::Deliver(rumor.clone()));
        self.forward(cx, overlay, &rumor, Some(source));
    }

    /// Holds a signed rumor whose origin is not in the view yet. Time and space per neighbour are bounded, because the
    /// origin may never appear.
    fn hold_early(&mut self, cx: &mut Context, rumor: Rumor, source: RumorSource) {
        self.early.retain(|(at, ..)| cx.now.since(*at) < HELLO_WAIT_MAX.get());
        let of_neighbour = self.early.iter().filter(|(.., held)| held.neighbour == source.neighbour).count();
        let bytes: usize = self.early.iter().map(|(_, rumor, _)| rumor.bytes()).sum();
        let is_too_much = self.early.len() >= EARLY_RUMORS_MAX || of_neighbour >= EARLY_RUMORS_MAX / 8;
        if is_too_much || bytes + rumor.bytes() > HELD_BYTES_MAX.get() || rumor.signer().is_none() {
            return cx.count(Counter::GossipEarlyOverLimit);
        }
        self.early.push_back((cx.now, rumor, source));
    }

    /// Retries the rumors that were held because their origin was not in the view. Call it after the view changed.
    pub(crate) fn retry_early(&mut self, cx: &mut Context, members: &Membership, overlay: &Overlay) {
        for (_, rumor, source) in std::mem::take(&mut self.early) {
            self.handle_rumor(cx, members, overlay, rumor, source);
        }
    }

    /// Sends or announces a new rumor on every link that it has not crossed. The JSON protocol carries only UTF-8.
    ///
    /// A rumor counts as crossed when it is sent. If the connection loses it, the next link has a new number and
    /// repairs the loss.
    fn forward(&mut self, cx: &mut Context, overlay: &Overlay, rumor: &Rumor, source: Option<RumorSource>) {
        let age = source.map_or(Duration::ZERO, |source| source.sent_at.age(cx.now));
        // An origin sends its rumors whole, so that its links slow it down. An old rumor could expire before the request.
        let is_announced = rumor.content.len() > FLOODED_BYTES_MAX
            && rumor.sequence != 0
            && source.is_some()
            && age < RUMOR_AGE_MAX.get() / 8 * 7;
        let (mut plain, mut with_age, mut announced) = (Vec::new(), Vec::new(), Vec::new());
        for link in overlay.links() {
            let group = match link.wire {
                Wire::Native if is_announced => &mut announced,
                Wire::Native if age.is_zero() => &mut plain,
                Wire::Native => &mut with_age,
                // Without its age, a rumor from before the join would start a new lifetime there.
                Wire::Json
                    if source.is_some_and(|it| {
                        self.rumors.origins.is_before_join(rumor.origin_id(), it.sent_at)
                    }) =>
                {
                    continue;
                }
                Wire::Json if std::str::from_utf8(&rumor.content).is_err() => continue,
                Wire::Json => &mut plain,
            };
            // Only `Want` consults the record, and a native neighbour does not use that for numbered rumors.
            let is_new = if link.wire == Wire::Native && rumor.sequence != 0 {
                source.is_none_or(|source| source.link != link.number && link.id != rumor.origin_id())
            } else {
                self.rumors.mark_crossed(rumor.id, link.number)
            };
            group.extend(is_new.then_some(link.connection));
        }
        if !plain.is_empty() {
            cx.emit(Effect::SendMany {
                to: plain,
                message: Message::Link(LinkMessage::Gossip(rumor.clone())),
            });
        }
        if !with_age.is_empty() {
            let message = SyncMessage::Rumor { rumor: rumor.clone(), age_ms: age.as_millis() as u64 };
            cx.emit(Effect::SendMany { to: with_age, message: Message::Link(LinkMessage::Sync(message)) });
        }
        if !announced.is_empty() {
            let entry = self.rumors.origins.summary_of(cx.now, rumor.origin_id());
            send_summary(cx, &announced, entry.as_slice());
        }
    }

    // ---- due work ----

    /// Records that a long message from `neighbour` is arriving.
    pub(crate) fn handle_progress(&mut self, now: Instant, neighbour: MemberId) {
        self.fetcher.handle_progress(now, neighbour);
    }

    /// Does the due work of a member. Call it at the end of each step, when the links are final.
    pub(crate) fn poll(&mut self, cx: &mut Context, members: &Membership, overlay: &Overlay) {
        if members.id().is_none() {
            return;
        }
        self.member_epoch = members.view().epoch;
        self.rumors.origins.enforce_limit(cx.now, |id| members.view().get(id).is_some());
        self.poll_sync(cx, members, overlay);
        while let Some(missed) = self.rumors.origins.poll_missed(
            cx.now,
            |origin, number| self.fetcher.is_offered(origin, number),
            |origin| self.fetcher.is_arriving(cx.now, origin),
        ) {
            report_missed(cx, missed);
        }
        if self.swept_at.is_none_or(|at| cx.now.since(at) >= SWEEP_INTERVAL) {
            self.swept_at = Some(cx.now);
            self.rumors.evict_expired(cx.now);
            self.rumors.origins.remove_departed(cx.now, |id| members.run_id_of(id).is_some());
        }
    }

    /// States this peer's numbers if that is due, and then returns its ID.
    fn poll_own_head(&mut self, now: Instant) -> Option<MemberId> {
        let own = self.own.as_mut()?;
        let head = own.poll_head(now)?;
        self.rumors.origins.set_head(now, own.id, head);
        Some(own.id)
    }

    /// Returns whether this peer may leave. Its neighbours close their links when the leave commits, so it first waits
    /// until one of them has its broadcasts. That one supplies the others.
    #[must_use]
    pub(crate) fn poll_flush(&mut self, cx: &Context, members: &Membership, overlay: &Overlay) -> bool {
        let Some(own) = self.own.as_mut().filter(|_| members.is_member()) else { return true };
        if own.unconfirmed().is_some() {
            own.hurry();
            own.record_audience(audience(members, overlay));
        }
        own.unconfirmed().is_none()
            || cx.now >= *self.flush_until.get_or_insert(cx.now + BROADCAST_FLUSH_TIME_MAX)
    }

    /// Warns at the exit if broadcasts may not have left this peer.
    pub(crate) fn handle_exit(&self, cx: &mut Context) {
        if let Some(text) = self.own.as_ref().and_then(|own| own.leave_warning(cx.now)) {
            cx.warn(text);
        }
    }

    /// Returns when a member next has work.
    pub(crate) fn deadline(&self, now: Instant) -> Instant {
        let own = self.own.as_ref().map_or(Instant::NEVER, OwnBroadcasts::deadline);
        let flush = self.flush_until.filter(|until| now < *until).unwrap_or(Instant::NEVER);
        own.min(flush).min(self.fetcher.deadline()).min(self.rumors.origins.deadline())
    }

    // ---- repair by IDs ----

    /// Sends a neighbour the IDs of the recent rumors that no summary covers. Both ends of a new native link do this.
    pub(crate) fn send_recent(&mut self, cx: &mut Context, to: ConnectionId) {
        let recent = self.rumors.recent(cx.now);
        cx.send(to, Message::Link(LinkMessage::Recent(recent)));
    }

    /// Requests the rumors in a neighbour's list that this peer lacks. A forgotten rumor is requested once more, and
    /// its sequence number then marks it as a replay.
    pub(crate) fn handle_recent(&self, cx: &mut Context, ids: Vec<RumorId>, to: ConnectionId) {
        let missing = self.rumors.missing(ids);
        if !missing.is_empty() {
            cx.send(to, Message::Link(LinkMessage::Want(missing)));
        }
    }

    /// Sends the rumors that a neighbour requested, except those that have crossed the link since.
    pub(crate) fn handle_want(&mut self, cx: &mut Context, ids: Vec<RumorId>, link: &Link) {
        for id in ids {
            // The rumor may have been evicted since it was offered.
            let Some(rumor) = self.rumors.get(cx.now, id).cloned() else { continue };
            if self.rumors.mark_crossed(id, link.number) {
                cx.count(Counter::GossipRepaired);
                cx.send(link.connection, Message::Link(LinkMessage::Gossip(rumor)));
            }
        }
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub(crate) fn verify(&self) {
        self.rumors.verify();
        let early = self.early.len();
        assert!(early <= EARLY_RUMORS_MAX, "{early} early rumors; the limit is {EARLY_RUMORS_MAX}");
    }
}

/// Returns what this peer's neighbours can confirm now.
fn audience(members: &Membership, overlay: &Overlay) -> Audience {
    let may_confirm = overlay.links().len() == 0 || overlay.links().any(|link| link.wire == Wire::Native);
    if members.view().len() <= 1 {
        Audience::Empty
    } else if may_confirm {
        Audience::Confirming
    } else {
        Audience::JsonOnly
    }
}

/// Notifies the application and the operator of a possible loss.
fn report_missed(cx: &mut Context, missed: Missed) {
    let mut line = EventLine::new("GOSSIP_MISSED").with("count", missed.count).show("cause", missed.cause);
    if let Some(origin) = missed.origin {
        line = line.with("origin", origin.address);
    }
    cx.log(line);
    cx.count_many(Counter::GossipMissed, missed.count);
    cx.emit(Effect::Missed(missed));
}

/// Adds the observer's name to a log line, if the rumor has one.
fn with_via(line: EventLine, rumor: &Rumor) -> EventLine {
    match &rumor.via {
        Some(via) => line.with("via", via.as_str()),
        None => line,
    }
}
