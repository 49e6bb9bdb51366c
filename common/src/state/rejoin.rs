//! The *rejoin period*: the time that members get to join a cluster that has lost them, as after a restore.
//!
//! No node knows how many members will return, so a timer ends the period. Until then the view is incomplete, and
//! neither seeds nor peers serve it to other programs.

use crate::base::limits::{REJOIN_QUIET_TIME, REJOIN_TIME, REJOIN_TIME_MAX};
use crate::{Change, Event, Instant, Timeouts};

/// The timer of a rejoin period. A node discards it while members cannot join, and starts a new one afterwards.
#[derive(Clone, Copy, Debug)]
pub struct RejoinPeriod {
    /// When the period ends, unless more members arrive. Never after `limit`.
    end: Instant,
    limit: Instant,
}

impl RejoinPeriod {
    /// Starts a period. A longer failure timeout lengthens it, because members then change clusters later.
    pub fn start(now: Instant, timeouts: Timeouts) -> Self {
        let after = |time| now + timeouts.scale(time).max(time);
        RejoinPeriod { end: after(REJOIN_TIME), limit: after(REJOIN_TIME_MAX) }
    }

    /// Extends the period if `changes` show that members are still joining. Updates do not count, because tags and
    /// health keep changing in a complete cluster too.
    pub fn handle_changes(&mut self, now: Instant, changes: &[Change]) {
        let is_arrival = |change: &Change| match change.event {
            Event::Joined(_) | Event::Replaced { .. } => true,
            Event::Updated(_) | Event::Left(_) | Event::Died(..) => false,
        };
        if changes.iter().any(is_arrival) {
            self.extend(now);
        }
    }

    /// Extends the period, because a member has just returned.
    pub fn extend(&mut self, now: Instant) {
        self.end = (now + REJOIN_QUIET_TIME).clamp(self.end, self.limit);
    }

    /// Returns when the period ends.
    pub fn end(&self) -> Instant {
        self.end
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::{Address, Epoch, Incarnation, Member, MemberId, RunId, Tags, Wire};

    fn at(seconds: u64) -> Instant {
        Instant::START + Duration::from_secs(seconds)
    }

    #[test]
    fn only_arrivals_extend_the_period_up_to_its_limit() {
        let id = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let member = Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(1) };
        let member = Arc::new(member);
        let joined = [Change { epoch: Epoch(1), event: Event::Joined(Arc::clone(&member)) }];
        let mut period = RejoinPeriod::start(at(0), Timeouts::default());
        period.handle_changes(at(1), &joined);
        period.handle_changes(at(9), &[Change { epoch: Epoch(2), event: Event::Left(id) }]);
        period.handle_changes(at(9), &[Change { epoch: Epoch(3), event: Event::Updated(member) }]);
        assert_eq!(period.end(), at(10));
        period.handle_changes(at(9), &joined);
        assert_eq!(period.end(), at(12));
        (10..60).for_each(|second| period.handle_changes(at(second), &joined));
        assert_eq!(period.end(), at(60));
    }

    #[test]
    fn failure_timeout_only_lengthens_the_period() {
        let end = |millis| RejoinPeriod::start(at(0), Timeouts::new(Duration::from_millis(millis))).end();
        assert_eq!([end(100), end(1_600)], [at(10), at(20)]);
    }
}
