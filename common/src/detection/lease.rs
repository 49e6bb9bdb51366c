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

/// The round trips that a renewal takes if TCP must repeat a packet: two until it notices the loss, and one for the repeat.
const ROUND_TRIPS_PER_RENEWAL: u32 = 3;

/// Returns for how long a member is active after the ping for which it was granted `lease`.
pub fn usable_part(lease: Duration) -> Duration {
    lease * (100 - CLOCK_DRIFT_PERCENT.get()) / 100
}

/// Returns the longest pause through which a member stays active. The pause may begin just before a ping is due.
pub fn covered_pause(lease: Duration) -> Duration {
    renewal_time(lease).saturating_sub(RETURN_TIME)
}

/// Returns the time within which the answer to a ping must arrive, so that the member stays active.
fn renewal_time(lease: Duration) -> Duration {
    usable_part(lease).saturating_sub(PING_INTERVAL.min(lease / PINGS_PER_LEASE))
}

/// Returns the shortest lease, in steps of 100 ms, that survives a lost packet at this `round_trip`.
pub fn lease_for_round_trip(round_trip: Duration) -> Duration {
    let (shortest, longest) = LEASE_RANGE.into_inner();
    let leases = std::iter::successors(Some(shortest), |lease| Some(*lease + Duration::from_millis(100)));
    let fits = |lease: &Duration| renewal_time(*lease) >= round_trip * ROUND_TRIPS_PER_RENEWAL;
    leases.take_while(|lease| *lease < longest).find(fits).unwrap_or(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_fits_three_round_trips() {
        let fitting = |millis| lease_for_round_trip(Duration::from_millis(millis)).as_millis();
        assert_eq!(
            [0, 46, 47, 233, 234, 400, 60_000].map(fitting),
            [200, 200, 300, 1_000, 1_100, 1_800, 60_000]
        );
    }

    #[test]
    fn covered_pause_leaves_time_for_drift_a_ping_and_the_return() {
        let covered = |millis| covered_pause(Duration::from_millis(millis)).as_millis();
        assert_eq!(
            [500, 2_000, 4_000, 10_000, 30_000, 60_000].map(covered),
            [0, 900, 2_300, 8_000, 27_000, 55_500]
        );
    }
}
