//! The leader's work: join and death ballots, members' own requests, and seed changes.
//!
//! A plain Raft leader orders the requests that it receives. This leader first has the seeds probe and vote on each
//! join and death. It proposes leaves, tag changes and seed changes without a ballot.
//!
//! The state is reset at each election, so votes never carry over to another term. The forwarding seeds resend their
//! requests to the next leader.
//!
//! This module does not probe: the leader votes through `voter`, like every seed. It does not send answers either, but
//! returns them to `routes`.

mod death_ballot;
mod deaths;
mod joiner_queue;
mod lease_wait;
mod on_their_way;
mod own_requests;
mod registrations;
mod reports;
mod returns;
mod seed_changes;
mod standstill;

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::limits::JURY_MAX;
use coterie_common::message::{
    BallotId, Candidate, Cause, DeathProposal, DeathReport, OwnRequest, Revocation, SeedChange, SeedId, Vote,
    VoteReply,
};
use coterie_common::{Address, Finding, Instant, MemberId, ProbeTarget, Refusal, Why};

pub(crate) use deaths::{Accusation, Closed};
pub(crate) use registrations::{Opened, Settled};
pub(crate) use reports::too_many_votes;
pub(crate) use seed_changes::check as check_seed_change;

use deaths::Deaths;
use on_their_way::OnTheirWay;
use own_requests::OwnRequests;
use registrations::Registrations;
use returns::Returns;
use seed_changes::SeedChanges;
use standstill::Standstill;

use crate::core::ballot::{BallotNumbers, Proposal};
use crate::core::context::Context;
use crate::core::entry::{Body, DeathRecord};
use crate::core::pace::Pace;
use crate::core::registry::Registry;
use crate::core::request::RequestId;

/// The ballots and requests in progress while this seed leads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leader {
    /// Survives a leader change within the same term.
    numbers: BallotNumbers,
    registrations: Registrations,
    deaths: Deaths,
    on_their_way: OnTheirWay,
    returns: Returns,
    own_requests: OwnRequests,
    seed_changes: SeedChanges,
    standstill: Standstill,
}

impl Leader {
    /// Resets the state after a leader change. Ballot numbers restart only in a new term, so that no ID is reused. Open
    /// requests get no answer, because the forwarding seeds retry them.
    pub(crate) fn begin_anew(&mut self, new_term: Option<u64>) {
        let numbers = new_term.map_or(self.numbers, BallotNumbers::of);
        // Removals proposed in this term may still be in the log.
        let on_their_way = std::mem::take(&mut self.on_their_way);
        let on_their_way = if new_term.is_none() { on_their_way } else { OnTheirWay::default() };
        *self = Leader { numbers, on_their_way, standstill: self.standstill, ..Leader::default() };
    }

    // ---- ballots of both kinds ----

    /// Returns the proposals on which `seed` has not voted yet.
    pub(crate) fn proposals_to(&self, registry: &Registry, seed: SeedId) -> Vec<Proposal> {
        let registrations = self.registrations.proposals_to(registry, seed);
        registrations.into_iter().chain(self.deaths.proposals_to(registry, seed)).collect()
    }

    // ---- registrations ----

    /// Handles requests to admit `joiner`. A repeated request joins the open ballot.
    #[must_use]
    pub(crate) fn register(
        &mut self,
        cx: &Context,
        registry: &Registry,
        joiner: Candidate,
        requests: Vec<RequestId>,
    ) -> Opened {
        self.registrations.open(cx, &mut self.numbers, registry, joiner, requests)
    }

    /// Starts the next queued registration if the seeds can probe another joiner. Call it until it returns `None`.
    #[must_use]
    pub(crate) fn next_registration(&mut self, cx: &Context, registry: &Registry) -> Option<Opened> {
        self.registrations.open_next(cx, &mut self.numbers, registry)
    }

    /// Counts a vote on a join, and proposes the entry if the ballot passes.
    #[must_use]
    pub(crate) fn count_registration(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        reply: VoteReply,
    ) -> Settled {
        self.registrations.count(cx, registry, &mut self.on_their_way, reply)
    }

    /// Returns the next join ballot to poll, which may already be closed. Call it until it returns `None`.
    pub(crate) fn next_registration_due(&mut self, now: Instant) -> Option<BallotId> {
        self.registrations.next_due(now)
    }

    /// Polls a join ballot, and proposes the entry if it has passed.
    #[must_use]
    pub(crate) fn settle_registration(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        id: BallotId,
    ) -> Settled {
        self.registrations.settle(cx, registry, &mut self.on_their_way, id)
    }

    /// Closes a join ballot that needs a retry, because its subject changed or its entry failed. Returns
    /// `Settled::Open` if the ballot belongs to another leader or term.
    #[must_use]
    pub(crate) fn registration_outdated(&mut self, cx: &mut Context, id: BallotId) -> Settled {
        self.registrations.outdated(cx, id)
    }

    /// Closes a join ballot whose entry was applied, and returns the requests to answer. Every seed calls this, and
    /// only the one that ran the ballot gets any.
    pub(crate) fn close_registration(&mut self, id: BallotId) -> Vec<RequestId> {
        self.registrations.close(id)
    }

    // ---- deaths ----

    /// Validates a death report, and returns the member that it is about.
    pub(crate) fn check_report(
        &mut self,
        now: Instant,
        registry: &Registry,
        report: &DeathReport,
        reporter: MemberId,
        ended_lately: impl Fn(MemberId) -> bool,
    ) -> Result<MemberId, Refusal> {
        // A repeated report joins its open ballot, even if its jurors have been removed since.
        let is_valid = registry.member(reporter).is_some()
            && reporter.address != report.dead.address
            && report.votes.len() <= JURY_MAX.get();
        if is_valid && self.deaths.is_open(report.dead) {
            return Ok(report.dead);
        }
        let dead = reports::check(registry, report, reporter, self.deaths.len(), ended_lately)?;
        if self.deaths.is_acquitted(now, dead, report.cause) { Err(Why::Alive.into()) } else { Ok(dead) }
    }

    /// Opens a ballot about `dead`, or adds the report to the open one. Returns the proposal if the seeds should vote
    /// now.
    #[must_use]
    pub(crate) fn open_death(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        (dead, cause): (MemberId, Cause),
        pace: Pace,
        accusation: Option<Accusation>,
    ) -> Option<DeathProposal> {
        self.deaths.open(cx, &mut self.numbers, registry, (dead, cause, accusation), pace)
    }

    /// Cancels the queued, unreported ballots about members that have reappeared.
    pub(crate) fn withdraw_absences(
        &mut self,
        cx: &mut Context,
        is_missed: impl Fn(MemberId, Cause) -> bool,
    ) {
        self.deaths.withdraw(cx, is_missed);
    }

    /// Returns the members whose queued ballots the caller should start now.
    #[must_use]
    pub(crate) fn deaths_due(&mut self, cx: &Context, pace: Pace) -> Vec<MemberId> {
        self.deaths.due(cx, pace)
    }

    /// Starts a round of the ballot about `dead`, and returns its proposal.
    #[must_use]
    pub(crate) fn hold_death(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        dead: MemberId,
    ) -> DeathProposal {
        self.deaths.hold(cx, &mut self.numbers, registry, dead)
    }

    /// Records that this seed stalled for `time`, so the votes that it reads next may be that much older.
    pub(crate) fn stood_still(&mut self, now: Instant, time: Duration) {
        self.standstill.ends(now, time);
    }

    /// Counts a vote on a death. The ballot is polled at the end of the step.
    pub(crate) fn count_death(&mut self, cx: &mut Context, dead: MemberId, reply: VoteReply) {
        let waited = self.standstill.waited(cx.now);
        self.deaths.count(cx, dead, reply, waited);
    }

    /// Updates the death ballots and returns the rejected ones, which the caller closes and answers.
    #[must_use]
    pub(crate) fn lost_deaths(&mut self, cx: &mut Context, registry: &Registry) -> Vec<(MemberId, Refusal)> {
        self.deaths.lost(cx, registry)
    }

    /// Proposes the deaths whose ballots have passed. `hinted` holds the suspects that this seed is still probing.
    pub(crate) fn propose_deaths(
        &mut self,
        cx: &mut Context,
        members: usize,
        hinted: &BTreeSet<ProbeTarget>,
    ) {
        self.deaths.propose_carried(cx, &mut self.on_their_way, (members, hinted));
    }

    /// Returns whether a vote that some seed has cast may still remove `member`, by its death or by a join at its
    /// address. Also true while such a ballot waits for a retry, or the member could renew its lease forever.
    pub(crate) fn is_removal_pending(&self, member: MemberId) -> bool {
        self.on_their_way.has(member) || self.deaths.is_open(member) || self.registrations.replaces(member)
    }

    /// Returns whether the revocation of `member` by `seed` was proposed in this term and may still be applied.
    pub(crate) fn is_revocation_pending(&self, seed: SeedId, member: MemberId) -> bool {
        self.on_their_way.has_revocation(seed, member)
    }

    /// Records that an entry was applied, whatever its outcome, or will never be in the log.
    pub(crate) fn entry_resolved(&mut self, body: &Body) {
        self.on_their_way.resolve(body);
    }

    /// Schedules a retry of `ballot`, whose entry about `dead` failed.
    pub(crate) fn death_failed(&mut self, cx: &mut Context, dead: MemberId, ballot: BallotId) {
        self.deaths.entry_failed(cx, dead, ballot);
    }

    /// Closes the ballot about `dead`. Returns `None` if there is none.
    pub(crate) fn close_death(&mut self, dead: MemberId) -> Option<Closed> {
        self.deaths.close(dead)
    }

    /// Returns whether `ballot` is the current round of the ballot about `dead`.
    pub(crate) fn holds_death(&self, dead: MemberId, ballot: BallotId) -> bool {
        self.deaths.holds(dead, ballot)
    }

    /// Returns whether a ballot about `dead` is open.
    pub(crate) fn has_death_open(&self, dead: MemberId) -> bool {
        self.deaths.is_open(dead)
    }

    /// Records committed deaths. Members that were removed for silence alone may rejoin soon.
    pub(crate) fn removed<'a>(&mut self, now: Instant, records: impl Iterator<Item = &'a DeathRecord>) {
        let is_silent = |vote: &Vote| vote.finding == Finding::Silent;
        let is_silence =
            |record: &&DeathRecord| !record.cause.is_break() && record.votes.iter().all(is_silent);
        self.returns.removed(now, records.filter(is_silence).map(|record| record.dead.address));
    }

    /// Records a committed join at `address`.
    pub(crate) fn admitted(&mut self, cx: &mut Context, address: Address, members: usize) {
        if self.returns.joined(cx.now, address, members) {
            cx.count("members_back_after_silence");
        }
    }

    /// Returns whether enough removed members have rejoined to rate-limit the ballots about silence.
    pub(crate) fn are_many_back(&self, now: Instant) -> bool {
        self.returns.are_many(now)
    }

    /// Returns the members with an open death ballot.
    pub(crate) fn doubted(&self) -> impl Iterator<Item = MemberId> {
        self.deaths.open_about()
    }

    /// Returns the number of open death ballots.
    pub(crate) fn open_deaths(&self) -> usize {
        self.deaths.len()
    }

    // ---- members' own requests ----

    /// Proposes a member's leave or tag change. The caller has checked that it is a member.
    pub(crate) fn grant(&mut self, cx: &mut Context, wish: OwnRequest, request: RequestId) {
        self.own_requests.open(cx, wish, request);
    }

    /// Closes a leave or tag change that was applied or has failed, and returns the requests that wait for it here.
    pub(crate) fn close_own_request(&mut self, wish: &OwnRequest) -> Vec<RequestId> {
        self.own_requests.close(wish)
    }

    // ---- the seeds ----

    /// Validates and proposes a seed change. Returns `Ok(false)` if the change is already made, in which case the
    /// caller answers the request.
    pub(crate) fn change_seeds(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        is_available: impl Fn(SeedId) -> bool,
        change: (SeedChange, Option<SeedId>),
        request: RequestId,
    ) -> Result<bool, Refusal> {
        self.seed_changes.open(cx, registry, is_available, change, request)
    }

    /// Proposes one seed's revocation of a member or token.
    pub(crate) fn revoke(&mut self, cx: &mut Context, revocation: Revocation, request: RequestId) {
        self.on_their_way.insert_revocation(&revocation);
        self.seed_changes.revoke(cx, revocation, request);
    }

    /// Closes an applied seed change or revocation, and returns the requests to answer.
    pub(crate) fn close_seed_change(&mut self, body: &Body) -> Vec<RequestId> {
        self.seed_changes.close(body)
    }

    /// Proposes a failed seed change or revocation again. The registry validates it when it is applied.
    pub(crate) fn seed_change_failed(&mut self, cx: &mut Context, body: Body) {
        if let Body::Revoke(revocation) = &body {
            self.on_their_way.insert_revocation(revocation);
        }
        self.seed_changes.failed(cx, body);
    }

    /// Starts a Raft voter change if the voters differ from those that the registry calls for. Every upkeep calls this,
    /// so it also completes a change that an earlier leader began.
    pub(crate) fn settle_voters(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        is_available: impl Fn(SeedId) -> bool,
    ) {
        self.seed_changes.settle(cx, registry, is_available);
    }

    /// Handles a committed change of the voter sets.
    pub(crate) fn voters_are(&mut self, sets: &[BTreeSet<SeedId>]) {
        self.seed_changes.voters_are(sets);
    }

    /// Handles a failed voter change.
    pub(crate) fn voters_unchanged(&mut self, cx: &mut Context) {
        self.seed_changes.voters_unchanged(cx);
    }

    /// Returns the earliest ballot deadline. Members' own requests and seed changes have none.
    pub(crate) fn deadline(&self) -> Instant {
        self.registrations.deadline().min(self.deaths.deadline())
    }

    /// Panics if an invariant is violated.
    pub(crate) fn verify(&self, registry: &Registry, leads: bool) {
        self.registrations.verify();
        self.deaths.verify(registry);
        self.own_requests.verify();
        let ballots = self.registrations.len() + self.deaths.len() + self.own_requests.len();
        assert!(leads || ballots == 0, "a non-leader has {ballots} open ballots or requests");
    }
}
