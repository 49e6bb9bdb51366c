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
mod own_requests;
mod pending_removals;
mod registrations;
mod rejoins;
mod reports;
mod seed_changes;
mod stall;

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::limits::JURY_MAX;
use coterie_common::message::{
    BallotId, Candidate, Cause, DeathProposal, DeathReport, OwnRequest, Revocation, SeedChange, SeedId, Vote,
    VoteReply,
};
use coterie_common::{Address, Finding, Instant, MemberId, ProbeTarget, RejectReason, Rejection};

pub(crate) use deaths::{ClosedBallot, Report};
pub(crate) use registrations::{RegistrationOutcome, RegistrationStart};
pub(crate) use reports::too_many_votes;
pub(crate) use seed_changes::check as check_seed_change;

use deaths::Deaths;
use own_requests::OwnRequests;
use pending_removals::PendingRemovals;
use registrations::Registrations;
use rejoins::Rejoins;
use seed_changes::SeedChanges;
use stall::Stall;

use crate::core::ballot::{BallotNumbers, Proposal};
use crate::core::ballot_limit::BallotLimit;
use crate::core::context::Context;
use crate::core::entry::{Body, DeathRecord};
use crate::core::registry::Registry;
use crate::core::request::RequestId;

/// The ballots and requests in progress while this seed leads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leader {
    /// Survives a leader change within the same term.
    numbers: BallotNumbers,
    registrations: Registrations,
    deaths: Deaths,
    pending_removals: PendingRemovals,
    rejoins: Rejoins,
    own_requests: OwnRequests,
    seed_changes: SeedChanges,
    stall: Stall,
}

impl Leader {
    /// Resets the state after a leader change. Ballot numbers restart only in a new term, so that no ID is reused. Open
    /// requests get no answer, because the forwarding seeds retry them.
    pub(crate) fn reset(&mut self, new_term: Option<u64>) {
        let numbers = new_term.map_or(self.numbers, BallotNumbers::for_term);
        // Removals proposed in this term may still be in the log.
        let pending_removals = std::mem::take(&mut self.pending_removals);
        let pending_removals = if new_term.is_none() { pending_removals } else { PendingRemovals::default() };
        *self = Leader { numbers, pending_removals, stall: self.stall, ..Leader::default() };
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
    ) -> RegistrationStart {
        self.registrations.open(cx, &mut self.numbers, registry, joiner, requests)
    }

    /// Starts the next queued registration if the seeds can probe another joiner. Call it until it returns `None`.
    #[must_use]
    pub(crate) fn next_registration(
        &mut self,
        cx: &Context,
        registry: &Registry,
    ) -> Option<RegistrationStart> {
        self.registrations.open_next(cx, &mut self.numbers, registry)
    }

    /// Counts a vote on a join, and proposes the entry if the ballot passes.
    #[must_use]
    pub(crate) fn count_registration_vote(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        reply: VoteReply,
    ) -> RegistrationOutcome {
        self.registrations.count_vote(cx, registry, &mut self.pending_removals, reply)
    }

    /// Returns the next join ballot to poll, which may already be closed. Call it until it returns `None`.
    pub(crate) fn next_registration_due(&mut self, now: Instant) -> Option<BallotId> {
        self.registrations.next_due(now)
    }

    /// Polls a join ballot, and proposes the entry if it has passed.
    #[must_use]
    pub(crate) fn poll_registration(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        id: BallotId,
    ) -> RegistrationOutcome {
        self.registrations.poll(cx, registry, &mut self.pending_removals, id)
    }

    /// Closes a join ballot that needs a retry, because its subject changed or its entry failed. Returns
    /// `RegistrationOutcome::Open` if the ballot belongs to another leader or term.
    #[must_use]
    pub(crate) fn retry_registration(&mut self, cx: &mut Context, id: BallotId) -> RegistrationOutcome {
        self.registrations.take_for_retry(cx, id)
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
        ended_recently: impl Fn(MemberId) -> bool,
    ) -> Result<MemberId, Rejection> {
        // A repeated report joins its open ballot, even if its jurors have been removed since.
        let is_valid = registry.member(reporter).is_some()
            && reporter.address != report.dead.address
            && report.votes.len() <= JURY_MAX.get();
        if is_valid && self.deaths.is_open(report.dead) {
            return Ok(report.dead);
        }
        let dead = reports::check(registry, report, reporter, self.deaths.len(), ended_recently)?;
        if self.deaths.check_found_alive(now, dead, report.cause) {
            Err(RejectReason::Alive.into())
        } else {
            Ok(dead)
        }
    }

    /// Opens a ballot about `dead`, or adds the report to the open one. Returns the proposal if the seeds should vote
    /// now.
    #[must_use]
    pub(crate) fn open_death(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        (dead, cause): (MemberId, Cause),
        limit: BallotLimit,
        report: Option<Report>,
    ) -> Option<DeathProposal> {
        self.deaths.open(cx, &mut self.numbers, registry, (dead, cause, report), limit)
    }

    /// Cancels the queued, unreported ballots about members that have reappeared.
    pub(crate) fn withdraw_absences(
        &mut self,
        cx: &mut Context,
        is_absent: impl Fn(MemberId, Cause) -> bool,
    ) {
        self.deaths.withdraw(cx, is_absent);
    }

    /// Returns the members whose queued ballots the caller should start now.
    #[must_use]
    pub(crate) fn poll_due_deaths(&mut self, cx: &Context, limit: BallotLimit) -> Vec<MemberId> {
        self.deaths.poll_due(cx, limit)
    }

    /// Starts a round of the ballot about `dead`, and returns its proposal.
    #[must_use]
    pub(crate) fn start_death_round(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        dead: MemberId,
    ) -> DeathProposal {
        self.deaths.start_round(cx, &mut self.numbers, registry, dead)
    }

    /// Records that this seed stalled for `time`, so the votes that it reads next may be that much older.
    pub(crate) fn handle_stall(&mut self, now: Instant, time: Duration) {
        self.stall.record(now, time);
    }

    /// Counts a vote on a death. The ballot is polled at the end of the step.
    pub(crate) fn count_death_vote(&mut self, cx: &mut Context, dead: MemberId, reply: VoteReply) {
        let waited = self.stall.queue_delay(cx.now);
        self.deaths.count_vote(cx, dead, reply, waited);
    }

    /// Updates the death ballots and returns the rejected ones, which the caller closes and answers.
    #[must_use]
    pub(crate) fn poll_death_verdicts(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
    ) -> Vec<(MemberId, Rejection)> {
        self.deaths.poll_verdicts(cx, registry)
    }

    /// Proposes the deaths whose ballots have passed. `hinted` holds the suspects that this seed is still probing.
    pub(crate) fn propose_deaths(
        &mut self,
        cx: &mut Context,
        members: usize,
        hinted: &BTreeSet<ProbeTarget>,
    ) {
        self.deaths.propose_passed(cx, &mut self.pending_removals, (members, hinted));
    }

    /// Returns whether a vote that some seed has cast may still remove `member`, by its death or by a join at its
    /// address. Also true while such a ballot waits for a retry, or the member could renew its lease forever.
    pub(crate) fn is_removal_pending(&self, member: MemberId) -> bool {
        self.pending_removals.contains(member)
            || self.deaths.is_open(member)
            || self.registrations.replaces(member)
    }

    /// Returns whether the revocation of `member` by `seed` was proposed in this term and may still be applied.
    pub(crate) fn is_revocation_pending(&self, seed: SeedId, member: MemberId) -> bool {
        self.pending_removals.has_revocation(seed, member)
    }

    /// Records that an entry was applied, whatever its outcome, or will never be in the log.
    pub(crate) fn handle_entry_resolved(&mut self, body: &Body) {
        self.pending_removals.resolve(body);
    }

    /// Schedules a retry of `ballot`, whose entry about `dead` failed.
    pub(crate) fn handle_death_failed(&mut self, cx: &mut Context, dead: MemberId, ballot: BallotId) {
        self.deaths.handle_entry_failed(cx, dead, ballot);
    }

    /// Closes the ballot about `dead`. Returns `None` if there is none.
    pub(crate) fn close_death(&mut self, dead: MemberId) -> Option<ClosedBallot> {
        self.deaths.close(dead)
    }

    /// Returns whether `ballot` is the current round of the ballot about `dead`.
    pub(crate) fn is_current_death_round(&self, dead: MemberId, ballot: BallotId) -> bool {
        self.deaths.is_current_round(dead, ballot)
    }

    /// Returns whether a ballot about `dead` is open.
    pub(crate) fn has_death_open(&self, dead: MemberId) -> bool {
        self.deaths.is_open(dead)
    }

    /// Records committed deaths. Members that were removed for silence alone may rejoin soon.
    pub(crate) fn record_deaths<'a>(&mut self, now: Instant, records: impl Iterator<Item = &'a DeathRecord>) {
        let is_silent = |vote: &Vote| vote.finding == Finding::Silent;
        let is_silence =
            |record: &&DeathRecord| !record.cause.is_break() && record.votes.iter().all(is_silent);
        self.rejoins.removed(now, records.filter(is_silence).map(|record| record.dead.address));
    }

    /// Records a committed join at `address`.
    pub(crate) fn record_join(&mut self, cx: &mut Context, address: Address, members: usize) {
        if self.rejoins.record_join(cx.now, address, members) {
            cx.count("members_back_after_silence");
        }
    }

    /// Returns whether enough removed members have rejoined to rate-limit the ballots about silence.
    pub(crate) fn has_many_rejoins(&self, now: Instant) -> bool {
        self.rejoins.is_limited(now)
    }

    /// Returns the members with an open death ballot.
    pub(crate) fn suspected(&self) -> impl Iterator<Item = MemberId> {
        self.deaths.suspects()
    }

    /// Returns the number of open death ballots.
    pub(crate) fn open_deaths(&self) -> usize {
        self.deaths.len()
    }

    // ---- members' own requests ----

    /// Proposes a member's leave or tag change. The caller has checked that it is a member.
    pub(crate) fn open_own_request(&mut self, cx: &mut Context, own_request: OwnRequest, request: RequestId) {
        self.own_requests.open(cx, own_request, request);
    }

    /// Closes a leave or tag change that was applied or has failed, and returns the requests that wait for it here.
    pub(crate) fn close_own_request(&mut self, own_request: &OwnRequest) -> Vec<RequestId> {
        self.own_requests.close(own_request)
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
    ) -> Result<bool, Rejection> {
        self.seed_changes.open(cx, registry, is_available, change, request)
    }

    /// Proposes one seed's revocation of a member or token.
    pub(crate) fn revoke(&mut self, cx: &mut Context, revocation: Revocation, request: RequestId) {
        self.pending_removals.insert_revocation(&revocation);
        self.seed_changes.revoke(cx, revocation, request);
    }

    /// Closes an applied seed change or revocation, and returns the requests to answer.
    pub(crate) fn close_seed_change(&mut self, body: &Body) -> Vec<RequestId> {
        self.seed_changes.close(body)
    }

    /// Proposes a failed seed change or revocation again. The registry validates it when it is applied.
    pub(crate) fn handle_seed_change_failed(&mut self, cx: &mut Context, body: Body) {
        if let Body::Revoke(revocation) = &body {
            self.pending_removals.insert_revocation(revocation);
        }
        self.seed_changes.handle_entry_failed(cx, body);
    }

    /// Starts a Raft voter change if the voters differ from those that the registry calls for. Every upkeep calls this,
    /// so it also completes a change that an earlier leader began.
    pub(crate) fn poll_voters(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        is_available: impl Fn(SeedId) -> bool,
    ) {
        self.seed_changes.poll_voters(cx, registry, is_available);
    }

    /// Handles a committed change of the voter sets.
    pub(crate) fn handle_voters_changed(&mut self, sets: &[BTreeSet<SeedId>]) {
        self.seed_changes.handle_voters_changed(sets);
    }

    /// Handles a failed voter change.
    pub(crate) fn handle_voters_unchanged(&mut self, cx: &mut Context) {
        self.seed_changes.handle_voters_unchanged(cx);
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
