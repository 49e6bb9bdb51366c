//! The membership phase and the rejoin backoff.
//!
//! The phase holds the incarnation, so only a member can leave and no incarnation outlives its membership. Transitions
//! that the Raft log cannot cause panic.

use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::{JOIN_SETTLES, LEAVE_TIME_MAX};
use coterie_common::{Backoff, Incarnation, Instant};

/// The initial and maximum rejoin backoff. The first rejoin has none. The backoff keeps a flapping peer from
/// overloading the seeds.
const REJOIN: Knob<(Duration, Duration)> =
    Knob::new("REJOIN", (Duration::from_secs(1), Duration::from_secs(60)));

/// The maximum jitter added to [`REJOIN`]. The second value applies if more than [`MASS_REMOVAL`] members ended
/// together, so that they do not all rejoin at once.
const RETURN_SPREAD: Knob<(Duration, Duration)> =
    Knob::new("RETURN_SPREAD", (Duration::from_millis(200), Duration::from_secs(2)));

/// The largest number of simultaneous removals that uses the short jitter (a guess).
const CROWD: usize = 20;

/// A membership of this length resets the rejoin backoff (a guess).
const REJOIN_RESET: Knob<Duration> = Knob::new("REJOIN_RESET", Duration::from_secs(300));

/// The time after which an uncommitted leave is resent to another seed. Four attempts fit into `LEAVE_TIME_MAX` (a
/// guess).
const LEAVE_AGAIN: Knob<Duration> = Knob::new("LEAVE_AGAIN", Duration::from_millis(500));

/// The lifecycle of a peer.
///
/// ```text
/// Joining --admitted--> Member --stop requested--> Leaving --committed or timed out--> Stopped
///    ^                     |
///    +---declared dead-----+            (a stop while Joining leads directly to Stopped)
/// ```
#[derive(Clone, Debug)]
pub(super) enum Phase {
    /// The peer is not a member and is trying to register.
    Joining,
    /// The peer is admitted. `announced` becomes true once it has enough sessions, logs `JOINED` and chooses
    /// neighbours.
    Member { incarnation: Incarnation, since: Instant, announced: bool },
    /// The peer waits for its leave to commit.
    Leaving { incarnation: Incarnation, until: Instant, again: Instant, tries: usize },
    /// The peer has left or failed permanently.
    Stopped,
}

/// The next step of a leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaveDue {
    Nothing,
    /// Send the leave request. The attempt number selects the seed.
    Ask {
        turn: usize,
    },
    /// The leave did not commit in time. The peer exits anyway and will be declared dead.
    GiveUp,
}

impl Phase {
    /// Moves from `Joining` to `Member`.
    pub(super) fn become_member(&mut self, now: Instant, incarnation: Incarnation) {
        assert!(matches!(self, Phase::Joining), "{incarnation} admitted in phase {self:?}");
        *self = Phase::Member { incarnation, since: now, announced: false };
    }

    /// Marks the membership as announced and returns its incarnation. Call it once per membership.
    pub(super) fn announce(&mut self) -> Incarnation {
        let Phase::Member { announced, incarnation, .. } = self else {
            panic!("JOINED logged in phase {self:?}");
        };
        assert!(!*announced, "JOINED logged twice for {incarnation}");
        *announced = true;
        *incarnation
    }

    /// Moves from `Member` back to `Joining`, and returns the length of the membership.
    pub(super) fn become_removed(&mut self, now: Instant) -> Duration {
        let Phase::Member { since, .. } = *self else { panic!("removed in phase {self:?}") };
        *self = Phase::Joining;
        now.since(since)
    }

    /// Starts leaving. Returns whether the peer can exit immediately.
    pub(super) fn leave(&mut self, now: Instant) -> bool {
        match *self {
            Phase::Member { incarnation, .. } => {
                *self =
                    Phase::Leaving { incarnation, until: now + LEAVE_TIME_MAX.get(), again: now, tries: 0 };
                false
            }
            // There is no membership to remove.
            Phase::Joining => true,
            Phase::Leaving { .. } | Phase::Stopped => false,
        }
    }

    /// Returns the due step of a leave, and schedules the next attempt.
    pub(super) fn leave_due(&mut self, now: Instant) -> LeaveDue {
        match self {
            // The timeout takes precedence over a retry.
            Phase::Leaving { until, .. } if now >= *until => LeaveDue::GiveUp,
            Phase::Leaving { again, tries, .. } if now >= *again => {
                let turn = *tries;
                *again = now + LEAVE_AGAIN.get();
                *tries = turn + 1;
                LeaveDue::Ask { turn }
            }
            Phase::Leaving { .. } | Phase::Joining | Phase::Member { .. } | Phase::Stopped => {
                LeaveDue::Nothing
            }
        }
    }

    /// Returns the incarnation. A leaving peer keeps it until the leave commits.
    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        match self {
            Phase::Member { incarnation, .. } | Phase::Leaving { incarnation, .. } => Some(*incarnation),
            Phase::Joining | Phase::Stopped => None,
        }
    }

    /// Returns the phase's next deadline.
    pub(super) fn deadline(&self) -> Instant {
        match self {
            Phase::Member { since, announced: false, .. } => *since + JOIN_SETTLES.get(),
            Phase::Leaving { until, again, .. } => *until.min(again),
            Phase::Joining | Phase::Member { .. } | Phase::Stopped => Instant::NEVER,
        }
    }
}

/// The delay before a rejoin, which grows with repeated removals.
#[derive(Clone, Debug)]
pub(super) struct Removals {
    /// Whether the peer was removed since its last long membership. The first rejoin has no backoff.
    any: bool,
    /// The backoff for later rejoins.
    backoff: Backoff,
}

impl Removals {
    /// Creates the state of a peer that was never removed.
    pub(super) fn none() -> Self {
        Removals { any: false, backoff: Backoff::new(REJOIN.get().0, REJOIN.get().1) }
    }

    /// Records a removal and returns the rejoin delay. `membership` is the length of the ended membership, and `jitter`
    /// is between 0 and 1.
    pub(super) fn another(&mut self, membership: Duration, together: usize, chance: f64) -> Duration {
        if membership >= REJOIN_RESET.get() {
            self.any = false;
            self.backoff.reset();
        }
        let is_repeat = std::mem::replace(&mut self.any, true);
        let pause = if is_repeat { self.backoff.pause() } else { Duration::ZERO };
        let (few, many) = RETURN_SPREAD.get();
        pause + if together > CROWD { many } else { few }.mul_f64(chance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_return_has_no_pause_and_each_further_one_waits_longer_until_a_long_membership() {
        let mut removals = Removals::none();
        let short = Duration::from_secs(10);
        assert_eq!(removals.another(short, 1, 0.0), Duration::ZERO);
        assert_eq!(removals.another(short, 1, 0.0), Duration::from_secs(1));
        assert_eq!(removals.another(short, 1, 0.0), Duration::from_secs(2));
        assert_eq!(removals.another(REJOIN_RESET.get(), 1, 0.0), Duration::ZERO);
    }

    #[test]
    fn those_that_were_removed_together_come_back_one_after_the_other() {
        let back = |together, chance| Removals::none().another(Duration::ZERO, together, chance);
        assert_eq!(back(CROWD, 1.0), Duration::from_millis(200));
        assert_eq!(back(CROWD + 1, 1.0), Duration::from_secs(2));
        assert_eq!(back(CROWD + 1, 0.5), Duration::from_secs(1));
        let mut removals = Removals::none();
        removals.another(Duration::ZERO, 1, 0.0);
        assert_eq!(removals.another(Duration::ZERO, 1, 1.0), Duration::from_millis(1_200));
    }

    #[test]
    fn a_leave_is_asked_of_one_seed_after_the_other_until_its_time_is_over() {
        let at = |ms| Instant::START + Duration::from_millis(ms);
        let mut phase = Phase::Joining;
        phase.become_member(at(0), Incarnation(5));
        assert!(!phase.leave(at(0)));
        assert_eq!(phase.leave_due(at(0)), LeaveDue::Ask { turn: 0 });
        assert_eq!(phase.leave_due(at(499)), LeaveDue::Nothing);
        assert_eq!(phase.leave_due(at(500)), LeaveDue::Ask { turn: 1 });
        assert_eq!(phase.leave_due(Instant::START + LEAVE_TIME_MAX.get()), LeaveDue::GiveUp);
        assert!(Phase::Joining.leave(at(0)), "a joining peer exits immediately");
    }
}
