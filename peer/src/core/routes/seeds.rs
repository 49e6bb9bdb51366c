//! Handles messages from seeds, and applies view changes to the other modules.
//!
//! A peer trusts a seed's view because seeds send only committed changes. Messages from different seeds may overlap or
//! arrive late, so each is compared with the view's epoch.

use coterie_common::wire::message::{
    Class, CloseReason, CompactChange, ProgramMessage, Relay, SessionMessage, SilenceMessage, TransferMessage,
};
use coterie_common::wire::transfer::PROGRESS_NONCE;
use coterie_common::{Change, Epoch, Event, Incarnation, Instant, MemberId, Message};

use crate::core::Counter;
use crate::core::Peer;
use crate::core::effect::{Effect, SeedSlot};
use crate::core::membership::{ViewDelta, ended_member, joined_member};
use crate::core::seeds::{ClusterSwitch, SeedCluster};

impl Peer {
    /// Handles a frame on a session. Any frame except a close or a statement of versions shows that the seed serves
    /// this peer.
    pub(super) fn handle_session_frame(&mut self, seed: SeedSlot, message: Message) {
        if !matches!(message, Message::Close(_) | Message::Versions(_)) {
            // A close must not reset the backoff, or a seed that only closes would be redialled rapidly.
            self.seeds.handle_frame(&self.cx, seed);
        }
        if matches!(message, Message::Pong { ready: true, .. })
            && self.seeds.close_if_too_old(&mut self.cx, seed)
        {
            return;
        }
        // Only a ready `PONG` shows that the seed has a quorum.
        let was_served = self.seeds.has_quorum(self.cx.now);
        if let (Some(own), Message::Pong { ready: true, .. }) = (self.membership.cluster(), &message) {
            self.seeds.record_quorum(&self.cx, own, seed);
        }
        if !was_served && self.seeds.has_quorum(self.cx.now) {
            self.failure.report_again(&mut self.cx);
        }
        match message {
            Message::Ping { nonce: PROGRESS_NONCE } => self.seeds.handle_progress(self.cx.now, seed, false),
            Message::Ping { nonce } => {
                let pong = self.membership.pong(nonce, self.is_ready());
                self.seeds.send(&mut self.cx, seed, pong);
            }
            Message::Pong { nonce, ready, .. } => {
                self.seeds.record_round_trip(seed, self.cx.now.since(Instant::from_nanos(nonce)));
                self.seeds.handle_pong(seed, Instant::from_nanos(nonce), ready);
            }
            Message::Close(reason) => self.handle_session_closed(seed, &reason),
            Message::Versions(build) => self.seeds.handle_versions(&mut self.cx, seed, build.versions),
            Message::Session(message) => self.handle_session_message(seed, message),
            Message::Link(_)
            | Message::Mesh(_)
            | Message::Log(_)
            | Message::ConfirmedRequest(_)
            | Message::ConfirmedAt { .. } => {
                self.cx.count(Counter::SessionFramesOutOfPlace);
            }
        }
    }

    /// Handles a seed's close. The reason may show that this member has ended, that the seed belongs to another
    /// cluster, or that it is at capacity.
    fn handle_session_closed(&mut self, seed: SeedSlot, reason: &CloseReason) {
        if let CloseReason::OtherCluster(cluster) | CloseReason::Recovered(cluster) = reason {
            let is_successor = matches!(reason, CloseReason::Recovered(_));
            return self.handle_seed_cluster(seed, SeedCluster { id: *cluster, is_successor });
        }
        if let CloseReason::Ended(epoch) = reason
            && self.end_contradicts_view(seed, *epoch)
        {
            return self.reset_epochs(*epoch);
        }
        self.seeds.close(&mut self.cx, seed, &format!("closed the session: {reason}"));
        if *reason == CloseReason::Full {
            self.seeds.handle_full(&mut self.cx, seed);
        }
        // A close that is older than this incarnation is about the one before it. If that is unclear, the next session
        // reports the end again.
        if let (CloseReason::Ended(epoch), Some(incarnation)) = (reason, self.membership.incarnation())
            && epoch.0 > incarnation.0
            && !self.seeds.may_end_former_incarnation(seed)
        {
            self.handle_own_removal(*epoch, incarnation, 1);
        }
    }

    /// Records a seed's cluster ID. Closes the session if it is another cluster, because its epochs are not comparable.
    fn handle_seed_cluster(&mut self, seed: SeedSlot, cluster: SeedCluster) {
        if self.seeds.handle_cluster_id(&mut self.cx, self.membership.cluster(), seed, cluster) {
            self.seeds.close(&mut self.cx, seed, &format!("belongs to another cluster, {}", cluster.id));
        }
    }

    /// Dispatches a session message.
    fn handle_session_message(&mut self, seed: SeedSlot, message: SessionMessage) {
        let Some(message) = self.advance_saved_view(seed, message) else { return };
        match message {
            SessionMessage::Cluster(Some(id)) => {
                self.handle_seed_cluster(seed, SeedCluster { id, is_successor: false });
            }
            SessionMessage::Registered(registration) => {
                let services = self.services.take_pending(seed);
                self.handle_registration(seed, registration, services.as_deref());
            }
            SessionMessage::Changes { epoch, previous, changes } => {
                self.handle_changes(seed, previous, epoch, changes);
            }
            SessionMessage::CompactChanges { epoch, previous, changes } => {
                match CompactChange::expand(changes, self.membership.view()) {
                    Some(changes) => self.handle_changes(seed, previous, epoch, changes),
                    None => self.discard_push(seed, epoch),
                }
            }
            SessionMessage::Whole { roster, ended } => {
                self.cx.count(Counter::ViewsWhole);
                let services = self.services.take_pending(seed);
                self.handle_whole_view(seed, roster.into_inner(), &ended, services.as_deref());
            }
            SessionMessage::Confirmed { member, epoch, is_member } => {
                self.handle_confirmed(seed, member, epoch, is_member);
            }
            SessionMessage::Transfer(TransferMessage::Offer) => self.handle_offer(seed),
            SessionMessage::Transfer(TransferMessage::Resumed(incarnation, digest)) => {
                self.handle_resumed(seed, incarnation, &digest);
            }
            SessionMessage::Transfer(TransferMessage::Digest(digest)) => {
                self.seeds.handle_digest(
                    &mut self.cx,
                    seed,
                    self.membership.view(),
                    self.services.catalog(),
                    &digest,
                );
            }
            SessionMessage::Silence(SilenceMessage::Marks(count)) => self.cut_off.handle_marks(count),
            SessionMessage::List(roster) => self.handle_list(seed, &roster),
            SessionMessage::Rejected { dead, rejection } => {
                self.failure.handle_report_rejected(&mut self.cx, &self.overlay, dead, &rejection);
            }
            SessionMessage::Dial(address) => {
                self.overlay.repair(&mut self.cx, &self.membership, address);
            }
            SessionMessage::Relay(Relay::Request { number, content, via }) => {
                // A leave waits only for earlier broadcasts, so the seed must choose another peer.
                let stays = self.membership.is_member() && self.stop_deadline.is_none();
                let answer =
                    Relay::Answer { number, is_accepted: stays && self.broadcast(content, Some(via)) };
                self.seeds.send(&mut self.cx, seed, Message::Session(SessionMessage::Relay(answer)));
            }
            SessionMessage::Seeds { since, seeds, .. } => {
                self.seeds.record_session_list(seed, since, &seeds);
                self.seeds.handle_seed_list(&mut self.cx, since, &seeds);
            }
            SessionMessage::SilenceMax(limit) => self.seeds.set_session_timeout(&mut self.cx, seed, limit),
            SessionMessage::TagsRejected { tags, rejection } => {
                // The desired tags may have changed since the request.
                if self.membership.handle_tags_rejected(self.cx.now, &tags) {
                    self.cx.emit(Effect::TagsRejected { tags, reason: rejection.to_string() });
                }
            }
            SessionMessage::Leads(is_leader) => self.seeds.set_leader(seed, is_leader),
            SessionMessage::PingEvery(time) => self.seeds.set_ping_interval(seed, time),
            SessionMessage::Lease(lease) => {
                self.seeds.handle_lease(&mut self.cx, seed, lease, self.membership.incarnation());
            }
            SessionMessage::ClusterVersion(version) => {
                self.seeds.set_cluster_version(&mut self.cx, seed, version);
                // A seed states it on each new session and after an upgrade, when it may decide otherwise.
                if self.seeds.is_usable(seed) {
                    self.retry_rejected_records();
                    self.token.renewal.repeat(self.cx.now);
                }
            }
            SessionMessage::Instances(instances) => self.services.pending(seed).handle_instances(instances),
            SessionMessage::InstanceChanges(changes) => self.services.pending(seed).handle_changes(changes),
            SessionMessage::Catalog(update) => self.services.pending(seed).handle_catalog(update),
            SessionMessage::ServicesRejected { sequence, rejection } => {
                self.advertisement.sender.handle_rejected(self.cx.now, sequence, &rejection);
            }
            SessionMessage::Leaders { leaders, .. } => self.handle_leaders(seed, leaders),
            SessionMessage::Program(ProgramMessage::Leaders(changes)) => {
                match changes.apply(self.seeds.leaders_of(seed)) {
                    Some(leaders) => self.handle_leaders(seed, leaders.into()),
                    None => self.seeds.close(&mut self.cx, seed, "has skipped a change of the leaders"),
                }
            }
            SessionMessage::Program(ProgramMessage::Inheritance(number, answer)) => {
                self.handle_inheritance(number, answer);
            }
            SessionMessage::CampaignsUpdated { sequence, result } => {
                self.elections.handle_answer(&mut self.cx, sequence, result);
            }
            SessionMessage::Renewal(message) => self.handle_renewal_message(message),
            SessionMessage::Scope(scope) => self.scope.handle_announced(seed, scope),
            SessionMessage::CampaignsRefused { refused, .. } => {
                self.scope.log_refusals(&mut self.cx, refused.iter().map(|(_, rejection)| rejection));
                self.elections.handle_refused(&mut self.cx, refused);
            }
            SessionMessage::ServicesRefused { sequence, refused } => {
                self.scope.log_refusals(&mut self.cx, refused.iter().map(|(_, rejection)| rejection));
                self.advertisement.handle_refused(self.cx.now, sequence, refused);
            }
            SessionMessage::Topic(update) => self.handle_topic(seed, &update),
            SessionMessage::RecordUpdated(answer) => self.handle_record_answer(answer),
            SessionMessage::Status(status) if status.is_in_rejoin_period() => {
                if !self.membership.was_member() {
                    self.rejoin.handle_notice();
                }
            }
            SessionMessage::Status(_) => self.cx.count(Counter::SessionFramesOutOfPlace),
            other => {
                debug_assert!(other.class() != Class::ToPeer, "{other:?} is for peers, but has no handler");
                self.cx.count(Counter::SessionFramesOutOfPlace);
            }
        }
    }

    /// Applies changes that continue the view. If there is a gap, requests the missing changes instead.
    fn handle_changes(&mut self, seed: SeedSlot, previous: Epoch, epoch: Epoch, changes: Vec<Change>) {
        let known = self.membership.view().epoch;
        if previous > known || (epoch > known && !self.services.expand_pending(seed)) {
            // Applying them out of order could keep a member that ended in the gap.
            return self.discard_push(seed, epoch);
        }
        if epoch > known {
            self.check_cut_off(&changes);
        }
        let services = self.services.take_pending(seed).filter(|_| epoch > known);
        let delta = self.membership.apply_changes(epoch, changes);
        let services = services.or_else(|| self.services.implied_update(epoch, delta.changes()));
        if let Some(update) = services {
            self.services.apply(&update, delta.changes(), self.membership.view());
            let has_own_services = self.advertisement.handle_catalog(&mut self.cx, &update, epoch);
            if self.instances.handle_catalog(&mut self.cx, &update, epoch) || has_own_services {
                self.membership.handle_own_services_changed(self.cx.now);
            }
        }
        delta.changes().iter().for_each(|change| self.count_change(change));
        self.handle_view_delta(Some(delta));
    }

    /// Discards a push up to `epoch` that does not continue the view. A poll requests all later changes in full.
    fn discard_push(&mut self, seed: SeedSlot, epoch: Epoch) {
        self.services.take_pending(seed);
        self.cx.count(Counter::SessionGaps);
        self.seeds.record_gap(seed, epoch);
    }

    // ---- the view ----

    /// Counts a change of the view in the metrics. The members of the first view are not changes.
    pub(super) fn count_change(&mut self, change: &Change) {
        match change.event {
            Event::Joined(_) => self.cx.count(Counter::MembersJoined),
            Event::Replaced { .. } => {
                self.cx.count(Counter::MembersJoined);
                self.cx.count(Counter::MembersReplaced);
            }
            Event::Left(_) => self.cx.count(Counter::MembersLeft),
            Event::Died(..) => self.cx.count(Counter::MembersDied),
            Event::Updated(_) => {}
        }
    }

    /// Propagates view changes to the other modules, in log order. The view itself is already updated.
    pub(super) fn handle_view_delta(&mut self, delta: Option<ViewDelta>) {
        let Some(delta) = delta.filter(|delta| !delta.changes().is_empty()) else { return };
        for change in delta.changes() {
            if let Some(id) = ended_member(change) {
                self.purge(id, change, &delta);
            }
            if let Some(new) = joined_member(change) {
                // A new member does not inherit the dial backoff of its address.
                self.overlay.unblock(new.address);
            }
        }
        self.rejoin.handle_changes(self.cx.now, delta.changes());
        self.membership.log_view(&mut self.cx, &delta);
        self.gossip.retry_early(&mut self.cx, &self.membership, &self.overlay);
        let removal = self.membership.id().and_then(|me| {
            let end = delta.changes().iter().find(|change| ended_member(change) == Some(me))?;
            Some((end.epoch, me.incarnation, delta.ended_count()))
        });
        self.cx.emit(Effect::Changed { epoch: self.membership.view().epoch, changes: delta.into_changes() });
        // Do this last, so that the old incarnation still reports the other removals.
        if let Some((epoch, incarnation, removed_count)) = removal {
            self.handle_own_removal(epoch, incarnation, removed_count);
        }
    }

    /// Removes an ended member from every module. The overlay goes before failure detection, because a detector must
    /// exist as long as its link.
    fn purge(&mut self, id: MemberId, change: &Change, delta: &ViewDelta) {
        if let Event::Died(..) = change.event {
            self.cx.record_death(id);
        }
        if let (Event::Left(_), Some(link)) = (&change.event, self.overlay.link_with(id.address))
            && link.id == id
        {
            self.gossip.handle_neighbour_left(link);
        }
        self.membership.handle_member_ended(&mut self.cx, id, change, delta);
        self.overlay.handle_member_ended(&mut self.cx, &self.membership, id, change.epoch);
        self.failure.handle_member_ended(&mut self.cx, id);
    }

    /// Handles this peer's own removal. It rejoins with a new run ID, or exits if it was leaving. It accepts the
    /// committed removal even if that was a false positive.
    pub(super) fn handle_own_removal(
        &mut self,
        epoch: Epoch,
        incarnation: Incarnation,
        removed_count: usize,
    ) {
        if self.membership.is_leaving() {
            return self.finish();
        }
        self.cx.count(Counter::OwnRemovals);
        self.handle_records_dropped();
        self.membership.log_declared_dead(&mut self.cx, incarnation, epoch);
        self.explain_own_removal();
        self.cut_off.set_removed(true);
        self.drop_links();
        let pause = self.membership.begin_rejoin(&mut self.cx, removed_count);
        // The sessions stay open, but the seeds must learn the new member ID.
        self.seeds.forget_introductions(&mut self.cx);
        self.seeds.delay_registration(self.cx.now + pause);
        self.gossip.reset_sequence(self.cx.now);
    }

    /// Closes all links, then resets failure detection.
    pub(super) fn drop_links(&mut self) {
        self.overlay.close_all(&mut self.cx, &CloseReason::Rejoining);
        self.failure.clear_links();
        self.failure.reset(&mut self.cx);
    }

    /// Moves to another cluster. If that cluster is the successor of this peer's, the peer keeps its incarnation, links
    /// and view. Otherwise the seeds bootstrapped again, and the peer joins as a new member.
    pub(super) fn follow_cluster(&mut self, ClusterSwitch { cluster, is_successor, .. }: ClusterSwitch) {
        self.forget_history(is_successor);
        if is_successor {
            self.membership.switch_cluster(&mut self.cx, cluster);
            self.seeds.forget_former_cluster(cluster);
            return self.seeds.restart_sessions(&mut self.cx);
        }
        if self.membership.is_member() {
            self.drop_links();
            // Skip the rejoin delay, because this was not a false removal.
            let _ = self.membership.begin_rejoin(&mut self.cx, 0);
        }
        self.membership.follow_cluster(&mut self.cx, cluster);
        self.seeds.restart_sessions(&mut self.cx);
        self.gossip.clear();
    }
}
