//! The simulated operator's record of its earlier actions, which limits what it may do next.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::base::knob::max_scaled;
use coterie_common::base::limits::LEASE_DEFAULT;
use coterie_common::wire::message::ClusterId;
use coterie_common::{Instant, RunId};

use super::seed_host::HostBackup;
use crate::check::truth::History;

/// The minimum time between two removals. It exceeds the time for which seeds retry an operator's request.
const REMOVED_EVERY: Duration = Duration::from_secs(12);

/// The minimum time between two recoveries. In it, the clock in microseconds passes the jump of the log index. A real
/// recovery takes at least 6 s.
const RECOVERED_EVERY: Duration = Duration::from_secs(2);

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
    /// Whether a `--force-new-cluster` waits for the leases to end.
    is_recovering: bool,
    /// The time at which the latest `--force-new-cluster` ended.
    recovered_at: Option<Instant>,
    /// The clusters that recoveries have created.
    successors: Vec<ClusterId>,
    /// The `--lease` with which a seed starts.
    lease: Duration,
    /// The longest `--lease` so far.
    longest_lease: Duration,
    /// Whether a seed may have run without `--lease`.
    has_used_default: bool,
    /// No seed starts before this time, because a lease that the restored copies lack may still be held.
    seeds_down_until: Instant,
    /// The peers at whose address a member was revoked.
    revoked: BTreeSet<usize>,
    /// The runs of peers that have logged a rejection of their revoked token. Another member may have shared it.
    runs_with_revoked_token: BTreeSet<RunId>,
    /// The token in the peers' file.
    pub(super) token: Option<coterie_common::Token>,
}

impl Operator {
    /// Creates the operator of `seed_hosts` hosts, whose data directories have the IDs from 1 to `seed_hosts`.
    pub(super) fn new(seed_hosts: usize, lease: Duration) -> Self {
        Operator {
            directory_ids: seed_hosts as u64,
            lease,
            longest_lease: lease,
            has_used_default: lease.is_zero(),
            ..Operator::default()
        }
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

    /// Returns whether the start of the run, or else the last recovery, is long enough ago for another.
    pub(super) fn may_recover(&self, now: Instant) -> bool {
        !self.is_recovering && now.since(self.recovered_at.unwrap_or(Instant::START)) >= RECOVERED_EVERY
    }

    /// Records the start of a `--force-new-cluster`. An earlier backup belongs to the former cluster.
    pub(super) fn begin_recovery(&mut self) {
        self.is_recovering = true;
        self.backup = None;
    }

    pub(super) fn end_recovery(&mut self, now: Instant, successor: Option<ClusterId>) {
        self.is_recovering = false;
        self.recovered_at = Some(now);
        self.successors.extend(successor);
    }

    /// Returns whether a recovery has begun in this run.
    pub(super) fn has_recovered(&self) -> bool {
        self.is_recovering || self.recovered_at.is_some()
    }

    /// Returns whether a recovery has created `cluster`.
    pub(super) fn has_created(&self, cluster: ClusterId) -> bool {
        self.successors.contains(&cluster)
    }

    /// Returns whether `--force-new-cluster` still waits for the leases to end.
    pub(super) fn is_recovering(&self) -> bool {
        self.is_recovering
    }

    pub(super) fn set_lease(&mut self, lease: Duration) {
        self.lease = lease;
        self.has_used_default |= lease.is_zero();
        self.longest_lease = self.longest_lease.max(lease);
    }

    pub(super) fn lease(&self) -> Duration {
        self.lease
    }

    /// Returns the longest lease that a seed may have granted.
    pub(super) fn longest_lease(&self) -> Duration {
        self.longest_lease.max(LEASE_DEFAULT * self.has_used_default.into())
    }

    pub(super) fn longest_lease_option(&self) -> Duration {
        self.longest_lease
    }

    pub(super) fn keep_seeds_down_until(&mut self, time: Instant) {
        self.seeds_down_until = time;
    }

    pub(super) fn seeds_down_until(&self) -> Instant {
        self.seeds_down_until
    }

    pub(super) fn record_revocation(&mut self, peer: usize) {
        self.revoked.insert(peer);
    }

    pub(super) fn has_revoked(&self, peer: usize) -> bool {
        self.revoked.contains(&peer)
    }

    pub(super) fn record_revoked_token(&mut self, run_id: RunId) {
        self.runs_with_revoked_token.insert(run_id);
    }

    pub(super) fn has_seen_revoked_token(&self, run_id: RunId) -> bool {
        self.runs_with_revoked_token.contains(&run_id)
    }

    pub(super) fn record_impostor(&mut self, peer: usize) {
        self.impersonated.insert(peer);
    }

    pub(super) fn has_impersonated(&self, peer: usize) -> bool {
        self.impersonated.contains(&peer)
    }
}
