//! Sends the view to sessions as lists, whole views and pushed changes.
//!
//! Each push names the previous epoch and the new one, so a peer can detect a gap and send `ChangesSince`. A session
//! has at most one push in flight, and later changes go into the next. A slow reader therefore gets few large pushes,
//! and no queue grows here. `schedule` decides when a push is due.

use std::collections::BTreeMap;

use coterie_common::wire::message::{CloseReason, MemberProgress, SessionMessage};
use coterie_common::{Address, Change, Epoch, Instant, Member, MemberId, Message, RunId};

use super::recent_changes::{RecentChanges, unshare_member};
use super::recent_instances::RecentInstances;
use super::schedule::{Audience, Lane};
use super::{Session, Sessions, pings};
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::{Effect, SessionId};
use crate::core::presence::Presence;
use crate::core::registry::Registry;

impl Sessions {
    // ---- changes ----

    /// Records view changes. Call it before pushing them, because pushes read from this record.
    pub(crate) fn record_changes(&mut self, changes: &[Change], keeps_tags: bool) {
        if keeps_tags {
            self.recent.mark_same_tags(changes);
        }
        self.recent.extend(changes);
    }

    /// Rebuilds the recent changes after a snapshot has replaced the view. A session that missed more changes than the
    /// registry retains gets the whole view, except a JSON session (see `send_json_difference`).
    pub(crate) fn reset_changes(&mut self, registry: &Registry) {
        self.recent = RecentChanges::from_registry(registry);
        self.recent_instances = RecentInstances::new(registry.epoch());
    }

    /// Returns the function that finds a session's lane. A session that is up to date or has a push in flight has none.
    fn lanes(&self, registry: &Registry) -> impl Fn(&Session) -> Option<Lane> + use<> {
        let (epoch, urgent, halfway) = (registry.epoch(), self.recent.urgent(), self.recent.halfway());
        let urgent_for_readers = urgent.max(registry.last_withdrawal());
        let is_large = self.is_large();
        move |session| {
            let sent = session.sent_epoch.filter(|sent| *sent < epoch && !session.in_flight)?;
            Some(if sent < halfway.max(session.needed_epoch) {
                Lane::Immediate
            } else if session.reads_services && sent < urgent_for_readers {
                Lane::UrgentReader
            } else if sent < urgent {
                Lane::Urgent
            } else if is_large && !session.reads_services {
                Lane::Rotating
            } else {
                Lane::Batched
            })
        }
    }

    /// Pushes the pending changes to the sessions that are due, and schedules the others.
    pub(crate) fn push(&mut self, cx: &mut Context, registry: &Registry, presence: &Presence) {
        let lane_of = self.lanes(registry);
        let mut lanes = Lane::ALL.map(|lane| (lane, Vec::new()));
        for (id, session) in &self.all {
            if let Some(lane) = lane_of(session) {
                lanes[lane as usize].1.push(*id);
            }
        }
        let round = pings::interval(self.by_member.len());
        let subscribed = || self.all.values().filter(|session| session.sent_epoch.is_some());
        let readers = subscribed().filter(|session| session.reads_services).count();
        let audience = Audience { sessions: self.all.len(), readers, others: subscribed().count() - readers };
        for (lane, waiting) in lanes {
            let mut due = self.schedule.take_due(cx.now, lane, waiting, audience, round);
            if matches!(lane, Lane::Urgent) && self.is_large() && !due.is_empty() {
                // Sessions at the same epoch share an encoding, and those that the last push has not reached come first.
                due.sort_by_cached_key(|id| self.all[id].sent_epoch);
                self.slices.start(due);
                self.push_slice(cx, registry, presence);
            } else {
                self.push_to(cx, registry, presence, &due);
            }
        }
    }

    fn push_slice(&mut self, cx: &mut Context, registry: &Registry, presence: &Presence) {
        let lane_of = self.lanes(registry);
        let slice = self.slices.take_due(cx.now, |id| self.all.get(id).and_then(&lane_of).is_some());
        self.push_to(cx, registry, presence, &slice);
    }

    /// Pushes the scheduled changes if they are due. Called in every step.
    pub(crate) fn poll_push(&mut self, cx: &mut Context, registry: &Registry, presence: &Presence) {
        if cx.now >= self.schedule.deadline() {
            self.push(cx, registry, presence);
        }
        if cx.now >= self.slices.deadline() {
            self.push_slice(cx, registry, presence);
        }
    }

    /// Returns the time at which the next scheduled push or admission is due.
    pub(crate) fn push_deadline(&self) -> Instant {
        self.schedule.deadline().min(self.slices.deadline()).min(self.admissions.coalescer.deadline())
    }

    /// Records whether a session reads the catalog. One that starts to gets its pending changes at once.
    pub(crate) fn set_reads_services(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
        reads: bool,
    ) {
        if !std::mem::replace(&mut self.session(id).reads_services, reads) && reads {
            self.push_now(cx, registry, presence, id);
        }
    }

    /// Pushes the coalesced changes to one session, now or directly after its push in flight.
    pub(crate) fn push_now(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
    ) {
        let Some(session) = self.all.get_mut(&id) else { return };
        session.needed_epoch = registry.epoch();
        if !session.in_flight {
            self.push_to(cx, registry, presence, &[id]);
        }
    }

    /// Sends `sessions` their pending changes, even if a push is in flight. Call it before an answer that must not
    /// overtake the changes that caused it.
    pub(super) fn push_to(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        sessions: &[SessionId],
    ) {
        let epoch = registry.epoch();
        let mut by_epoch: BTreeMap<Epoch, Vec<SessionId>> = BTreeMap::new();
        for id in sessions {
            if let Some(sent) = self.all.get(id).and_then(|s| s.sent_epoch).filter(|sent| *sent < epoch) {
                by_epoch.entry(sent).or_default().push(*id);
            }
        }
        for (previous, to) in by_epoch {
            // The changes have been evicted, or precede a snapshot.
            let Some(stored) = self.recent.stored_since(previous) else {
                self.send_whole_to(cx, registry, presence, &to);
                continue;
            };
            self.send_catalog(cx, &to, registry.catalog_since(previous, &stored), Some(previous));
            let compact = self.recent.compact(&stored);
            let (mut to_compact, mut to_full) = (Vec::new(), Vec::new());
            for id in to {
                let session = self.session(id);
                session.sent_epoch = Some(epoch);
                session.in_flight = true;
                let is_compact = compact.is_some() && session.accepts_compact_changes();
                if is_compact { &mut to_compact } else { &mut to_full }.push(id);
            }
            if let Some(changes) = compact.filter(|_| !to_compact.is_empty()) {
                let message = Message::Session(SessionMessage::CompactChanges { previous, epoch, changes });
                cx.emit(Effect::Push { to: to_compact, message });
            }
            if !to_full.is_empty() {
                let changes = stored.iter().map(unshare_member).collect();
                let message = Message::Session(SessionMessage::Changes { previous, epoch, changes });
                cx.emit(Effect::Push { to: to_full, message });
            }
        }
    }

    /// Handles the completion of a push. The changes made meanwhile wait for the next push of their lane, whose sessions
    /// share an encoding. A seed that is short of processor time would otherwise encode them for each session.
    pub(crate) fn handle_drained(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
    ) {
        self.slices.finish(id);
        let lane_of = self.lanes(registry);
        // The session may have closed during the write.
        let Some(session) = self.all.get_mut(&id) else { return };
        session.in_flight = false;
        match lane_of(session) {
            Some(Lane::Immediate) => self.push_to(cx, registry, presence, &[id]),
            Some(lane) => self.schedule.mark_pending(lane),
            None => {}
        }
    }

    /// Handles a ping. Sends the updates that waited for it: the leader flag and the ping interval.
    pub(crate) fn handle_ping(&mut self, cx: &mut Context, id: SessionId, leads: bool) {
        // Count only members. Otherwise non-members could lengthen every member's ping interval.
        let every = pings::interval(self.by_member.len());
        let session = self.session(id);
        if session.is_json() {
            return;
        }
        if std::mem::replace(&mut session.leads, leads) != leads {
            self.send(cx, id, SessionMessage::Leads(leads));
        }
        let session = self.session(id);
        if pings::is_significant_change(session.ping_every, every) {
            session.ping_every = every;
            self.send(cx, id, SessionMessage::PingEvery(every));
        }
    }

    /// Sends the changes since `epoch`, or the whole view if they are no longer available.
    pub(crate) fn send_changes_since(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
        epoch: Epoch,
    ) {
        match self.recent.since(epoch) {
            Some(changes) => {
                let to = registry.epoch();
                // Subscribe the session to pushes, even if its peer has not been readmitted yet.
                self.session(id).sent_epoch.get_or_insert(to);
                // The client may have failed to apply changes of single instances, so it gets whole records.
                self.send_catalog(cx, &[id], registry.catalog_since(epoch, &changes), None);
                self.send(cx, id, SessionMessage::Changes { previous: epoch, epoch: to, changes });
            }
            None => self.send_whole(cx, registry, presence, id),
        }
    }

    // ---- whole views ----

    /// Sends the members and their degrees, excluding the requester. A native member also gets the catalog,
    /// which it compares with its own.
    pub(crate) fn send_list(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
        requester: Option<Address>,
    ) {
        let session = self.session(id);
        // A JSON client names itself in its request. A native peer is identified by its session.
        let is_peer_list = session.is_json();
        let requester = requester.or(session.member.map(|member| member.address));
        let compares_catalog = !is_peer_list && session.member.is_some();
        self.push_to(cx, registry, presence, &[id]);
        let mut roster = self.rosters.get(cx, registry, presence, is_peer_list);
        if requester.is_some_and(|requester| registry.at(requester).is_some()) {
            let mut others = roster.into_inner();
            others.members.retain(|(member, _)| Some(member.id.address) != requester);
            roster = others.into();
        }
        if compares_catalog {
            self.send_whole_catalog(cx, registry, &[id]);
        }
        self.send(cx, id, SessionMessage::List(roster));
    }

    /// Sends the whole view and subscribes the session to changes. This does not count as a push in flight, so the next
    /// change may follow at once.
    pub(crate) fn send_whole(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
    ) {
        self.send_whole_to(cx, registry, presence, &[id]);
    }

    fn send_whole_to(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        sessions: &[SessionId],
    ) {
        for id in sessions {
            self.session(*id).sent_epoch = Some(registry.epoch());
        }
        self.send_whole_catalog(cx, registry, sessions);
        for is_peer_list in [false, true] {
            let to: Vec<SessionId> =
                sessions.iter().copied().filter(|id| self.is_json(*id) == is_peer_list).collect();
            if !to.is_empty() {
                let roster = self.rosters.get(cx, registry, presence, is_peer_list);
                let ended = registry.ended().copied().collect();
                Self::send_shared(cx, to, SessionMessage::Whole { roster, ended });
            }
        }
        self.send_leaders(cx, registry, sessions.iter().copied());
    }

    // ---- members ----

    /// Returns the epoch and health score of each member session that has no push in flight.
    pub(crate) fn progress(&self) -> impl Iterator<Item = MemberProgress> {
        let idle = self.all.values().filter(|session| !session.in_flight);
        idle.filter_map(|session| {
            let address = session.member?.address;
            let epoch = session.sent_epoch?;
            Some(MemberProgress { address, epoch, health_score: session.health_score })
        })
    }

    /// Binds a session to a member that already has the view at `epoch`, and pushes the later changes.
    pub(crate) fn handle_open(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
        member: MemberId,
        epoch: Epoch,
    ) {
        self.bind(id, member);
        // The peer's epoch may be ahead of this registry. It then gets no pushes until the registry has passed it.
        self.session(id).sent_epoch = Some(epoch);
        if epoch < registry.epoch() {
            cx.count(Counter::SessionsBehind);
        }
        self.push_to(cx, registry, presence, &[id]);
        self.send_voters(cx, registry, id);
        self.send_leaders(cx, registry, [id]);
    }

    /// Returns whether `member` may bind this session. If not, closes the session with the reason.
    #[must_use]
    pub(crate) fn check_open(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        id: SessionId,
        member: MemberId,
        run_id: RunId,
    ) -> bool {
        // An incarnation is meaningless without a cluster ID.
        if self.session(id).cluster.flatten().is_none() {
            let problem = "the member did not send its cluster ID".to_owned();
            self.close(cx, id, CloseReason::Protocol(problem));
            return false;
        }
        // Allow a member that this registry does not contain yet, because a seed that has just started lags.
        let is_another = registry.member(member).is_some_and(|known| known.life != run_id);
        if is_another || !registry.may_be_member(member) {
            // The epoch lets the peer decide whether the removal concerns its current incarnation.
            let end = registry.ended().rev().find(|ended| ended.id == member).map(|ended| ended.epoch);
            self.close(cx, id, CloseReason::Ended(end.unwrap_or(registry.epoch())));
            return false;
        }
        let bound = self.member_on(id);
        // A new incarnation at the same address may take over, because a peer can rejoin on the same session.
        if bound.is_some_and(|bound| bound.address != member.address) {
            self.close(cx, id, CloseReason::Protocol("this session belongs to another member".to_owned()));
            return false;
        }
        self.session(id).opened_as = Some((member, run_id));
        true
    }

    /// Closes the sessions that another process has opened in the name of `member` before its join was applied.
    pub(crate) fn close_impostors(&mut self, cx: &mut Context, member: &Member) {
        for id in self.of(member.id) {
            if self
                .session(id)
                .opened_as
                .is_some_and(|(named, run_id)| named == member.id && run_id != member.life)
            {
                self.close(cx, id, CloseReason::Ended(Epoch(member.id.incarnation.0)));
            }
        }
    }

    // ---- the seeds ----

    /// Sends the voters to every peer if they have changed. Call it once per batch, after the last entry. Otherwise a
    /// seed that is catching up would direct peers to voters that were replaced long ago.
    pub(crate) fn send_voters_to_all(&mut self, cx: &mut Context, registry: &Registry) {
        let since = registry.voters_changed_at();
        // This only saves a scan of all sessions after each commit.
        if std::mem::replace(&mut self.voters_sent_at, since) == since {
            return;
        }
        let bound = self.all.iter().filter(|(_, session)| session.member.is_some());
        for id in bound.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.send_voters(cx, registry, id);
        }
    }

    /// Sends the voters to a peer if they have changed since this session last got them.
    pub(super) fn send_voters(&mut self, cx: &mut Context, registry: &Registry, id: SessionId) {
        let since = registry.voters_changed_at();
        let session = self.session(id);
        if session.is_json() || session.voters_sent_at >= since {
            return;
        }
        session.voters_sent_at = since;
        let voters = registry.voters();
        let records = || voters.iter().filter_map(|id| registry.seeds().get(id));
        let seeds = records().map(|record| record.address.clone()).collect();
        let keys = records().filter_map(|record| Some((record.address.clone(), record.key?))).collect();
        self.send(cx, id, SessionMessage::Seeds { since, seeds, keys });
    }
}
