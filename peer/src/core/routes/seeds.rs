//! Handles messages from seeds, and applies view changes to the other modules.
//!
//! A peer trusts a seed's view because seeds send only committed changes. Messages from different seeds may overlap or
//! arrive late, so each is compared with the view's epoch.

use coterie_common::message::{CloseReason, ClusterId, SessionMessage};
use coterie_common::{Change, Epoch, Event, Incarnation, Instant, MemberId, Message};

use crate::core::Peer;
use crate::core::effect::{Effect, SeedSlot};
use crate::core::membership::{News, begun_by, ended_by};
use crate::core::seeds::Followed;

impl Peer {
    /// Handles a frame on a session. Any frame except a close shows that the seed is alive.
    pub(super) fn on_session(&mut self, seed: SeedSlot, message: Message) {
        if !matches!(message, Message::Close(_)) {
            // A close must not reset the backoff, or a seed that only closes would be redialled rapidly.
            self.seeds.heard(&self.cx, seed);
        }
        // Only a ready `PONG` shows that the seed has a quorum.
        let was_served = self.seeds.is_served(self.cx.now);
        if let (Some(own), Message::Pong { ready: true, .. }) = (self.membership.cluster(), &message) {
            self.seeds.note_own(&self.cx, own, seed);
        }
        if !was_served && self.seeds.is_served(self.cx.now) {
            self.failure.report_again(&mut self.cx);
        }
        match message {
            Message::Ping { nonce } => {
                let pong = self.membership.pong(nonce, self.takes_part());
                self.seeds.tell(&mut self.cx, seed, pong);
            }
            Message::Pong { nonce, ready, .. } => {
                self.seeds.handle_pong(seed, Instant::from_nanos(nonce), ready);
            }
            Message::Close(reason) => self.on_session_closed(seed, &reason),
            Message::Session(message) => self.on_session_message(seed, message),
            Message::Link(_)
            | Message::Mesh(_)
            | Message::Log(_)
            | Message::ConfirmedRequest(_)
            | Message::ConfirmedAt { .. } => {
                self.cx.count("session_frames_out_of_place");
            }
        }
    }

    /// Handles a seed's close. The reason may show that this member has ended, that the seed belongs to another
    /// cluster, or that it is at capacity.
    fn on_session_closed(&mut self, seed: SeedSlot, reason: &CloseReason) {
        if let CloseReason::OtherCluster(cluster) | CloseReason::Succeeded(cluster) = reason {
            return self.on_greeted_by(seed, (*cluster, matches!(reason, CloseReason::Succeeded(_))));
        }
        if let CloseReason::Ended(epoch) = reason
            && self.end_contradicts_view(seed, *epoch)
        {
            return self.reset_epochs(*epoch);
        }
        self.seeds.close(&mut self.cx, seed, &format!("closed the session: {reason}"));
        if *reason == CloseReason::Full {
            self.seeds.is_full(&mut self.cx, seed);
        }
        // A close that is older than this incarnation is about the one before it. If that is unclear, the next session
        // reports the end again.
        if let (CloseReason::Ended(epoch), Some(incarnation)) = (reason, self.membership.incarnation())
            && epoch.0 > incarnation.0
            && !self.seeds.may_end_former_incarnation(seed)
        {
            self.on_removed(*epoch, incarnation, 1);
        }
    }

    /// Records a seed's cluster ID. Closes the session if it is another cluster, because its epochs are not comparable.
    fn on_greeted_by(&mut self, seed: SeedSlot, (cluster, goes_on): (ClusterId, bool)) {
        if self.seeds.greeted_by(&mut self.cx, self.membership.cluster(), seed, (cluster, goes_on)) {
            self.seeds.close(&mut self.cx, seed, &format!("belongs to another cluster, {cluster}"));
        }
    }

    /// Dispatches a session message. The match has no wildcard, so a new message cannot be overlooked.
    fn on_session_message(&mut self, seed: SeedSlot, message: SessionMessage) {
        match message {
            SessionMessage::Cluster(Some(cluster)) => self.on_greeted_by(seed, (cluster, false)),
            SessionMessage::Registered(registration) => self.on_registered(seed, registration),
            SessionMessage::Changes { epoch, previous, changes } => {
                self.on_changes(seed, previous, epoch, changes);
            }
            SessionMessage::Whole { roster, ended } => {
                self.cx.count("views_whole");
                self.handle_whole(seed, roster.into_inner(), &ended);
            }
            SessionMessage::Confirmed { member, epoch, is_member } => {
                self.handle_confirmed(seed, member, epoch, is_member);
            }
            SessionMessage::List(roster) => self.handle_list(seed, &roster),
            SessionMessage::Rejected { dead, refusal } => {
                self.failure.report_rejected(&mut self.cx, dead, &refusal);
            }
            SessionMessage::Dial(address) => {
                self.overlay.repair(&mut self.cx, &self.membership, address);
            }
            SessionMessage::Say { content, via } => self.say(content, Some(via)),
            SessionMessage::Seeds { since, seeds, .. } => self.seeds.follow_list(&mut self.cx, since, &seeds),
            SessionMessage::SilenceMax(limit) => self.seeds.bears(&mut self.cx, seed, limit),
            SessionMessage::TagsRefused { tags, refusal } => {
                // The desired tags may have changed since the request.
                if self.membership.tags_refused(self.cx.now, &tags) {
                    self.cx.want(Effect::TagsRefused { tags, why: refusal.to_string() });
                }
            }
            SessionMessage::Leads(leads) => self.seeds.leads(seed, leads),
            SessionMessage::PingEvery(time) => self.seeds.wants_pings(seed, time),
            SessionMessage::Lease(lease) => {
                self.seeds.leased(self.cx.now, seed, lease, self.membership.incarnation());
            }
            SessionMessage::Cluster(None)
            | SessionMessage::Register(_)
            | SessionMessage::Open { .. }
            | SessionMessage::Observe { .. }
            | SessionMessage::ListRequest { .. }
            | SessionMessage::ChangesSince(_)
            | SessionMessage::Hint { .. }
            | SessionMessage::Report(_)
            | SessionMessage::Own(_)
            | SessionMessage::Neighbours(_)
            | SessionMessage::Said(_)
            | SessionMessage::ChangeSeeds(_)
            | SessionMessage::SeedsChanged(_)
            | SessionMessage::Confirm(_)
            | SessionMessage::EvidenceRequest(_)
            | SessionMessage::Evidence(_)
            | SessionMessage::StatusRequest
            | SessionMessage::OverlayRequest
            | SessionMessage::Overlay(_)
            | SessionMessage::ProgressRequest
            | SessionMessage::Progress(_)
            | SessionMessage::Unwell(_)
            | SessionMessage::PastRequest
            | SessionMessage::Past(_)
            | SessionMessage::Show(_)
            | SessionMessage::Revoke(_)
            | SessionMessage::Revocation(_)
            | SessionMessage::Status(_) => self.cx.count("session_frames_out_of_place"),
        }
    }

    /// Applies changes that continue the view. If there is a gap, requests the missing changes instead.
    fn on_changes(&mut self, seed: SeedSlot, previous: Epoch, epoch: Epoch, changes: Vec<Change>) {
        let known = self.membership.view().epoch;
        if previous > known {
            // Applying them out of order could keep a member that ended in the gap.
            self.cx.count("session_gaps");
            let ask = SessionMessage::ChangesSince(known);
            return self.seeds.tell(&mut self.cx, seed, Message::Session(ask));
        }
        let news = self.membership.take_changes(epoch, changes);
        self.on_news(Some(news));
    }

    // ---- the view ----

    /// Propagates view changes to the other modules, in log order. The view itself is already updated.
    pub(super) fn on_news(&mut self, news: Option<News>) {
        let Some(news) = news.filter(|news| !news.changes().is_empty()) else { return };
        for change in news.changes() {
            if let Some(id) = ended_by(change) {
                self.purge(id, change, &news);
            }
            if let Some(new) = begun_by(change) {
                // A new member does not inherit the dial backoff of its address.
                self.overlay.forgive(new.address);
            }
        }
        self.membership.say_view(&mut self.cx, &news);
        self.gossip.look_again(&mut self.cx, (&self.membership, &self.overlay));
        let removal = self.membership.id().and_then(|me| {
            let end = news.changes().iter().find(|change| ended_by(change) == Some(me))?;
            Some((end.epoch, me.incarnation, news.ended()))
        });
        self.cx.want(Effect::Changed { epoch: self.membership.view().epoch, changes: news.into_changes() });
        // Do this last, so that the old incarnation still reports the other removals.
        if let Some((epoch, incarnation, together)) = removal {
            self.on_removed(epoch, incarnation, together);
        }
    }

    /// Removes an ended member from every module. The overlay goes before failure detection, because a detector must
    /// exist as long as its link.
    fn purge(&mut self, id: MemberId, change: &Change, news: &News) {
        if let Event::Died(..) = change.event {
            self.cx.note_death(id);
        }
        self.membership.life_ended(&mut self.cx, id, change, news);
        self.overlay.life_ended(&mut self.cx, &self.membership, id, change.epoch);
        self.failure.life_ended(&mut self.cx, id);
    }

    /// Handles this peer's own removal. It rejoins with a new run ID, or exits if it was leaving. It accepts the
    /// committed removal even if that was a false positive.
    pub(super) fn on_removed(&mut self, epoch: Epoch, incarnation: Incarnation, together: usize) {
        if self.membership.is_leaving() {
            return self.finish();
        }
        self.membership.say_declared_dead(&mut self.cx, incarnation, epoch);
        self.leave_links();
        let pause = self.membership.begin_anew(&mut self.cx, together);
        // The sessions stay open, but the seeds must learn the new member ID.
        self.seeds.forget_introductions(&mut self.cx);
        self.seeds.ask_after(self.cx.now + pause);
        self.gossip.begin_anew();
    }

    /// Closes all links, then resets failure detection.
    pub(super) fn leave_links(&mut self) {
        self.overlay.drop_everything(&mut self.cx, &CloseReason::Rejoining);
        self.failure.all_links_gone();
        self.failure.begin_anew(&mut self.cx);
    }

    /// Moves to another cluster. If that cluster is the successor of this peer's, the peer keeps its incarnation, links
    /// and view. Otherwise the seeds bootstrapped again, and the peer joins as a new member.
    pub(super) fn follow(&mut self, Followed { cluster, goes_on, .. }: Followed) {
        if goes_on {
            self.membership.go_on_in(&mut self.cx, cluster);
            return self.seeds.begin_anew(&mut self.cx);
        }
        if self.membership.is_member() {
            self.leave_links();
            // Skip the rejoin delay, because this was not a false removal.
            let _ = self.membership.begin_anew(&mut self.cx, 0);
        }
        self.membership.follow(&mut self.cx, cluster);
        self.seeds.begin_anew(&mut self.cx);
        self.gossip.forget_everything();
    }
}
