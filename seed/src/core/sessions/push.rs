//! Sends the view to sessions as lists, whole views and pushed changes.
//!
//! Each push names the previous epoch and the new one, so a peer can detect a gap and send `ChangesSince`. A session
//! has at most one push in flight, and later changes go into the next. A slow reader therefore gets few large pushes,
//! and no queue grows here.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::message::{CloseReason, MemberProgress, Registration, SessionMessage};
use coterie_common::{Address, Change, Epoch, Event, Instant, MemberId, Message, RunId, Version, Wire};

use super::recent_changes::RecentChanges;
use super::{Session, Sessions, pings};
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::{Effect, SessionId};
use crate::core::presence::Presence;
use crate::core::registry::Registry;

/// The time for which a push of joins may wait for more joins: per session, and in total. The values are estimated from
/// the time that 2,000 peers took to join. The total is half the time for which a neighbour holds the hello of an
/// unknown newcomer. Removals never wait.
const JOINS_WAIT: Knob<(Duration, Duration)> =
    Knob::new("JOINS_WAIT", (Duration::from_millis(1), Duration::from_secs(1)));

impl Sessions {
    // ---- changes ----

    /// Records view changes. Call it before pushing them, because pushes read from this record.
    pub(crate) fn record_changes(&mut self, changes: &[Change]) {
        self.recent.extend(changes);
    }

    /// Rebuilds the recent changes after a snapshot has replaced the view. A session that missed more changes than the
    /// registry retains gets the whole view, except a basic JSON session (see `send_json_difference`).
    pub(crate) fn reset_changes(&mut self, registry: &Registry) {
        self.recent = RecentChanges::from_registry(registry);
    }

    /// Pushes new changes to every session that has no push in flight. Removals go out at once, and joins are
    /// coalesced. With thousands of sessions, joins wait for each session's next ping.
    pub(crate) fn push(&mut self, cx: &mut Context, registry: &Registry, presence: &Presence) {
        self.recent.mark_urgent(registry.last_withdrawal());
        let epoch = registry.epoch();
        let can_wait = |session: &Session| session.sent_epoch >= Some(self.recent.urgent());
        let waits_for_pings = !pings::interval(self.by_member.len()).is_zero();
        let is_deferred = |session: &Session| waits_for_pings && session.pings() && can_wait(session);
        let is_behind = |session: &Session| {
            !session.in_flight && session.sent_epoch.is_some_and(|sent| sent < epoch) && !is_deferred(session)
        };
        let behind = self.all.iter().filter(|(_, session)| is_behind(session));
        let behind: Vec<(SessionId, bool)> = behind.map(|(id, session)| (*id, can_wait(session))).collect();
        if behind.is_empty() {
            // Every session is up to date, waits for its ping, or gets the changes after its current push.
            return self.joins.clear_pending();
        }
        // A session that is due a removal gets the pending joins with it.
        let (each, max) = JOINS_WAIT.get();
        let joins_due = !behind.iter().any(|(_, can_wait)| *can_wait)
            || self.joins.try_send(cx.now, each, max, self.all.len());
        let due = behind.into_iter().filter(|(_, can_wait)| joins_due || !can_wait);
        let due: Vec<SessionId> = due.map(|(id, _)| id).collect();
        self.push_to(cx, registry, presence, &due);
    }

    /// Pushes the coalesced joins if they are due. Called in every step.
    pub(crate) fn poll_push(&mut self, cx: &mut Context, registry: &Registry, presence: &Presence) {
        if cx.now >= self.joins.deadline() {
            self.push(cx, registry, presence);
        }
    }

    /// Returns the time at which the coalesced joins are due.
    pub(crate) fn push_deadline(&self) -> Instant {
        self.joins.deadline()
    }

    /// Pushes the coalesced changes to one session, unless it has a push in flight.
    pub(crate) fn push_now(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
    ) {
        if self.all.get(&id).is_some_and(|session| !session.in_flight) {
            self.push_to(cx, registry, presence, &[id]);
        }
    }

    /// Sends `sessions` their pending changes, even if a push is in flight. Call it before an answer that must not
    /// overtake the changes that caused it.
    fn push_to(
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
            let Some(changes) = self.recent.since(previous) else {
                to.into_iter().for_each(|id| self.send_whole(cx, registry, presence, id));
                continue;
            };
            for id in &to {
                let session = self.session(*id);
                session.sent_epoch = Some(epoch);
                session.in_flight = true;
            }
            self.send_catalog_since(cx, registry, &to, previous, &changes);
            let message = Message::Session(SessionMessage::Changes { previous, epoch, changes });
            cx.emit(Effect::Push { to, message });
        }
    }

    /// Handles the completion of a push, and sends the changes made meanwhile if they are due.
    pub(crate) fn handle_drained(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
    ) {
        // The session may have closed during the write.
        let Some(session) = self.all.get_mut(&id) else { return };
        session.in_flight = false;
        let is_urgent = session.sent_epoch < Some(self.recent.urgent());
        if is_urgent || session.sent_epoch >= Some(registry.epoch()) || self.joins.poll_ready(cx.now) {
            self.push_to(cx, registry, presence, &[id]);
        }
    }

    /// Handles a ping. Sends the updates that waited for it: the leader flag, the ping interval and pending changes.
    pub(crate) fn handle_ping(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
        leads: bool,
    ) {
        // Count only members. Otherwise non-members could lengthen every member's ping interval.
        let every = pings::interval(self.by_member.len());
        let session = self.session(id);
        if session.is_basic() {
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
        // If a push is in flight, the remaining changes follow when it completes.
        let session = self.session(id);
        let Some(sent) = session.sent_epoch.filter(|sent| *sent < registry.epoch() && !session.in_flight)
        else {
            return;
        };
        session.sent_epoch = Some(registry.epoch());
        self.send_changes_since(cx, registry, presence, id, sent);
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
                self.send_catalog_since(cx, registry, &[id], epoch, &changes);
                self.send(cx, id, SessionMessage::Changes { previous: epoch, epoch: to, changes });
            }
            None => self.send_whole(cx, registry, presence, id),
        }
    }

    // ---- whole views ----

    /// Sends the members and their degrees, excluding the requester. A native member of version 5 also gets the catalog,
    /// which it compares with its own. An older one would apply it to the next changes.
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
        let is_peer_list = session.wire == Wire::Json;
        let requester = requester.or(session.member.map(|member| member.address));
        let compares_catalog = !is_peer_list && session.member.is_some() && session.version >= Version::FIFTH;
        self.push_to(cx, registry, presence, &[id]);
        let mut roster = self.rosters.get(cx, registry, presence, is_peer_list);
        if requester.is_some_and(|requester| registry.at(requester).is_some()) {
            let mut others = roster.into_inner();
            others.members.retain(|(member, _)| Some(member.id.address) != requester);
            roster = others.into();
        }
        if compares_catalog {
            self.send_whole_catalog(cx, registry, id);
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
        let session = self.session(id);
        session.sent_epoch = Some(registry.epoch());
        let is_peer_list = session.is_basic();
        let ended = registry.ended().copied().collect();
        let whole =
            SessionMessage::Whole { roster: self.rosters.get(cx, registry, presence, is_peer_list), ended };
        self.send_whole_catalog(cx, registry, id);
        self.send(cx, id, whole);
        self.send_leaders(cx, id);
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
        self.send_leaders(cx, id);
    }

    /// Answers a successful registration with the new incarnation and the roster.
    pub(crate) fn send_admission(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
        member: MemberId,
    ) {
        // The removal of the previous member at this address must arrive before the admission. `routes::log` does not
        // guarantee that order within a batch of entries, so push the pending changes first.
        self.push_to(cx, registry, presence, &[id]);
        let session = self.session(id);
        assert!(
            session.sent_epoch.is_none_or(|sent| sent >= registry.epoch()),
            "an admission must not overtake the removal of the previous member"
        );
        let is_peer_list = session.is_basic();
        let roster = self.rosters.get(cx, registry, presence, is_peer_list);
        self.bind(id, member);
        self.session(id).sent_epoch = Some(roster.epoch);
        let admission = Registration::Admitted { incarnation: member.incarnation, roster };
        self.send_whole_catalog(cx, registry, id);
        self.send(cx, id, SessionMessage::Registered(admission));
        self.send_voters(cx, registry, id);
        self.send_leaders(cx, id);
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
        true
    }

    // ---- the seeds ----

    /// Sends the voters to every peer if they have changed. Call it once per batch, after the last entry. Otherwise a
    /// seed that is catching up would direct peers to voters that were replaced long ago.
    pub(crate) fn send_voters_to_all(&mut self, cx: &mut Context, registry: &Registry) {
        let since = registry.voters_changed_at();
        if std::mem::replace(&mut self.voters_sent_at, since) == since {
            return;
        }
        let bound = self.all.iter().filter(|(_, session)| session.member.is_some());
        for id in bound.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.send_voters(cx, registry, id);
        }
    }

    /// Sends the voters to a peer if they have changed since this session last got them.
    fn send_voters(&mut self, cx: &mut Context, registry: &Registry, id: SessionId) {
        let since = registry.voters_changed_at();
        let session = self.session(id);
        if session.is_basic() || session.voters_sent_at >= since {
            return;
        }
        session.voters_sent_at = since;
        let voters = registry.voters();
        let records = || voters.iter().filter_map(|id| registry.seeds().get(id));
        let seeds = records().map(|record| record.address.clone()).collect();
        let keys = records().filter_map(|record| Some((record.address.clone(), record.key?))).collect();
        self.send(cx, id, SessionMessage::Seeds { since, seeds, keys });
    }

    // ---- JSON clients ----

    /// Sends basic JSON sessions the difference after a snapshot, because they have no message for a whole view.
    pub(crate) fn send_json_difference(&mut self, cx: &mut Context, registry: &Registry, changes: &[Change]) {
        let epoch = registry.epoch();
        let mut sent: Vec<(SessionId, Epoch)> = Vec::new();
        for (id, session) in self.all.iter_mut().filter(|(_, session)| session.is_basic()) {
            if let Some(previous) = session.sent_epoch {
                session.sent_epoch = Some(epoch);
                sent.push((*id, previous));
            }
        }
        for (id, previous) in sent {
            // Prefer the recent changes, because `changes` lacks those that were waiting behind a push.
            let changes = self.recent.since(previous).unwrap_or_else(|| changes.to_vec());
            self.send(cx, id, SessionMessage::Changes { previous, epoch, changes });
        }
    }

    /// Closes the JSON sessions of members that died or left, because a JSON client ignores its own removal.
    pub(crate) fn close_removed_json(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        changes: &[Change],
    ) {
        for change in changes {
            let (Event::Died(member, _) | Event::Left(member)) = &change.event else {
                // A client whose member is replaced closes the old connections itself.
                continue;
            };
            for id in self.of(*member) {
                if self.session(id).wire == Wire::Json {
                    self.push_to(cx, registry, presence, &[id]);
                    self.close(cx, id, CloseReason::Ended(change.epoch));
                }
            }
        }
    }
}
