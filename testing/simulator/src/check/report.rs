//! The result of a run: a violation or a report.

use std::fmt;
use std::time::Duration;

use coterie_common::Instant;

use super::marks::Marks;

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the invariant, or `panic`.
    pub invariant: &'static str,
    /// The simulated time of the violation.
    pub at: Instant,
    /// A description of the violation.
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:.3} s: {}", self.invariant, self.at.as_nanos() as f64 / 1e9, self.message)
    }
}

/// The statistics of a run that violated no invariant.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RunReport {
    /// The simulated time that the run took.
    pub simulated: Duration,
    /// The number of simulation events.
    pub events: u64,
    /// The number of steps that the cores took.
    pub steps: u64,
    /// The last epoch.
    pub epoch: u64,
    /// A hash of all log events and their times. The same plan always gives the same digest.
    pub digest: u64,
    /// The coverage marks that the run reached.
    pub marks: Marks,
}
