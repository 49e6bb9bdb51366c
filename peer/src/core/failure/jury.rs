//! One peer's suspicion of one member, and the jury that checks it.
//!
//! A jury has up to seven members, including the suspecting peer. Neighbours are asked first, over their open links.
//! Other members are asked if the neighbours have not decided within 20 ms. Each juror probes the suspect itself.
//!
//! - If a majority votes dead, the peer reports the suspect.
//! - If alive votes make that majority impossible, the peer drops the suspicion.
//! - If the jury runs out of jurors or time, the peer reports the suspect as undecided.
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

use coterie_common::knob::Knob;
use coterie_common::limits::{JURY_MAX, JURY_TIME_MAX};
use coterie_common::message::{Cause, JurorVote};
use coterie_common::{Address, Backoff, Instant, MemberId, Patience, Timestamp, Wire, majority};
use rand::Rng;

use super::asking::Asking;
use super::reporting::Reporting;
use crate::core::context::Context;

/// The initial and maximum backoff between inconclusive probes. Half of it is jitter, so that peers that failed
/// together do not retry together.
const UNDECIDED_PAUSE: Knob<(Duration, Duration)> =
    Knob::new("UNDECIDED_PAUSE", (Duration::from_millis(150), Duration::from_secs(2)));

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
    /// The vote: `true` for dead.
    vote: Option<bool>,
    /// When the vote arrived. Meaningless while `vote` is `None`.
    voted: Instant,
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
    /// This peer's ID, whether it found the suspect dead, and when.
    Voted(MemberId, bool, Instant),
}

/// A suspicion, from its start until the suspect is removed or found alive.
#[derive(Clone, Debug)]
pub(super) struct Suspicion {
    /// The suspected member.
    pub(super) suspect: MemberId,
    /// The event that raised the suspicion.
    pub(super) cause: Cause,
    /// When the suspicion began.
    pub(super) since: Instant,
    /// The size of the jury, including this peer.
    pub(super) jury: usize,
    own: OwnVote,
    /// The backoff between this peer's inconclusive probes.
    pause: Backoff,
    jurors: BTreeMap<Address, Juror>,
    asking: Asking,
    /// When the jury must decide with the votes it has.
    ends: Instant,
    /// Whether every eligible member was asked.
    is_exhausted: bool,
    report: Option<Reporting>,
}

impl Suspicion {
    /// Starts a suspicion. `others` is the number of members other than the suspect, including this peer.
    pub(super) fn new(
        now: Instant,
        suspect: MemberId,
        cause: Cause,
        others: usize,
        patience: Patience,
    ) -> Self {
        Suspicion {
            suspect,
            cause,
            since: now,
            jury: others.clamp(1, JURY_MAX.get()),
            own: OwnVote::Probing,
            pause: Backoff::new(UNDECIDED_PAUSE.get().0, UNDECIDED_PAUSE.get().1),
            jurors: BTreeMap::new(),
            asking: Asking::new(now),
            ends: now + patience.scale(JURY_TIME_MAX.get()),
            is_exhausted: false,
            report: None,
        }
    }

    /// Returns the number of dead votes that a report needs. It is a majority of the jury's size, not of the votes
    /// received.
    pub(super) fn needed(&self) -> usize {
        majority(self.jury)
    }

    /// Releases the slots of timed-out jurors, and returns how many more jurors to ask. Returns 0 after a report, or
    /// once the replacements are used up.
    pub(super) fn wants(&mut self, now: Instant) -> usize {
        for juror in self.jurors.values_mut() {
            juror.replaced |= juror.vote.is_none() && now >= juror.until;
        }
        if self.report.is_some() {
            return 0;
        }
        let asked = self.jurors.len();
        assert!(asked <= 2 * self.seats(), "{asked} jurors were asked for {} slots", self.seats());
        self.free_seats()
    }

    /// Returns how many more jurors may be asked now.
    fn free_seats(&self) -> usize {
        let seated = self.jurors.values().filter(|juror| !juror.replaced).count();
        self.seats().saturating_sub(seated).min(self.may_still_ask())
    }

    /// Returns whether the jury is still restricted to neighbours, if there are any.
    pub(super) fn is_for_neighbours(&self, now: Instant) -> bool {
        now < self.asking.strangers_from()
    }

    /// Defers to another reporter that is already running a jury on this suspect. If both have begun, the lower address
    /// continues.
    pub(super) fn is_shared(&mut self, cx: &Context, with: Address) {
        if !self.asking.has_begun() || with < cx.me {
            let borne = cx.config.patience;
            let decided = borne.for_opening(self.cause.is_break(), 0.0, false) + borne.juror_grace();
            self.asking.leave_to_another(cx.now, cx.now + decided);
        }
    }

    /// Returns until when this peer holds back its vote requests.
    fn rests_until(&self) -> Instant {
        match self.own {
            OwnVote::Probing if self.cause.is_break() => {
                self.asking.left_until(None).max(self.asking.look_ends())
            }
            OwnVote::Voted(_, true, found) if self.cause.is_break() => self.asking.left_until(Some(found)),
            OwnVote::Probing | OwnVote::Undecided(_) | OwnVote::Voted(..) => self.asking.left_until(None),
        }
    }

    /// Returns whether this peer is holding back its vote requests.
    pub(super) fn rests(&self, now: Instant) -> bool {
        now < self.rests_until()
    }

    /// Records that vote requests have begun. Returns true the first time, when the caller must send the seeds a hint.
    pub(super) fn begins_to_ask(&mut self, now: Instant) -> bool {
        self.asking.begin(now)
    }

    /// Returns how many more dead votes a report needs.
    pub(super) fn lacks(&self) -> usize {
        self.needed().saturating_sub(self.dead_votes())
    }

    /// Returns whether any juror's answer is still awaited.
    pub(super) fn has_votes_to_come(&self) -> bool {
        self.jurors.values().any(Juror::is_awaited)
    }

    /// Returns the number of jury slots for other members.
    fn seats(&self) -> usize {
        self.jury - 1
    }

    fn may_still_ask(&self) -> usize {
        if self.is_exhausted { 0 } else { (2 * self.seats()).saturating_sub(self.jurors.len()) }
    }

    /// Records a vote request to a juror, which has until `until` to answer.
    pub(super) fn asked(&mut self, id: MemberId, wire: Wire, until: Instant) {
        assert_ne!(id, self.suspect, "the suspect cannot be a juror");
        let vote = None;
        let voted = Instant::START;
        let juror = Juror { id, wire, until, vote, voted, is_undecided: false, replaced: false };
        let before = self.jurors.insert(id.address, juror);
        assert!(before.is_none(), "{id} is asked twice about {}", self.suspect);
    }

    /// Returns whether a replacement juror was asked.
    pub(super) fn has_replaced(&self) -> bool {
        self.jurors.len() > self.seats()
    }

    /// Returns the juror at `address`, if there is one.
    pub(super) fn juror_at(&self, address: Address) -> Option<MemberId> {
        self.jurors.get(&address).map(|juror| juror.id)
    }

    /// Records that every eligible member was asked.
    pub(super) fn nobody_left(&mut self) {
        self.is_exhausted = true;
    }

    /// Records the result of this peer's own probe, replacing any earlier one.
    pub(super) fn own_vote(&mut self, now: Instant, me: MemberId, dead: bool) {
        self.own = OwnVote::Voted(me, dead, now);
    }

    /// Schedules a retry after this peer's probe was inconclusive or could not start.
    pub(super) fn own_undecided(&mut self, now: Instant, chance: f64) {
        if !matches!(self.own, OwnVote::Voted(..)) {
            self.own = OwnVote::Undecided(now + self.pause.pause_with_jitter(chance));
        }
    }

    /// Returns whether this peer's probe is due for a retry, and if so marks it as running.
    pub(super) fn probe_is_due(&mut self, now: Instant) -> bool {
        let is_due = !self.is_reported() && matches!(self.own, OwnVote::Undecided(again) if now >= again);
        if is_due {
            self.own = OwnVote::Probing;
        }
        is_due
    }

    /// Escalates the suspicion if a silent suspect's connection broke or was refused. Earlier alive votes are then
    /// stale and are discarded. Returns whether it escalated.
    pub(super) fn breaks(&mut self, now: Instant, cause: Cause) -> bool {
        if !cause.is_break() || self.cause.is_break() {
            return false;
        }
        self.cause = cause;
        self.asking = Asking::new(self.since);
        self.own = OwnVote::Probing;
        for juror in self.jurors.values_mut().filter(|juror| juror.vote == Some(false)) {
            juror.vote = None;
            juror.replaced = true;
        }
        self.report_again(now);
        true
    }

    /// Records that a juror is undecided. It is replaced at `replace_at`, unless it votes first.
    pub(super) fn cannot_tell(&mut self, juror: Address, ask_another: Instant) {
        if let Some(juror) = self.jurors.get_mut(&juror).filter(|juror| juror.is_awaited()) {
            juror.is_undecided = true;
            juror.until = ask_another;
        }
    }

    /// Records a vote and returns whether it counts. Only the first vote of a requested juror counts, so that
    /// unsolicited votes cannot decide the jury.
    pub(super) fn vote(&mut self, now: Instant, juror: Address, dead: bool) -> bool {
        match self.jurors.get_mut(&juror) {
            Some(juror) if juror.vote.is_none() => {
                juror.vote = Some(dead);
                juror.voted = now;
                // The juror takes its slot back, which avoids a needless replacement.
                juror.replaced = false;
                true
            }
            Some(_) | None => false,
        }
    }

    /// Returns the number of dead votes, at most the size of the jury.
    pub(super) fn dead_votes(&self) -> usize {
        self.votes().filter(|(_, dead, _)| *dead).count().min(self.jury)
    }

    /// Returns each vote as the voter, whether it voted dead, and the time.
    fn votes(&self) -> impl Iterator<Item = (MemberId, bool, Instant)> + '_ {
        let own = match self.own {
            OwnVote::Voted(me, dead, at) => Some((me, dead, at)),
            OwnVote::Probing | OwnVote::Undecided(_) => None,
        };
        let others = self.jurors.values().filter_map(|juror| Some((juror.id, juror.vote?, juror.voted)));
        own.into_iter().chain(others)
    }

    /// Returns the votes with wall-clock times. If there are more than the jury's size, alive votes are dropped first.
    pub(super) fn record(&self, wall: impl Fn(Instant) -> Timestamp) -> Vec<JurorVote> {
        let vote = |(juror, dead, at)| JurorVote { juror, dead, at: wall(at) };
        let mut votes: Vec<JurorVote> = self.votes().map(vote).collect();
        votes.sort_by_key(|vote| !vote.dead);
        votes.truncate(self.jury);
        votes
    }

    /// Returns the number of alive votes that can stop a report. A JSON member may have checked only the host, so its
    /// vote fills a slot but does not count here.
    fn alive_votes(&self) -> usize {
        let own = usize::from(matches!(self.own, OwnVote::Voted(_, false, _)));
        own + self
            .jurors
            .values()
            .filter(|juror| juror.vote == Some(false) && juror.wire == Wire::Native)
            .count()
    }

    /// Returns the outcome at `now`. Dead takes precedence, because both thresholds can be met if late jurors and their
    /// replacements all vote.
    pub(super) fn result(&self, now: Instant) -> JuryResult {
        let unasked = self.may_still_ask() > 0 && self.has_empty_seat();
        let waiting = unasked || self.own == OwnVote::Probing || self.jurors.values().any(Juror::is_awaited);
        if self.dead_votes() >= self.needed() {
            JuryResult::Dead
        } else if self.alive_votes() > self.jury - self.needed() {
            JuryResult::Alive
        } else if now >= self.ends || !waiting {
            JuryResult::Undecided
        } else {
            JuryResult::Pending
        }
    }

    /// Returns whether a slot is vacant or held by an undecided juror.
    fn has_empty_seat(&self) -> bool {
        let seated = self.jurors.values().filter(|juror| !juror.replaced && !juror.is_undecided);
        seated.count() < self.seats()
    }

    /// Returns whether the suspect has been reported.
    pub(super) fn is_reported(&self) -> bool {
        self.report.is_some()
    }

    /// Returns whether a first or repeated report is due, and if so schedules the next.
    pub(super) fn report_is_due(&mut self, now: Instant, rng: &mut impl Rng) -> bool {
        self.report.get_or_insert_with(|| Reporting::new(now)).is_due(now, rng)
    }

    /// If the suspect was reported, repeats the report by `at` and resets its backoff.
    pub(super) fn report_again(&mut self, at: Instant) {
        if let Some(report) = &mut self.report {
            report.again(at);
        }
    }

    /// Returns the number of reports sent.
    pub(super) fn reports(&self) -> usize {
        self.report.as_ref().map_or(0, Reporting::made)
    }

    /// Returns the jurors whose answers are awaited. A JSON juror may answer nothing else while it probes.
    pub(super) fn owing(&self) -> impl Iterator<Item = Address> + '_ {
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
        let others = match self.free_seats() {
            // The hint to the seeds is still due.
            0 if self.own == OwnVote::Probing && !self.asking.has_begun() => self.rests_until(),
            0 => Instant::NEVER,
            _ if !self.asking.has_begun() => self.rests_until(),
            _ => self.rests_until().max(self.asking.strangers_from()),
        };
        self.ends.min(probes).min(replaced).min(others)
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
        let mut suspicion = Suspicion::new(at(0), id(9), Cause::ConnectionLost, others, Patience::default());
        for port in 1..=suspicion.wants(at(0)) as u16 {
            suspicion.asked(id(port), wire, at(400));
        }
        suspicion
    }

    #[test]
    fn more_than_half_of_the_jury_make_a_report() {
        let mut suspicion = suspicion(8, Wire::Native);
        assert_eq!((suspicion.jury, suspicion.needed()), (7, 4));
        suspicion.own_vote(at(0), id(100), true);
        assert!(suspicion.vote(at(0), id(1).address, true) && !suspicion.vote(at(0), id(1).address, true));
        assert!(!suspicion.vote(at(0), id(77).address, true), "77 is not a juror");
        suspicion.vote(at(0), id(2).address, true);
        assert_eq!(suspicion.result(at(1)), JuryResult::Pending);
        suspicion.vote(at(0), id(3).address, true);
        assert_eq!(suspicion.result(at(1)), JuryResult::Dead);
    }

    #[test]
    fn those_who_owe_their_vote_are_told_and_whether_one_was_replaced() {
        let mut suspicion = suspicion(8, Wire::Native);
        assert_eq!(suspicion.owing().count(), 6);
        assert!(suspicion.vote(at(0), id(1).address, false));
        assert!(suspicion.owing().all(|address| address != id(1).address));
        assert!(!suspicion.has_replaced());
        suspicion.asked(id(50), Wire::Native, at(900));
        assert!(suspicion.has_replaced());
    }

    #[test]
    fn with_two_members_the_survivor_is_the_jury() {
        let mut suspicion = suspicion(1, Wire::Native);
        suspicion.own_vote(at(0), id(100), true);
        assert_eq!(suspicion.result(at(0)), JuryResult::Dead);
    }

    #[test]
    fn enough_alive_drop_it_unless_json_programs_say_so() {
        for (wire, expected) in [(Wire::Native, JuryResult::Alive), (Wire::Json, JuryResult::Undecided)] {
            let mut suspicion = suspicion(3, wire);
            suspicion.own_vote(at(0), id(100), true);
            suspicion.nobody_left();
            suspicion.vote(at(0), id(1).address, false);
            suspicion.vote(at(0), id(2).address, false);
            assert_eq!(suspicion.result(at(1)), expected, "{wire:?}");
        }
    }

    #[test]
    fn a_silent_juror_is_replaced_and_time_ends_the_jury() {
        let mut suspicion = suspicion(4, Wire::Native);
        suspicion.own_vote(at(0), id(100), true);
        assert_eq!(suspicion.wants(at(399)), 0);
        assert_eq!(suspicion.wants(at(400)), 3);
        assert_eq!(suspicion.result(at(1999)), JuryResult::Pending);
        assert_eq!(suspicion.result(at(2000)), JuryResult::Undecided);
    }

    #[test]
    fn a_report_is_repeated_less_and_less_often() {
        let mut suspicion = suspicion(1, Wire::Native);
        let mut rng = ChaCha8Rng::seed_from_u64(7);
        let mut due = Vec::new();
        let mut now = at(0);
        while due.len() < 5 {
            if suspicion.report_is_due(now, &mut rng) {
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
