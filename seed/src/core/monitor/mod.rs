//! The soft state behind the list of problems. No decision of the protocol reads it.
//!
//! Each seed sends the others a report of what only it knows, whenever that changes. Every seed can therefore compute the
//! whole list, and an idle cluster sends nothing.

mod gaps;
mod joins;
mod losses;
mod member_warnings;
pub(crate) mod rules;

use std::collections::BTreeMap;

use coterie_common::history::SeedOutage;
use coterie_common::wire::message::{ProblemList, SeedId, SeedReport};
use coterie_common::{Instant, Timestamp};

pub(crate) use gaps::Gap;

/// What this seed has observed, and what the others have reported.
#[derive(Clone, Debug, Default)]
pub(crate) struct Monitor {
    pub(crate) gaps: gaps::Gaps,
    pub(crate) joins: joins::FailingJoins,
    pub(crate) losses: losses::Losses,
    pub(crate) members: member_warnings::MemberWarnings,
    /// The last report of each other seed.
    pub(crate) reports: BTreeMap<SeedId, SeedReport>,
    /// The last report for each connected seed, and the earliest time of the next.
    pub(crate) sent: BTreeMap<SeedId, (SeedReport, Instant)>,
    pub(crate) last_outage: Option<SeedOutage>,
    /// The last term in which this seed has led, and whether too few seeds granted leases at its last review.
    pub(crate) noted_leases: Option<(u64, bool)>,
    /// When the list is next computed without a request. `None` until the shell starts the monitor.
    pub(crate) review_at: Option<Instant>,
    /// The start of each listed problem, by its kind and its key.
    starts: BTreeMap<(String, String), Timestamp>,
}

impl Monitor {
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
