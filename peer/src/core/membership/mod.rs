//! This peer's own membership: its phase, its run ID and its view.
//!
//! The view comes only from the Raft log, through the seeds. Suspicions live in `peer/core/failure` and never change
//! it. This module also keeps the members' degrees and the rejoin backoff.
//!
//! It reads only the context and sends no messages. It logs `JOINED`, `VIEW`, `DEAD_CONFIRMED`, `LEFT` and
//! `DECLARED_DEAD`.

mod delta;
mod desired_tags;
mod former;
mod identity;
mod phase;

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::wire::message::{ClusterId, Joiner, Roster, TagUpdate};
use coterie_common::{
    Address, Change, Ended, Epoch, Event, EventLine, Incarnation, Instant, MemberId, Message, Rejection,
    RunId, Scope, SecretKey, Tags, Tally, Token, View, Wire,
};
use rand::RngExt;

pub(crate) use delta::{ViewDelta, ended_member, joined_member};
pub(crate) use phase::LeaveAction;

use desired_tags::DesiredTags;
use former::FormerMembers;
use identity::Identity;
use phase::{Phase, RejoinBackoff};

use crate::core::context::Context;
use crate::core::effect::Effect;

/// The interval between warnings while the peer cannot join.
const JOIN_WARNING_INTERVAL: Knob<Duration> = Knob::new("JOIN_WARNING_INTERVAL", Duration::from_secs(10));

/// This peer's membership state and its view of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    me: Address,
    /// Replaced after each removal.
    identity: Identity,
    /// Holds the incarnation, so only a member has one.
    phase: Phase,
    /// The cluster that admitted this peer. It survives a removal, because the peer rejoins the same cluster.
    cluster: Option<ClusterId>,
    /// The latest view. It survives a removal, so that the peer can report the changes that it missed.
    view: View,
    former: FormerMembers,
    /// Each member's link count in the last whole view. It may be stale, and only guides the choice of neighbours.
    degrees: BTreeMap<Address, u32>,
    /// The rejoin backoff, which spans incarnations.
    removals: RejoinBackoff,
    /// The tags to publish. The peer requests them until the view shows them.
    tags: DesiredTags,
    /// When the peer last warned that it is waiting for the seeds.
    last_join_warning: Instant,
    /// Whether the peer was ever a member. `--join-timeout` applies only to the first join.
    ever_joined: bool,
}

impl Membership {
    /// Creates the state of a joining peer at `me`.
    pub(crate) fn new(me: Address, key: SecretKey, tags: Tags) -> Self {
        Membership {
            me,
            identity: Identity::new(key, me),
            phase: Phase::Joining,
            cluster: None,
            view: View::default(),
            former: FormerMembers::default(),
            degrees: BTreeMap::new(),
            removals: RejoinBackoff::new(),
            tags: DesiredTags::new(tags),
            last_join_warning: Instant::START,
            ever_joined: false,
        }
    }

    /// Checks that a member is in its own view and has a cluster.
    pub(crate) fn verify(&self) {
        let Some(own) = self.id() else { return };
        assert!(self.view.get(own).is_some(), "member {own} is missing from its own view");
        assert!(self.cluster.is_some(), "member {own} has no cluster");
    }

    // ---- queries ----

    /// Returns the view, which is empty before the first registration.
    pub(crate) fn view(&self) -> &View {
        &self.view
    }

    /// Returns the run ID of a current or recently removed member.
    pub(crate) fn run_id_of(&self, id: MemberId) -> Option<RunId> {
        self.view.get(id).map(|member| member.life).or_else(|| self.former.run_id_of(id))
    }

    /// Returns the cluster that last admitted this peer, even after a removal.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Returns whether `cluster` differs from this peer's. JSON members name no cluster, so `None` counts as the same.
    pub(crate) fn is_other_cluster(&self, cluster: Option<ClusterId>) -> bool {
        self.cluster.zip(cluster).is_some_and(|(own, theirs)| own != theirs)
    }

    /// Returns the current run ID.
    pub(crate) fn run_id(&self) -> RunId {
        self.identity.run_id()
    }

    /// Returns the incarnation while this peer is a member, including while it leaves.
    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        self.phase.incarnation()
    }

    /// Returns this peer's ID while it is a member.
    pub(crate) fn id(&self) -> Option<MemberId> {
        self.incarnation().map(|incarnation| MemberId { address: self.me, incarnation })
    }

    /// Returns whether this peer is a member and is not leaving. A leaving peer starts no dials, suspicions or demo
    /// messages.
    pub(crate) fn is_member(&self) -> bool {
        matches!(self.phase, Phase::Member { .. })
    }

    /// Returns whether this peer was ever a member.
    pub(crate) fn was_member(&self) -> bool {
        self.ever_joined
    }

    /// Returns whether this member has logged `JOINED` and chosen its neighbours.
    pub(crate) fn is_announced(&self) -> bool {
        matches!(self.phase, Phase::Member { announced: true, .. })
    }

    /// Returns whether this peer is joining or rejoining.
    pub(crate) fn is_joining(&self) -> bool {
        matches!(self.phase, Phase::Joining)
    }

    /// Returns whether this peer is waiting for its leave to commit.
    pub(crate) fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving { .. })
    }

    /// Returns whether this peer has stopped. That phase is final.
    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped)
    }

    /// Returns the admission time, if `JOINED` has not been logged yet.
    pub(crate) fn unannounced_since(&self) -> Option<Instant> {
        match self.phase {
            Phase::Member { since, announced: false, .. } => Some(since),
            Phase::Member { .. } | Phase::Joining | Phase::Leaving { .. } | Phase::Stopped => None,
        }
    }

    /// Looks up `id` in the view. An ID without an incarnation matches the current member at its address.
    pub(crate) fn resolve_member(&self, id: MemberId) -> Option<MemberId> {
        match id.incarnation {
            Incarnation::NONE => self.view.at(id.address).map(|m| m.id),
            _ => self.view.get(id).map(|m| m.id),
        }
    }

    /// Returns the encoding of the member at `address`, or the native one if there is no such member.
    pub(crate) fn wire_of(&self, address: Address) -> Wire {
        self.view.at(address).map_or(Wire::Native, |m| m.wire)
    }

    /// Returns a member's link count in the last whole view, or 0 if it joined later.
    pub(crate) fn degree(&self, address: Address) -> u32 {
        self.degrees.get(&address).copied().unwrap_or(0)
    }

    /// Returns the key from which the run ID derives.
    pub(crate) fn key(&self) -> &SecretKey {
        self.identity.key()
    }

    /// Builds the answer to a ping. The run ID shows the prober which process it reached. The peer is `ready` only if
    /// it is a member, is not leaving, and `seeds_ready` is true.
    pub(crate) fn pong(&self, nonce: u64, seeds_ready: bool) -> Message {
        Message::Pong {
            nonce,
            address: self.me,
            run_id: Some(self.identity.run_id()),
            incarnation: self.incarnation(),
            ready: self.is_member() && seeds_ready,
        }
    }

    // ---- joining ----

    /// Returns the join timeout if it has expired before the first join.
    pub(crate) fn expired_join_timeout(&self, cx: &Context) -> Option<Duration> {
        let limit = cx.config.join_timeout.filter(|_| !self.ever_joined)?;
        (cx.now >= Instant::START + limit).then_some(limit)
    }

    /// Returns whether a warning about the pending join is due, and if so restarts the interval.
    #[must_use]
    pub(crate) fn poll_join_warning(&mut self, now: Instant) -> bool {
        let is_due = now >= self.last_join_warning + JOIN_WARNING_INTERVAL.get();
        if is_due {
            self.last_join_warning = now;
        }
        is_due
    }

    /// Builds this peer's registration.
    pub(crate) fn joiner(&self, token: Option<Token>) -> Joiner {
        let scope = token.as_ref().and_then(Token::scope).filter(|_| self.ever_joined);
        let tags = scope.map_or_else(|| self.tags.requested().clone(), |scope| self.tags.for_rejoin(scope));
        Joiner { tags, token: token.map(Box::new), ..Joiner::new(self.me, self.identity.run_id()) }
    }

    /// Generates a new key and run ID. An ended run ID can never join again.
    pub(crate) fn renew_identity(&mut self, cx: &mut Context) {
        self.identity = Identity::new(cx.generate_key(), self.me);
    }

    /// Takes the peer's new address from `cx`, with a run ID for it. The peer must be joining.
    pub(crate) fn handle_moved(&mut self, cx: &mut Context) {
        self.me = cx.me;
        self.renew_identity(cx);
    }

    /// Records the admission. The caller must apply the view in the same step, so that the member is in its own view.
    pub(crate) fn handle_admission(&mut self, now: Instant, cluster: ClusterId, incarnation: Incarnation) {
        let is_its_own = self.cluster.is_none_or(|own| own == cluster);
        assert!(is_its_own, "{incarnation} admitted by cluster {cluster}, but belongs to {:?}", self.cluster);
        self.phase.become_member(now, incarnation);
        self.cluster = Some(cluster);
        self.ever_joined = true;
    }

    /// Logs `JOINED`. `seeds` is the number of sessions that know this member.
    pub(crate) fn announce(&mut self, cx: &mut Context, seeds: usize) {
        let line = EventLine::new("JOINED").with("incarnation", self.phase.announce());
        let line = line.with("epoch", self.view.epoch).with("members", self.view.len());
        cx.log(line.with("seeds", seeds));
    }

    // ---- the view ----

    /// Applies the changes that are newer than the view, and returns them.
    #[must_use]
    pub(crate) fn apply_changes(&mut self, epoch: Epoch, changes: Vec<Change>) -> ViewDelta {
        let before = self.view.epoch;
        let known = self.former.remember(&self.view, &changes);
        let delta = self.view.apply(epoch, changes);
        assert!(self.view.epoch >= before, "the view went back from {before} to {}", self.view.epoch);
        self.record_own_tags();
        ViewDelta::new(delta, known)
    }

    /// Applies a whole view from the seed named `from`, unless it is older than this peer's. Returns the difference if
    /// the view was replaced.
    #[must_use]
    pub(crate) fn apply_whole_view(
        &mut self,
        cx: &mut Context,
        from: &str,
        roster: Roster,
        ended: &[Ended],
    ) -> Option<ViewDelta> {
        // A view that lacks this member came from a faulty seed, so replace it whatever its epoch.
        let lacks_self = self.id().is_some_and(|me| self.view.get(me).is_none());
        if roster.epoch < self.view.epoch && !lacks_self {
            // The seed is lagging. Its view would bring back dead members.
            return None;
        }
        let line =
            EventLine::new("PEER_LIST").with("epoch", roster.epoch).with("members", roster.members.len());
        cx.log(line.with("from", from));
        // Degrees are not part of the view, so they may be newer even at the same epoch.
        self.degrees = roster.members.iter().map(|(m, degree)| (m.id.address, *degree)).collect();
        if roster.epoch == self.view.epoch && !self.view.is_empty() && !lacks_self {
            return None;
        }
        let next = View::new(roster.epoch, roster.members.into_iter().map(|(m, _)| m));
        let delta = self.view.difference(&next, ended);
        let known = self.former.remember(&self.view, &delta);
        self.view = next;
        self.record_own_tags();
        Some(ViewDelta::new(delta, known))
    }

    /// Logs the end of a known member and forgets its degree. Call it after updating the view, so that a successor at
    /// the same address keeps the degree.
    pub(crate) fn handle_member_ended(
        &mut self,
        cx: &mut Context,
        id: MemberId,
        change: &Change,
        delta: &ViewDelta,
    ) {
        let log_entry = match &change.event {
            // A replacement has no line of its own. `VIEW` counts it.
            Event::Joined(_) | Event::Replaced { .. } | Event::Updated(_) => None,
            Event::Died(..) => Some(("DEAD_CONFIRMED", "dead")),
            Event::Left(_) => Some(("LEFT", "peer")),
        };
        if let Some((event, key)) = log_entry
            && delta.was_known(id)
        {
            let line = EventLine::new(event).with(key, id.address).with("incarnation", id.incarnation);
            cx.log(line.with("epoch", change.epoch));
        }
        if self.view.at(id.address).is_none() {
            self.degrees.remove(&id.address);
        }
    }

    /// Logs `VIEW` with the counts of the changes. Call it after logging the ended members.
    pub(crate) fn log_view(&self, cx: &mut Context, delta: &ViewDelta) {
        cx.log(self.view.line(Tally::of(delta.changes())));
    }

    // ---- tags ----

    fn record_own_tags(&mut self) {
        if let Some(own) = self.id().and_then(|id| self.view.get(id)) {
            self.tags.handle_committed(&own.tags);
        }
    }

    /// Returns the tags that the application has set.
    pub(crate) fn requested_tags(&self) -> &Tags {
        self.tags.requested()
    }

    /// Fits the desired tags to the scope of a new membership. Returns the refusal of each tag that it drops.
    pub(crate) fn apply_scope(&mut self, scope: Option<&Scope>) -> Vec<Rejection> {
        self.tags.apply_scope(scope)
    }

    /// Replaces the requested tags.
    pub(crate) fn set_tags(&mut self, now: Instant, tags: Tags) {
        self.tags.set(now, tags);
    }

    /// Handles the seeds' rejection of `tags`. Returns whether they are still desired.
    pub(crate) fn handle_tags_rejected(&mut self, now: Instant, tags: &Tags) -> bool {
        self.tags.handle_rejected(now, tags)
    }

    /// Handles a committed change of this member's services, which supersedes any tag update in flight.
    pub(crate) fn handle_own_services_changed(&mut self, now: Instant) {
        self.tags.handle_superseded(now);
    }

    /// Returns whether the view shows the desired tags.
    pub(crate) fn has_desired_tags(&self) -> bool {
        self.id().and_then(|id| self.view.get(id)).is_some_and(|own| own.tags == *self.tags.get())
    }

    /// Returns the attempt number and the tag update, if one is due. The attempt number selects the seed.
    #[must_use]
    pub(crate) fn poll_tag_update(&mut self, now: Instant) -> Option<(usize, TagUpdate)> {
        let own = self.id().filter(|_| self.is_member()).and_then(|id| self.view.get(id))?;
        self.tags.poll_update(now, own)
    }

    // ---- removal and leaving ----

    /// Logs `DECLARED_DEAD`: the seeds removed this member while it was running.
    pub(crate) fn log_declared_dead(&self, cx: &mut Context, incarnation: Incarnation, epoch: Epoch) {
        cx.log(EventLine::new("DECLARED_DEAD").with("incarnation", incarnation).with("epoch", epoch));
    }

    /// Returns to joining with a new run ID, and returns the rejoin delay. `removed_count` is the number of members
    /// removed at once.
    #[must_use]
    pub(crate) fn begin_rejoin(&mut self, cx: &mut Context, removed_count: usize) -> Duration {
        self.renew_identity(cx);
        self.last_join_warning = cx.now;
        let membership = self.phase.become_removed(cx.now);
        self.removals.next_delay(membership, removed_count, cx.rng.random())
    }

    /// Moves to a newly bootstrapped cluster, discarding the view and the run ID. The peer must be joining.
    pub(crate) fn follow_cluster(&mut self, cx: &mut Context, cluster: ClusterId) {
        assert!(self.is_joining(), "cannot follow cluster {cluster} in phase {:?}", self.phase);
        self.switch_cluster(cx, cluster);
        self.forget_view(cx);
        self.renew_identity(cx);
    }

    /// Discards the view, because the seeds have another history. The peer must not be a member.
    pub(crate) fn forget_view(&mut self, cx: &mut Context) {
        self.view = View::default();
        self.degrees = BTreeMap::new();
        self.former = FormerMembers::default();
        cx.emit(Effect::EpochsReset);
    }

    /// Changes the cluster ID and logs `CLUSTER_CHANGED`. It keeps the view, because a successor cluster continues the
    /// epochs.
    pub(crate) fn switch_cluster(&mut self, cx: &mut Context, cluster: ClusterId) {
        let former = self.cluster.replace(cluster);
        let Some(former) = former else { panic!("a peer without a cluster switches to {cluster}") };
        assert_ne!(former, cluster, "the peer already belongs to this cluster");
        // A restore removes every member. Earlier removals must not delay this peer beyond the rejoin period.
        self.removals = RejoinBackoff::new();
        cx.log(EventLine::new("CLUSTER_CHANGED").show("from", former).show("to", cluster));
    }

    /// Starts leaving. Returns whether the peer can exit immediately.
    #[must_use]
    pub(crate) fn leave(&mut self, now: Instant) -> bool {
        self.phase.leave(now)
    }

    /// Returns the due step of a leave.
    #[must_use]
    pub(crate) fn poll_leave(&mut self, now: Instant) -> LeaveAction {
        self.phase.poll_leave(now)
    }

    /// Stops the peer, from any phase.
    pub(crate) fn stop(&mut self) {
        self.phase = Phase::Stopped;
    }

    /// Returns the next deadline. For a joining peer that is the next warning or the join timeout; the registration has
    /// its own deadline.
    pub(crate) fn deadline(&self, cx: &Context) -> Instant {
        if !self.is_joining() {
            let own = self.id().filter(|_| self.is_member()).and_then(|id| self.view.get(id));
            return self.phase.deadline().min(own.map_or(Instant::NEVER, |own| self.tags.deadline(own)));
        }
        // This must agree with `expired_join_timeout`, or the shell would spin on a deadline that does nothing.
        let limit = cx.config.join_timeout.filter(|_| !self.ever_joined);
        let given_up = limit.map_or(Instant::NEVER, |limit| Instant::START + limit);
        given_up.min(self.last_join_warning + JOIN_WARNING_INTERVAL.get())
    }
}
