//! Tracks the states of the seeds' data directories, to detect a seed that runs on a copy.
//!
//! `core::directories` compares the states. It detects an old copy by its missing entries or its start count. This
//! module also detects a copy that starts while the original still runs, by pinging the earlier process. Open
//! connections alone prove nothing, because a host that was cut off does not close them.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::Instant;
use coterie_common::base::limits::{
    DIRECTORY_INTERVAL_MIN, OLDER_RUN_ANSWER_TTL, OLDER_RUN_TIME_MAX, directory_interval_max,
};
use coterie_common::wire::message::{CloseReason, DirectoryState, History, SeedHello, SeedId};
use tokio::sync::mpsc;

use super::connections::{Connections, SeedProcess};
use super::events::TaskEvent;
use crate::core::Seed;
use crate::core::directories::KnownDirectories;
use crate::raft::{Consensus, Store};

/// The state of this seed's data directory, and the last known states of the other seeds' directories.
pub(super) struct Directories {
    store: Store,
    task_events: mpsc::Sender<TaskEvent>,
    /// This directory's start count.
    run: u64,
    /// The random ID of this process.
    process: u64,
    /// The last known states of the other seeds' directories.
    known: KnownDirectories,
    /// The time at which `known` was last persisted.
    saved_at: Instant,
    /// Whether `known` has changed since it was last persisted.
    is_dirty: bool,
    /// The time and content of the last state sent to the other seeds.
    last_sent: Option<(Instant, DirectoryState)>,
    /// The earlier processes that were pinged, by process ID.
    pinged: BTreeMap<u64, Ping>,
}

/// The state of a ping to an earlier process.
#[derive(Clone, Copy)]
enum Ping {
    Sent(Instant),
    Answered(Instant),
}

/// The next step in the check of an earlier process that has the same directory ID as a new one.
pub(super) enum OlderRun {
    /// The earlier process answered recently, so the new process runs on a copy.
    Running,
    /// The earlier process did not answer in time, so its connections must be closed.
    TimedOut,
    /// The earlier process must be pinged now.
    NeedsPing,
    /// The answer to the ping is still pending.
    Pending,
}

impl Directories {
    /// Increments the store's start count and loads the remembered directories.
    pub(super) fn begin(
        store: &Store,
        process: u64,
        task_events: mpsc::Sender<TaskEvent>,
    ) -> std::io::Result<Self> {
        Ok(Directories {
            store: store.clone(),
            task_events,
            run: store.begin_run()?,
            process,
            known: store.known_directories()?,
            saved_at: Instant::START,
            is_dirty: false,
            last_sent: None,
            pinged: BTreeMap::new(),
        })
    }

    // ---- this seed's directory ----

    /// Returns the state that this seed's directory has on disk.
    pub(super) fn own(&self) -> DirectoryState {
        self.store.directory_state(self.run, self.process)
    }

    /// Returns this directory's state if the other seeds are due to get it: soon after a change, and periodically
    /// otherwise. Also gives `core` the position of the last Raft entry on disk, which the seed's status shows.
    pub(super) fn poll_own(&mut self, now: Instant, core: &mut Seed) -> Option<DirectoryState> {
        let (sent_at, last_sent) = self.last_sent.unzip();
        let has_elapsed = |pause| sent_at.is_none_or(|at| now.since(at) >= pause);
        if !has_elapsed(DIRECTORY_INTERVAL_MIN.get()) {
            return None;
        }
        let state = self.own();
        core.note_log_end(state.last);
        if last_sent == Some(state) && !has_elapsed(directory_interval_max()) {
            return None;
        }
        self.last_sent = Some((now, state));
        Some(state)
    }

    // ---- the other seeds' directories ----

    /// Remembers the state of a directory that has passed the copy check.
    pub(super) fn remember(&mut self, directory_id: u64, state: DirectoryState) {
        let committed_here = self.own().committed;
        self.is_dirty |= self.known.record(directory_id, state, committed_here);
    }

    /// Persists the other seeds' directory states if they have changed and the last write is old enough.
    pub(super) fn poll_save(&mut self, now: Instant, hellos: &BTreeMap<SeedId, SeedHello>) {
        if self.is_dirty && now.since(self.saved_at) >= directory_interval_max() {
            self.saved_at = now;
            self.save(hellos);
        }
    }

    /// Persists the other seeds' directory states if they have changed, dropping directories that the log does not
    /// record.
    pub(super) fn save(&mut self, hellos: &BTreeMap<SeedId, SeedHello>) {
        if !self.is_dirty {
            return;
        }
        self.is_dirty = false;
        let recorded: BTreeSet<u64> = match self.store.history() {
            Some(history) => {
                let recorded = history.seeds.values().map(|record| record.directory_id);
                recorded.chain(history.removed.into_values()).flatten().collect()
            }
            // Before the bootstrap, keep the directories of the seeds that have sent a hello.
            None => hellos.values().map(|hello| hello.directory_id).collect(),
        };
        self.known.retain(&recorded);
        // If the writer has stopped, Raft reports the failure.
        let Ok(written) = self.store.save_known_directories(&self.known) else { return };
        let task_events = self.task_events.clone();
        tokio::spawn(async move {
            if let Ok(Err(error)) = written.await {
                let _ = task_events.send(TaskEvent::WriteFailed(error)).await;
            }
        });
    }

    /// Checks that the directory in `hello` is not older than a state that this seed has seen.
    pub(super) fn check(&self, hello: &SeedHello, consensus: Option<Consensus>) -> Result<(), CloseReason> {
        let is_recorded = |history: History| history.has_directory(hello.id, hello.directory_id);
        let consensus = consensus.filter(|_| self.store.history().is_some_and(is_recorded));
        let acknowledged = consensus.and_then(|consensus| consensus.acknowledged_by(hello.id));
        let checked = self.known.check(hello.directory_id, &hello.directory, acknowledged.as_ref());
        checked.map_err(|reason| CloseReason::DirectoryCopy(reason.to_string()))
    }

    // ---- earlier processes on the same directory ----

    /// Returns the connection IDs of each other process that uses the directory in `hello`. Also forgets the pings to
    /// processes that are no longer connected.
    pub(super) fn find_older_runs(
        &mut self,
        hello: &SeedHello,
        connections: &Connections,
    ) -> BTreeMap<u64, Vec<u64>> {
        self.pinged.retain(|process, _| connections.has_process(*process));
        connections.other_processes_on_directory(SeedProcess::from_hello(hello))
    }

    /// Advances the check of whether an earlier process is still running.
    pub(super) fn poll_older_run(&mut self, now: Instant, process: u64) -> OlderRun {
        match self.pinged.get(&process).copied() {
            Some(Ping::Answered(at)) if now.since(at) < OLDER_RUN_ANSWER_TTL => OlderRun::Running,
            Some(Ping::Sent(at)) if now.since(at) >= OLDER_RUN_TIME_MAX => OlderRun::TimedOut,
            Some(Ping::Sent(_)) => OlderRun::Pending,
            Some(Ping::Answered(_)) | None => {
                self.pinged.insert(process, Ping::Sent(now));
                OlderRun::NeedsPing
            }
        }
    }

    /// Records that `process` has answered a ping.
    pub(super) fn handle_pong(&mut self, now: Instant, process: u64) {
        if let Some(ping) = self.pinged.get_mut(&process) {
            *ping = Ping::Answered(now);
        }
    }
}
