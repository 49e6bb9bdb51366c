//! The trait that every invariant implements.
//!
//! An invariant can check three things. [`Invariant::observe`] sees every observation. [`Invariant::check_state`]
//! periodically sees all processes. After all faults are healed, the simulator polls [`Invariant::find_unconverged`]
//! until every invariant returns `None` or the time limit passes.

use coterie_common::Instant;

use super::observed::Observed;
use super::processes::Processes;
use super::truth::Truth;

/// A safety or liveness property of the cluster.
pub trait Invariant {
    /// Returns the invariant's name, which is also the name of its file.
    fn name(&self) -> &'static str;

    /// Checks one observation.
    fn observe(&mut self, _now: Instant, _observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        Ok(())
    }

    /// Checks the state of all processes.
    fn check_state(
        &mut self,
        _now: Instant,
        _processes: &Processes<'_>,
        _truth: &Truth,
    ) -> Result<(), String> {
        Ok(())
    }

    /// Describes what has not converged after all faults were healed, or returns `None`.
    fn find_unconverged(&self, _processes: &Processes<'_>, _truth: &Truth) -> Option<String> {
        None
    }
}
