//! The trait that every invariant implements.
//!
//! An invariant has three main checks. [`Invariant::observe`] sees every observation. [`Invariant::check_state`]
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

    /// Describes what a peer blocks whose outgoing connections are cut, or returns `None`. If such cuts are active when
    /// fault injection ends, the simulator heals all other faults first and polls this until it returns `None`.
    fn find_blocked(&self, _now: Instant, _truth: &Truth) -> Option<String> {
        None
    }

    /// Describes what has not converged after all faults were healed, or returns `None`.
    fn find_unconverged(&self, _processes: &Processes<'_>, _truth: &Truth) -> Option<String> {
        None
    }
}
