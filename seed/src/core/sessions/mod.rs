//! Sessions with peers and observers: their identities, their rate limits and the epoch sent to each.
//!
//! A session is soft state. A peer that loses one opens another at any seed and states its epoch. Sessions are
//! therefore never in the Raft log, and a seed can stop without transferring them.
//!
//! This module owns the sessions, the recent view changes that bring them up to date, and the pending linearizable
//! reads. It reads the context, the registry and `presence`, which supplies the degrees in rosters. It decides nothing:
//! `routes` dispatches each request, and the answer follows the commit.

mod admissions;
mod backup;
mod catalog;
mod digests;
mod json;
mod leaders;
mod member_index;
mod pings;
mod push;
mod rate;
mod reads;
mod recent_changes;
mod recent_instances;
mod relays;
mod rosters;
mod schedule;
mod session;
mod silence;
mod slices;
mod topics;
mod transfers;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{
    HINTS_PER_SECOND, LOOKUPS_PER_SECOND, REQUESTS_PER_SECOND, VIEWS_PER_SECOND,
};
use coterie_common::wire::message::{CloseReason, ClusterId, ContentDigest, RateLimit, SessionMessage};
use coterie_common::{
    Address, Instant, Leaders, LocalHealth, MemberId, Message, RejectReason, Rejection, Version, Wire,
};

use member_index::MemberIndex;
use rate::RateLimiter;
pub(crate) use reads::Query;
use reads::Reads;
use recent_changes::RecentChanges;
use recent_instances::RecentInstances;
use rosters::RosterCache;
use schedule::Schedule;
use session::Session;
use silence::{Silence, silence_max};
use slices::Slices;

use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::{Effect, SessionId};
use crate::core::registry::{ANY_LEASE, Registry};

/// The limit on registrations per session and second. A peer needs only one.
pub(crate) const REGISTRATIONS_PER_SECOND: Knob<u32> = Knob::new("REGISTRATIONS_PER_SECOND", 10);

/// The limit on reports and leave requests per second from a member that this registry does not contain yet. It is
/// lower than a known member's, because any client can claim that another seed admitted it. The value is an estimate of
/// what one peer needs.
const EARLY_REQUESTS_PER_SECOND: Knob<u32> = Knob::new("EARLY_REQUESTS_PER_SECOND", 10);

/// The limit on members listed to non-members per second. It covers all their sessions, because each request may use a
/// new one. It costs about a tenth of a core, and allows 10,000 requests in a cluster of 100 members.
pub(crate) const MEMBERS_LISTED_PER_SECOND: Knob<u32> = Knob::new("MEMBERS_LISTED_PER_SECOND", 1_000_000);

/// The reasons for rejecting a linearizable read, which must not be answered from a stale view.
const NOT_CONFIRMED: &str = "no leader could confirm the read";
const NOT_CAUGHT_UP: &str = "this seed has not caught up with the committed log";

/// All sessions of a seed.
#[derive(Clone, Debug)]
pub(crate) struct Sessions {
    /// Every session, including those of observers.
    all: BTreeMap<SessionId, Session>,
    by_member: MemberIndex,
    recent: RecentChanges,
    recent_instances: RecentInstances,
    schedule: Schedule,
    /// The push of a removal to the sessions that read no services.
    slices: Slices,
    admissions: admissions::Admissions,
    reads: Reads,
    rosters: RosterCache,
    /// The last digest that was computed.
    digest: Option<ContentDigest>,
    /// When a transfer with each of these members was last too slow.
    slow_links: BTreeMap<Address, Instant>,
    /// The shared rate limit for views sent to non-members.
    non_member_views: RateLimiter,
    /// The index of the last voter change that was sent to all sessions, or 0 if the voters have never changed.
    voters_sent_at: u64,
    /// The leaders of the elections, as last pushed.
    leaders: Arc<Leaders>,
    subscriptions: topics::Subscriptions,
    relays: relays::Relays,
}

impl Sessions {
    /// Creates an empty set of sessions.
    pub(crate) fn new(registry: &Registry) -> Self {
        Sessions {
            all: BTreeMap::new(),
            by_member: MemberIndex::default(),
            recent: RecentChanges::from_registry(registry),
            recent_instances: RecentInstances::new(registry.epoch()),
            schedule: Schedule::default(),
            slices: Slices::default(),
            admissions: admissions::Admissions::default(),
            reads: Reads::default(),
            rosters: RosterCache::default(),
            digest: None,
            slow_links: BTreeMap::new(),
            non_member_views: RateLimiter::default(),
            voters_sent_at: 0,
            leaders: Arc::new(registry.leaders()),
            subscriptions: topics::Subscriptions::default(),
            relays: relays::Relays::default(),
        }
    }

    // ---- lookup ----

    /// Records a frame on a session, creating the session if it is new. Call it before handling the frame.
    pub(crate) fn record_frame(&mut self, now: Instant, id: SessionId, wire: Wire) {
        let session = self.all.entry(id).or_insert_with(|| Session::new(now, wire));
        session.last_frame_at = now;
        session.relayed_at = None;
        session.seems_gone = false;
    }

    /// Returns a session that must exist, such as the one whose message is being handled.
    fn session(&mut self, id: SessionId) -> &mut Session {
        self.all.get_mut(&id).unwrap_or_else(|| panic!("session {id:?} does not exist"))
    }

    /// Whether session `id` is still open.
    pub(crate) fn contains(&self, id: SessionId) -> bool {
        self.all.contains_key(&id)
    }

    /// Returns the member that a session is bound to. An observer or an unidentified client has none.
    pub(crate) fn member_on(&self, id: SessionId) -> Option<MemberId> {
        self.all.get(&id)?.member
    }

    /// Returns the number of sessions.
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns the number of members' sessions that get each withdrawal of an instance at once.
    pub(crate) fn service_readers(&self) -> usize {
        self.all.values().filter(|session| session.member.is_some() && session.reads_services).count()
    }

    /// Returns whether this seed slows its members' pings, which it does from 2,000 sessions on.
    fn is_large(&self) -> bool {
        !pings::interval(self.by_member.len()).is_zero()
    }

    /// Returns the sessions of `member`.
    pub(crate) fn of(&self, member: MemberId) -> Vec<SessionId> {
        self.by_member.of(member).collect()
    }

    /// Returns the members that have a session here and do not seem gone. The leader treats a member as absent if no
    /// seed lists it.
    pub(crate) fn present_members(&self, registry: &Registry) -> BTreeSet<MemberId> {
        let present = self.all.values().filter(|session| !session.seems_gone);
        present.filter_map(|session| session.member).filter(|m| registry.member(*m).is_some()).collect()
    }

    /// Binds a session to `member`, releasing any earlier binding.
    fn bind(&mut self, id: SessionId, member: MemberId) {
        let is_rejoin = self.session(id).member.is_some_and(|earlier| earlier != member);
        self.release(id);
        let session = self.session(id);
        session.member = Some(member);
        // The earlier member's view may come from another history of the log.
        session.digest.take_if(|_| is_rejoin);
        session.seems_gone = false;
        self.by_member.bind(member, id);
    }

    fn release(&mut self, id: SessionId) {
        // The session may be unbound or already closed.
        if let Some(member) = self.all.get_mut(&id).and_then(|session| session.member.take()) {
            self.by_member.release(member, id);
        }
    }

    // ---- cluster handshake ----

    /// Handles the cluster ID that the other end sends. Replies with `own` now, or later if this seed does not know its
    /// cluster yet.
    ///
    /// Returns true if the other end named a different cluster earlier. The session is then closed, and the caller must
    /// drop its pending requests.
    #[must_use]
    pub(crate) fn handle_handshake(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        own: Option<ClusterId>,
        id: SessionId,
        theirs: Option<ClusterId>,
    ) -> bool {
        let before = self.session(id).cluster.replace(theirs).flatten();
        if before.is_some() && before != theirs {
            self.close(cx, id, CloseReason::Protocol("the cluster ID changed during the session".to_owned()));
            return true;
        }
        if let Some(own) = own {
            self.answer_handshake(cx, registry, own, id);
        }
        false
    }

    /// Answers the handshakes that arrived before this seed knew its cluster. Closes and returns the sessions of other
    /// clusters, whose pending requests the caller must drop.
    #[must_use]
    pub(crate) fn answer_pending_handshakes(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        own: ClusterId,
    ) -> BTreeSet<SessionId> {
        let waiting = self.all.iter().filter(|(_, session)| session.cluster.is_some()).map(|(id, _)| *id);
        let waiting: Vec<SessionId> = waiting.collect();
        waiting.into_iter().filter(|id| !self.answer_handshake(cx, registry, own, *id)).collect()
    }

    /// Sends this seed's cluster ID and returns true, unless the other end belongs to another cluster. In that case
    /// closes the session and returns false.
    fn answer_handshake(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        own: ClusterId,
        id: SessionId,
    ) -> bool {
        let theirs = self.session(id).cluster.flatten();
        if let Some(theirs) = theirs.filter(|theirs| *theirs != own) {
            cx.count(Counter::SessionsOfOtherClusters);
            let is_successor = registry.predecessors().contains(&theirs);
            let reason = if is_successor { CloseReason::Recovered } else { CloseReason::OtherCluster };
            self.close(cx, id, reason(own));
            return false;
        }
        self.send(cx, id, SessionMessage::Cluster(Some(own)));
        self.send(cx, id, SessionMessage::SilenceMax(silence_max(cx)));
        true
    }

    /// Records the health score that the other end reports.
    pub(crate) fn set_health_score(&mut self, id: SessionId, score: u32) {
        self.session(id).health_score = score.clamp(LocalHealth::HEALTHY, LocalHealth::WORST);
    }

    /// Returns whether the other end has sent its cluster ID, which may be absent. Every peer sends it first.
    pub(crate) fn has_handshake(&self, id: SessionId) -> bool {
        self.all.get(&id).is_some_and(|session| session.cluster.is_some())
    }

    /// Returns whether the other end is a member or has named its cluster. An observer does neither.
    pub(crate) fn names_cluster(&self, id: SessionId) -> bool {
        self.all
            .get(&id)
            .is_some_and(|session| session.member.is_some() || session.cluster.flatten().is_some())
    }

    // ---- pings that wait for a lease ----

    /// Records the longest lease that the member on a session wants.
    pub(crate) fn set_wanted_lease(&mut self, id: SessionId, time: Duration) {
        self.session(id).wanted_lease = Some(time);
    }

    /// Returns that length. A client of 0.5.0 cannot ask, and wants any lease.
    pub(crate) fn wanted_lease(&self, id: SessionId) -> Option<Duration> {
        let session = self.all.get(&id)?;
        let is_old = session.build.as_ref().is_some_and(|build| build.versions.max < Version::NINTH);
        session.wanted_lease.or(is_old.then_some(ANY_LEASE))
    }

    /// Records the nonce of a ping that has no grant yet, or `None` once it has one.
    pub(crate) fn set_ungranted_ping(&mut self, id: SessionId, nonce: Option<u64>) {
        self.session(id).ungranted_ping = nonce;
    }

    /// Returns the nonce of a session's last ping, if it has no grant yet.
    pub(crate) fn ungranted_ping(&self, id: SessionId) -> Option<u64> {
        self.all.get(&id)?.ungranted_ping
    }

    /// Returns the members' sessions whose last ping has no grant yet.
    pub(crate) fn with_ungranted_ping(&self) -> impl Iterator<Item = (SessionId, MemberId)> {
        self.all.iter().filter_map(|(id, session)| Some((*id, session.ungranted_ping.and(session.member)?)))
    }

    // ---- rate limits ----

    /// Counts a request and returns whether it is within the session's `limit`.
    pub(crate) fn allow(
        &mut self,
        now: Instant,
        registry: &Registry,
        id: SessionId,
        limit: RateLimit,
    ) -> bool {
        let Session { rates, member, .. } = self.session(id);
        match limit {
            RateLimit::Requests if member.is_some_and(|member| registry.member(member).is_none()) => {
                rates.requests.try_acquire(now, EARLY_REQUESTS_PER_SECOND.get())
            }
            RateLimit::Requests => rates.requests.try_acquire(now, REQUESTS_PER_SECOND.get()),
            RateLimit::Listings | RateLimit::Views => rates.views.try_acquire(now, VIEWS_PER_SECOND.get()),
            RateLimit::Fetches => rates.fetches.try_acquire(now, VIEWS_PER_SECOND.get()),
            RateLimit::Registrations => rates.registrations.try_acquire(now, REGISTRATIONS_PER_SECOND.get()),
            RateLimit::Exits => rates.exits.try_acquire(now, REQUESTS_PER_SECOND.get()),
            RateLimit::Hints => rates.hints.try_acquire(now, HINTS_PER_SECOND.get()),
            RateLimit::Lookups => rates.lookups.try_acquire(now, LOOKUPS_PER_SECOND),
            RateLimit::Notices => true,
        }
    }

    /// Returns whether the session may receive all members now. A member always may, and non-members share one rate
    /// limit.
    pub(crate) fn allow_full_list(&mut self, now: Instant, id: SessionId, members: usize) -> bool {
        let each = u32::try_from(members).unwrap_or(u32::MAX).max(1);
        self.session(id).member.is_some()
            || self.non_member_views.try_acquire(now, (MEMBERS_LISTED_PER_SECOND.get() / each).max(1))
    }

    // ---- sending and closing ----

    /// Sends a message on a session.
    pub(crate) fn send(&self, cx: &mut Context, to: SessionId, message: SessionMessage) {
        cx.emit(Effect::Send { to, message: Message::Session(message) });
    }

    /// Returns those of `sessions` that use the binary protocol.
    fn native(&self, sessions: impl IntoIterator<Item = SessionId>) -> Vec<SessionId> {
        sessions.into_iter().filter(|id| self.all.get(id).is_some_and(|it| !it.is_json())).collect()
    }

    /// Sends a message on several sessions, which share its encoding.
    fn send_shared(cx: &mut Context, to: Vec<SessionId>, message: SessionMessage) {
        let message = Message::Session(message);
        match to[..] {
            [] => {}
            [to] => cx.emit(Effect::Send { to, message }),
            _ => cx.emit(Effect::SendShared { to, message }),
        }
    }

    /// Removes a session, and has the shell send `reason` and close the connection.
    pub(crate) fn close(&mut self, cx: &mut Context, id: SessionId, reason: CloseReason) {
        self.forget(id);
        cx.emit(Effect::Close { session: id, reason });
    }

    /// Removes a session that has ended. Does nothing if the core has already closed it.
    pub(crate) fn forget(&mut self, id: SessionId) {
        self.release(id);
        self.slices.finish(id);
        for topic in self.all.remove(&id).into_iter().flat_map(|session| session.topics) {
            self.subscriptions.remove(id, &topic);
        }
    }

    /// Closes every session because this seed is shutting down.
    pub(crate) fn close_all(&mut self, cx: &mut Context) {
        for id in self.all.keys().copied().collect::<Vec<_>>() {
            self.close(cx, id, CloseReason::ShuttingDown);
        }
    }

    // ---- reads ----

    /// Begins a linearizable read.
    pub(crate) fn begin_read(&mut self, cx: &mut Context, id: SessionId, query: Query) {
        let read = self.reads.begin(cx.now, id, query);
        cx.emit(Effect::ReadIndex(read));
    }

    /// Handles Raft's answer to a read: the index to wait for, or `None` if no leader could confirm the read.
    pub(crate) fn handle_read_index(&mut self, cx: &mut Context, read: u64, index: Option<u64>) {
        match index {
            Some(index) => self.reads.wait_for(read, index),
            None => {
                if let Some(session) = self.reads.fail(read) {
                    self.close(cx, session, CloseReason::Rejected(NOT_CONFIRMED.to_owned()));
                }
            }
        }
    }

    /// Rejects the reads that have timed out, and repeats the failed ones that still wait.
    pub(crate) fn poll_reads(&mut self, cx: &mut Context) {
        for (id, query) in self.reads.take_expired(cx.now) {
            match query {
                Query::View
                | Query::Member(_)
                | Query::Inheritance(..)
                | Query::Backup
                | Query::Permit(_) => {
                    self.close(cx, id, CloseReason::Rejected(NOT_CAUGHT_UP.to_owned()));
                }
                Query::Revocation(_) => {
                    let detail =
                        "this seed did not catch up with a leader within 10 s, so it recorded nothing";
                    let rejection = Rejection::new(RejectReason::NoQuorum, detail);
                    self.send(cx, id, SessionMessage::Revocation(Err(rejection)));
                }
            }
        }
        self.reads.take_retries().into_iter().for_each(|read| cx.emit(Effect::ReadIndex(read)));
    }

    /// Removes and returns the reads whose index is at most `applied`.
    pub(crate) fn take_due_reads(&mut self, applied: u64) -> Vec<(SessionId, Query)> {
        self.reads.take_due(applied)
    }

    // ---- silence ----

    /// Borrows the sessions for the checks that find silent ones.
    pub(crate) fn silence(&mut self) -> Silence<'_> {
        Silence(&mut self.all)
    }

    /// Returns the time of the last frame from `member` on any of its sessions.
    pub(crate) fn last_frame_at(&self, member: MemberId) -> Option<Instant> {
        self.by_member.of(member).filter_map(|id| Some(self.all.get(&id)?.last_frame_at)).max()
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub(crate) fn verify(&self, registry: &Registry, own: Option<ClusterId>) {
        self.recent.verify(registry.epoch());
        self.reads.verify(registry.applied());
        self.rosters.verify(registry);
        self.relays.verify();
        let mut expected = MemberIndex::default();
        for (id, session) in &self.all {
            let is_pinged = !session.is_json() || session.ping_every.is_zero();
            assert!(is_pinged, "JSON session {id:?} has a ping interval of {:?}", session.ping_every);
            assert!(
                !session.in_flight || session.sent_epoch.is_some(),
                "{id:?} has a push in flight but no sent epoch"
            );
            let theirs = session.cluster.flatten();
            let is_ours = own.zip(theirs).is_none_or(|(own, theirs)| own == theirs);
            assert!(is_ours, "{id:?} belongs to cluster {theirs:?}, but this seed belongs to {own:?}");
            if let Some(member) = session.member {
                expected.bind(member, *id);
            }
        }
        assert_eq!(self.by_member, expected, "the member index does not match the sessions");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::Incarnation;

    #[test]
    #[should_panic(expected = "the member index does not match the sessions")]
    fn verify_detects_stale_member_index() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let mut sessions = Sessions::new(&Registry::default());
        sessions.verify(&Registry::default(), None);
        sessions.by_member.bind(id, SessionId(1));
        sessions.verify(&Registry::default(), None);
    }
}
