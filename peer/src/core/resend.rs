//! The schedule on which a peer sends a record that it owns, until the seeds have committed it.
//!
//! The tags, the campaigns and each `record_sender` have a schedule, and each schedule is paced. An application that
//! changes one of them in a loop therefore stays below the seeds' rate limit, which death reports need too. It delays no
//! update of another kind.

use std::time::Duration;

use coterie_common::{Backoff, Instant};

/// The delay before a rejected update is resent (a guess). The cluster may have capacity by then.
pub(crate) const REJECTED_RESEND: Duration = Duration::from_secs(60);

/// The initial and maximum delay before a resend. The first covers a seed that has not applied this member's join yet.
const DELAYS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(2));

/// The average time between two updates, and the number of updates that may follow each other without it.
const PACE: (Duration, u32) = (Duration::from_millis(20), 16);

/// When a record's update is due. The owner of the record decides whether the seeds still need one.
#[derive(Clone, Debug)]
pub(crate) struct Resend {
    due_at: Instant,
    backoff: Backoff,
    /// The number of updates since the last restart. It selects the seeds that get the next one.
    attempts: usize,
    /// When the updates so far would have been sent, at the average pace.
    paced_until: Instant,
}

impl Default for Resend {
    fn default() -> Self {
        Resend::with_delays(DELAYS.0, DELAYS.1)
    }
}

impl Resend {
    /// Creates a schedule whose delay doubles from `first` up to `max`. The first update is due at once.
    pub(crate) fn with_delays(first: Duration, max: Duration) -> Self {
        Resend {
            due_at: Instant::START,
            backoff: Backoff::new(first, max),
            attempts: 0,
            paced_until: Instant::START,
        }
    }

    /// Makes an update due as soon as the pace allows, with the first delay and the first seeds.
    pub(crate) fn restart(&mut self) {
        self.due_at = Instant::START;
        self.backoff.reset();
        self.attempts = 0;
    }

    /// Moves the next update to `time`.
    pub(crate) fn move_to(&mut self, time: Instant) {
        self.due_at = time;
    }

    pub(crate) fn due_at(&self) -> Instant {
        self.due_at.max(self.allowed_at())
    }

    /// Returns when the pace allows the next update.
    pub(crate) fn allowed_at(&self) -> Instant {
        let (interval, burst) = PACE;
        Instant::START + self.paced_until.since(Instant::START + interval * burst)
    }

    /// Records that an update is sent now, and returns its attempt number, from 0.
    pub(crate) fn record_attempt(&mut self, now: Instant) -> usize {
        self.due_at = now + self.backoff.next_delay();
        self.paced_until = self.paced_until.max(now) + PACE.0;
        self.attempts += 1;
        self.attempts - 1
    }
}
