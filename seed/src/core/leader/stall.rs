//! Tracking of the leader's stalls, which make the votes in its sockets older than they claim.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::limits::PROBE_LATE_MAX;

/// The end and the duration of this seed's last stall.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stall(Option<(Instant, Duration)>);

impl Stall {
    /// Records a stall of length `time` that ended at `now`.
    pub(super) fn record(&mut self, now: Instant, time: Duration) {
        self.0 = Some((now, time + self.queue_delay(now)));
    }

    /// Returns how long a message read at `now` may have been queued. The backlog of a stall is read within
    /// `PROBE_LATE_MAX`.
    pub(super) fn queue_delay(self, now: Instant) -> Duration {
        let recent = self.0.filter(|(until, _)| now.since(*until) <= PROBE_LATE_MAX.get());
        recent.map_or(Duration::ZERO, |(_, time)| time)
    }
}
