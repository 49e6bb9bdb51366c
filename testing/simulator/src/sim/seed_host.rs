//! A seed's host: its process, its data directory, and the copies that an operator keeps there.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::limits::{DIRECTORY_INTERVAL_MIN, directory_interval_max};
use coterie_common::wire::message::{DirectoryState, SeedId};
use coterie_seed::core::directories::{KnownDirectories, StaleReason};
use coterie_seed::core::{Input as SeedInput, Registry, Seed};

use crate::model::host::Host;
use crate::model::process::Process;
use crate::model::replicated_log::ReplicatedLog;

/// A seed's host: its process and its disk.
#[derive(Debug)]
pub(super) struct SeedHost {
    pub(super) process: Process<Seed, SeedInput>,
    pub(super) id: SeedId,
    /// The ID of the data directory on its disk.
    pub(super) directory_id: u64,
    pub(super) replica: ReplicatedLog,
    /// Whether the seed participates in Raft: it votes and receives entries.
    pub(super) participates: bool,
    /// Whether this host is an initial seed or was added as one.
    pub(super) is_listed: bool,
    /// Whether the seed exited because it was removed or its data directory was rejected. It does not restart by
    /// itself.
    pub(super) is_lost: bool,
    notified_leader: Option<(Option<SeedId>, u64)>,
    /// The disk write in progress: the process's start number, the last term and the log length.
    write_in_progress: Option<(u64, u64, usize)>,
    /// What this seed knows about the other seeds' data directories. It is stored on disk.
    known: KnownDirectories,
    /// The number of starts on this data directory. It is stored on disk.
    run: u64,
    /// The time and content of the last directory state that this seed sent.
    sent_directory: Option<(Instant, DirectoryState)>,
    /// An operator's copy of the data directory.
    copy: Option<DirectoryCopy>,
    /// The seed's own data directory, while a foreign cluster's is in its place.
    own_directory: Option<DirectoryCopy>,
    /// Whether the seed runs on an old copy. It exits when it meets a seed that saw a newer state, so the operator does
    /// not rely on it.
    is_restored: bool,
    /// The number of the seed's last start in a history that was discarded since; 0 if there is none.
    last_discarded_start: u64,
    /// The `--lease` of the latest process.
    pub(super) lease: Duration,
}

/// A copy of a seed's data directory.
#[derive(Clone, Debug)]
pub(super) struct DirectoryCopy {
    id: SeedId,
    directory_id: u64,
    replica: ReplicatedLog,
    known: KnownDirectories,
    run: u64,
}

/// The fields of a `SeedHost` that outlive its process.
#[derive(Clone, Debug)]
pub(super) struct HostBackup {
    directory: DirectoryCopy,
    copy: Option<DirectoryCopy>,
    own_directory: Option<DirectoryCopy>,
    is_listed: bool,
    is_lost: bool,
    is_restored: bool,
}

impl SeedHost {
    pub(super) fn new(index: usize) -> Self {
        SeedHost {
            process: Process::new(Host::Seed(index).address()),
            id: SeedId(index as u64),
            directory_id: index as u64 + 1,
            replica: ReplicatedLog::default(),
            participates: false,
            is_listed: false,
            is_lost: false,
            notified_leader: None,
            write_in_progress: None,
            known: KnownDirectories::default(),
            run: 0,
            sent_directory: None,
            copy: None,
            own_directory: None,
            is_restored: false,
            last_discarded_start: 0,
            lease: Duration::ZERO,
        }
    }

    /// Returns the state of the seed's data directory.
    pub(super) fn directory(&self) -> DirectoryState {
        DirectoryState { run: self.run, process: self.process.start, ..self.replica.on_disk() }
    }

    fn copy_of_directory(&self) -> DirectoryCopy {
        DirectoryCopy {
            id: self.id,
            directory_id: self.directory_id,
            replica: self.replica.clone(),
            known: self.known.clone(),
            run: self.run,
        }
    }

    /// Returns whether the seed has a foreign cluster's data directory in place of its own.
    pub(super) fn has_foreign_directory(&self) -> bool {
        self.own_directory.is_some()
    }

    /// Returns whether the seed has its own up-to-date data directory, so that an operator can rely on it.
    pub(super) fn is_intact(&self) -> bool {
        !self.is_lost && self.has_own_log()
    }

    /// Returns whether the disk has a log of the seed's own cluster that is not an old copy.
    pub(super) fn has_own_log(&self) -> bool {
        !self.is_restored && !self.has_foreign_directory() && self.replica.history().is_some()
    }

    /// Returns whether the seed runs and participates in its own cluster, so that it can handle a request.
    pub(super) fn is_ready(&self) -> bool {
        self.process.is_running() && self.participates && !self.has_foreign_directory()
    }

    pub(super) fn is_restored(&self) -> bool {
        self.is_restored
    }

    /// Returns whether the process with this start number belongs to a history that a restore or a recovery discarded.
    pub(super) fn is_discarded_start(&self, start: u64) -> bool {
        start <= self.last_discarded_start
    }

    /// Records that the history of all processes so far is discarded.
    pub(super) fn discard_starts(&mut self) {
        self.last_discarded_start = self.process.start;
    }

    // ---- the shell ----

    /// Resets the shell's state for a new process, and counts the start on disk.
    pub(super) fn prepare_start(&mut self) {
        self.participates = self.replica.history().is_some();
        self.notified_leader = None;
        self.sent_directory = None;
        self.run += 1;
    }

    /// Records the start of a disk write, and returns whether the same write is already in progress.
    pub(super) fn start_write(&mut self, term: u64, len: usize) -> bool {
        let write = (self.process.start, term, len);
        self.write_in_progress.replace(write) == Some(write)
    }

    pub(super) fn finish_write(&mut self, term: u64, len: usize) {
        self.replica.mark_written(term, len);
        self.write_in_progress = None;
    }

    /// Returns the core's input if the leader or term has changed since the last call. A seed counts itself as leader
    /// only after it has applied an entry of its own term.
    pub(super) fn poll_leader_change(&mut self) -> Option<SeedInput> {
        let term = self.replica.term;
        let is_caught_up = self.replica.term_at_len(self.replica.applied) == Some(term);
        let leader = self.replica.leader.filter(|leader| *leader != self.id || is_caught_up);
        let has_changed = self.notified_leader.replace((leader, term)) != Some((leader, term));
        has_changed.then_some(SeedInput::Leader { leader, term })
    }

    /// Returns the directory state if it is time to send it, which is soon after a change and otherwise periodically.
    pub(super) fn poll_directory_state(&mut self, now: Instant) -> Option<DirectoryState> {
        if !self.process.is_running() {
            return None;
        }
        let state = self.directory();
        let is_due = self.sent_directory.is_none_or(|(at, sent)| {
            let pause = if sent == state { directory_interval_max() } else { DIRECTORY_INTERVAL_MIN.get() };
            now.since(at) >= pause
        });
        if !is_due {
            return None;
        }
        self.sent_directory = Some((now, state));
        Some(state)
    }

    /// Records the state of another seed's data directory.
    pub(super) fn remember_directory(&mut self, directory_id: u64, state: DirectoryState) {
        let committed_here = self.directory().committed;
        self.known.record(directory_id, state, committed_here);
    }

    /// Fails if this seed has seen a newer state of the other seed's data directory.
    pub(super) fn check_directory(&self, other: &SeedHost) -> Result<(), StaleReason> {
        // As in the shell, a seed ID's acknowledgements do not count against a new directory.
        let is_recorded =
            self.replica.history().is_some_and(|own| own.has_directory(other.id, other.directory_id));
        let leads = self.replica.is_leader(self.id) && is_recorded;
        let acknowledged = leads.then(|| self.replica.acknowledged_by(other.id));
        self.known.check(other.directory_id, &other.directory(), acknowledged.as_ref())
    }

    // ---- replacing the data directory ----

    /// Replaces the data directory, including what the seed knew about other directories.
    pub(super) fn put_directory(&mut self, directory: DirectoryCopy) {
        self.id = directory.id;
        self.directory_id = directory.directory_id;
        self.replica = directory.replica;
        self.known = directory.known;
        self.run = directory.run;
    }

    fn put_new_directory(&mut self, directory_id: u64, replica: ReplicatedLog) {
        let known = KnownDirectories::default();
        self.put_directory(DirectoryCopy { id: self.id, directory_id, replica, known, run: 0 });
    }

    /// Replaces the data directory with an empty one.
    pub(super) fn wipe(&mut self, directory_id: u64) {
        self.put_new_directory(directory_id, ReplicatedLog::default());
        self.is_restored = false;
    }

    /// Rewrites the data directory as `--force-new-cluster` does. `successor` has this host as its only seed.
    pub(super) fn recover(&mut self, directory_id: u64, successor: Registry) {
        self.id = successor.seeds().keys().copied().next().unwrap_or(self.id);
        let mut replica = std::mem::take(&mut self.replica);
        replica.continue_with(successor);
        self.put_new_directory(directory_id, replica);
        self.copy = None;
        self.is_lost = false;
    }

    /// Sets the seed's own data directory aside, and puts one with a foreign cluster's log in its place.
    pub(super) fn put_foreign_directory(&mut self, directory_id: u64, replica: ReplicatedLog) {
        self.own_directory = Some(self.copy_of_directory());
        self.put_new_directory(directory_id, replica);
    }

    pub(super) fn take_own_directory(&mut self) -> Option<DirectoryCopy> {
        self.own_directory.take()
    }

    /// Keeps a copy of what the seed has written to disk.
    pub(super) fn make_copy(&mut self) {
        let mut copy = self.copy_of_directory();
        copy.replica.crash();
        self.copy = Some(copy);
    }

    pub(super) fn take_copy(&mut self) -> Option<DirectoryCopy> {
        self.copy.take()
    }

    /// Replaces the data directory with an old copy.
    pub(super) fn restore_copy(&mut self, copy: DirectoryCopy) {
        self.put_directory(copy);
        self.is_lost = false;
        self.is_restored = true;
    }

    pub(super) fn back_up(&self) -> HostBackup {
        HostBackup {
            directory: self.copy_of_directory(),
            copy: self.copy.clone(),
            own_directory: self.own_directory.clone(),
            is_listed: self.is_listed,
            is_lost: self.is_lost,
            is_restored: self.is_restored,
        }
    }

    pub(super) fn restore_backup(&mut self, backup: HostBackup) {
        self.put_directory(backup.directory);
        self.replica.crash();
        self.copy = backup.copy;
        self.own_directory = backup.own_directory;
        self.is_listed = backup.is_listed;
        self.is_lost = backup.is_lost;
        self.is_restored = backup.is_restored;
        self.discard_starts();
    }
}
