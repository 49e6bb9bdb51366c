//! Derives the timeouts of a link's pings from its round trip.
//!
//! The first timeout is the link's [answer time](RoundTrip::answer_time), within limits. A fixed timeout would wait
//! thousands of round trips on loopback, and still suspect healthy peers between continents.
//!
//! Pings have nonces, so every answer is a sample, even after a repeated ping. As in TCP, each missing answer doubles
//! the timeout.

use std::time::Duration;

use coterie_common::Wire;
use coterie_common::base::knob::Knob;
use coterie_common::detection::round_trip::RoundTrip;

/// The minimum timeout on native links. Below 20 ms, a busy scheduler looks like packet loss (a guess).
const TIMEOUT_MIN: Knob<Duration> = Knob::new("TIMEOUT_MIN", Duration::from_millis(20));

/// The allowed lateness of an idle neighbour's timer (a guess). If it is later, the only cost is a redundant ping.
const TIMER_SLACK: Knob<Duration> = Knob::new("TIMER_SLACK", Duration::from_millis(5));

/// The range of the sum of all ping timeouts before a suspicion, on native links.
///
/// The minimum applies if packets are lost or this peer is late. TCP retransmits after 200 ms, and one loss must not
/// raise a suspicion. The maximum bounds the time to suspect a silent peer.
const TOTAL_TIMEOUT: Knob<(Duration, Duration)> =
    Knob::new("TOTAL_TIMEOUT", (Duration::from_millis(300), Duration::from_secs(2)));

/// The maximum sum of the ping timeouts while this peer is degraded.
const TOTAL_TIMEOUT_DEGRADED: Knob<Duration> = Knob::new("TOTAL_TIMEOUT_DEGRADED", Duration::from_secs(4));

/// The range of the ping timeout on JSON links, where a member may block for a second on its own probe. These timeouts
/// do not double.
const JSON_TIMEOUT: Knob<(Duration, Duration)> =
    Knob::new("JSON_TIMEOUT", (Duration::from_secs(1), Duration::from_secs(2)));

/// The adjustments that local health makes to the timeouts of all links.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Bounds {
    /// The factor applied to each timeout.
    pub(super) multiplier: f64,
    /// The minimum of each timeout.
    pub(super) min_timeout: Duration,
    /// A lower minimum for the sum of the timeouts while this peer is healthy; otherwise `Duration::MAX`.
    pub(super) min_total: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Bounds { multiplier: 1.0, min_timeout: Duration::ZERO, min_total: Duration::MAX }
    }
}

/// The inputs of one link's ping timeouts.
#[derive(Clone, Copy, Debug)]
pub(super) struct PingTimeouts {
    /// Without a sample, the longest timeout applies.
    pub(super) round_trip: RoundTrip,
    pub(super) wire: Wire,
    /// The number of pings before a suspicion. At least 1.
    pub(super) pings: u32,
}

impl PingTimeouts {
    /// Returns how long to wait for the other end's overdue ping.
    pub(super) fn grace(&self, bounds: Bounds) -> Duration {
        let usual = self.round_trip.answer_time().map(|time| time + bounds.min_timeout + TIMER_SLACK.get());
        usual.unwrap_or(Duration::MAX).min(self.timeout(0, bounds))
    }

    /// Returns the timeout of a ping that follows `unanswered` missed pings.
    ///
    /// The timeouts double if their sum then fits the limit. Otherwise they are all equal, because doubling would start
    /// below the round trip and expire before any answer.
    pub(super) fn timeout(&self, unanswered: u32, bounds: Bounds) -> Duration {
        let estimate = self.round_trip.answer_time();
        if self.wire == Wire::Json {
            let (least, most) = JSON_TIMEOUT.get();
            let first = estimate.unwrap_or(most).clamp(least, most);
            return first
                .mul_f64(bounds.multiplier)
                .min(most)
                .min((TOTAL_TIMEOUT_DEGRADED.get() / self.pings).max(first));
        }
        let (least, most) = TOTAL_TIMEOUT.get();
        let doubled = 2_u32.pow(self.pings.min(16)) - 1;
        let least = least.min(bounds.min_total);
        let first = estimate.unwrap_or(most / doubled).max(TIMEOUT_MIN.get()).max(bounds.min_timeout);
        let is_doubled = first.max(least / doubled) <= most / doubled;
        let parts = if is_doubled { doubled } else { self.pings };
        let first = first.clamp(least / parts, most / parts);
        let first = first.mul_f64(bounds.multiplier).min(TOTAL_TIMEOUT_DEGRADED.get() / parts);
        if is_doubled { first * 2_u32.pow(unanswered.min(16)) } else { first }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::Instant;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn unmeasured(wire: Wire, pings: u32) -> PingTimeouts {
        PingTimeouts { round_trip: RoundTrip::default(), wire, pings }
    }

    /// Returns the sum of the timeouts of three pings.
    fn timeouts(link: &PingTimeouts, bounds: Bounds) -> Duration {
        (0..3).map(|unanswered| link.timeout(unanswered, bounds)).sum()
    }

    #[test]
    fn timeouts_follow_round_trip_within_limits() {
        let mut loopback = unmeasured(Wire::Native, 3);
        assert_eq!(timeouts(&loopback, Bounds::default()).as_millis(), 1999);
        loopback.round_trip.add_sample(Instant::START, MS / 20);
        assert_eq!(
            timeouts(&loopback, Bounds::default()).as_millis(),
            299,
            "long enough for one TCP retransmission"
        );
        let healthy = Bounds { min_total: 150 * MS, ..Bounds::default() };
        assert_eq!(timeouts(&loopback, healthy).as_millis(), 149, "shorter on a lossless network");
        let mut far = unmeasured(Wire::Native, 3);
        (0..50).for_each(|_| far.round_trip.add_sample(Instant::START, 100 * MS));
        let first = far.timeout(0, Bounds::default());
        assert!(first >= 100 * MS && first < 110 * MS, "{first:?}");
        far.round_trip.add_sample(Instant::START, 4000 * MS);
        assert_eq!(timeouts(&far, Bounds::default()).as_millis(), 1999, "three equal timeouts");
    }

    /// With five or more pings, doubling timeouts would start below the round trip.
    #[test]
    fn timeout_never_undercuts_round_trip() {
        for pings in 1..=20 {
            let mut link = unmeasured(Wire::Native, pings);
            (0..50).for_each(|_| link.round_trip.add_sample(Instant::START, 80 * MS));
            let first = link.timeout(0, Bounds::default());
            assert!(first >= 80 * MS, "{pings} pings, {first:?}");
        }
    }

    #[test]
    fn degraded_peer_stretches_timeouts_to_cap() {
        let mut loopback = unmeasured(Wire::Native, 3);
        loopback.round_trip.add_sample(Instant::START, MS / 20);
        assert_eq!(loopback.timeout(0, Bounds { min_timeout: 120 * MS, ..Bounds::default() }), 120 * MS);
        assert_eq!(timeouts(&loopback, Bounds { multiplier: 2.0, ..Bounds::default() }).as_millis(), 599);
        assert_eq!(
            timeouts(&loopback, Bounds { multiplier: 8.0, min_timeout: 500 * MS, ..Bounds::default() })
                .as_millis(),
            3999
        );
        assert_eq!(
            timeouts(&loopback, Bounds { multiplier: 8.0, min_timeout: 200 * MS, ..Bounds::default() })
                .as_millis(),
            3999
        );
    }

    #[test]
    fn json_timeout_is_one_to_two_seconds() {
        let mut json = unmeasured(Wire::Json, 3);
        json.round_trip.add_sample(Instant::START, MS);
        assert_eq!(json.timeout(2, Bounds::default()), 1000 * MS);
        let degraded = Bounds { multiplier: 8.0, ..Bounds::default() };
        assert_eq!(json.timeout(0, degraded).as_millis(), 1333, "three timeouts total four seconds");
    }
}
