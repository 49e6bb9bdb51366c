//! The simulated operator's record of its earlier actions, which limits what it may do next.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::knob::max_scaled;

use super::seed_host::HostBackup;
use crate::check::truth::History;

/// The minimum time between two removals. It exceeds the time for which seeds retry an operator's request.
const REMOVED_EVERY: Duration = Duration::from_secs(12);

/// The disks of all seeds, and the history that was committed on them.
#[derive(Clone, Debug)]
pub(super) struct Backup {
    pub(super) hosts: Vec<HostBackup>,
    pub(super) committed: usize,
    pub(super) history: History,
}

/// The state of the simulated operator, who manages data directories and changes the set of seeds.
#[derive(Debug, Default)]
pub(super) struct Operator {
    /// The ID of the most recently created data directory.
    directory_ids: u64,
    /// The time of the last request to remove a seed.
    removed_at: Option<Instant>,
    /// The seed that was started on a foreign cluster's data directory in this run.
    foreign_directory_at: Option<usize>,
    /// The latest backup of all seeds.
    backup: Option<Backup>,
    /// The peers at whose address a second process was started.
    impersonated: BTreeSet<usize>,
    /// The time at which the latest `--force-new-cluster` ends.
    recovered_at: Option<Instant>,
    /// The token in the peers' file.
    pub(super) token: Option<coterie_common::Token>,
}

impl Operator {
    /// Creates the operator of `seed_hosts` hosts, whose data directories have the IDs from 1 to `seed_hosts`.
    pub(super) fn new(seed_hosts: usize) -> Self {
        Operator { directory_ids: seed_hosts as u64, ..Operator::default() }
    }

    pub(super) fn next_directory_id(&mut self) -> u64 {
        self.directory_ids += 1;
        self.directory_ids
    }

    /// Records that a seed gets a foreign cluster's data directory, and returns that directory's ID.
    pub(super) fn foreign_directory_id(&mut self, seed: usize) -> u64 {
        self.foreign_directory_at = Some(seed);
        self.next_directory_id()
    }

    pub(super) fn used_foreign_directory_elsewhere(&self, seed: usize) -> bool {
        self.foreign_directory_at.is_some_and(|other| other != seed)
    }

    pub(super) fn record_removal(&mut self, now: Instant) {
        self.removed_at = Some(now);
    }

    /// Returns whether seeds may still be retrying the last request to remove a seed.
    pub(super) fn removed_recently(&self, now: Instant) -> bool {
        self.removed_at.is_some_and(|at| now.since(at) < max_scaled(REMOVED_EVERY))
    }

    pub(super) fn store_backup(&mut self, backup: Backup) {
        self.backup = Some(backup);
    }

    pub(super) fn backup(&self) -> Option<&Backup> {
        self.backup.as_ref()
    }

    /// Records a `--force-new-cluster` that ends at `at`. An earlier backup belongs to the former cluster.
    pub(super) fn record_recovery(&mut self, at: Instant) {
        self.recovered_at = Some(at);
        self.backup = None;
    }

    pub(super) fn has_recovered(&self) -> bool {
        self.recovered_at.is_some()
    }

    /// Returns whether `--force-new-cluster` still waits for the leases to end.
    pub(super) fn is_recovering(&self, now: Instant) -> bool {
        self.recovered_at.is_some_and(|at| now < at)
    }

    pub(super) fn record_impostor(&mut self, peer: usize) {
        self.impersonated.insert(peer);
    }

    pub(super) fn has_impersonated(&self, peer: usize) -> bool {
        self.impersonated.contains(&peer)
    }
}
