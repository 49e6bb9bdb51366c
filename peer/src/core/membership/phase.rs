//! The membership phase and the rejoin backoff.
//!
//! The phase holds the incarnation, so only a member can leave and no incarnation outlives its membership. Transitions
//! that the Raft log cannot cause panic.

use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{JOIN_WAIT_MAX, LEAVE_TIME_MAX};
use coterie_common::{Backoff, Incarnation, Instant};

/// The initial and maximum rejoin backoff. The first rejoin has none. The backoff keeps a flapping peer from
/// overloading the seeds.
const REJOIN: Knob<(Duration, Duration)> =
    Knob::new("REJOIN", (Duration::from_secs(1), Duration::from_secs(60)));

/// The maximum jitter added to [`REJOIN`]. The second value applies if more than [`MASS_REMOVAL`] members ended
/// together, so that they do not all rejoin at once.
const REJOIN_JITTER: Knob<(Duration, Duration)> =
    Knob::new("REJOIN_JITTER", (Duration::from_millis(200), Duration::from_secs(2)));

/// The largest number of simultaneous removals that uses the short jitter (a guess).
const MASS_REMOVAL: usize = 20;

/// A membership of this length resets the rejoin backoff (a guess).
const REJOIN_RESET: Knob<Duration> = Knob::new("REJOIN_RESET", Duration::from_secs(300));

/// The time after which an uncommitted leave is resent to another seed. Four attempts fit into `LEAVE_TIME_MAX` (a
/// guess).
const LEAVE_RETRY: Knob<Duration> = Knob::new("LEAVE_RETRY", Duration::from_millis(500));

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
    Leaving { incarnation: Incarnation, until: Instant, retry_at: Instant, tries: usize },
    /// The peer has left or failed permanently.
    Stopped,
}

/// The next step of a leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaveAction {
    Nothing,
    /// Send the leave request. The attempt number selects the seed.
    Send {
        attempt: usize,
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
                *self = Phase::Leaving {
                    incarnation,
                    until: now + LEAVE_TIME_MAX.get(),
                    retry_at: now,
                    tries: 0,
                };
                false
            }
            // There is no membership to remove.
            Phase::Joining => true,
            Phase::Leaving { .. } | Phase::Stopped => false,
        }
    }

    /// Returns the due step of a leave, and schedules the next attempt.
    pub(super) fn poll_leave(&mut self, now: Instant) -> LeaveAction {
        match self {
            // The timeout takes precedence over a retry.
            Phase::Leaving { until, .. } if now >= *until => LeaveAction::GiveUp,
            Phase::Leaving { retry_at, tries, .. } if now >= *retry_at => {
                let attempt = *tries;
                *retry_at = now + LEAVE_RETRY.get();
                *tries = attempt + 1;
                LeaveAction::Send { attempt }
            }
            Phase::Leaving { .. } | Phase::Joining | Phase::Member { .. } | Phase::Stopped => {
                LeaveAction::Nothing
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
            Phase::Member { since, announced: false, .. } => *since + JOIN_WAIT_MAX.get(),
            Phase::Leaving { until, retry_at, .. } => *until.min(retry_at),
            Phase::Joining | Phase::Member { .. } | Phase::Stopped => Instant::NEVER,
        }
    }
}

/// The delay before a rejoin, which grows with repeated removals.
#[derive(Clone, Debug)]
pub(super) struct RejoinBackoff {
    /// Whether the peer was removed since its last long membership. The first rejoin has no backoff.
    was_removed: bool,
    /// The backoff for later rejoins.
    backoff: Backoff,
}

impl RejoinBackoff {
    /// Creates the state of a peer that was never removed.
    pub(super) fn new() -> Self {
        RejoinBackoff { was_removed: false, backoff: Backoff::new(REJOIN.get().0, REJOIN.get().1) }
    }

    /// Records a removal and returns the rejoin delay. `membership` is the length of the ended membership, and `jitter`
    /// is between 0 and 1.
    pub(super) fn next_delay(&mut self, membership: Duration, removed_count: usize, jitter: f64) -> Duration {
        if membership >= REJOIN_RESET.get() {
            self.was_removed = false;
            self.backoff.reset();
        }
        let is_repeat = std::mem::replace(&mut self.was_removed, true);
        let pause = if is_repeat { self.backoff.next_delay() } else { Duration::ZERO };
        let (few, many) = REJOIN_JITTER.get();
        pause + if removed_count > MASS_REMOVAL { many } else { few }.mul_f64(jitter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejoin_delay_doubles_until_long_membership() {
        let mut removals = RejoinBackoff::new();
        let short = Duration::from_secs(10);
        assert_eq!(removals.next_delay(short, 1, 0.0), Duration::ZERO);
        assert_eq!(removals.next_delay(short, 1, 0.0), Duration::from_secs(1));
        assert_eq!(removals.next_delay(short, 1, 0.0), Duration::from_secs(2));
        assert_eq!(removals.next_delay(REJOIN_RESET.get(), 1, 0.0), Duration::ZERO);
    }

    #[test]
    fn mass_removal_widens_rejoin_jitter() {
        let back =
            |removed_count, jitter| RejoinBackoff::new().next_delay(Duration::ZERO, removed_count, jitter);
        assert_eq!(back(MASS_REMOVAL, 1.0), Duration::from_millis(200));
        assert_eq!(back(MASS_REMOVAL + 1, 1.0), Duration::from_secs(2));
        assert_eq!(back(MASS_REMOVAL + 1, 0.5), Duration::from_secs(1));
        let mut removals = RejoinBackoff::new();
        removals.next_delay(Duration::ZERO, 1, 0.0);
        assert_eq!(removals.next_delay(Duration::ZERO, 1, 1.0), Duration::from_millis(1_200));
    }

    #[test]
    fn leave_retries_until_timeout() {
        let at = |ms| Instant::START + Duration::from_millis(ms);
        let mut phase = Phase::Joining;
        phase.become_member(at(0), Incarnation(5));
        assert!(!phase.leave(at(0)));
        assert_eq!(phase.poll_leave(at(0)), LeaveAction::Send { attempt: 0 });
        assert_eq!(phase.poll_leave(at(499)), LeaveAction::Nothing);
        assert_eq!(phase.poll_leave(at(500)), LeaveAction::Send { attempt: 1 });
        assert_eq!(phase.poll_leave(Instant::START + LEAVE_TIME_MAX.get()), LeaveAction::GiveUp);
        assert!(Phase::Joining.leave(at(0)), "a joining peer exits immediately");
    }
}
