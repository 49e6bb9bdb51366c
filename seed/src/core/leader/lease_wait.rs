//! The pause before the leader retries a ballot in which seeds withheld their votes because the member holds a lease.

use std::time::Duration;

use crate::core::context::Context;
use crate::core::registry::Registry;

/// The leader repeats the ballot this many times per lease. Votes do not say when a grant ends.
const BALLOTS_PER_LEASE: u32 = 8;

/// The longest pause, for long leases.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The shortest pause. It applies if another seed runs with leases and the leader does not.
const PAUSE_MIN: Duration = Duration::from_millis(25);

/// Returns the pause, which is an eighth of the longest lease.
pub(super) fn pause(cx: &Context, registry: &Registry) -> Duration {
    (registry.longest_lease(cx.config.lease) / BALLOTS_PER_LEASE).clamp(PAUSE_MIN, PAUSE_MAX)
}
