//! One peer's suspicion of one member, and the jury that checks it.
//!
//! A jury has up to seven members, including the suspecting peer. Neighbours are asked first, over their open links.
//! Other members are asked if the neighbours have not decided within 20 ms. Each juror probes the suspect itself.
//!
//! - If a majority votes dead, the peer reports the suspect.
//! - If alive votes make that majority impossible, the peer drops the suspicion.
//! - If the jury runs out of jurors or time, the peer reports the suspect as undecided.
//!
//! A distant suspect is reported only if this peer's own probe does not find it alive. Jurors without a link to it do not
//! know its round trip, and may give up too early.
//!
//! The jury decides only whether to report. The seeds decide whether a member is dead.
//!
//! A juror that is undecided or does not answer is replaced once. If many peers are overloaded, asking all of them
//! would add to the load.
//!
//! This is SWIM's indirect ping (Das, Gupta, Motivala 2002) with votes. In SWIM one answer clears the suspect. Here a
//! majority decides, because a single juror may be cut off too. Unlike Rapid (2018), where the topology fixes a
//! member's observers, a jury is chosen on demand.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{JURY_MAX, JURY_TIME_MAX};
use coterie_common::wire::message::{Cause, JurorVote};
use coterie_common::{Address, Backoff, Instant, MemberId, Timeouts, Timestamp, Wire, majority};
use rand::Rng;

use super::schedule::{JurySchedule, ReportRetry};
use crate::core::context::Context;
use crate::core::failure::vote_request::Vote;

/// The initial and maximum backoff between inconclusive probes. Half of it is jitter, so that peers that failed
/// together do not retry together.
const PROBE_RETRY: Knob<(Duration, Duration)> =
    Knob::new("PROBE_RETRY", (Duration::from_millis(150), Duration::from_secs(2)));

/// The outcome of a jury.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JuryResult {
    /// More votes may arrive.
    Pending,
    /// A majority found the suspect dead.
    Dead,
    /// Too many jurors found the suspect alive for a dead majority.
    Alive,
    /// The jury ran out of jurors or time. The peer reports the suspect anyway.
    Undecided,
}

/// A member that was sent a vote request.
#[derive(Clone, Debug)]
struct Juror {
    id: MemberId,
    /// The juror's encoding. A JSON member's alive vote cannot stop a report.
    wire: Wire,
    /// When the juror is replaced if it has not voted.
    until: Instant,
    vote: Option<Vote>,
    /// When the vote arrived. Meaningless while `vote` is `None`.
    voted_at: Instant,
    /// Whether the juror answered that it is undecided.
    is_undecided: bool,
    /// Whether the juror's slot was released. A late vote still counts.
    replaced: bool,
}

impl Juror {
    /// Returns whether the juror has neither answered nor been replaced.
    fn is_awaited(&self) -> bool {
        self.vote.is_none() && !self.replaced && !self.is_undecided
    }
}

/// The state of this peer's own vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwnVote {
    /// The probe is running.
    Probing,
    /// The probe was inconclusive, and is retried at this time.
    Undecided(Instant),
    /// This peer's ID, its vote, and the time of the vote.
    Voted(MemberId, Vote, Instant),
}

/// A suspicion, from its start until the suspect is removed or found alive.
#[derive(Clone, Debug)]
pub(in crate::core::failure) struct Suspicion {
    /// The suspected member.
    pub(super) suspect: MemberId,
    /// The event that raised the suspicion.
    pub(super) cause: Cause,
    /// When the suspicion began.
    pub(super) since: Instant,
    /// The size of the jury, including this peer.
    pub(super) jury: usize,
    /// The additional time for the jury of a distant suspect. Zero for a near one.
    pub(super) extension: Duration,
    own: OwnVote,
    /// The backoff between this peer's inconclusive probes.
    probe_backoff: Backoff,
    jurors: BTreeMap<Address, Juror>,
    schedule: JurySchedule,
    /// When the jury must decide with the votes it has.
    decide_by: Instant,
    /// Whether every eligible member was asked.
    is_exhausted: bool,
    report: Option<ReportRetry>,
}

impl Suspicion {
    /// Starts a suspicion. `others` is the number of members other than the suspect, including this peer.
    pub(super) fn new(
        now: Instant,
        suspect: MemberId,
        cause: Cause,
        others: usize,
        timeouts: Timeouts,
        round_trip: Duration,
    ) -> Self {
        let extension = timeouts.extension(round_trip);
        Suspicion {
            suspect,
            cause,
            since: now,
            jury: others.clamp(1, JURY_MAX.get()),
            extension,
            own: OwnVote::Probing,
            probe_backoff: Backoff::new(PROBE_RETRY.get().0, PROBE_RETRY.get().1),
            jurors: BTreeMap::new(),
            schedule: JurySchedule::new(now),
            decide_by: now + timeouts.scale(JURY_TIME_MAX.get()) + extension,
            is_exhausted: false,
            report: None,
        }
    }

    /// Returns the number of dead votes that a report needs. It is a majority of the jury's size, not of the votes
    /// received.
    pub(super) fn votes_needed(&self) -> usize {
        majority(self.jury)
    }

    /// Releases the slots of timed-out jurors, and returns how many more jurors to ask. Returns 0 after a report, or
    /// once the replacements are used up.
    pub(super) fn poll_open_slots(&mut self, now: Instant) -> usize {
        for juror in self.jurors.values_mut() {
            juror.replaced |= juror.vote.is_none() && now >= juror.until;
        }
        if self.report.is_some() {
            return 0;
        }
        let asked = self.jurors.len();
        assert!(asked <= 2 * self.slots(), "{asked} jurors were asked for {} slots", self.slots());
        self.free_slots()
    }

    /// Returns how many more jurors may be asked now.
    fn free_slots(&self) -> usize {
        let filled = self.jurors.values().filter(|juror| !juror.replaced).count();
        self.slots().saturating_sub(filled).min(self.requests_left())
    }

    /// Returns whether the jury is still restricted to neighbours, if there are any.
    pub(super) fn is_neighbours_only(&self, now: Instant) -> bool {
        now < self.schedule.non_neighbours_from()
    }

    /// Defers to the peer at `with`, which is already running a jury on this suspect. If both peers have sent vote
    /// requests, the lower address continues.
    pub(super) fn defer_to_reporter(&mut self, cx: &Context, with: Address) {
        if !self.schedule.has_begun() || with < cx.me {
            let timeouts = cx.config.timeouts();
            let decided = timeouts.connect_timeout(self.cause.is_break()) + timeouts.juror_grace();
            self.schedule.defer(cx.now, cx.now + decided);
        }
    }

    /// Returns until when this peer holds back its vote requests.
    fn deferred_until(&self) -> Instant {
        match self.own {
            OwnVote::Probing if self.cause.is_break() => {
                self.schedule.deferred_until(None).max(self.schedule.own_probe_deadline())
            }
            OwnVote::Voted(_, Vote::Dead, found) if self.cause.is_break() => {
                self.schedule.deferred_until(Some(found))
            }
            OwnVote::Probing | OwnVote::Undecided(_) | OwnVote::Voted(..) => {
                self.schedule.deferred_until(None)
            }
        }
    }

    /// Returns whether this peer is holding back its vote requests.
    pub(super) fn is_deferred(&self, now: Instant) -> bool {
        now < self.deferred_until()
    }

    /// Records that vote requests have begun. Returns true the first time, when the caller must send the seeds a hint.
    pub(super) fn begin_vote_requests(&mut self, now: Instant) -> bool {
        self.schedule.begin(now)
    }

    /// Returns how many more dead votes a report needs.
    pub(super) fn votes_missing(&self) -> usize {
        self.votes_needed().saturating_sub(self.dead_votes())
    }

    /// Returns whether any juror's answer is still awaited.
    pub(super) fn has_pending_votes(&self) -> bool {
        self.jurors.values().any(Juror::is_awaited)
    }

    /// Returns the number of jury slots for other members.
    fn slots(&self) -> usize {
        self.jury - 1
    }

    fn requests_left(&self) -> usize {
        if self.is_exhausted { 0 } else { (2 * self.slots()).saturating_sub(self.jurors.len()) }
    }

    /// Records a vote request to a juror, which has until `until` to answer.
    pub(super) fn add_juror(&mut self, id: MemberId, wire: Wire, until: Instant) {
        assert_ne!(id, self.suspect, "the suspect cannot be a juror");
        let vote = None;
        let voted_at = Instant::START;
        let juror = Juror { id, wire, until, vote, voted_at, is_undecided: false, replaced: false };
        let before = self.jurors.insert(id.address, juror);
        assert!(before.is_none(), "{id} is asked twice about {}", self.suspect);
    }

    /// Returns whether a replacement juror was asked.
    pub(super) fn has_replaced(&self) -> bool {
        self.jurors.len() > self.slots()
    }

    /// Returns the juror at `address`, if there is one.
    pub(super) fn juror_at(&self, address: Address) -> Option<MemberId> {
        self.jurors.get(&address).map(|juror| juror.id)
    }

    /// Records that every eligible member was asked.
    pub(super) fn mark_exhausted(&mut self) {
        self.is_exhausted = true;
    }

    /// Records the result of this peer's own probe, replacing any earlier one.
    pub(super) fn record_own_vote(&mut self, now: Instant, me: MemberId, vote: Vote) {
        self.own = OwnVote::Voted(me, vote, now);
    }

    /// Schedules a retry after this peer's probe was inconclusive or could not start.
    pub(super) fn record_own_undecided(&mut self, now: Instant, jitter: f64) {
        if !matches!(self.own, OwnVote::Voted(..)) {
            self.own = OwnVote::Undecided(now + self.probe_backoff.next_delay_with_jitter(jitter));
        }
    }

    /// Returns whether this peer's probe is due for a retry, and if so marks it as running.
    pub(super) fn poll_probe(&mut self, now: Instant) -> bool {
        let is_due = !self.is_reported() && matches!(self.own, OwnVote::Undecided(again) if now >= again);
        if is_due {
            self.own = OwnVote::Probing;
        }
        is_due
    }

    /// Escalates the suspicion if a silent suspect's connection broke or was refused. Earlier alive votes are then
    /// stale and are discarded. Returns whether it escalated.
    pub(super) fn escalate(&mut self, now: Instant, cause: Cause) -> bool {
        if !cause.is_break() || self.cause.is_break() {
            return false;
        }
        self.cause = cause;
        self.schedule = JurySchedule::new(self.since);
        self.own = OwnVote::Probing;
        for juror in self.jurors.values_mut().filter(|juror| juror.vote == Some(Vote::Alive)) {
            juror.vote = None;
            juror.replaced = true;
        }
        self.report_again(now);
        true
    }

    /// Records that a juror is undecided. It is replaced at `replace_at`, unless it votes first.
    pub(super) fn record_undecided(&mut self, juror: Address, replace_at: Instant) {
        if let Some(juror) = self.jurors.get_mut(&juror).filter(|juror| juror.is_awaited()) {
            juror.is_undecided = true;
            juror.until = replace_at;
        }
    }

    /// Records a vote and returns whether it counts. Only the first vote of a requested juror counts, so that
    /// unsolicited votes cannot decide the jury.
    pub(super) fn record_vote(&mut self, now: Instant, juror: Address, vote: Vote) -> bool {
        match self.jurors.get_mut(&juror) {
            Some(juror) if juror.vote.is_none() => {
                juror.vote = Some(vote);
                juror.voted_at = now;
                // The juror takes its slot back, which avoids a needless replacement.
                juror.replaced = false;
                true
            }
            Some(_) | None => false,
        }
    }

    /// Returns the number of dead votes, at most the size of the jury.
    pub(super) fn dead_votes(&self) -> usize {
        self.votes().filter(|(_, vote, _)| *vote == Vote::Dead).count().min(self.jury)
    }

    /// Returns each vote as the voter, the vote and its time.
    fn votes(&self) -> impl Iterator<Item = (MemberId, Vote, Instant)> + '_ {
        let own = match self.own {
            OwnVote::Voted(me, vote, at) => Some((me, vote, at)),
            OwnVote::Probing | OwnVote::Undecided(_) => None,
        };
        let others = self.jurors.values().filter_map(|juror| Some((juror.id, juror.vote?, juror.voted_at)));
        own.into_iter().chain(others)
    }

    /// Returns the votes with wall-clock times. If there are more than the jury's size, alive votes are dropped first.
    pub(super) fn votes_for_report(&self, wall: impl Fn(Instant) -> Timestamp) -> Vec<JurorVote> {
        let vote = |(juror, vote, at)| JurorVote { juror, dead: vote == Vote::Dead, at: wall(at) };
        let mut votes: Vec<JurorVote> = self.votes().map(vote).collect();
        votes.sort_by_key(|vote| !vote.dead);
        votes.truncate(self.jury);
        votes
    }

    /// Returns the number of alive votes that can stop a report. A JSON member may have checked only the host, so its
    /// vote fills a slot but does not count here.
    fn alive_votes(&self) -> usize {
        let own = usize::from(matches!(self.own, OwnVote::Voted(_, Vote::Alive, _)));
        own + self
            .jurors
            .values()
            .filter(|juror| juror.vote == Some(Vote::Alive) && juror.wire == Wire::Native)
            .count()
    }

    /// Returns the outcome at `now`. Dead takes precedence, because both thresholds can be met if late jurors and their
    /// replacements all vote.
    pub(super) fn result(&self, now: Instant) -> JuryResult {
        let unasked = self.requests_left() > 0 && self.has_empty_slot();
        let waiting = unasked || self.own == OwnVote::Probing || self.has_pending_votes();
        let is_distant = !self.extension.is_zero();
        if is_distant && matches!(self.own, OwnVote::Voted(_, Vote::Alive, _)) {
            JuryResult::Alive
        } else if is_distant && self.own == OwnVote::Probing && now < self.decide_by {
            JuryResult::Pending
        } else if self.dead_votes() >= self.votes_needed() {
            JuryResult::Dead
        } else if self.alive_votes() > self.jury - self.votes_needed() {
            JuryResult::Alive
        } else if now >= self.decide_by || !waiting {
            JuryResult::Undecided
        } else {
            JuryResult::Pending
        }
    }

    /// Returns whether a slot is vacant or held by an undecided juror.
    fn has_empty_slot(&self) -> bool {
        let filled = self.jurors.values().filter(|juror| !juror.replaced && !juror.is_undecided);
        filled.count() < self.slots()
    }

    /// Returns whether the suspect has been reported.
    pub(super) fn is_reported(&self) -> bool {
        self.report.is_some()
    }

    /// Returns whether a first or repeated report is due, and if so schedules the next.
    pub(super) fn poll_report(&mut self, now: Instant, rng: &mut impl Rng) -> bool {
        self.report.get_or_insert_with(|| ReportRetry::new(now)).poll(now, rng)
    }

    /// If the suspect was reported, repeats the report by `at` and resets its backoff.
    pub(super) fn report_again(&mut self, at: Instant) {
        if let Some(report) = &mut self.report {
            report.retry_by(at);
        }
    }

    /// Returns the number of reports sent.
    pub(super) fn reports(&self) -> usize {
        self.report.as_ref().map_or(0, ReportRetry::sent)
    }

    /// Returns the jurors whose answers are awaited. A JSON juror may answer nothing else while it probes.
    pub(in crate::core::failure) fn pending_jurors(&self) -> impl Iterator<Item = Address> + '_ {
        self.jurors.iter().filter(|(_, juror)| juror.is_awaited()).map(|(address, _)| *address)
    }

    /// Returns the next deadline. After a report, that is the time of its retry.
    pub(super) fn deadline(&self) -> Instant {
        if let Some(report) = &self.report {
            return report.next();
        }
        let probes = match self.own {
            OwnVote::Undecided(again) => again,
            OwnVote::Probing | OwnVote::Voted(..) => Instant::NEVER,
        };
        let waiting = self.jurors.values().filter(|juror| juror.vote.is_none() && !juror.replaced);
        let replaced = waiting.map(|juror| juror.until).min().unwrap_or(Instant::NEVER);
        let others = match self.free_slots() {
            // The hint to the seeds is still due.
            0 if self.own == OwnVote::Probing && !self.schedule.has_begun() => self.deferred_until(),
            0 => Instant::NEVER,
            _ if !self.schedule.has_begun() => self.deferred_until(),
            _ => self.deferred_until().max(self.schedule.non_neighbours_from()),
        };
        self.decide_by.min(probes).min(replaced).min(others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::Incarnation;
    use rand::SeedableRng;
    use rand::rngs::ChaCha8Rng;

    fn id(port: u16) -> MemberId {
        MemberId {
            address: Address::new([127, 0, 0, 1].into(), port),
            incarnation: Incarnation(u64::from(port)),
        }
    }

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    fn suspicion(others: usize, wire: Wire) -> Suspicion {
        let mut suspicion =
            Suspicion::new(at(0), id(9), Cause::ConnectionLost, others, Timeouts::default(), Duration::ZERO);
        for port in 1..=suspicion.poll_open_slots(at(0)) as u16 {
            suspicion.add_juror(id(port), wire, at(400));
        }
        suspicion
    }

    #[test]
    fn dead_majority_decides_jury() {
        let mut suspicion = suspicion(8, Wire::Native);
        assert_eq!((suspicion.jury, suspicion.votes_needed()), (7, 4));
        suspicion.record_own_vote(at(0), id(100), Vote::Dead);
        assert!(
            suspicion.record_vote(at(0), id(1).address, Vote::Dead)
                && !suspicion.record_vote(at(0), id(1).address, Vote::Dead)
        );
        assert!(!suspicion.record_vote(at(0), id(77).address, Vote::Dead), "77 is not a juror");
        suspicion.record_vote(at(0), id(2).address, Vote::Dead);
        assert_eq!(suspicion.result(at(1)), JuryResult::Pending);
        suspicion.record_vote(at(0), id(3).address, Vote::Dead);
        assert_eq!(suspicion.result(at(1)), JuryResult::Dead);
    }

    #[test]
    fn tracks_awaited_and_replaced_jurors() {
        let mut suspicion = suspicion(8, Wire::Native);
        assert_eq!(suspicion.pending_jurors().count(), 6);
        assert!(suspicion.record_vote(at(0), id(1).address, Vote::Alive));
        assert!(suspicion.pending_jurors().all(|address| address != id(1).address));
        assert!(!suspicion.has_replaced());
        suspicion.add_juror(id(50), Wire::Native, at(900));
        assert!(suspicion.has_replaced());
    }

    #[test]
    fn sole_survivor_decides_alone() {
        let mut suspicion = suspicion(1, Wire::Native);
        suspicion.record_own_vote(at(0), id(100), Vote::Dead);
        assert_eq!(suspicion.result(at(0)), JuryResult::Dead);
    }

    #[test]
    fn only_native_alive_votes_drop_suspicion() {
        for (wire, expected) in [(Wire::Native, JuryResult::Alive), (Wire::Json, JuryResult::Undecided)] {
            let mut suspicion = suspicion(3, wire);
            suspicion.record_own_vote(at(0), id(100), Vote::Dead);
            suspicion.mark_exhausted();
            suspicion.record_vote(at(0), id(1).address, Vote::Alive);
            suspicion.record_vote(at(0), id(2).address, Vote::Alive);
            assert_eq!(suspicion.result(at(1)), expected, "{wire:?}");
        }
    }

    #[test]
    fn silent_jurors_are_replaced_until_timeout() {
        let mut suspicion = suspicion(4, Wire::Native);
        suspicion.record_own_vote(at(0), id(100), Vote::Dead);
        assert_eq!(suspicion.poll_open_slots(at(399)), 0);
        assert_eq!(suspicion.poll_open_slots(at(400)), 3);
        assert_eq!(suspicion.result(at(1999)), JuryResult::Pending);
        assert_eq!(suspicion.result(at(2000)), JuryResult::Undecided);
    }

    #[test]
    fn report_retries_back_off() {
        let mut suspicion = suspicion(1, Wire::Native);
        let mut rng = ChaCha8Rng::seed_from_u64(7);
        let mut due = Vec::new();
        let mut now = at(0);
        while due.len() < 5 {
            if suspicion.poll_report(now, &mut rng) {
                due.push(now);
            }
            now = suspicion.deadline();
        }
        for (pause, most) in due.windows(2).map(|two| two[1].since(two[0])).zip([1, 2, 4, 8]) {
            let most = Duration::from_secs(most);
            assert!(pause >= most / 2 && pause <= most, "{pause:?} of {most:?}");
        }
    }
}
