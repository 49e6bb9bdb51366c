//! The pause before the leader retries a ballot in which seeds withheld their votes because the member holds a lease.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::knob::Knob;

use crate::core::context::Context;
use crate::core::registry::Registry;

/// The leader repeats the ballot this many times per lease. Votes do not say when a grant ends.
const BALLOTS_PER_LEASE: u32 = 8;

/// The longest pause, for long leases.
const LEASE_PAUSE_MAX: Knob<Duration> = Knob::new("LEASE_PAUSE_MAX", Duration::from_secs(1));

/// The shortest pause. It is also the first one if another seed runs with leases and the leader does not.
const LEASE_PAUSE_MIN: Knob<Duration> = Knob::new("LEASE_PAUSE_MIN", Duration::from_millis(25));

/// Returns the pause, which is an eighth of the longest lease.
pub(super) fn pause(cx: &Context, registry: &Registry) -> Duration {
    (registry.longest_lease(cx.config.lease) / BALLOTS_PER_LEASE)
        .clamp(LEASE_PAUSE_MIN.get(), LEASE_PAUSE_MAX.get())
}

/// The consecutive rounds of one ballot in which seeds withheld their votes.
///
/// A voter may have a longer lease than the leader knows of, for example while an operator enables leases seed by seed.
/// The leader does not know when that lease ends, so the pause doubles once the known lease has passed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaseWait {
    /// When the first of these rounds ended.
    since: Option<Instant>,
}

impl LeaseWait {
    /// Records the end of such a round, and returns the time of the next one.
    pub(super) fn next_round(&mut self, cx: &Context, registry: &Registry) -> Instant {
        let waited = cx.now.since(*self.since.get_or_insert(cx.now));
        let overrun = waited.saturating_sub(registry.longest_lease(cx.config.lease));
        cx.now + pause(cx, registry).max(overrun.min(LEASE_PAUSE_MAX.get()))
    }
}
