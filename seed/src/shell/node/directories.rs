//! Exchanges data directory states with the other seeds, and rejects a seed that runs on a copy.
//!
//! `core::directories` compares the states. It detects an old copy by its missing entries or its start count. This
//! module also detects a copy that starts while the original still runs, by pinging the earlier process. Open
//! connections alone prove nothing, because a host that was cut off does not close them.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::limits::{
    DIRECTORY_TOLD_EVERY, OLDER_RUN_ANSWER_HOLDS, OLDER_RUN_TIME_MAX, directory_told_at_least,
};
use coterie_common::message::{CloseReason, DirectoryState, History, MeshMessage, SeedHello, SeedId};
use coterie_common::{Instant, Message};

use super::connections::Speaker;
use super::{Arrival, Node};
use crate::core::directories::KnownDirectories;
use crate::raft::Store;

/// The node's knowledge of data directories, including its own.
#[derive(Debug)]
pub(super) struct Directories {
    /// This directory's start count, and the random ID of this process.
    run: (u64, u64),
    known: KnownDirectories,
    /// The time at which `known` was last persisted.
    kept_at: Instant,
    is_news: bool,
    /// The time and content of the last state sent to the other seeds.
    told: Option<(Instant, DirectoryState)>,
    /// The earlier processes that were pinged, by process ID. The value is the time of the ping and false, or the time
    /// of the answer and true.
    asked: BTreeMap<u64, (Instant, bool)>,
}

impl Directories {
    /// Increments the store's start count and loads the remembered directories.
    pub(super) fn begin(store: &Store, process: u64) -> std::io::Result<Self> {
        Ok(Directories {
            run: (store.begin_run()?, process),
            known: store.known_directories()?,
            kept_at: Instant::START,
            is_news: false,
            told: None,
            asked: BTreeMap::new(),
        })
    }
}

impl Speaker {
    /// Returns the process that sent `hello`.
    pub(super) fn of(hello: &SeedHello) -> Self {
        Speaker { directory_id: hello.directory_id, process: hello.directory.process }
    }
}

impl Node {
    // ---- this seed's directory ----

    /// Returns the state that this seed's directory has on disk.
    pub(super) fn directory(&self) -> DirectoryState {
        self.log.store.directory_state(self.directories.run)
    }

    /// Sends this directory's state to the other seeds and persists theirs, each when it is due.
    pub(super) fn tell_directory(&mut self) {
        let now = self.clock.now();
        let (told_at, told) = self.directories.told.unzip();
        let is_over = |pause| told_at.is_none_or(|at| now.since(at) >= pause);
        if is_over(DIRECTORY_TOLD_EVERY.get()) {
            let state = self.directory();
            self.core.note_log_end(state.last);
            if told != Some(state) || is_over(directory_told_at_least()) {
                self.directories.told = Some((now, state));
                self.know_seeds();
                self.mesh.say_to_all(&MeshMessage::Directory(state));
            }
        }
        if self.directories.is_news && now.since(self.directories.kept_at) >= directory_told_at_least() {
            self.directories.kept_at = now;
            self.keep_known_directories();
        }
    }

    /// Persists the other seeds' directory states if they have changed.
    pub(super) fn keep_last_news(&mut self) {
        if self.directories.is_news {
            self.keep_known_directories();
        }
    }

    /// Persists the other seeds' directory states, dropping directories that the log does not record.
    fn keep_known_directories(&mut self) {
        self.directories.is_news = false;
        let seated: BTreeSet<u64> = match self.log.store.history() {
            Some(history) => {
                let seated = history.seats.values().map(|seat| seat.directory_id);
                seated.chain(history.removed.into_values()).flatten().collect()
            }
            // Before the bootstrap, keep the directories of the seeds that have sent a hello.
            None => self.greetings.hellos.values().map(|hello| hello.directory_id).collect(),
        };
        self.directories.known.keep(&seated);
        // If the writer has stopped, Raft reports the failure.
        let Ok(written) = self.log.store.keep_known_directories(&self.directories.known) else { return };
        let arrivals = self.arrivals.0.clone();
        tokio::spawn(async move {
            if let Ok(Err(error)) = written.await {
                let _ = arrivals.send(Arrival::NotWritten(error)).await;
            }
        });
    }

    // ---- the other seeds' directories ----

    /// Remembers the state of a directory that has passed the copy check.
    pub(super) fn remember(&mut self, directory_id: u64, state: DirectoryState) {
        let committed_here = self.directory().committed;
        self.directories.is_news |= self.directories.known.note(directory_id, state, committed_here);
    }

    /// Handles another seed's periodic report of its directory state.
    pub(super) fn note_directory(&mut self, seed: SeedId, state: DirectoryState) {
        if let Some(hello) = self.greetings.hellos.get(&seed)
            && hello.directory.process == state.process
        {
            self.remember(hello.directory_id, state);
        }
    }

    /// Checks that the sender of `hello` runs on the original directory and not on a copy.
    pub(super) fn check_directory(&mut self, hello: &SeedHello) -> Result<(), CloseReason> {
        let is_seated = |history: History| history.is_seated(hello.id, hello.directory_id);
        let log = self.log.consensus().filter(|_| self.log.store.history().is_some_and(is_seated));
        let acknowledged = log.and_then(|log| log.acknowledged_by(hello.id));
        let known = &self.directories.known;
        let judged = known.judge(hello.directory_id, &hello.directory, acknowledged.as_ref());
        judged.map_err(|doubt| CloseReason::DirectoryCopy(doubt.to_string()))?;
        let asked = &mut self.directories.asked;
        asked.retain(|process, _| self.connections.has_process(*process));
        let mut older: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (id, process) in self.connections.of_other_processes(Speaker::of(hello)) {
            older.entry(process).or_default().push(id);
        }
        older.into_iter().try_for_each(|(process, ids)| self.check_older_run(process, &ids))
    }

    /// Checks whether an earlier process with the same directory ID is still running. Some of its connections `ids` may
    /// be dead, so it is pinged on all of them. The new process is rejected until the earlier one has timed out, and
    /// counts as a copy if the earlier one answers.
    fn check_older_run(&mut self, process: u64, ids: &[u64]) -> Result<(), CloseReason> {
        let now = self.clock.now();
        match self.directories.asked.get(&process).copied() {
            Some((at, true)) if now.since(at) < OLDER_RUN_ANSWER_HOLDS => Err(CloseReason::DirectoryCopy(
                "another running process uses the same data directory ID".to_owned(),
            )),
            Some((at, false)) if now.since(at) >= OLDER_RUN_TIME_MAX => {
                ids.iter().for_each(|id| self.refuse(*id, CloseReason::Silent));
                Ok(())
            }
            asked => {
                if asked.is_none_or(|(_, answers)| answers) {
                    self.directories.asked.insert(process, (now, false));
                    ids.iter().for_each(|id| self.say(*id, &Message::Ping { nonce: 0 }));
                }
                let text = "another process is connected with the same data directory ID; checking whether \
                            it is still running";
                Err(CloseReason::Refused(text.to_owned()))
            }
        }
    }

    /// Answers a ping from another seed.
    pub(super) fn answer_ping(&mut self, id: u64, nonce: u64) {
        let address = self.options.address;
        let ready = self.core.takes_part();
        self.say(id, &Message::Pong { nonce, address, life: None, incarnation: None, ready });
    }

    /// Records that the process at the other end has answered a ping.
    pub(super) fn note_answer(&mut self, id: u64) {
        let process = self.connections.process_at(id);
        if let Some(asked) = process.and_then(|process| self.directories.asked.get_mut(&process)) {
            *asked = (self.clock.now(), true);
        }
    }
}
