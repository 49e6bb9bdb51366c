//! Decides when a seed that has just started passes its health check.
//!
//! An operator restarts the next seed as soon as this one is ready. The holders then depend on this seed's grants, so
//! the health check waits for them. The wait is bounded, because a dead or partitioned member never asks for a grant.

use coterie_common::Instant;
use coterie_common::base::limits::STARTUP_WAIT_MAX;

use crate::core::Seed;

/// The progress of a seed's startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Startup {
    /// The seed has no working quorum, so it cannot grant its first leases.
    WithoutQuorum,
    /// The seed is catching up and granting leases. It stops waiting for that at `until`.
    Granting { until: Instant },
    /// The startup is over. Members that join later do not affect the health check.
    Finished,
}

impl Seed {
    /// Returns whether the seed is ready and has finished its startup, which is what it answers to a health check.
    pub fn passes_health_check(&mut self) -> bool {
        self.is_ready() && self.poll_startup()
    }

    /// Returns whether the seed has applied everything that was committed before it started.
    pub(super) fn has_caught_up(&self) -> bool {
        self.leadership.is_new_entry(self.registry.applied() + 1)
    }

    /// Advances the startup, and returns whether it has finished.
    pub(super) fn poll_startup(&mut self) -> bool {
        let until = match self.startup {
            Startup::Finished => return true,
            Startup::WithoutQuorum => self.cx.now + STARTUP_WAIT_MAX,
            Startup::Granting { until } => until,
        };
        self.startup = if !self.is_ready() {
            Startup::WithoutQuorum
        } else if self.cx.now >= until || (self.has_caught_up() && self.has_granted_to_all()) {
            Startup::Finished
        } else {
            Startup::Granting { until }
        };
        self.startup == Startup::Finished
    }
}
