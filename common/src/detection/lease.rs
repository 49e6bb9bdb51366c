//! The part of a lease that a member relies on, and the pause that it covers.

use std::time::Duration;

use crate::base::knob::Knob;
use crate::base::limits::{LEASE_RANGE, PINGS_PER_LEASE};

/// The percentage by which a member shortens each lease, to allow for clock drift. It covers two clocks that are each
/// off by 2%, about 100 times the usual error.
const CLOCK_DRIFT_PERCENT: Knob<u32> = Knob::new("CLOCK_DRIFT_PERCENT", 5).at_least(5);

/// The time between two pings on a session, unless a short lease needs more of them.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// The time in which a near member that resumes reconnects, is probed and gets its next grants.
const RETURN_TIME: Duration = Duration::from_millis(500);

/// Returns for how long a member is active after the ping for which it was granted `lease`.
pub fn usable_part(lease: Duration) -> Duration {
    lease * (100 - CLOCK_DRIFT_PERCENT.get()) / 100
}

/// Returns the longest pause through which a member stays active. The pause may begin just before a ping is due.
pub fn covered_pause(lease: Duration) -> Duration {
    usable_part(lease).saturating_sub(PING_INTERVAL.min(lease / PINGS_PER_LEASE) + RETURN_TIME)
}

/// Returns the shortest lease in whole seconds that covers `pause`, or `None` if no allowed lease does.
pub fn lease_for(pause: Duration) -> Option<Duration> {
    (1..=LEASE_RANGE.end().as_secs()).map(Duration::from_secs).find(|lease| covered_pause(*lease) >= pause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn margins_match_the_shared_cases() {
        let cases: serde_json::Value =
            serde_json::from_str(include_str!("../../tests/lease_margins.json")).unwrap();
        let time = |value: &serde_json::Value| value.as_u64().map(Duration::from_millis);
        for case in cases["covered_pause_ms"].as_array().unwrap() {
            assert_eq!(time(&case["lease"]).map(covered_pause), time(&case["pause"]), "{case}");
        }
        for case in cases["needed_lease_ms"].as_array().unwrap() {
            assert_eq!(lease_for(time(&case["pause"]).unwrap()), time(&case["lease"]), "{case}");
        }
    }
}
