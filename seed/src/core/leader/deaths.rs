//! The leader's death ballots.
//!
//! ```text
//! suspecting peer      its seed         leader                     every seed
//!   | Hint -------------> |               |                          |  probes at once
//!   | Report -----------> | ------------> |  DeathProposal --------> |  votes by that probe, or by a new one
//!   |                     |               |  <----------------- Vote |
//!   |                     |               |  Deaths in the log: DEAD_CONFIRMED to every session of every seed
//!   | <-------- Rejected  | <----- Reply  |  or rejected: the reporter starts a cool-down for the member
//!   |                     |               |  or undecided: retried after a pause, without a reply
//! ```
//!
//! As in SWIM (Das, Gupta and Motivala, 2002) and Rapid (Suresh et al., 2018), members suspect each other. Unlike
//! there, a suspicion does not remove a member: each seed votes by its own probe.
//!
//! A ballot covers one member, so that one unclear case does not delay the others. Ballots that have passed share a log
//! entry instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{
    DEATHS_PER_ENTRY_MAX, EVIDENCE_AGE_MAX, JURY_MAX, PROBE_LATE_MAX, PROBE_REUSE_TIME,
};
use coterie_common::wire::message::{
    BallotId, Cause, DeathProposal, DeathReport, SeedId, Stages, Subject, VoteReply,
};
use coterie_common::{
    Backoff, EventLine, Incarnation, Instant, MemberId, ProbeTarget, RejectReason, Rejection,
};

use super::ballot_limit::{BallotLimit, BallotLimiter};
use super::death_ballot::{BALLOT_BACKOFF, BallotState, DeathBallot, Report};
use super::pending_removals::PendingRemovals;
use super::reports;
use crate::core::Counter;
use crate::core::ballot::{Ballot, BallotNumbers, Proposal, Verdict};
use crate::core::coalesce::Coalescer;
use crate::core::context::Context;
use crate::core::entry::Body;
use crate::core::registry::Registry;
use crate::core::request::RequestId;

/// The longest pause between death entries: per member of the cluster, and in total. Without a pause, a mass failure
/// would send everyone a new view for every few deaths. The values are not tuned. The first death after a quiet period
/// never waits, nor does any death in a cluster of fewer than 80 members.
pub(super) const DEATHS_WAIT: Knob<(Duration, Duration)> =
    Knob::new("DEATHS_WAIT", (Duration::from_micros(250), Duration::from_millis(500)));

/// The usual time between the votes that end a round and the last seed's probe result.
const LAST_VOTE_MARGIN: Knob<Duration> = Knob::new("LAST_VOTE_MARGIN", Duration::from_millis(20));

/// The open death ballots, at most one per member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deaths {
    /// Keyed by member ID rather than address, so that a ballot ends with its incarnation.
    open: BTreeMap<MemberId, DeathBallot>,
    pub(crate) limiter: BallotLimiter,
    /// When the queued ballots were last polled.
    polled_at: Instant,
    /// The schedule of death entries.
    entries: Coalescer,
    /// The members that the seeds recently found alive, and when. This absorbs the flood of reports after a partition.
    found_alive: BTreeMap<MemberId, Instant>,
    /// The end and the duration of this seed's last stall, which makes the votes in its sockets older than they claim.
    last_stall: Option<(Instant, Duration)>,
}

/// The reason to open a death ballot.
#[derive(Debug)]
pub(crate) struct Suspicion {
    pub(crate) dead: MemberId,
    pub(crate) cause: Cause,
    /// The peer's report, or `None` if the leader itself suspects the member.
    pub(crate) report: Option<Report>,
}

/// A death ballot that has been closed.
#[derive(Debug)]
pub(crate) struct ClosedBallot {
    /// The requests to answer.
    pub(crate) requests: Vec<RequestId>,
    /// Whether a peer reported the death. If not, the leader opened the ballot itself.
    pub(crate) was_reported: bool,
}

impl Deaths {
    /// Returns the state after a leader change. Only the last stall is kept, because its backlog may still be unread.
    pub(super) fn cleared(&self) -> Self {
        Deaths { last_stall: self.last_stall, ..Deaths::default() }
    }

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
        if is_valid && self.is_open(report.dead) {
            return Ok(report.dead);
        }
        let dead = reports::check(registry, report, reporter, self.len(), ended_recently)?;
        // A recent finding that the member is alive answers the report, unless a connection broke.
        self.found_alive.retain(|_, at| now.since(*at) <= PROBE_REUSE_TIME.get());
        if !report.cause.is_break() && self.found_alive.contains_key(&dead) {
            Err(RejectReason::Alive.into())
        } else {
            Ok(dead)
        }
    }

    /// Opens a ballot about the suspect, or adds the report to the open one. Returns the proposal if the seeds should
    /// vote now. The caller has checked that the suspect is a member and that another ballot fits.
    #[must_use]
    pub(crate) fn open(
        &mut self,
        cx: &mut Context,
        numbers: &mut BallotNumbers,
        registry: &Registry,
        suspicion: Suspicion,
        limit: BallotLimit,
    ) -> Option<DeathProposal> {
        let Suspicion { dead, cause, report } = suspicion;
        if let Some(open) = self.open.get_mut(&dead) {
            if let Some(report) = report {
                open.add_report(cx.now, report);
                cx.count(Counter::BallotsJoined);
            }
            return None;
        }
        if report.is_none() {
            cx.count(Counter::BallotsOfAbsence);
        }
        let stages = Stages { opened: cx.wall_time(cx.now), ..Stages::default() };
        // Do not overtake queued ballots, unless a connection broke.
        let starts_now = cause.is_break() || self.is_queue_empty() && self.try_acquire_slot(cx, limit);
        let mut open = DeathBallot {
            id: numbers.next(),
            ballot: new_ballot(cx, registry, dead),
            state: if starts_now { BallotState::Voting } else { BallotState::Waiting(cx.now) },
            started_at: cx.now,
            requests: BTreeMap::new(),
            reporter: None,
            cause,
            jurors: Vec::new(),
            stages,
            backoff: Backoff::new(BALLOT_BACKOFF.get().0, BALLOT_BACKOFF.get().1),
            has_started: starts_now,
            broke_since: false,
        };
        // Add the report first, because the first vote may decide the ballot and the reporter needs the result.
        if let Some(report) = report {
            open.add_report(cx.now, report);
        }
        self.open.insert(dead, open);
        if !starts_now {
            cx.count(Counter::BallotsWaited);
        }
        starts_now.then(|| self.proposal(registry, dead))
    }

    /// Makes another round of an undecided ballot due now, because the member's exit is proved.
    pub(crate) fn repeat_after_exit(&mut self, now: Instant, dead: MemberId) {
        if self.is_undecided(dead)
            && let Some(open) = self.open.get_mut(&dead)
        {
            open.state = BallotState::Waiting(now);
            if !open.cause.is_break() {
                open.cause = Cause::ConnectionLost;
            }
        }
    }

    fn is_queue_empty(&self) -> bool {
        !self.open.values().any(|open| matches!(open.state, BallotState::Waiting(_)))
    }

    /// Returns whether the ballot limit allows another ballot about a silent member, and counts that ballot if so.
    fn try_acquire_slot(&mut self, cx: &Context, limit: BallotLimit) -> bool {
        let open = self.open.values().filter(|open| open.is_voting_on_silence()).count();
        self.limiter.try_acquire(cx.now, limit, open)
    }

    /// Returns the members whose queued ballots should start now. Broken connections come first and are not limited,
    /// because one connection may be conclusive. Silent members follow, longest waiting first, as far as the limit
    /// allows. An undecided ballot rejoins the end of the queue, so it does not delay newer ones. Ballots that wait
    /// for a pause tolerance go last, because their members get no traffic any more.
    #[must_use]
    pub(crate) fn poll_due(&mut self, cx: &Context, limit: BallotLimit) -> Vec<MemberId> {
        self.polled_at = cx.now;
        let mut due = Vec::new();
        let mut silent = Vec::new();
        for (dead, open) in &self.open {
            match open.state {
                BallotState::Waiting(until) if until > cx.now => {}
                BallotState::Waiting(_) if open.cause.is_break() => due.push(*dead),
                BallotState::Waiting(until) => silent.push((open.ballot.waits_for_tolerance(), until, *dead)),
                BallotState::Voting | BallotState::Passed(_) | BallotState::Proposed => {}
            }
        }
        if silent.is_empty() {
            return due;
        }
        silent.sort_unstable();
        let voting = self.open.values().filter(|open| open.is_voting_on_silence()).count();
        let allowed = silent.into_iter().zip(voting..).take_while(|((is_tolerated, ..), voting)| {
            if *is_tolerated {
                self.limiter.try_acquire_spare(cx.now, limit, *voting)
            } else {
                self.limiter.try_acquire(cx.now, limit, *voting)
            }
        });
        due.extend(allowed.map(|((_, _, dead), _)| dead));
        due
    }

    /// Cancels the queued, unreported ballots about members that have reappeared. After all members were absent, these
    /// ballots would otherwise use up the ballot limit and delay real deaths.
    pub(crate) fn withdraw(&mut self, cx: &mut Context, is_absent: impl Fn(MemberId) -> bool) {
        let before = self.open.len();
        self.open.retain(|dead, open| {
            let is_reported = !open.requests.is_empty();
            let is_queued = matches!(open.state, BallotState::Waiting(_));
            is_reported || !is_queued || open.cause != Cause::Absent || is_absent(*dead)
        });
        (self.open.len()..before).for_each(|_| cx.count(Counter::BallotsWithdrawn));
    }

    /// Starts the first or next round of a queued ballot, and returns its proposal.
    #[must_use]
    pub(crate) fn start_round(
        &mut self,
        cx: &mut Context,
        numbers: &mut BallotNumbers,
        registry: &Registry,
        dead: MemberId,
    ) -> DeathProposal {
        let id = numbers.next();
        let ballot = new_ballot(cx, registry, dead);
        let Some(open) = self.open.get_mut(&dead) else { panic!("no open ballot about {dead}") };
        assert_ne!(open.state, BallotState::Voting, "the seeds are already voting on {dead}");
        open.id = id;
        open.ballot = ballot;
        open.state = BallotState::Voting;
        open.started_at = cx.now;
        open.broke_since = false;
        if std::mem::replace(&mut open.has_started, true) {
            cx.count(Counter::BallotsRetried);
        }
        self.proposal(registry, dead)
    }

    /// Returns the proposals on which `seed` has not voted yet.
    pub(super) fn proposals_to(&self, registry: &Registry, seed: SeedId) -> Vec<Proposal> {
        let is_awaited =
            |open: &DeathBallot| open.state == BallotState::Voting && open.ballot.expects_vote_from(seed);
        let awaited = self.open.iter().filter(|(_, open)| is_awaited(open));
        awaited.map(|(dead, _)| Proposal::Death(self.proposal(registry, *dead))).collect()
    }

    fn proposal(&self, registry: &Registry, dead: MemberId) -> DeathProposal {
        let Some(open) = self.open.get(&dead) else { panic!("no open ballot about {dead}") };
        DeathProposal { ballot: open.id, dead, commit: registry.applied(), cause: open.cause }
    }

    /// Records a stall of length `time` that ended at `now`.
    pub(crate) fn record_stall(&mut self, now: Instant, time: Duration) {
        self.last_stall = Some((now, time + self.queue_delay(now)));
    }

    /// Returns how long a vote read at `now` may have been queued. The backlog of a stall is read within
    /// `PROBE_LATE_MAX`.
    fn queue_delay(&self, now: Instant) -> Duration {
        let recent = self.last_stall.filter(|(until, _)| now.since(*until) <= PROBE_LATE_MAX.get());
        recent.map_or(Duration::ZERO, |(_, time)| time)
    }

    /// Counts a vote. The time that it may have been queued here adds to the age of its evidence, because the member
    /// may have recovered since. The ballot is polled at the end of the step.
    pub(crate) fn count_vote(&mut self, cx: &mut Context, dead: MemberId, reply: VoteReply) {
        let waited = self.queue_delay(cx.now);
        assert_eq!(reply.vote.subject, Subject::Death(dead), "vote about another member");
        let open = self.open.get_mut(&dead).filter(|open| open.id == reply.vote.ballot);
        // A vote for an earlier round or a closed ballot is merely late.
        if !open.is_some_and(|open| open.count_vote(cx, dead, reply, waited)) {
            cx.count(Counter::VotesOutOfPlace);
        }
    }

    /// Updates the ballots in which the seeds are voting. Marks those that passed, schedules retries for the undecided
    /// ones, and returns the rejected ones. The caller closes those.
    #[must_use]
    pub(crate) fn poll_verdicts(&mut self, cx: &mut Context) -> Vec<(MemberId, Rejection)> {
        let mut rejected = Vec::new();
        for (dead, open) in &mut self.open {
            if open.state != BallotState::Voting {
                continue;
            }
            match open.ballot.verdict(cx.now) {
                Verdict::Pending => {}
                Verdict::Passed => {
                    open.state = BallotState::Passed(cx.now);
                    // The system clock may have been set back since the ballot opened.
                    open.stages.carried = cx.system_time().max(open.stages.opened);
                }
                // The connection broke during the probes, so the member may have died since. Retry immediately.
                Verdict::Rejected(_) if open.broke_since => open.state = BallotState::Waiting(cx.now),
                Verdict::Rejected(rejection) => {
                    if rejection.reason == RejectReason::Alive {
                        self.found_alive.retain(|_, at| cx.now.since(*at) <= PROBE_REUSE_TIME.get());
                        self.found_alive.insert(*dead, cx.now);
                    }
                    rejected.push((*dead, rejection));
                }
                Verdict::Undecided(reason) => {
                    cx.count(Counter::BallotsUndecided);
                    // Log only the first undecided round.
                    if open.backoff.is_fresh() {
                        cx.log(
                            EventLine::new("DEAD_UNDECIDED")
                                .with("dead", dead.address)
                                .show("reason", reason),
                        );
                    }
                    open.schedule_retry(cx);
                    if open.ballot.waits_for_tolerance() {
                        // The next round needs new probes. A connection that broke during this one may end the
                        // tolerance.
                        let pause = if open.broke_since {
                            Duration::ZERO
                        } else {
                            PROBE_REUSE_TIME.get() + LAST_VOTE_MARGIN.get()
                        };
                        open.state = BallotState::Waiting(cx.now + pause);
                    }
                    if let Some(end) = open.ballot.first_grant_end()
                        && let BallotState::Waiting(until) = &mut open.state
                    {
                        *until = (*until).min(end);
                    }
                }
            }
        }
        rejected
    }

    /// Schedules a retry if the failed entry came from the current round. An immediate retry would reuse the same
    /// findings and fail again.
    pub(crate) fn handle_entry_failed(&mut self, cx: &mut Context, dead: MemberId, ballot: BallotId) {
        let is_current = |open: &&mut DeathBallot| open.id == ballot && open.state == BallotState::Proposed;
        if let Some(open) = self.open.get_mut(&dead).filter(is_current) {
            open.schedule_retry(cx);
        }
    }

    /// Proposes the ballots that have passed. Schedules a retry for those whose evidence has become too old.
    ///
    /// Simultaneous deaths should share an entry, which costs one durable write and one new view. A passed ballot
    /// therefore waits while another ballot is voting, or while a hint about a member without a ballot is being probed.
    /// A single death does not wait, because its own hint ended with its probe. `death_ballot` bounds the wait, and
    /// `DEATHS_WAIT` bounds the additional wait in a large cluster. `hinted` holds the suspects that this seed is
    /// still probing.
    pub(crate) fn propose_passed(
        &mut self,
        cx: &mut Context,
        pending_removals: &mut PendingRemovals,
        members: usize,
        hinted: &BTreeSet<ProbeTarget>,
    ) {
        let Some(until) = self.open.values().filter_map(DeathBallot::gathers_until).min() else {
            return;
        };
        let others = || self.open.values().any(|open| open.state == BallotState::Voting);
        // Match by address, because a hint has no incarnation.
        let is_open = |target: &ProbeTarget| {
            let first = MemberId { address: target.address, incarnation: Incarnation(0) };
            self.open.range(first..).next().is_some_and(|(dead, _)| dead.address == target.address)
        };
        let hints = || hinted.iter().any(|target| !is_open(target));
        // Check the time first, because after a mass failure there are thousands of ballots and hints.
        if cx.now < until && (others() || hints()) {
            return;
        }
        // The member may have recovered since its evidence was collected.
        for (dead, open) in self.open.iter_mut().filter(|(_, open)| open.gathers_until().is_some()) {
            let age_max = cx.evidence_age_max(dead.address);
            if open.ballot.oldest_evidence().is_none_or(|from| cx.now.since(from) > age_max) {
                open.schedule_retry(cx);
            }
        }
        // Cap the pause, so that the evidence does not expire during it.
        let age_max = cx.config.timeouts().scale(EVIDENCE_AGE_MAX.get());
        let (each, max) = DEATHS_WAIT.get();
        let has_passed = |open: &DeathBallot| open.gathers_until().is_some();
        if !self.open.values().any(has_passed)
            || !self.entries.try_send(cx.now, each, max.min(age_max / 4), members)
        {
            return;
        }
        let mut records = Vec::new();
        for (dead, open) in self.open.iter_mut().filter(|(_, open)| has_passed(open)) {
            open.state = BallotState::Proposed;
            open.stages.proposed = cx.system_time().max(open.stages.carried);
            open.ballot.assert_passed();
            pending_removals.insert(*dead, open.id);
            records.push(open.record(cx, *dead));
        }
        // A larger entry would not fit in a frame.
        for part in records.chunks(DEATHS_PER_ENTRY_MAX) {
            cx.propose(Body::Deaths(part.to_vec()));
        }
    }

    /// Closes the ballot about `dead`. Returns `None` if there is none.
    pub(crate) fn close(&mut self, dead: MemberId) -> Option<ClosedBallot> {
        let DeathBallot { requests, reporter, .. } = self.open.remove(&dead)?;
        Some(ClosedBallot { requests: requests.into_keys().collect(), was_reported: reporter.is_some() })
    }

    /// Returns whether `ballot` is the current round of the ballot about `dead`.
    pub(crate) fn is_current_round(&self, dead: MemberId, ballot: BallotId) -> bool {
        self.open.get(&dead).is_some_and(|open| open.id == ballot)
    }

    /// Returns whether a ballot about `dead` is open.
    pub(crate) fn is_open(&self, dead: MemberId) -> bool {
        self.open.contains_key(&dead)
    }

    /// Returns whether a ballot about `dead` is open and has not passed.
    pub(super) fn is_undecided(&self, dead: MemberId) -> bool {
        self.open
            .get(&dead)
            .is_some_and(|open| matches!(open.state, BallotState::Waiting(_) | BallotState::Voting))
    }

    /// Returns whether a ballot about `dead` is undecided, and no broken connection was reported.
    pub(crate) fn is_undecided_on_silence(&self, dead: MemberId) -> bool {
        self.is_undecided(dead) && !self.open[&dead].cause.is_break()
    }

    /// Returns the members with an open ballot.
    pub(crate) fn suspects(&self) -> impl Iterator<Item = MemberId> {
        self.open.keys().copied()
    }

    /// Returns the number of open ballots.
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    /// Panics if an invariant is violated.
    pub(super) fn verify(&self, registry: &Registry) {
        for (dead, open) in &self.open {
            assert!(registry.member(*dead).is_some(), "open ballot about non-member {dead}");
            open.ballot.verify();
            match open.state {
                BallotState::Waiting(_) | BallotState::Voting => {}
                BallotState::Passed(_) | BallotState::Proposed => open.ballot.assert_passed(),
            }
            let has_matching_jurors = open.reporter.is_some() || open.jurors.is_empty();
            assert!(has_matching_jurors, "ballot about {dead} has jurors but no reporter");
            let has_matching_requests = open.reporter.is_none() == open.requests.is_empty();
            assert!(
                has_matching_requests,
                "{dead} has reporter {:?} but {} requests",
                open.reporter,
                open.requests.len()
            );
        }
    }

    /// Returns the earliest time at which a ballot starts, times out or stops waiting for other deaths.
    pub(super) fn deadline(&self) -> Instant {
        let of = |open: &DeathBallot| match open.state {
            BallotState::Waiting(until) if until > self.polled_at => Some(until),
            // The ballot is due but limited. It waits for the next window or for open ballots, which have their own
            // deadlines.
            BallotState::Waiting(_) => {
                Some(self.limiter.window_end()).filter(|until| *until > self.polled_at)
            }
            BallotState::Voting => Some(open.ballot.ends()),
            BallotState::Passed(_) => open.gathers_until().map(|at| at.max(self.entries.next())),
            BallotState::Proposed => None,
        };
        self.open.values().filter_map(of).min().unwrap_or(Instant::NEVER)
    }
}

fn new_ballot(cx: &Context, registry: &Registry, dead: MemberId) -> Ballot {
    Ballot::new(registry.voter_sets().to_vec(), cx.now + cx.ballot_time(dead.address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::Address;

    #[test]
    #[should_panic(expected = "open ballot about non-member")]
    fn verify_detects_ballot_about_non_member() {
        let dead = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let registry = Registry::default();
        let open = DeathBallot {
            id: BallotId { term: 1, number: 1 },
            ballot: Ballot::new(registry.voter_sets().to_vec(), Instant::NEVER),
            state: BallotState::Voting,
            started_at: Instant::START,
            requests: BTreeMap::new(),
            reporter: None,
            cause: Cause::Absent,
            jurors: Vec::new(),
            stages: Stages::default(),
            backoff: Backoff::new(BALLOT_BACKOFF.get().0, BALLOT_BACKOFF.get().1),
            has_started: true,
            broke_since: false,
        };
        let mut deaths = Deaths::default();
        deaths.verify(&registry);
        deaths.open.insert(dead, open);
        deaths.verify(&registry);
    }
}
