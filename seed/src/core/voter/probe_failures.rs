//! Detection of a lasting inability to probe, for lack of file descriptors, ports or a route.
//!
//! A single failure only causes a ballot to be retried. A seed whose probes keep failing cannot vote, so it reports
//! that it is not ready.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::knob::Knob;

/// How long all probes must fail for the failure to count as lasting. A gap this long without a probe resets the
/// streak.
const UNABLE_FOR: Knob<Duration> = Knob::new("UNABLE_FOR", Duration::from_secs(10));

/// The times of the first and the last failure in the current streak of probes that could not be made.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ProbeFailures(Option<(Instant, Instant)>);

impl ProbeFailures {
    /// Records a probe that could not be made.
    pub(super) fn record_failure(&mut self, now: Instant) {
        let streak = self.0.filter(|(_, last)| now.since(*last) < UNABLE_FOR.get());
        self.0 = Some((streak.map_or(now, |(first, _)| first), now));
    }

    /// Records a probe that was made, whatever its finding.
    pub(super) fn record_success(&mut self) {
        self.0 = None;
    }

    /// Returns whether probes have been failing for at least `UNABLE_FOR`.
    pub(super) fn is_persistent(&self, now: Instant) -> bool {
        self.0.is_some_and(|(first, last)| {
            assert!(
                first <= last && last <= now,
                "probes failed from {first:?} to {last:?}, but now is {now:?}"
            );
            last.since(first) >= UNABLE_FOR.get() && now.since(last) < UNABLE_FOR.get()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_streak_lasts_until_a_success() {
        let mut failures = ProbeFailures::default();
        let at = |seconds| Instant::START + Duration::from_secs(seconds);
        for second in 0..10 {
            failures.record_failure(at(second));
            assert!(!failures.is_persistent(at(second)), "after {second} s");
        }
        failures.record_failure(at(10));
        assert!(failures.is_persistent(at(10)));
        assert!(!failures.is_persistent(at(20)), "no probe was tried since");
        // A failure after a long gap starts a new streak.
        failures.record_failure(at(20));
        assert!(!failures.is_persistent(at(20)));
        for second in 21..=30 {
            failures.record_failure(at(second));
        }
        assert!(failures.is_persistent(at(30)));
        failures.record_success();
        assert!(!failures.is_persistent(at(30)));
    }
}
