//! The sessions with seeds, and the registration on one of them.
//!
//! A peer keeps sessions with floor(n/2)+1 randomly chosen seeds, and replaces any that fails. Any two peers therefore
//! share a seed, and every running seed learns of every peer through the others. Sessions with all seeds would make
//! each seed hold a connection for every member, so only a holder of a lease has them.
//!
//! Sessions do not determine membership; only the Raft log does. This module reads only the context, and `routes`
//! interprets the seeds' messages.

mod cluster_version;
mod clusters;
mod digest_progress;
mod digests;
mod holder;
mod lease;
mod reasons;
mod registration;
mod rollback;
mod session;
mod slots;
mod transfers;
mod view_requests;
mod warnings;

use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::{JOIN_WAIT_MAX, SEEDS_MAX, SESSION_SILENCE_MAX};
use coterie_common::health::warnings::NO_SEED_WITH_QUORUM;
use coterie_common::wire::message::{CloseReason, ClusterId, SessionMessage};
use coterie_common::{Build, Incarnation, Instant, Leaders, LocalHealth, Message, VersionRange, majority};
use rand::{Rng, RngExt};

use clusters::Clusters;
pub(crate) use clusters::{ClusterSwitch, SeedCluster};
use digests::DigestCache;
use lease::LeaseGrants;
use reasons::SessionErrors;
use registration::RegistrationAttempt;
use rollback::HistoryCheck;
pub(crate) use rollback::{Comparison, Part, PartEpochs, Rollback};
use session::SessionState;
use slots::{Overdue, SeedSlots};

use crate::core::config::Config;
use crate::core::context::Context;
use crate::core::effect::{Effect, SeedSlot};

/// The error of a session on which the seed has sent nothing.
const NO_ANSWER: &str = "accepts connections but does not answer";

/// The time after which the kernel repeats an unanswered SYN (RFC 6298).
const SYN_RETRANSMIT_AFTER: Duration = Duration::from_secs(1);

/// This peer's sessions with the seeds.
#[derive(Clone, Debug)]
pub(crate) struct SeedSessions {
    slots: SeedSlots,
    /// The last seed list of each open session, in the order of arrival. A seed sends each list only once.
    session_lists: Vec<(SeedSlot, Vec<String>)>,
    clusters: Clusters,
    reasons: SessionErrors,
    /// Invariant: a registration is in flight only on an open session.
    registration: RegistrationAttempt,
    leases: LeaseGrants,
    /// The longest lease that this peer wants, once it wants one.
    wanted_lease: Option<Duration>,
    /// The longest time between two connections to a seed, once a lease needs one. It outlasts the sessions.
    redial_max: Option<Duration>,
    has_warned_of_length: bool,
    history: HistoryCheck,
    digest: DigestCache,
    /// Whether this peer needs the withdrawals of instances at once.
    reads_services: bool,
}

impl SeedSessions {
    /// Creates the table of the configured seeds, with no session open.
    pub(crate) fn new(config: &Config, rng: &mut impl Rng) -> Self {
        let timeout = config.timeouts().scale(SESSION_SILENCE_MAX.get());
        SeedSessions {
            slots: SeedSlots::new(config, timeout, rng),
            session_lists: Vec::new(),
            clusters: Clusters::new(timeout),
            reasons: SessionErrors::default(),
            registration: RegistrationAttempt::new(),
            leases: LeaseGrants::default(),
            wanted_lease: config.lease,
            redial_max: None,
            has_warned_of_length: false,
            history: HistoryCheck::default(),
            digest: DigestCache::default(),
            reads_services: true,
        }
    }

    // ---- the seed list ----

    /// Returns a seed's name.
    pub(crate) fn name_of(&self, seed: SeedSlot) -> &str {
        &self.slots.names[seed.0]
    }

    /// Returns the names of the current seeds.
    pub(crate) fn names_in_use(&self) -> Vec<String> {
        self.slots.in_use().map(|seed| self.name_of(seed).to_owned()).collect()
    }

    /// Returns the target number of sessions, normally a majority of the current seeds.
    ///
    /// The target is all seeds if the connected ones name different clusters, because the rest break the tie. It is
    /// also all seeds if this peer wants a lease, so that a majority of grants survives one failure.
    pub(crate) fn quorum(&self) -> usize {
        let in_use = self.slots.in_use().count();
        let wants_all = self.clusters.are_several(self.identified()) || self.wanted_lease.is_some();
        if wants_all { in_use } else { majority(in_use) }
    }

    /// Keeps the list that `seed` has sent, in case the current one is of a discarded history.
    pub(crate) fn record_session_list(&mut self, seed: SeedSlot, since: u64, seeds: &[String]) {
        if since > 0 && (1..=SEEDS_MAX).contains(&seeds.len()) {
            self.session_lists.retain(|(from, _)| *from != seed);
            self.session_lists.push((seed, seeds.to_vec()));
        }
    }

    /// Adopts the last list of the sessions that a joiner has kept over a rollback. Any later list replaces it, because
    /// the log indexes of two histories are not comparable.
    fn restore_seed_list(&mut self, cx: &mut Context) {
        if self.slots.has_initial_list()
            && let Some((_, seeds)) = self.session_lists.last().cloned()
        {
            self.handle_seed_list(cx, 1, &seeds);
        }
    }

    /// Adopts the seed list committed at log index `since`, if it is newer than the known one.
    pub(crate) fn handle_seed_list(&mut self, cx: &mut Context, since: u64, seeds: &[String]) {
        let Some(change) = self.slots.apply_seed_list(cx, since, seeds) else { return };
        // The new seed must not inherit what the former one stated or granted.
        for seed in change.reused {
            self.clusters.forget(seed);
            self.leases.discard(seed);
            self.reasons.clear(seed);
            self.registration.forget(seed);
        }
        for seed in change.to_close {
            self.close_gracefully(cx, seed);
            // The grant of a removed seed names the former voters, and would cut the lease short.
            self.leases.discard(seed);
        }
    }

    /// Closes a session that is no longer needed. It records no failure, because the seed is not at fault.
    fn close_gracefully(&mut self, cx: &mut Context, seed: SeedSlot) {
        self.send(cx, seed, Message::Close(CloseReason::ShuttingDown));
        cx.emit(Effect::CloseSession(seed));
        self.slots.get_mut(seed).handle_closed(cx.now, cx.rng.random());
        self.end_session(cx.now, seed);
    }

    /// Ends the registration and the history check that depend on the session with `seed`. The seed's lease
    /// grant outlasts it.
    fn end_session(&mut self, now: Instant, seed: SeedSlot) {
        self.session_lists.retain(|(from, _)| *from != seed);
        self.registration.end_at(seed);
        self.history.handle_session_ended(now, seed);
    }

    // ---- sessions ----

    /// Handles a newly opened session, and states this peer's versions on it. Its timeout starts now.
    pub(crate) fn handle_opened(&mut self, cx: &mut Context, seed: SeedSlot) {
        self.slots.get_mut(seed).handle_opened(cx.now);
        self.clusters.set_quorum_timeout(self.slots.longest_timeout());
        let versions = Message::Versions(Build::own(cx.config.max_version));
        self.send(cx, seed, versions);
    }

    /// Handles a seed's statement of its versions. Closes the session if the two ends share none.
    pub(crate) fn handle_versions(&mut self, cx: &mut Context, seed: SeedSlot, theirs: VersionRange) {
        if let Err(reason) = VersionRange::up_to(cx.config.max_version).negotiate(theirs) {
            self.close(cx, seed, &format!("was rejected: {reason}"));
        } else if !self.reads_services {
            self.send_reads_services(cx, seed);
        }
    }

    /// Records whether the application reads the catalog, and notifies the seeds of a change.
    pub(crate) fn set_reads_services(&mut self, cx: &mut Context, reads: bool) {
        if std::mem::replace(&mut self.reads_services, reads) != reads {
            self.open().for_each(|seed| self.send_reads_services(cx, seed));
        }
    }

    fn send_reads_services(&self, cx: &mut Context, seed: SeedSlot) {
        let message = Message::Session(SessionMessage::ReadsServices(self.reads_services));
        cx.emit(Effect::SendToSeed { seed, message });
    }

    /// Extends the session timeouts by a stall of this peer, because the seeds' frames may still be unread.
    pub(crate) fn handle_stall(&mut self, now: Instant, time: Duration) {
        self.slots.handle_stall(now, time);
    }

    /// Handles a session that broke or failed to open. Any registration on it ends.
    pub(crate) fn handle_lost(&mut self, cx: &mut Context, seed: SeedSlot, reason: String) {
        self.reasons.record(seed, reason);
        let is_transfer = self.registration.is_fetching() || self.slots.get(seed).has_unfinished_transfer();
        // The next seed would send the same bytes over the same link. After one seed's crash, the retry is immediate.
        if self.registration.record_loss(seed) || self.is_registering_at(seed) && is_transfer {
            self.back_off_registration(cx);
        }
        self.slots.get_mut(seed).handle_lost(cx.now, cx.rng.random(), self.redial_max);
        self.end_session(cx.now, seed);
        if self.identified().next().is_none() {
            self.clusters.reset_majority_wait();
        }
    }

    /// Records a frame from a seed.
    pub(crate) fn handle_frame(&mut self, cx: &Context, seed: SeedSlot) {
        self.slots.get_mut(seed).handle_frame(cx.now);
        if !self.slots.get(seed).is_too_old {
            self.reasons.clear(seed);
        }
    }

    /// Records the session timeout that a seed announced.
    pub(crate) fn set_session_timeout(&mut self, cx: &mut Context, seed: SeedSlot, limit: Duration) {
        self.slots.set_session_timeout(cx, seed, limit);
    }

    /// Records the minimum ping interval that a busy seed requested.
    pub(crate) fn set_ping_interval(&mut self, seed: SeedSlot, every: Duration) {
        self.slots.set_ping_interval(seed, every);
        self.clusters.set_quorum_timeout(self.slots.longest_timeout());
    }

    /// Returns the known reasons that this peer cannot register, for the operator.
    pub(crate) fn reasons(&self, now: Instant) -> String {
        let names_several = self.clusters.are_several(self.identified());
        let waits_for = |seed: SeedSlot| {
            if self.slots.get(seed).is_up() && self.slots.get(seed).has_unfinished_transfer() {
                return Some("is still transferring data over a slow link".to_owned());
            }
            if self.registration.in_flight_at() == Some(seed) {
                return Some("has not answered the registration yet".to_owned());
            }
            let slot = self.slots.get(seed);
            if slot.is_without_cluster(now) {
                let reason = if slot.has_answered() { "is not in a cluster yet" } else { NO_ANSWER };
                return Some(reason.to_owned());
            }
            if slot.is_up() && slot.session.has_pong && !self.is_usable(seed) {
                return Some("is not ready".to_owned());
            }
            let cluster = self.clusters.cluster_of(seed).filter(|_| names_several)?;
            Some(format!("belongs to cluster {cluster}"))
        };
        let reasons = self.reasons.describe(&self.slots, waits_for);
        if names_several {
            format!("{reasons}; the seed list names several clusters, so remove the seeds of all but one")
        } else {
            reasons
        }
    }

    /// Sets or clears the health warnings about the quorum and the lease.
    pub(crate) fn update_warnings(&self, cx: &mut Context) {
        let reason = || self.reasons.describe_no_quorum(&self.slots);
        cx.set_warning(&NO_SEED_WITH_QUORUM, (!self.has_quorum(cx.now)).then(reason));
        self.update_lease_warnings(cx);
    }

    /// Returns whether a seed knows this member and a seed of its cluster recently showed a quorum.
    pub(crate) fn has_quorum(&self, now: Instant) -> bool {
        self.introduced().next().is_some() && self.clusters.has_recent_quorum(now)
    }

    /// Returns when a seed of this peer's cluster last showed that it has a quorum.
    pub(crate) fn last_quorum(&self) -> Instant {
        self.clusters.last_own_quorum()
    }

    /// Makes a ping due on every open session.
    pub(crate) fn ping_now(&mut self) {
        for slot in self.slots.iter_mut() {
            if let SessionState::Up { pinged, .. } = &mut slot.state {
                *pinged = None;
            }
        }
    }

    /// Returns whether the last `PONG` on an open session was ready.
    pub(crate) fn has_ready_seed(&self) -> bool {
        self.open().any(|seed| self.slots.get(seed).session.is_ready)
    }

    /// Closes a session and records it as lost. Without the `Close` message, the seed would take the end for a crash,
    /// which ends a pause tolerance.
    pub(crate) fn close(&mut self, cx: &mut Context, seed: SeedSlot, reason: &str) {
        self.send(cx, seed, Message::Close(CloseReason::ShuttingDown));
        cx.emit(Effect::CloseSession(seed));
        self.handle_lost(cx, seed, reason.to_owned());
    }

    /// Avoids a seed that is at capacity for a while, provided that another seed knows this member.
    pub(crate) fn handle_full(&mut self, cx: &mut Context, seed: SeedSlot) {
        if self.introduced().next().is_some() {
            self.slots.handle_full(cx.now, seed, cx.rng.random());
        }
    }

    /// Sends a message to one seed.
    pub(crate) fn send(&mut self, cx: &mut Context, seed: SeedSlot, message: Message) {
        cx.emit(Effect::SendToSeed { seed, message });
    }

    /// Sends a message to every seed that knows this member. If there is none, the message is dropped.
    pub(crate) fn send_to_all(&mut self, cx: &mut Context, message: &SessionMessage) {
        for seed in self.introduced().collect::<Vec<_>>() {
            self.send(cx, seed, Message::Session(message.clone()));
        }
    }

    /// Records whether a seed is the leader.
    pub(crate) fn set_leader(&mut self, seed: SeedSlot, is_leader: bool) {
        if is_leader {
            // The previous leader may have failed without notice.
            self.slots.iter_mut().for_each(|slot| slot.session.is_leader = false);
        }
        self.slots.get_mut(seed).session.is_leader = is_leader;
    }

    /// Sends a message to one seed that knows this member; there must be one. Attempt 0 goes to the leader if possible,
    /// which saves a hop. Later attempts rotate through the seeds.
    pub(crate) fn send_round_robin(&mut self, cx: &mut Context, attempt: usize, message: SessionMessage) {
        let mut seeds: Vec<SeedSlot> = self.introduced().collect();
        seeds.sort_by_key(|seed| !self.slots.get(*seed).session.is_leader);
        assert!(!seeds.is_empty(), "cannot send {message:?}: no seed knows this member");
        self.send(cx, seeds[attempt % seeds.len()], Message::Session(message));
    }

    /// Returns the seeds with open sessions, in order of preference.
    pub(crate) fn open(&self) -> impl Iterator<Item = SeedSlot> + '_ {
        self.slots.in_state(|state| matches!(state, SessionState::Up { .. }))
    }

    /// Returns the connected seeds that know this member.
    pub(crate) fn introduced(&self) -> impl Iterator<Item = SeedSlot> + '_ {
        self.slots.in_state(|state| matches!(state, SessionState::Up { introduced: true, .. }))
    }

    /// Returns the seeds that know this member and whose sessions are usable. The leader is first.
    pub(crate) fn recipients(&self) -> Vec<SeedSlot> {
        let mut seeds: Vec<SeedSlot> = self.introduced().filter(|seed| self.is_usable(*seed)).collect();
        seeds.sort_by_key(|seed| !self.slots.get(*seed).session.is_leader);
        seeds
    }

    /// Returns whether a seed that knows this member answered recently. An isolated peer suspects every neighbour, so
    /// it must not report without one.
    pub(crate) fn may_report(&self, now: Instant) -> bool {
        self.slots.has_recent_frame(now)
    }

    /// Returns the connected seeds that do not know this member yet.
    pub(crate) fn not_introduced(&self) -> Vec<SeedSlot> {
        self.slots.in_state(|state| matches!(state, SessionState::Up { introduced: false, .. })).collect()
    }

    /// Records that a seed knows this member.
    pub(crate) fn mark_introduced(&mut self, seed: SeedSlot) {
        if let SessionState::Up { introduced, .. } = &mut self.slots.get_mut(seed).state {
            *introduced = true;
        }
    }

    /// Records that no seed knows this peer's new run ID, and drops the lease grants and the registration. An answer
    /// does not name its run ID, so the sessions that may still answer an old registration are closed.
    pub(crate) fn forget_introductions(&mut self, cx: &mut Context) {
        for slot in self.slots.iter_mut() {
            if let SessionState::Up { introduced, .. } = &mut slot.state {
                slot.session.names_unverified_incarnation |= *introduced && !slot.session.is_verified;
                *introduced = false;
            }
        }
        self.leases.clear();
        for seed in self.registration.end() {
            self.close(cx, seed, "did not answer the registration of the previous run ID");
        }
    }

    /// Returns whether the peer has its target number of sessions, or has waited long enough since its admission.
    pub(crate) fn is_settled(&self, now: Instant, admitted: Instant) -> bool {
        self.introduced().count() >= self.quorum() || now >= admitted + JOIN_WAIT_MAX.get()
    }

    /// Closes all sessions gracefully before the peer exits. The slots are not updated, because no step reads them
    /// again.
    pub(crate) fn close_all(&self, cx: &mut Context) {
        for seed in self.open() {
            cx.emit(Effect::SendToSeed { seed, message: Message::Close(CloseReason::ShuttingDown) });
            cx.emit(Effect::CloseSession(seed));
        }
    }

    /// Records the leaders that `seed` has announced, for the history check.
    pub(crate) fn record_leaders(&mut self, seed: SeedSlot, leaders: Arc<Leaders>) {
        self.slots.get_mut(seed).session.leaders = leaders;
    }

    /// Returns the last leaders that `seed` has sent on its session.
    pub(crate) fn leaders_of(&self, seed: SeedSlot) -> &Leaders {
        &self.slots.get(seed).session.leaders
    }

    // ---- the registration ----

    /// Returns the seed to register with, if a registration is due and a suitable session is open. The attempt then
    /// counts as in flight.
    #[must_use]
    pub(crate) fn poll_registration(&mut self, cx: &Context, own: Option<ClusterId>) -> Option<SeedSlot> {
        // Do not retry with a seed that timed out, because it may be hung.
        if let Some(seed) = self.registration.poll_timeout(cx.now) {
            self.prefer_others(seed);
        }
        if !self.registration.may_begin(cx.now) {
            return None;
        }
        let seed = self.to_register_with(cx.now, own)?;
        self.registration.begin(cx.now, seed);
        Some(seed)
    }

    /// Moves `seed` to the end of the preference order.
    pub(crate) fn prefer_others(&mut self, seed: SeedSlot) {
        self.slots.prefer_others(seed);
    }

    /// Records an answer to a registration, and returns whether it counts.
    #[must_use]
    pub(crate) fn handle_registration_answer(&mut self, seed: SeedSlot, admits: bool) -> bool {
        self.registration.handle_answer(seed, admits)
    }

    /// Records a seed's final rejection, and returns whether a majority of the seeds has sent one.
    ///
    /// Only a member gets the seed list. A peer that has followed a recovery without being one still lists the lost
    /// seeds, so it counts only those that have named the recovered cluster.
    pub(crate) fn record_final_rejection(&mut self, seed: SeedSlot) -> bool {
        let lists_lost_seeds = self.slots.has_initial_list() && self.clusters.is_of_successor(seed);
        let counts = |other: &SeedSlot| !lists_lost_seeds || self.clusters.is_of_successor(*other);
        let quorum = majority(self.slots.in_use().filter(counts).count().max(1));
        self.registration.record_final_rejection(seed) >= quorum
    }

    /// Forgets the final rejections, because the peer has another token now.
    pub(crate) fn forget_final_rejections(&mut self) {
        self.registration.forget_final_rejections();
    }

    /// Returns whether the registration in flight is for `seed`.
    pub(crate) fn is_registering_at(&self, seed: SeedSlot) -> bool {
        self.registration.in_flight_at() == Some(seed)
    }

    /// Returns whether this peer waits for an admission that a seed has offered.
    pub(crate) fn is_fetching_admission(&self) -> bool {
        self.registration.is_fetching()
    }

    /// Delays the next registration after a rejection.
    pub(crate) fn back_off_registration(&mut self, cx: &mut Context) {
        self.registration.handle_rejected(cx.now, cx.rng.random());
    }

    /// Delays the next registration until `at`, after this peer was removed.
    pub(crate) fn delay_registration(&mut self, at: Instant) {
        self.registration.wait_until(at);
    }

    /// Returns the rest of the delay after a removal, or `None` if it has passed.
    pub(crate) fn rejoin_delay(&self, now: Instant) -> Option<Duration> {
        self.registration.rejoin_delay(now)
    }

    /// Records an admission by `seed`, which now knows this member. `is_verified` is false if the peer keeps a view
    /// that is newer than the seed's, or leaders or topics. An admission replaces none of these, so they need a history
    /// check.
    pub(crate) fn handle_admission(&mut self, now: Instant, seed: SeedSlot, is_verified: bool) {
        self.verify_by_admission(now, seed, is_verified);
        self.registration.handle_admitted();
        // A peer can join a recovered cluster directly, after the lost seeds have named the former one.
        let (slots, own) = (&self.slots, self.clusters.cluster_of(seed));
        self.clusters.retain_claims(|other, cluster| Some(cluster) == own || slots.get(other).is_up());
        self.mark_introduced(seed);
    }

    // ---- cluster IDs ----

    /// Sends this peer's cluster ID on every session that does not have it yet. `own` is `None` before the first join.
    pub(crate) fn send_cluster_id(&mut self, cx: &mut Context, own: Option<ClusterId>) {
        for seed in self.open().collect::<Vec<_>>() {
            if let SessionState::Up { claimed, .. } = &mut self.slots.get_mut(seed).state
                && *claimed != Some(own)
            {
                *claimed = Some(own);
                self.send(cx, seed, Message::Session(SessionMessage::Cluster(own)));
            }
        }
    }

    /// Records a seed's cluster ID. Returns whether it differs from this peer's `own`.
    #[must_use]
    pub(crate) fn handle_cluster_id(
        &mut self,
        cx: &mut Context,
        own: Option<ClusterId>,
        seed: SeedSlot,
        named: SeedCluster,
    ) -> bool {
        let SeedCluster { id: cluster, is_successor } = named;
        if let SessionState::Up { identified, .. } = &mut self.slots.get_mut(seed).state {
            *identified = true;
        }
        self.request_cluster_version(seed);
        self.clusters.record_claim(cx.now, seed, cluster, own.filter(|own| is_successor && *own != cluster));
        let Some(own) = own.filter(|own| *own != cluster) else { return false };
        self.leases.discard(seed);
        if self.clusters.mark_reported(seed, cluster) {
            cx.warn(clusters::other_cluster_warning(self.name_of(seed), own, named));
        }
        true
    }

    /// Forgets the clusters that the seeds have named, except for the `successor` to which this peer moves.
    pub(crate) fn forget_former_cluster(&mut self, successor: ClusterId) {
        self.clusters.keep_only(successor);
    }

    /// Records that `seed` has a quorum, if it belongs to this peer's cluster.
    pub(crate) fn record_quorum(&mut self, cx: &Context, own: ClusterId, seed: SeedSlot) {
        let is_identified = matches!(self.slots.get(seed).state, SessionState::Up { identified: true, .. });
        if is_identified && self.clusters.cluster_of(seed) == Some(own) {
            self.clusters.record_own_quorum(cx.now);
        }
    }

    /// Returns the cluster that a seed last named.
    pub(crate) fn cluster_of(&self, seed: SeedSlot) -> Option<ClusterId> {
        self.clusters.cluster_of(seed)
    }

    /// Returns the connected seeds that have named their cluster.
    fn identified(&self) -> impl Iterator<Item = SeedSlot> + '_ {
        self.slots.in_state(|state| matches!(state, SessionState::Up { identified: true, .. }))
    }

    /// Returns the seed to register with. It belongs to this peer's cluster or, before the first join, to the cluster
    /// that most seeds name. Its session is usable.
    fn to_register_with(&self, now: Instant, own: Option<ClusterId>) -> Option<SeedSlot> {
        let to_join = || self.clusters.to_join(now, self.identified(), self.slots.in_use().count());
        let cluster = own.or_else(to_join)?;
        // The version comes with the first pong. Taking any usable seed instead would send all joins to the nearest.
        let may_be_usable =
            |seed: &SeedSlot| self.is_usable(*seed) || !self.slots.get(*seed).session.has_pong;
        let mut seeds = self.identified().filter(|seed| self.clusters.cluster_of(*seed) == Some(cluster));
        seeds.find(may_be_usable).filter(|seed| self.is_usable(*seed))
    }

    /// Returns the cluster to move to, if there is one and `own` has shown no quorum for the timeout.
    #[must_use]
    pub(crate) fn to_follow(&self, now: Instant, own: ClusterId) -> Option<ClusterSwitch> {
        self.other_cluster(now, own).filter(|other| now >= other.from)
    }

    /// Returns the cluster that the current seeds, or else those of the initial list, lead to. A new cluster may have
    /// none of the current seeds.
    fn other_cluster(&self, now: Instant, own: ClusterId) -> Option<ClusterSwitch> {
        if self.clusters.are_all(own) {
            return None;
        }
        // A former seed may survive without the entry that removed it.
        let recovered =
            || self.clusters.to_follow(now, own, self.slots.all()).filter(|other| other.is_successor);
        self.clusters
            .to_follow(now, own, self.slots.in_use())
            .or_else(|| self.clusters.to_follow(now, own, self.slots.listed()))
            .or_else(recovered)
    }

    /// Closes all sessions, drops the lease grants and returns to the initial seed list after a change of cluster. New
    /// sessions ensure that no message about the old cluster arrives later.
    pub(crate) fn restart_sessions(&mut self, cx: &mut Context) {
        // The seeds that may still answer need no handling, because all sessions close below.
        self.registration.end();
        self.registration.forget_final_rejections();
        for seed in self.open().collect::<Vec<_>>() {
            self.close_gracefully(cx, seed);
        }
        self.leases.clear();
        self.slots.reset_to_initial_list();
        self.clusters.record_own_quorum(cx.now);
    }

    // ---- time ----

    /// Opens, pings and closes the sessions that are due, and publishes until when this peer holds a lease. A changed
    /// health score is sent with the next ping.
    pub(crate) fn poll(&mut self, cx: &mut Context, own: Option<Incarnation>, health_score: u32) {
        assert!(
            (LocalHealth::HEALTHY..=LocalHealth::WORST).contains(&health_score),
            "health score {health_score} is out of range"
        );
        self.restore_seed_list(cx);
        let overdue = self.slots.poll_overdue(cx.now);
        // Timed-out sessions still count here, so the next step replaces them.
        let mut quorum = self.quorum();
        let opened = self.slots.open_missing(cx.now, quorum);
        for (seed, overdue) in overdue {
            match overdue {
                Overdue::Timeout if self.slots.get(seed).has_answered() => self.close(cx, seed, "timed out"),
                Overdue::Timeout => self.close(cx, seed, &format!("timed out: it {NO_ANSWER}")),
                Overdue::Ping => {
                    if std::mem::replace(
                        &mut self.slots.get_mut(seed).session.sent_health_score,
                        health_score,
                    ) != health_score
                    {
                        self.send(cx, seed, Message::Session(SessionMessage::HealthScore(health_score)));
                    }
                    // The nonce encodes the send time. 0 is reserved for JSON members, which may omit the nonce.
                    let nonce = cx.now.as_nanos().max(1);
                    cx.emit(Effect::SendToSeed { seed, message: Message::Ping { nonce } });
                }
            }
            // A closed session may have been the only one with another cluster.
            quorum = self.quorum();
        }
        let preferred = self.slots.poll_rebalance(cx.now, quorum, &mut cx.rng);
        let repeat_after = self.redial_max.filter(|time| *time < SYN_RETRANSMIT_AFTER);
        for seed in opened.into_iter().chain(preferred) {
            cx.emit(Effect::OpenSession { seed, address: self.name_of(seed).to_owned(), repeat_after });
        }
        let superfluous = self.slots.former_to_close(cx.now).into_iter().chain(self.slots.surplus(quorum));
        superfluous.for_each(|seed| self.close_gracefully(cx, seed));
        self.leases.poll(cx, own, self.slots.in_use().count());
    }

    /// Returns the next deadline for a peer of cluster `own`.
    pub(crate) fn deadline(&self, now: Instant, own: Option<ClusterId>, has_to_register: bool) -> Instant {
        let requests =
            self.history.deadline().min(self.next_view_request().map_or(Instant::NEVER, |(_, at)| at));
        let sessions = self.slots.deadline(now, self.quorum()).min(requests);
        let other = own.and_then(|own| self.other_cluster(now, own));
        let follows = other.map_or(Instant::NEVER, |other| other.from);
        let due = sessions.min(follows).min(self.leases.published().unwrap_or(Instant::NEVER));
        if !has_to_register {
            return due;
        }
        let seed = self.to_register_with(now, own);
        let majority_wait = match (own, seed) {
            // When the wait ends, the peer may be able to choose a cluster.
            (None, None) => self.clusters.majority_wait_deadline(now),
            (Some(_), _) | (_, Some(_)) => Instant::NEVER,
        };
        due.min(self.registration.deadline(seed.is_some())).min(majority_wait)
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub(crate) fn verify(&self) {
        self.slots.verify();
        if let Some(seed) = self.registration.in_flight_at() {
            let is_open = self.slots.get(seed).is_up();
            assert!(is_open, "a registration is in flight at {seed:?}, whose session is not open");
        }
    }
}

#[cfg(test)]
mod tests;
