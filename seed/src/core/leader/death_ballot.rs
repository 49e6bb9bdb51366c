//! One ballot about a death, from the first doubt until it is decided.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::{DEATH_GATHER_TIME, EVIDENCE_AGE_MAX, REGISTRATION_TIME_MAX};
use coterie_common::message::{BallotId, Cause, DeathReport, JurorVote, Stages, VoteReply};
use coterie_common::{Address, Backoff, Instant, MemberId, Why};
use rand::RngExt;

use super::deaths::Accusation;
use crate::core::ballot::Ballot;
use crate::core::context::Context;
use crate::core::entry::DeathRecord;
use crate::core::request::RequestId;

/// When a ballot that came to nothing is held again: the first pause, which doubles, and the longest. Half of it is
/// drawn.
pub(super) const HELD_AGAIN_AFTER: Knob<(Duration, Duration)> =
    Knob::new("HELD_AGAIN_AFTER", (Duration::from_millis(150), Duration::from_secs(2)));

/// How long a death by silence waits for others, instead of [`DEATH_GATHER_TIME`]: the members of a host that is gone
/// fall silent together, and so the probes of all of them end. It has taken a second to find already.
const SILENT_GATHER_TIME: Knob<Duration> = Knob::new("SILENT_GATHER_TIME", Duration::from_millis(50));

#[derive(Clone, Debug)]
pub(super) struct DeathBallot {
    /// Another each time that it is held: votes on the one before are out of place.
    pub(super) id: BallotId,
    pub(super) ballot: Ballot,
    pub(super) state: BallotState,
    /// When the seeds were asked last: no vote of theirs is on its way for longer.
    pub(super) asked: Instant,
    /// Who waits for the result, and when each asked last. Nobody, for an absence.
    pub(super) requests: BTreeMap<RequestId, Instant>,
    /// Who reported it first; none for an absence.
    pub(super) reporter: Option<Address>,
    /// What speaks against it. A report of a break takes the place of silence.
    pub(super) cause: Cause,
    /// Those of the first report.
    pub(super) jurors: Vec<JurorVote>,
    pub(super) stages: Stages,
    /// After a ballot that came to nothing.
    pub(super) pause: Backoff,
    /// Whether a ballot was held already.
    pub(super) was_held: bool,
    /// Whether its connection broke after the seeds were asked about its silence.
    pub(super) broke_since: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BallotState {
    /// The seeds are not asked before that time, nor while as many are asked about others as may be.
    Waiting(Instant),
    /// Votes are awaited.
    Voting,
    /// Carried then. It waits a moment to share an entry with others.
    Carried(Instant),
    /// Its entry is proposed: the log decides.
    Proposed,
}

impl DeathBallot {
    /// Adds a report. The first one goes into the record; everybody who reported is told the result. If only
    /// silence spoke against the member, a broken connection ends the wait: it may be proved dead at once.
    pub(super) fn join(&mut self, now: Instant, accusation: Accusation) {
        let is_break = accusation.report.cause.is_break() && !self.cause.is_break();
        match self.state {
            BallotState::Waiting(_) if is_break => {
                self.cause = accusation.report.cause;
                self.state = BallotState::Waiting(now);
            }
            BallotState::Voting if is_break => {
                self.cause = accusation.report.cause;
                self.broke_since = true;
            }
            BallotState::Waiting(_)
            | BallotState::Voting
            | BallotState::Carried(_)
            | BallotState::Proposed => {}
        }
        if self.reporter.is_none() {
            let DeathReport { suspected, timestamp, votes, .. } = accusation.report;
            self.reporter = Some(accusation.reporter.address);
            self.jurors = votes;
            self.stages.suspected = suspected;
            self.stages.reported = Some(timestamp);
        }
        // A ballot that nobody can decide is held again for as long as that lasts, and reports are repeated meanwhile
        // under other numbers. Whoever still waits asks again each second.
        self.requests.retain(|_, asked| now.since(*asked) < REGISTRATION_TIME_MAX.get());
        self.requests.insert(accusation.request, now);
        assert!(self.reporter.is_some(), "a death is reported by nobody");
    }

    /// This ballot came to nothing: nobody could decide it, or what it found is of no use any more. Another is held
    /// after a pause, whatever the reason. One that follows at once is answered by the same findings.
    pub(super) fn put_off(&mut self, cx: &mut Context) {
        let is_held = !matches!(self.state, BallotState::Waiting(_));
        assert!(is_held, "ballot {} is not held, and comes to nothing", self.id);
        let pause = self.pause.pause_with_jitter(cx.rng.random());
        self.state = BallotState::Waiting(cx.now + pause);
    }

    /// Until when it waits for others once it is carried. None before, and when its entry is proposed already.
    pub(super) fn gathers_until(&self) -> Option<Instant> {
        let time = if self.cause.is_break() { DEATH_GATHER_TIME } else { SILENT_GATHER_TIME };
        match self.state {
            BallotState::Carried(at) => Some(at + time.get()),
            BallotState::Waiting(_) | BallotState::Voting | BallotState::Proposed => None,
        }
    }

    /// Whether it is about one of whom only silence speaks, and votes on it are awaited.
    pub(super) fn is_voting_on_silence(&self) -> bool {
        self.state == BallotState::Voting && !self.cause.is_break()
    }

    /// A vote came, which has `waited` so long. False: that seed has none, or has cast it. A yes that rests on nothing,
    /// or on what was found too long ago, counts as that of a seed that cannot tell: with it in the record, the others'
    /// would be worthless too, however often they vote.
    pub(super) fn count(&mut self, cx: &mut Context, mut reply: VoteReply, waited: Duration) -> bool {
        assert_eq!(reply.vote.ballot, self.id, "a vote in another ballot");
        let waited = waited.min(cx.now.since(self.asked)).as_millis();
        reply.age_ms = reply.age_ms.saturating_add(u64::try_from(waited).unwrap_or(u64::MAX));
        let age_max = cx.config.patience.scale(EVIDENCE_AGE_MAX.get()).as_millis();
        let is_evidence = reply.vote.finding.is_dead() == Some(true) && u128::from(reply.age_ms) <= age_max;
        if reply.refusal.is_none() && !is_evidence {
            cx.count("votes_without_evidence");
            reply.refusal = Some(Why::CannotProbe.into());
        }
        self.ballot.vote(cx.now, reply)
    }

    pub(super) fn record(&self, cx: &Context, dead: MemberId) -> DeathRecord {
        DeathRecord {
            dead,
            ballot: self.id,
            votes: self.ballot.votes(),
            found: self.ballot.found().map(|(seed, at)| (seed, cx.wall(at))).collect(),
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
    use coterie_common::message::SeedId;
    use coterie_common::{Incarnation, Timestamp};

    /// A ballot that nobody could decide kept the numbers of all reports for as long as that lasted, and answered each.
    #[test]
    fn whoever_has_given_up_is_not_answered() {
        let member = |port| MemberId {
            address: Address::new([127, 0, 0, 1].into(), port),
            incarnation: Incarnation(u64::from(port)),
        };
        let mut open = DeathBallot {
            id: BallotId { term: 1, number: 1 },
            ballot: Ballot::new(Vec::new(), Instant::NEVER),
            state: BallotState::Voting,
            asked: Instant::START,
            requests: BTreeMap::new(),
            reporter: None,
            cause: Cause::PingsMissed,
            jurors: Vec::new(),
            stages: Stages::default(),
            pause: Backoff::new(HELD_AGAIN_AFTER.get().0, HELD_AGAIN_AFTER.get().1),
            was_held: true,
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
            open.join(now, Accusation { request, reporter: member(2), report: report.clone() });
            // Those of the last ten seconds.
            assert_eq!(open.requests.len() as u64, 2.min(number + 1));
        }
    }
}
