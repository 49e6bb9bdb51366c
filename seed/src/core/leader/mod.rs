//! What a leader conducts: the ballots about joiners and about deaths, wishes of members about themselves, and changes
//! of the seeds.
//!
//! Thrown away at each election: votes never pass from one term to another. Who asked for something asks the next
//! leader.
//!
//! In Raft a leader orders what it is asked. This one asks first: most of what it proposes was carried by the seeds'
//! own probes. A leave and a change of the seeds are proposed without a ballot.
//!
//! *Owns.* What is under way in this term, and the numbers of its ballots.
//!
//! *May read.* The context, the registry, ballots, their pace, and the names of requests.
//!
//! *Never.* Probes anybody: the leader votes as every seed does (`seed/core/voter`). Answers nobody: it returns who
//! is to be told what.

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

/// What this seed has under way, if it leads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leader {
    /// It outlives an election, where the term remains the same.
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
    /// There was an election: nothing stays. The count of ballots begins again with the term, not with the leader, so
    /// that no id is given twice. Nobody is told: the seeds that forwarded the requests own the retry.
    pub(crate) fn begin_anew(&mut self, new_term: Option<u64>) {
        let numbers = new_term.map_or(self.numbers, BallotNumbers::of);
        // What was proposed in this term may still be in the log.
        let on_their_way = std::mem::take(&mut self.on_their_way);
        let on_their_way = if new_term.is_none() { on_their_way } else { OnTheirWay::default() };
        *self = Leader { numbers, on_their_way, standstill: self.standstill, ..Leader::default() };
    }

    // ---- ballots of both kinds ----

    /// What that seed was asked to vote on and has not.
    pub(crate) fn proposals_to(&self, registry: &Registry, seed: SeedId) -> Vec<Proposal> {
        let registrations = self.registrations.proposals_to(registry, seed);
        registrations.into_iter().chain(self.deaths.proposals_to(registry, seed)).collect()
    }

    // ---- registrations ----

    /// Somebody wants to be admitted, for those who asked. Whoever asks again for the same life joins the ballot about
    /// it.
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

    /// The next joiner that waited, once the seeds can look at another. To be called until there is none.
    #[must_use]
    pub(crate) fn next_registration(&mut self, cx: &Context, registry: &Registry) -> Option<Opened> {
        self.registrations.open_next(cx, &mut self.numbers, registry)
    }

    /// A vote on a registration came. A carried ballot is proposed at once.
    #[must_use]
    pub(crate) fn count_registration(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        reply: VoteReply,
    ) -> Settled {
        self.registrations.count(cx, registry, &mut self.on_their_way, reply)
    }

    /// The next registration whose time is over. Each is named once, also one that was decided long before; to be
    /// called until there is none.
    pub(crate) fn next_registration_due(&mut self, now: Instant) -> Option<BallotId> {
        self.registrations.next_due(now)
    }

    /// Looks where a registration stands.
    #[must_use]
    pub(crate) fn settle_registration(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        id: BallotId,
    ) -> Settled {
        self.registrations.settle(cx, registry, &mut self.on_their_way, id)
    }

    /// What that registration was about has changed meanwhile, or its entry was not taken. Open, where no such ballot
    /// is: it was another leader's, or of another term.
    #[must_use]
    pub(crate) fn registration_outdated(&mut self, cx: &mut Context, id: BallotId) -> Settled {
        self.registrations.outdated(cx, id)
    }

    /// The log has decided about a registration: who is to be told. Nobody, at a seed that did not hold the ballot:
    /// every seed applies the entry.
    pub(crate) fn close_registration(&mut self, id: BallotId) -> Vec<RequestId> {
        self.registrations.close(id)
    }

    // ---- deaths ----

    /// Whether a report may open a ballot: about whom, or why not.
    pub(crate) fn check_report(
        &mut self,
        now: Instant,
        registry: &Registry,
        report: &DeathReport,
        reporter: MemberId,
        ended_lately: impl Fn(MemberId) -> bool,
    ) -> Result<MemberId, Refusal> {
        // A report that is repeated joins the ballot that it has opened, whatever became of its jury since.
        let is_valid = registry.member(reporter).is_some()
            && reporter.address != report.dead.address
            && report.votes.len() <= JURY_MAX.get();
        if is_valid && self.deaths.is_open(report.dead) {
            return Ok(report.dead);
        }
        let dead = reports::check(registry, report, reporter, self.deaths.len(), ended_lately)?;
        match self.deaths.is_acquitted(now, dead, report.cause) {
            true => Err(Why::Alive.into()),
            false => Ok(dead),
        }
    }

    /// A death is reported, or a member is absent: what the seeds are to vote on, if no ballot about that life is open.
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

    /// Ballots about absences that wait, to be held or to be held again, end where the member is missed no longer.
    pub(crate) fn withdraw_absences(
        &mut self,
        cx: &mut Context,
        is_missed: impl Fn(MemberId, Cause) -> bool,
    ) {
        self.deaths.withdraw(cx, is_missed);
    }

    /// The members about whom a ballot is due: none was held yet, or the seeds could not decide the last one. The
    /// caller holds these ballots.
    #[must_use]
    pub(crate) fn deaths_due(&mut self, cx: &Context, pace: Pace) -> Vec<MemberId> {
        self.deaths.due(cx, pace)
    }

    /// A ballot about that death is held now, on which the seeds are to vote.
    #[must_use]
    pub(crate) fn hold_death(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        dead: MemberId,
    ) -> DeathProposal {
        self.deaths.hold(cx, &mut self.numbers, registry, dead)
    }

    /// This seed stood still for so long: votes that come now may have waited for it.
    pub(crate) fn stood_still(&mut self, now: Instant, time: Duration) {
        self.standstill.ends(now, time);
    }

    /// A vote on a death came. What it may have decided is settled at the end of the step.
    pub(crate) fn count_death(&mut self, cx: &mut Context, dead: MemberId, reply: VoteReply) {
        let waited = self.standstill.waited(cx.now);
        self.deaths.count(cx, dead, reply, waited);
    }

    /// Marks the ballots about deaths that are carried or undecided; returns those that are lost. The caller closes
    /// them, for it answers.
    #[must_use]
    pub(crate) fn lost_deaths(&mut self, cx: &mut Context, registry: &Registry) -> Vec<(MemberId, Refusal)> {
        self.deaths.lost(cx, registry)
    }

    /// Proposes the deaths that are carried. `hinted`: lives that this seed's probes are about to tell of.
    pub(crate) fn propose_deaths(
        &mut self,
        cx: &mut Context,
        members: usize,
        hinted: &BTreeSet<ProbeTarget>,
    ) {
        self.deaths.propose_carried(cx, &mut self.on_their_way, (members, hinted));
    }

    /// Whether a vote that some seed has cast may still remove `member`, by its death or by a join at its address. Also
    /// true while such a ballot waits to be repeated: otherwise the member could renew its lease for ever.
    pub(crate) fn is_removal_pending(&self, member: MemberId) -> bool {
        self.on_their_way.has(member) || self.deaths.is_open(member) || self.registrations.replaces(member)
    }

    /// Whether the revocation of `member` by `seed` was proposed in this term and may still be applied.
    pub(crate) fn is_revocation_pending(&self, seed: SeedId, member: MemberId) -> bool {
        self.on_their_way.has_revocation(seed, member)
    }

    /// An entry was applied, whatever its outcome, or will never be in the log.
    pub(crate) fn entry_resolved(&mut self, body: &Body) {
        self.on_their_way.resolve(body);
    }

    /// The entry about that life, which came from this ballot, was not taken.
    pub(crate) fn death_failed(&mut self, cx: &mut Context, dead: MemberId, ballot: BallotId) {
        self.deaths.entry_failed(cx, dead, ballot);
    }

    /// The ballot about that life is over; none if there was none.
    pub(crate) fn close_death(&mut self, dead: MemberId) -> Option<Closed> {
        self.deaths.close(dead)
    }

    /// Whether this very ballot about that life is open. A ballot that was held again is another.
    pub(crate) fn holds_death(&self, dead: MemberId, ballot: BallotId) -> bool {
        self.deaths.holds(dead, ballot)
    }

    /// Whether any ballot about that life is open.
    pub(crate) fn has_death_open(&self, dead: MemberId) -> bool {
        self.deaths.is_open(dead)
    }

    /// The log has removed the members of these records. Those against whom nothing but silence spoke, and to whom no
    /// connection broke, may be back soon.
    pub(crate) fn removed<'a>(&mut self, now: Instant, records: impl Iterator<Item = &'a DeathRecord>) {
        let is_silent = |vote: &Vote| vote.finding == Finding::Silent;
        let is_silence =
            |record: &&DeathRecord| !record.cause.is_break() && record.votes.iter().all(is_silent);
        self.returns.removed(now, records.filter(is_silence).map(|record| record.dead.address));
    }

    /// The log has admitted a life at that address.
    pub(crate) fn admitted(&mut self, cx: &mut Context, address: Address, members: usize) {
        if self.returns.joined(cx.now, address, members) {
            cx.count("members_back_after_silence");
        }
    }

    /// Whether so many were removed and are back that silence is asked about slowly.
    pub(crate) fn are_many_back(&self, now: Instant) -> bool {
        self.returns.are_many(now)
    }

    /// Whose death the seeds vote on, or are to.
    pub(crate) fn doubted(&self) -> impl Iterator<Item = MemberId> {
        self.deaths.open_about()
    }

    /// How many ballots about deaths are open.
    pub(crate) fn open_deaths(&self) -> usize {
        self.deaths.len()
    }

    // ---- of members about themselves ----

    /// A member wants something for itself. The caller has seen that it is one.
    pub(crate) fn grant(&mut self, cx: &mut Context, wish: OwnRequest, request: RequestId) {
        self.own_requests.open(cx, wish, request);
    }

    /// That is done, or has failed: who asked for it. Nobody, at a seed that was not asked.
    pub(crate) fn close_own_request(&mut self, wish: &OwnRequest) -> Vec<RequestId> {
        self.own_requests.close(wish)
    }

    // ---- the seeds ----

    /// A change of the seeds is asked for. False if it is made already. Then there is no entry to wait for, and the
    /// caller answers.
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

    /// An operator has told a seed of whom the cluster is to be rid.
    pub(crate) fn revoke(&mut self, cx: &mut Context, revocation: Revocation, request: RequestId) {
        self.on_their_way.insert_revocation(&revocation);
        self.seed_changes.revoke(cx, revocation, request);
    }

    /// An entry is applied that an operator has asked for: on whose behalf.
    pub(crate) fn close_seed_change(&mut self, body: &Body) -> Vec<RequestId> {
        self.seed_changes.close(body)
    }

    /// An entry about the seeds was not taken. Proposed again as it is: whether it still makes sense the registry
    /// tells.
    pub(crate) fn seed_change_failed(&mut self, cx: &mut Context, body: Body) {
        if let Body::Revoke(revocation) = &body {
            self.on_their_way.insert_revocation(revocation);
        }
        self.seed_changes.failed(cx, body);
    }

    /// Has the voters changed to those that the registry wants. Called at each upkeep, so it need not remember what an
    /// earlier leader began.
    pub(crate) fn settle_voters(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        is_available: impl Fn(SeedId) -> bool,
    ) {
        self.seed_changes.settle(cx, registry, is_available);
    }

    /// The log has these sets of voters.
    pub(crate) fn voters_are(&mut self, sets: &[BTreeSet<SeedId>]) {
        self.seed_changes.voters_are(sets);
    }

    /// The voters were not changed.
    pub(crate) fn voters_unchanged(&mut self, cx: &mut Context) {
        self.seed_changes.voters_unchanged(cx);
    }

    /// When something is due. Members' own requests and seed changes have no deadline: upkeep handles them.
    pub(crate) fn deadline(&self) -> Instant {
        self.registrations.deadline().min(self.deaths.deadline())
    }

    /// Checks what must hold between steps. `leads`: whether this seed leads.
    ///
    /// # Panics
    /// If it does not.
    pub(crate) fn verify(&self, registry: &Registry, leads: bool) {
        self.registrations.verify();
        self.deaths.verify(registry);
        self.own_requests.verify();
        let ballots = self.registrations.len() + self.deaths.len() + self.own_requests.len();
        assert!(leads || ballots == 0, "a seed that does not lead has {ballots} things under way");
    }
}
