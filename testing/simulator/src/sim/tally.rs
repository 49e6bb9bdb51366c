//! The counters and the digest from which the report of a run is made.

use std::hash::{DefaultHasher, Hash, Hasher};

use coterie_common::{Epoch, EventLine, Instant};

use crate::check::marks::Marks;
use crate::check::report::RunReport;

/// The statistics of the run so far.
#[derive(Debug, Default)]
pub(super) struct RunTally {
    events: u64,
    steps: u64,
    pub(super) marks: Marks,
    digest: DefaultHasher,
}

impl RunTally {
    /// Counts a simulation event, and returns the total.
    pub(super) fn count_event(&mut self) -> u64 {
        self.events += 1;
        self.events
    }

    /// Counts a step of a core, and returns the total.
    pub(super) fn count_step(&mut self) -> u64 {
        self.steps += 1;
        self.steps
    }

    /// Adds a log line and its time to the digest and the marks.
    pub(super) fn record_line(&mut self, now: Instant, line: &EventLine) {
        now.as_nanos().hash(&mut self.digest);
        line.body().hash(&mut self.digest);
        self.marks.record_line(line);
    }

    pub(super) fn into_report(self, now: Instant, epoch: Epoch) -> RunReport {
        RunReport {
            simulated: now.since(Instant::START),
            events: self.events,
            steps: self.steps,
            epoch: epoch.0,
            digest: self.digest.finish(),
            marks: self.marks,
        }
    }
}
