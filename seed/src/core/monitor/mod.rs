//! The soft state behind the list of problems. No decision of the protocol reads it.
//!
//! Each seed sends the others a report of what only it knows, whenever that changes. Every seed can therefore compute the
//! whole list, and an idle cluster sends nothing.

mod attempts;
mod backups;
pub(crate) mod causes;
mod gaps;
mod joins;
mod losses;
mod member_warnings;
mod past;
mod restarts;
pub(crate) mod rules;
pub(crate) mod seeds;
mod stalls;

use std::collections::BTreeMap;

use coterie_common::health::problems::kinds;
use coterie_common::health::warnings::{self, Received};
use coterie_common::history::SeedOutage;
use coterie_common::wire::message::{Affected, ProblemList, SeedId, SeedReport};
use coterie_common::{Instant, Timestamp};

pub(crate) use gaps::Gap;

/// The warnings that show a fault of a seed's own host.
const HOST_WARNINGS: [&warnings::Kind; 5] = [
    &warnings::CPU_THROTTLED,
    &warnings::DISK_STALLED,
    &warnings::DISK_SLOW,
    &warnings::CANNOT_PROBE,
    &warnings::CONNECTION_LIMIT,
];

/// What this seed has observed, and what the others have reported.
#[derive(Clone, Debug, Default)]
pub(crate) struct Monitor {
    pub(crate) gaps: gaps::Gaps,
    pub(crate) joins: joins::FailingJoins,
    /// The processes that need the JSON extension.
    pub(crate) old_packages: joins::FailingJoins,
    pub(crate) losses: losses::Losses,
    pub(crate) members: member_warnings::MemberWarnings,
    pub(crate) past: past::Past,
    pub(crate) stalls: stalls::Stalls,
    /// The warning about its own host in the last report of each seed. It outlasts the connection, which it may have ended.
    pub(crate) host_warnings: BTreeMap<SeedId, String>,
    /// Since when some seed must not be stopped.
    pub(crate) intolerant_since: Option<Instant>,
    /// The last report of each other seed.
    pub(crate) reports: BTreeMap<SeedId, SeedReport>,
    /// The last report for each connected seed, and the earliest time of the next.
    pub(crate) sent: BTreeMap<SeedId, (SeedReport, Instant)>,
    pub(crate) last_outage: Option<SeedOutage>,
    /// When the list is next computed without a request. `None` until the shell starts the monitor.
    pub(crate) review_at: Option<Instant>,
    /// The start of each listed problem, by its kind and its key.
    starts: BTreeMap<(String, String), Timestamp>,
}

impl Monitor {
    /// Returns the joiners that this seed keeps rejecting, by reason. The old packages have the name of their problem as
    /// the reason, so a seed of 0.5.0 lists them as failing joins.
    pub(crate) fn poll_failing_joins(&mut self, now: Instant) -> BTreeMap<String, (String, Affected)> {
        let old =
            self.old_packages.poll(now).into_values().map(|it| (kinds::OLD_PACKAGE.name.to_owned(), it));
        self.joins.poll(now).into_iter().chain(old).collect()
    }

    /// Keeps the warning in `report` that shows a fault of the seed's host, and not of its links.
    pub(crate) fn note_host_warning(&mut self, seed: SeedId, report: &SeedReport) {
        let is_of_host =
            |text: &&String| Received::new(text).kind.is_some_and(|kind| HOST_WARNINGS.contains(&kind));
        match report.warnings.iter().find(is_of_host) {
            Some(warning) => self.host_warnings.insert(seed, warning.clone()),
            None => self.host_warnings.remove(&seed),
        };
    }

    /// Gives each problem the time at which this seed first listed it, unless its rule knows the start.
    pub(crate) fn add_starts(&mut self, list: &mut ProblemList, now: Timestamp) {
        let former = std::mem::take(&mut self.starts);
        for problem in &mut list.problems {
            let id = (problem.kind.clone(), problem.key.clone());
            let start = *problem.since.get_or_insert(former.get(&id).copied().unwrap_or(now));
            self.starts.insert(id, start);
        }
    }
}
