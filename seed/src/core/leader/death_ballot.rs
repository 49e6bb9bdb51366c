//! The state of the ballot about one member's death, across its retries.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{DEATH_GATHER_TIME, REGISTRATION_TIME_MAX};
use coterie_common::wire::message::{BallotId, Cause, DeathReport, JurorVote, Stages, VoteReply};
use coterie_common::{Address, Backoff, Instant, MemberId, RejectReason};
use rand::RngExt;

use crate::core::Counter;
use crate::core::ballot::Ballot;
use crate::core::context::Context;
use crate::core::entry::DeathRecord;
use crate::core::request::RequestId;

/// The first and the longest pause before a ballot is retried. The pause doubles each time, and half of it is random.
pub(super) const BALLOT_BACKOFF: Knob<(Duration, Duration)> =
    Knob::new("BALLOT_BACKOFF", (Duration::from_millis(150), Duration::from_secs(2)));

/// How long a death by silence waits to share an entry with others, instead of [`DEATH_GATHER_TIME`]. The members of a
/// failed host go silent together, so their probes end together. Detection has already taken about a second, so the
/// extra delay is small.
const SILENT_GATHER_TIME: Knob<Duration> = Knob::new("SILENT_GATHER_TIME", Duration::from_millis(50));

/// A death report with its reporter and the request that waits for the result.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) request: RequestId,
    pub(crate) reporter: MemberId,
    pub(crate) report: DeathReport,
}

/// The ballot about one member's death.
#[derive(Clone, Debug)]
pub(super) struct DeathBallot {
    /// Changes with each retry, so that votes from an earlier round do not count.
    pub(super) id: BallotId,
    pub(super) ballot: Ballot,
    pub(super) state: BallotState,
    /// When the current round started. This bounds how long a vote can have been in transit.
    pub(super) started_at: Instant,
    /// The reports that wait for the result, and when each last arrived. Empty if the leader opened the ballot itself.
    pub(super) requests: BTreeMap<RequestId, Instant>,
    /// The first reporter, or `None` if there is no report.
    pub(super) reporter: Option<Address>,
    /// The cause of the suspicion. A broken connection overrides silence.
    pub(super) cause: Cause,
    /// The jury's votes in the first report.
    pub(super) jurors: Vec<JurorVote>,
    pub(super) stages: Stages,
    /// The backoff between retries.
    pub(super) backoff: Backoff,
    /// Whether at least one round has started.
    pub(super) has_started: bool,
    /// Whether a peer reported a broken connection while the seeds were voting on the member's silence.
    pub(super) broke_since: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BallotState {
    /// Queued until this time has passed and the ballot limit allows another round.
    Waiting(Instant),
    /// The seeds are voting.
    Voting,
    /// Passed at this time. The death waits briefly to share an entry with others.
    Passed(Instant),
    /// The entry is proposed, and the log decides the outcome.
    Proposed,
}

impl DeathBallot {
    /// Adds a report. The first report goes into the record, and every reporter gets the result. A broken connection
    /// makes a queued ballot about silence due now, because a probe may be conclusive immediately.
    pub(super) fn add_report(&mut self, now: Instant, reported: Report) {
        let is_break = reported.report.cause.is_break() && !self.cause.is_break();
        match self.state {
            BallotState::Waiting(_) if is_break => {
                self.cause = reported.report.cause;
                self.state = BallotState::Waiting(now);
            }
            BallotState::Voting if is_break => {
                self.cause = reported.report.cause;
                self.broke_since = true;
            }
            _ => {}
        }
        if self.reporter.is_none() {
            let DeathReport { suspected, timestamp, votes, .. } = reported.report;
            self.reporter = Some(reported.reporter.address);
            self.jurors = votes;
            self.stages.suspected = suspected;
            self.stages.reported = Some(timestamp);
        }
        // An undecided ballot is retried indefinitely, while peers repeat their reports under new request IDs. Drop the
        // expired requests; a seed that still waits resends every second.
        self.requests.retain(|_, at| now.since(*at) < REGISTRATION_TIME_MAX.get());
        self.requests.insert(reported.request, now);
    }

    /// Schedules a retry after an undecided or stale round. It always pauses, because the voters would answer an
    /// immediate retry from the same findings.
    pub(super) fn schedule_retry(&mut self, cx: &mut Context) {
        let is_started = !matches!(self.state, BallotState::Waiting(_));
        assert!(is_started, "ballot {} is already queued", self.id);
        let pause = self.backoff.next_delay_with_jitter(cx.rng.random());
        self.state = BallotState::Waiting(cx.now + pause);
    }

    /// Returns until when a passed ballot waits for other deaths, or `None` in any other state.
    pub(super) fn gathers_until(&self) -> Option<Instant> {
        let time = if self.cause.is_break() { DEATH_GATHER_TIME } else { SILENT_GATHER_TIME };
        match self.state {
            BallotState::Passed(at) => Some(at + time.get()),
            BallotState::Waiting(_) | BallotState::Voting | BallotState::Proposed => None,
        }
    }

    /// Returns whether the seeds are voting and no broken connection was reported.
    pub(super) fn is_voting_on_silence(&self) -> bool {
        self.state == BallotState::Voting && !self.cause.is_break()
    }

    /// Counts a vote that may have been queued here for `waited`. Returns `false` if the sender is not a voter or has
    /// already voted.
    ///
    /// A yes vote with missing or stale evidence counts as an abstention. Otherwise it would invalidate the whole
    /// record in every round.
    pub(super) fn count_vote(
        &mut self,
        cx: &mut Context,
        dead: MemberId,
        mut reply: VoteReply,
        waited: Duration,
    ) -> bool {
        assert_eq!(reply.vote.ballot, self.id, "vote for another ballot");
        reply.add_delay(waited.min(cx.now.since(self.started_at)));
        let age_max = cx.evidence_age_max(dead.address).as_millis();
        let is_fresh = reply.waits_for_lease() || u128::from(reply.age_ms) <= age_max;
        let is_evidence = reply.vote.finding.is_dead() == Some(true) && is_fresh;
        if reply.rejection.is_none() && !is_evidence {
            cx.count(Counter::VotesWithoutEvidence);
            reply.rejection = Some(RejectReason::CannotProbe.into());
        }
        // A voter that is further from the member than this leader can probe for longer than a round. It reuses its
        // finding only briefly, so the next round must not wait for the backoff.
        if let BallotState::Waiting(until) = &mut self.state
            && is_evidence
            && cx.now.since(self.started_at) >= cx.ballot_time(dead.address)
        {
            *until = cx.now.min(*until);
        }
        self.ballot.vote(cx.now, reply)
    }

    /// Builds the record of the death for the log entry.
    pub(super) fn record(&self, cx: &Context, dead: MemberId) -> DeathRecord {
        DeathRecord {
            dead,
            ballot: self.id,
            votes: self.ballot.votes(),
            found_at: self.ballot.finding_times().map(|(seed, at)| (seed, cx.wall_time(at))).collect(),
            cause: self.cause,
            reporter: self.reporter,
            jurors: self.jurors.clone(),
            stages: self.stages,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::wire::message::SeedId;
    use coterie_common::{Incarnation, Timestamp};

    /// A ballot that stays undecided must not accumulate the IDs of all repeated reports.
    #[test]
    fn expired_report_requests_are_dropped() {
        let member = |port| MemberId {
            address: Address::new([127, 0, 0, 1].into(), port),
            incarnation: Incarnation(u64::from(port)),
        };
        let mut open = DeathBallot {
            id: BallotId { term: 1, number: 1 },
            ballot: Ballot::new(Vec::new(), Instant::NEVER),
            state: BallotState::Voting,
            started_at: Instant::START,
            requests: BTreeMap::new(),
            reporter: None,
            cause: Cause::PingsMissed,
            jurors: Vec::new(),
            stages: Stages::default(),
            backoff: Backoff::new(BALLOT_BACKOFF.get().0, BALLOT_BACKOFF.get().1),
            has_started: true,
            broke_since: false,
        };
        let report = DeathReport {
            dead: member(1),
            suspected: None,
            timestamp: Timestamp::from_micros(1),
            cause: Cause::PingsMissed,
            votes: Vec::new(),
            undecided: false,
        };
        for number in 0..100 {
            let request = RequestId { seed: SeedId(1), number };
            let now = Instant::START + Duration::from_secs(5 * number);
            open.add_report(now, Report { request, reporter: member(2), report: report.clone() });
            // Only the requests of the last 10 s remain.
            assert_eq!(open.requests.len() as u64, 2.min(number + 1));
        }
    }
}
