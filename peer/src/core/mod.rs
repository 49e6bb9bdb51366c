//! The peer's deterministic core: inputs go in with the time, and effects come out.
//!
//! ```text
//! Input --> Peer::step(now) --> [Effect]        Peer::next_deadline() --> the shell sleeps until then
//! ```
//!
//! These modules each own one part of the state:
//!
//! ```text
//! seeds        sessions with seeds, and the registration
//! membership   the phase, the run ID and the view
//! overlay      connections, links, dials                       reads membership
//! failure      detectors, suspicions, juries, probes           reads membership and overlay
//! gossip       broadcasts sent and received                    reads membership and overlay
//! elections    this peer's campaigns, and the known leaders
//! advertisement this peer's services without an ID, and its drain
//! instances    the instances that this peer registers
//! services     the catalog
//! topics       subscriptions, and the state that the seeds push
//! shard_groups this peer's candidacies and shards              changes topics
//! scope        the scope under which this member was admitted
//! rejoin       whether the view is complete enough to serve
//! saved_view   the view of an earlier process, until the first admission
//! cut_off      whether the seeds have lost most of the view
//! tolerance    this peer's pause tolerance, and its last pause
//! exits        the exits of other members that this peer reports
//! succession   the inheritance of a predecessor's work
//! ```
//!
//! A module reads only the modules listed beside it, and returns any result that concerns another. Only `routes` passes
//! results between modules. All modules share the `context`.
//!
//! The core has no clock, entropy, sockets or `async`. Time arrives with each input and randomness comes from a seeded
//! RNG, so the inputs determine the run.

mod advertisement;
pub mod config;
mod console;
mod context;
mod counters;
mod cut_off;
mod demo;
mod effect;
mod elections;
mod exits;
mod failed_numbers;
mod failure;
mod gossip;
mod inherited;
mod instances;
mod lost_work;
mod membership;
mod overlay;
mod pauses;
mod record_sender;
mod rejoin;
mod resend;
mod routes;
mod saved_view;
mod scope;
mod seeds;
mod services;
mod shard_groups;
mod succession;
mod token;
mod tolerance;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::health::warnings::Warning;
use coterie_common::history::Claims;
use coterie_common::state::record::{Topic, TopicState};
use coterie_common::wire::message::{ClusterId, ExitStatement, LinkMessage};
use coterie_common::{
    Address, Catalog, Epoch, Histogram, Incarnation, Instant, KnownLeaders, Leaders, MemberId, Message,
    Rejection, Role, RunId, SecretKey, Tags, Timestamp, View,
};

pub use config::{Config, OverlayKind};
pub use counters::Counter;
pub use effect::{
    Activity, CampaignId, CampaignState, CandidacyEvent, CandidacyId, CandidacyRequest, ConnectionId,
    DialFailure, Effect, Input, LossReason, MissCause, Missed, Participation, SeedSlot, ServiceNotes,
};
pub use record_sender::{ItemErrors, Outcomes};
pub use saved_view::SavedView;

use advertisement::OwnAdvertisement;
use context::Context;
use demo::Demo;
use elections::Elections;
use failure::FailureDetection;
use gossip::Gossip;
use instances::Instances;
use membership::Membership;
use overlay::Overlay;
use rejoin::Rejoin;
use scope::OwnScope;
use seeds::SeedSessions;
use services::Services;
use shard_groups::ShardGroups;
use topics::Topics;

/// The state machine of a peer. It can be cloned, for example to keep a snapshot in a test.
#[derive(Clone, Debug)]
pub struct Peer {
    cx: Context,
    seeds: SeedSessions,
    membership: Membership,
    overlay: Overlay,
    failure: FailureDetection,
    gossip: Gossip,
    elections: Elections,
    services: Services,
    advertisement: OwnAdvertisement,
    instances: Instances,
    topics: Topics,
    shard_groups: ShardGroups,
    /// Until when a requested stop waits for the application to release its shards.
    stop_deadline: Option<Instant>,
    /// Until when that stop then waits for the seeds to commit the failures of work, or to send an offered admission.
    report_deadline: Option<Instant>,
    rejoin: Rejoin,
    /// The view of an earlier process, until the first admission.
    saved_view: Option<SavedView>,
    cut_off: cut_off::CutOff,
    tolerance: tolerance::Tolerance,
    own_pause: tolerance::OwnPause,
    exits: exits::Exits,
    succession: succession::Succession,
    /// Until when an exit for a restart waits for this peer's broadcasts.
    restart_deadline: Option<Instant>,
    /// Whether the application reads the catalog.
    reads_services: bool,
    /// The requester of the last change of the tags, unless that was the application.
    tag_claims: Claims,
    /// The last rejection after which this peer tried to register again, for the error of a join timeout.
    last_rejection: Option<Rejection>,
    demo: Demo,
    token: token::JoinToken,
    scope: OwnScope,
    /// The next deadline, as computed at the end of the last step.
    deadline: Instant,
}

impl Peer {
    /// Creates a peer that listens at `me` and derives all randomness from `rng_seed`. It does nothing until the first
    /// step.
    pub fn new(me: Address, config: Config, rng_seed: [u8; 32]) -> Self {
        let mut cx = Context::new(me, config, rng_seed);
        let seeds = SeedSessions::new(&cx.config, &mut cx.rng);
        // Keep this after the seed shuffle. Reordering RNG calls changes the run that an RNG seed produces.
        let key = cx.generate_key();
        Peer {
            seeds,
            membership: Membership::new(me, key, cx.config.tags.clone()),
            overlay: Overlay::default(),
            failure: FailureDetection::default(),
            gossip: Gossip::default(),
            elections: Elections::default(),
            services: Services::default(),
            advertisement: OwnAdvertisement::default(),
            instances: Instances::default(),
            topics: Topics::default(),
            shard_groups: ShardGroups::default(),
            stop_deadline: None,
            report_deadline: None,
            rejoin: Rejoin::default(),
            saved_view: None,
            cut_off: cut_off::CutOff::default(),
            tolerance: tolerance::Tolerance::new(cx.config.pause_tolerance),
            own_pause: tolerance::OwnPause::default(),
            exits: exits::Exits::default(),
            succession: succession::Succession::new(cx.config.bequest.clone()),
            restart_deadline: None,
            reads_services: true,
            tag_claims: Claims::default(),
            last_rejection: None,
            demo: Demo::new(cx.config.messages),
            token: token::JoinToken::new(cx.config.token.clone()),
            scope: OwnScope::default(),
            deadline: Instant::NEVER,
            cx,
        }
    }

    /// Handles one input at `now` and returns the effects to perform, in order.
    ///
    /// # Panics
    /// Panics if time goes backwards or an invariant is broken. Remote input cannot cause either.
    pub fn step(&mut self, now: Instant, input: Input) -> Vec<Effect> {
        // A deadline that was already past when it was set does not indicate a stall.
        let expected_wake = self.deadline.max(self.cx.now);
        let last_step = self.cx.now;
        self.cx.begin_step(now);
        // Detect a stall first, so that pings left unanswered during it do not count as missed.
        if let Some(stall) = self.failure.handle_wake(&mut self.cx, expected_wake) {
            self.seeds.handle_stall(now, stall);
            self.own_pause.record(now, last_step, stall);
        }
        self.check_lease_lapse();
        self.handle_input(input);
        // Any input can make work due immediately.
        self.poll();
        self.deadline = self.compute_deadline();
        self.cx.take_effects()
    }

    /// Returns the latest time at which to call [`step`](Self::step) again, or [`Instant::NEVER`] if the peer waits
    /// only for input.
    pub fn next_deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns the earliest deadline of all modules. It must omit deadlines on which no step would act, because those
    /// make the shell spin.
    fn compute_deadline(&self) -> Instant {
        let now = self.cx.now;
        let is_member = self.membership.is_member();
        // While no seed is reachable, due reports wait for a session instead of a deadline.
        let may_report = self.failure.has_suspicions() && self.seeds.may_report(now);
        let own = if self.membership.is_stopped() {
            Instant::NEVER
        } else {
            // A leaving peer does not follow the seeds to another cluster.
            let own = self.membership.cluster().filter(|_| !self.membership.is_leaving());
            let has_to_register = self.membership.is_joining();
            let sessions = self.seeds.deadline(now, own, has_to_register).min(self.exits.deadline());
            self.membership.deadline(&self.cx).min(sessions)
        };
        let demo = if is_member { self.demo.deadline() } else { Instant::NEVER };
        let rejoin = if is_member { self.rejoin.deadline() } else { Instant::NEVER };
        let warnings = if is_member { self.cx.warnings.deadline() } else { Instant::NEVER };
        let modules = self.overlay.deadline(now, is_member).min(self.failure.deadline(&self.cx, may_report));
        let requests = self
            .elections_deadline()
            .min(self.services_deadline())
            .min(self.instances_deadline())
            .min(self.token_deadline())
            .min(self.succession_deadline())
            .min(self.tolerance_deadline())
            .min(self.shard_groups_deadline());
        let gossip = if self.membership.id().is_some() { self.gossip.deadline(now) } else { Instant::NEVER };
        own.min(modules).min(gossip).min(demo).min(rejoin).min(warnings).min(requests)
    }

    /// Checks the invariants within and across modules.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub fn verify(&self) {
        self.seeds.verify();
        self.membership.verify();
        self.overlay.verify();
        self.failure.verify(&self.membership, &self.overlay);
        self.gossip.verify();
        self.verify_records();
    }

    /// Sets or clears a health warning that the shell detected. It is emitted with the core's own warnings.
    pub fn set_warning(&mut self, warning: impl Into<Warning>, detail: Option<String>) {
        self.cx.set_warning(warning, detail);
    }

    /// Records that the system clock showed `time` at `at`. The timestamps in reports and messages follow it.
    pub fn note_system_time(&mut self, at: Instant, time: Timestamp) {
        self.cx.wall_clock.record(at, time);
    }

    // ---- queries ----

    /// Returns the cluster that last admitted this peer.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.membership.cluster()
    }

    /// Returns this peer's view. It may lag behind the Raft log, and is empty before the first registration.
    pub fn view(&self) -> &View {
        self.membership.view()
    }

    /// Returns the leaders of the elections. They may lag behind the Raft log.
    pub fn leaders(&self) -> &Leaders {
        self.elections.leaders()
    }

    /// Returns the catalog that belongs to the view, or `None` while the view is empty.
    pub fn catalog(&self) -> Option<&Arc<Catalog>> {
        (!self.view().is_empty()).then(|| self.services.catalog())
    }

    /// Returns the catalog if it and the view may be served to other programs. It is `None` before the first view, and
    /// while members are rejoining. The caller then keeps serving what it served before.
    pub fn complete_catalog(&self) -> Option<&Arc<Catalog>> {
        (self.view().epoch > Epoch(0) && !self.rejoin.is_withholding()).then(|| self.services.catalog())
    }

    /// Returns the leaders, and the elections for which they wrongly name this peer.
    pub fn known_leaders(&self) -> KnownLeaders {
        let is_served = || self.membership.is_member() && self.is_ready();
        let unknown = self.elections.ended_leaderships(self.cx.me, self.member(), is_served);
        KnownLeaders { announced: Arc::clone(self.elections.leaders()), unknown }
    }

    /// Returns the elections in which this peer campaigns, each with whether it leads.
    pub fn campaigns(&self) -> BTreeMap<String, bool> {
        self.elections.campaigns()
    }

    /// Returns the number of shards that this peer holds in each group in which it is a candidate.
    pub fn held_shards(&self) -> BTreeMap<String, usize> {
        self.shard_groups.held()
    }

    /// Returns the newest known state of a subscribed topic, or `None` before its first push. It may lag behind the Raft log.
    pub fn topic(&self, topic: &Topic) -> Option<&Arc<TopicState>> {
        self.topics.state(topic)
    }

    /// Returns the newest known state of each topic in use.
    pub fn topics(&self) -> impl Iterator<Item = (&Topic, &TopicState)> {
        self.topics.states()
    }

    /// Returns this peer's incarnation while it is a member, including while it leaves.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.membership.incarnation()
    }

    /// Returns this peer's ID while it is a member.
    pub fn member(&self) -> Option<MemberId> {
        self.membership.id()
    }

    /// Returns the statement with which a witness proves the exit of this member.
    pub fn exit_statement(&self) -> Option<ExitStatement> {
        let sign = if self.cx.config.has_programs() { ExitStatement::bequest } else { ExitStatement::new };
        Some(sign(self.cluster()?, self.member()?, self.membership.key()))
    }

    /// Returns the key of the current run ID.
    pub fn key(&self) -> SecretKey {
        self.membership.key().clone()
    }

    /// Returns the current run ID. It changes after each removal.
    pub fn run_id(&self) -> RunId {
        self.membership.run_id()
    }

    /// Returns the linked peers.
    pub fn neighbours(&self) -> impl ExactSizeIterator<Item = MemberId> + '_ {
        self.overlay.links().map(|link| link.id)
    }

    /// Returns whether `connection` belongs to a link.
    pub fn has_link_on(&self, connection: ConnectionId) -> bool {
        self.overlay.link_on(connection).is_some()
    }

    /// Returns whether `message` still counts although the core has closed `connection`.
    pub fn accepts_after_close(&self, connection: ConnectionId, message: &Message) -> bool {
        matches!(message, Message::Link(LinkMessage::Gossip(_)))
            && self.gossip.left_link(connection).is_some()
    }

    /// Returns the target number of links, which is sampled at admission and 0 before. Inbound links can exceed it.
    pub fn links_wanted(&self) -> usize {
        self.overlay.wanted()
    }

    /// Returns the members that this peer suspects.
    pub fn suspicions(&self) -> impl ExactSizeIterator<Item = MemberId> + '_ {
        self.failure.suspicions()
    }

    /// Returns the health score, from 1 (healthy) to 8.
    pub fn health_score(&self) -> u32 {
        self.failure.health_score(self.cx.now)
    }

    /// Returns the number of running probes that count against the budget.
    pub fn full_probes(&self) -> usize {
        self.failure.full_probes()
    }

    /// Returns the counters by name. Counters that are zero are absent.
    pub fn counters(&self) -> &BTreeMap<&'static str, u64> {
        &self.cx.counters
    }

    /// Returns the latency histograms since the start, by name.
    pub fn histograms(&self) -> &BTreeMap<&'static str, Histogram> {
        &self.cx.histograms
    }

    /// Returns the tags that the application has set. The view also shows those that the token fixes.
    pub fn requested_tags(&self) -> &Tags {
        self.membership.requested_tags()
    }

    /// Returns whether the view shows this peer's desired tags.
    pub fn has_desired_tags(&self) -> bool {
        self.membership.has_desired_tags()
    }

    /// Returns whether a seed knows this member and a seed with a quorum answered recently.
    pub fn has_seed_quorum(&self) -> bool {
        self.seeds.has_quorum(self.cx.now)
    }

    /// Returns when a seed with a quorum last answered, or this peer last changed to another cluster.
    pub fn last_seed_quorum(&self) -> Instant {
        self.seeds.last_quorum()
    }

    /// Returns whether this member wants a lease and has none.
    pub fn lacks_lease(&self) -> bool {
        self.membership.incarnation().is_some() && self.seeds.lacks_lease()
    }

    /// Returns whether this peer passes its health check: its seeds have a quorum and it misses no lease.
    pub(crate) fn is_ready(&self) -> bool {
        self.has_seed_quorum()
            && !(self.membership.incarnation().is_some() && self.seeds.misses_lease(&self.cx))
    }

    /// Returns whether this peer is a member and is ready, which is what it answers to a health check.
    pub fn passes_health_check(&self) -> bool {
        self.membership.is_member() && self.is_ready()
    }

    /// Returns the number of health warnings that were logged and have not cleared.
    pub fn health_warnings(&self) -> usize {
        self.cx.warnings.active(self.cx.now, Role::Peer).count()
    }

    /// Returns whether [`Input::PauseCampaigns`] is in effect.
    pub fn has_paused_campaigns(&self) -> bool {
        self.elections.is_paused()
    }

    /// Returns the names of the current seeds.
    pub fn seeds(&self) -> Vec<String> {
        self.seeds.names_in_use()
    }

    /// Returns the time of the last step.
    pub fn now(&self) -> Instant {
        self.cx.now
    }

    /// Returns this peer's listening address.
    pub fn address(&self) -> Address {
        self.cx.me
    }

    /// Increments a counter for the shell, so that the operator finds all counters in one place.
    pub fn count(&mut self, counter: Counter) {
        self.cx.count(counter);
    }
}
