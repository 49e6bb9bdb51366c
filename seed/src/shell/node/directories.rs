//! Exchanges data directory states with the other seeds, and rejects a seed that runs on a copy.
//!
//! `core::directories` compares the states. It detects an old copy by its missing entries or its start count. This
//! module also detects a copy that starts while the original still runs, by pinging the earlier process. Open
//! connections alone prove nothing, because a host that was cut off does not close them.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::limits::{
    DIRECTORY_INTERVAL_MIN, OLDER_RUN_ANSWER_TTL, OLDER_RUN_TIME_MAX, directory_interval_max,
};
use coterie_common::message::{CloseReason, DirectoryState, History, MeshMessage, SeedHello, SeedId};
use coterie_common::{Instant, Message};

use super::connections::SeedProcess;
use super::{Node, TaskEvent};
use crate::core::directories::KnownDirectories;
use crate::raft::Store;

/// The node's knowledge of data directories, including its own.
#[derive(Debug)]
pub(super) struct Directories {
    /// This directory's start count, and the random ID of this process.
    run: (u64, u64),
    known: KnownDirectories,
    /// The time at which `known` was last persisted.
    saved_at: Instant,
    is_dirty: bool,
    /// The time and content of the last state sent to the other seeds.
    last_sent: Option<(Instant, DirectoryState)>,
    /// The earlier processes that were pinged, by process ID. The value is the time of the ping and false, or the time
    /// of the answer and true.
    pinged: BTreeMap<u64, (Instant, bool)>,
}

impl Directories {
    /// Increments the store's start count and loads the remembered directories.
    pub(super) fn begin(store: &Store, process: u64) -> std::io::Result<Self> {
        Ok(Directories {
            run: (store.begin_run()?, process),
            known: store.known_directories()?,
            saved_at: Instant::START,
            is_dirty: false,
            last_sent: None,
            pinged: BTreeMap::new(),
        })
    }
}

impl SeedProcess {
    /// Returns the process that sent `hello`.
    pub(super) fn from_hello(hello: &SeedHello) -> Self {
        SeedProcess { directory_id: hello.directory_id, process: hello.directory.process }
    }
}

impl Node {
    // ---- this seed's directory ----

    /// Returns the state that this seed's directory has on disk.
    pub(super) fn directory(&self) -> DirectoryState {
        self.log.store.directory_state(self.directories.run)
    }

    /// Sends this directory's state to the other seeds and persists theirs, each when it is due.
    pub(super) fn poll_directories(&mut self) {
        let now = self.clock.now();
        let (sent_at, last_sent) = self.directories.last_sent.unzip();
        let has_elapsed = |pause| sent_at.is_none_or(|at| now.since(at) >= pause);
        if has_elapsed(DIRECTORY_INTERVAL_MIN.get()) {
            let state = self.directory();
            self.core.note_log_end(state.last);
            if last_sent != Some(state) || has_elapsed(directory_interval_max()) {
                self.directories.last_sent = Some((now, state));
                self.trust_current_seeds();
                self.mesh.send_to_all(&MeshMessage::Directory(state));
            }
        }
        if self.directories.is_dirty && now.since(self.directories.saved_at) >= directory_interval_max() {
            self.directories.saved_at = now;
            self.save_known_directories();
        }
    }

    /// Persists the other seeds' directory states if they have changed.
    pub(super) fn flush_known_directories(&mut self) {
        if self.directories.is_dirty {
            self.save_known_directories();
        }
    }

    /// Persists the other seeds' directory states, dropping directories that the log does not record.
    fn save_known_directories(&mut self) {
        self.directories.is_dirty = false;
        let recorded: BTreeSet<u64> = match self.log.store.history() {
            Some(history) => {
                let recorded = history.seeds.values().map(|record| record.directory_id);
                recorded.chain(history.removed.into_values()).flatten().collect()
            }
            // Before the bootstrap, keep the directories of the seeds that have sent a hello.
            None => self.handshakes.hellos.values().map(|hello| hello.directory_id).collect(),
        };
        self.directories.known.retain(&recorded);
        // If the writer has stopped, Raft reports the failure.
        let Ok(written) = self.log.store.save_known_directories(&self.directories.known) else { return };
        let task_events = self.task_events.0.clone();
        tokio::spawn(async move {
            if let Ok(Err(error)) = written.await {
                let _ = task_events.send(TaskEvent::WriteFailed(error)).await;
            }
        });
    }

    // ---- the other seeds' directories ----

    /// Remembers the state of a directory that has passed the copy check.
    pub(super) fn remember(&mut self, directory_id: u64, state: DirectoryState) {
        let committed_here = self.directory().committed;
        self.directories.is_dirty |= self.directories.known.record(directory_id, state, committed_here);
    }

    /// Handles another seed's periodic report of its directory state.
    pub(super) fn handle_directory_state(&mut self, seed: SeedId, state: DirectoryState) {
        if let Some(hello) = self.handshakes.hellos.get(&seed)
            && hello.directory.process == state.process
        {
            self.remember(hello.directory_id, state);
        }
    }

    /// Checks that the sender of `hello` runs on the original directory and not on a copy.
    pub(super) fn check_directory(&mut self, hello: &SeedHello) -> Result<(), CloseReason> {
        let is_recorded = |history: History| history.has_directory(hello.id, hello.directory_id);
        let log = self.log.consensus().filter(|_| self.log.store.history().is_some_and(is_recorded));
        let acknowledged = log.and_then(|log| log.acknowledged_by(hello.id));
        let known = &self.directories.known;
        let checked = known.check(hello.directory_id, &hello.directory, acknowledged.as_ref());
        checked.map_err(|reason| CloseReason::DirectoryCopy(reason.to_string()))?;
        let pinged = &mut self.directories.pinged;
        pinged.retain(|process, _| self.connections.has_process(*process));
        let mut older: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (id, process) in self.connections.other_processes_on_directory(SeedProcess::from_hello(hello)) {
            older.entry(process).or_default().push(id);
        }
        older.into_iter().try_for_each(|(process, ids)| self.check_older_run(process, &ids))
    }

    /// Checks whether an earlier process with the same directory ID is still running. Some of its connections `ids` may
    /// be dead, so it is pinged on all of them. The new process is rejected until the earlier one has timed out, and
    /// counts as a copy if the earlier one answers.
    fn check_older_run(&mut self, process: u64, ids: &[u64]) -> Result<(), CloseReason> {
        let now = self.clock.now();
        match self.directories.pinged.get(&process).copied() {
            Some((at, true)) if now.since(at) < OLDER_RUN_ANSWER_TTL => Err(CloseReason::DirectoryCopy(
                "another running process uses the same data directory ID".to_owned(),
            )),
            Some((at, false)) if now.since(at) >= OLDER_RUN_TIME_MAX => {
                ids.iter().for_each(|id| self.close_with_reason(*id, CloseReason::Silent));
                Ok(())
            }
            pinged => {
                if pinged.is_none_or(|(_, has_answered)| has_answered) {
                    self.directories.pinged.insert(process, (now, false));
                    ids.iter().for_each(|id| self.send(*id, &Message::Ping { nonce: 0 }));
                }
                let text = "another process is connected with the same data directory ID; checking whether \
                            it is still running";
                Err(CloseReason::Rejected(text.to_owned()))
            }
        }
    }

    /// Answers a ping from another seed.
    pub(super) fn handle_ping(&mut self, id: u64, nonce: u64) {
        let address = self.options.address;
        let ready = self.core.is_ready();
        self.send(id, &Message::Pong { nonce, address, run_id: None, incarnation: None, ready });
    }

    /// Records that the process at the other end has answered a ping.
    pub(super) fn handle_pong(&mut self, id: u64) {
        let process = self.connections.process_at(id);
        if let Some(pinged) = process.and_then(|process| self.directories.pinged.get_mut(&process)) {
            *pinged = (self.clock.now(), true);
        }
    }
}
