//! The ping interval that a seed requests from its sessions.
//!
//! A ping and its answer cost a seed up to 0.1 ms, mostly in the kernel. At one ping per second, 10,000 sessions could
//! take a whole core. From 2,000 members on, the seed therefore requests a longer interval, and both ends tolerate
//! a longer silence. This delays only the detection of a lost session, because neighbours detect deaths.

use std::time::Duration;

use coterie_common::base::knob::Knob;

/// The target rate of pings from all sessions together.
const PINGS_PER_SECOND: Knob<u32> = Knob::new("PINGS_PER_SECOND", 2_000);

/// Returns the minimum ping interval for this number of sessions, or zero for no limit.
pub(super) fn interval(sessions: usize) -> Duration {
    let interval = Duration::from_secs(sessions as u64) / PINGS_PER_SECOND.get();
    if interval < Duration::from_secs(1) { Duration::ZERO } else { interval }
}

/// Whether a new interval is worth sending, because it differs from the last one by more than a fifth.
pub(super) fn is_significant_change(sent: Duration, now: Duration) -> bool {
    sent.abs_diff(now) > sent.max(now) / 5
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ping_interval_grows_in_few_steps() {
        assert_eq!([9, 1_999, 2_000, 9_000].map(|n| interval(n).as_millis()), [0, 0, 1_000, 4_500]);
        let mut sent = Duration::ZERO;
        let mut times = 0;
        for sessions in 0..10_000 {
            if is_significant_change(sent, interval(sessions)) {
                sent = interval(sessions);
                times += 1;
            }
        }
        assert_eq!(times, 8);
        assert!(!is_significant_change(Duration::ZERO, Duration::ZERO));
    }
}
