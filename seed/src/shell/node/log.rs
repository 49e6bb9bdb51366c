//! The node's side of Raft: starts it after the bootstrap decision, handles its requests and notices, and controls
//! which seeds it may replicate to.

use std::io;
use std::sync::Arc;

use coterie_common::Instant;
use coterie_common::codec::VERSION;
use coterie_common::majority;
use coterie_common::message::{ClusterId, LogHello, MeshMessage, SeedHello, SeedId};
use coterie_common::net::Failure;
use coterie_common::net::connection::Handover;
use coterie_common::net::task::report;
use coterie_common::seed_list::SeedEntry;
use tokio::sync::{mpsc, watch};

use super::commits::CommitWatch;
use super::connections::SeedProcess;
use super::disk::DiskWatch;
use super::{Node, NodeLog, TaskEvent, WARN_INTERVAL, WARN_SUBJECTS_MAX};
use crate::core::Input;
use crate::core::bootstrap::{Bootstrap, Decision, Waiver, decide};
use crate::raft::store::Identity;
use crate::raft::{Consensus, Notice, RaftThread, StateRequest, Store};
use crate::shell::replication::{RaftEndpoint, spawn_server};

/// The subject of the health warning for a seed that has not joined a cluster yet.
const WAITING: &str = "not in a cluster yet";

impl NodeLog {
    pub(super) fn new(store: Store) -> Result<Self, Failure> {
        Ok(NodeLog {
            store,
            disk: DiskWatch::default(),
            commits: CommitWatch::default(),
            next_check: Instant::START,
            thread: RaftThread::start().map_err(Failure::running)?,
            consensus: watch::Sender::new(None),
            is_starting: false,
            proposals: Vec::new(),
            states: mpsc::channel(16),
            notices: mpsc::channel(64),
        })
    }

    pub(super) fn consensus(&self) -> Option<Consensus> {
        self.consensus.borrow().clone()
    }
}

impl Node {
    pub(super) fn handle_state_request(&mut self, request: StateRequest) -> Result<(), Failure> {
        match request {
            StateRequest::Apply(commits, done) => {
                self.step(Input::Committed(commits));
                let _ = done.send(());
            }
            StateRequest::Copy(reply) => {
                let _ = reply.send(self.core.registry().clone());
            }
            StateRequest::Replace(registry, done) => {
                self.step(Input::Restored(registry));
                let _ = done.send(());
            }
        }
        self.send_history_if_changed();
        self.check_own_directory()
    }

    /// Fails if the registry records another directory for this seed's ID. The cluster may have bootstrapped with this
    /// seed's directory before it was emptied.
    fn check_own_directory(&self) -> Result<(), Failure> {
        let registry = self.core.registry();
        let Identity { id, directory_id } = self.identity;
        let recorded = registry.seeds().get(&id).and_then(|recorded_seed| recorded_seed.directory_id);
        match registry.cluster() {
            Some(cluster) if recorded.is_some_and(|recorded| recorded != directory_id) => {
                Err(self.lost_directory_failure(cluster))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn lost_directory_failure(&self, cluster: ClusterId) -> Failure {
        let own = &self.options.own;
        Failure::running(format!(
            "data directory is empty, but this seed previously held data of cluster {cluster}; run coterie \
             seed-replace {own}"
        ))
    }

    pub(super) fn handle_notice(&mut self, notice: Notice) -> Result<(), Failure> {
        match notice {
            Notice::Leader(leader, term) => self.step(Input::Leader { leader, term }),
            Notice::Failed(entry) => self.step(Input::ProposalFailed(entry)),
            Notice::Lost(entry) => self.step(Input::ProposalLost(entry)),
            Notice::Watchdog(reply) => {
                // The watchdog may have timed out already.
                let _ = reply.send(());
            }
            Notice::Fatal(_) if self.shutdown.has_begun() => {}
            Notice::Fatal(error) => return Err(super::log_stopped(&self.options.data, &error)),
        }
        Ok(())
    }

    /// Starts Raft as soon as the bootstrap decision allows it.
    pub(super) fn poll_raft_start(&mut self) -> Result<(), Failure> {
        if self.log.consensus.borrow().is_some() || self.log.is_starting {
            return Ok(());
        }
        let seeds: Vec<SeedId> = self.handshakes.listed.keys().copied().collect();
        let decision = match self.log.store.history() {
            Some(history) => Decision::Resume(Bootstrap::from_history(&history)),
            None => {
                let own = self.options.own.to_string();
                decide(
                    self.identity.id,
                    &own,
                    self.identity.directory_id,
                    &seeds,
                    &self.handshakes.hellos,
                    &self.waiver(),
                )
            }
        };
        let initial_voters = match decision {
            Decision::Resume(bootstrap) => {
                self.step(Input::Bootstrap(bootstrap));
                None
            }
            Decision::Bootstrap(bootstrap) => {
                self.warn_of_excluded_seeds(&seeds);
                self.step(Input::Bootstrap(bootstrap));
                Some(seeds)
            }
            Decision::DataLost(cluster) => return Err(self.lost_directory_failure(cluster)),
            Decision::AdoptId(recorded_seed) => return self.adopt_seed_id(recorded_seed),
            Decision::NotASeed(cluster) => {
                let own = &self.options.own;
                let text = format!("not a seed of cluster {cluster}: waiting for coterie seed-add {own}");
                self.core.set_warning(WAITING, Some(text));
                return Ok(());
            }
            Decision::Wait(missing) => {
                self.dial_discovered(&missing);
                self.set_waiting_warning(&missing);
                return Ok(());
            }
        };
        self.core.set_warning(WAITING, None);
        self.log.is_starting = true;
        let me = self.identity.id;
        let options = self.options.raft.clone();
        let store = self.log.store.clone();
        let owner = self.log.states.0.clone();
        let notices = self.log.notices.0.clone();
        let task_events = self.task_events.0.clone();
        let mesh = Arc::clone(&self.mesh);
        let started = self.log.thread.tasks().spawn(async move {
            Consensus::start((me, &options), store, owner, mesh, initial_voters, notices).await
        });
        let work = async move {
            let started = started.await.unwrap_or_else(|error| Err(io::Error::other(error)));
            TaskEvent::RaftStarted(Box::new(started))
        };
        report(task_events, work, |reason| TaskEvent::RaftStarted(Box::new(Err(io::Error::other(reason)))));
        Ok(())
    }

    // ---- Raft connections ----

    /// Returns this seed's end of a Raft connection with the process `to`.
    pub(super) fn raft_endpoint(&self, to: u64) -> RaftEndpoint {
        let Identity { id, directory_id } = self.identity;
        let process = self.directory().process;
        let hello = LogHello { from: id, directory_id, process, has_history: false, to };
        let me = self.options.address;
        let auth = self.options.auth.clone();
        RaftEndpoint { me, hello, store: self.log.store.clone(), auth }
    }

    /// Serves an inbound Raft connection for as long as the same process's mesh connection stays open. Closes it if
    /// there is no such mesh connection.
    pub(super) fn handle_raft_connection(&mut self, handover: Handover) {
        let theirs = handover.hello;
        let seed_process = SeedProcess { directory_id: theirs.directory_id, process: theirs.process };
        let mesh_connection = self.connections.dialled_by(theirs.from, seed_process);
        let Some(id) = mesh_connection.filter(|_| theirs.to == self.directory().process) else {
            return self.core.count("log_connections_refused");
        };
        let own = self.raft_endpoint(theirs.process);
        let running = self.log.consensus.subscribe();
        let server = spawn_server(self.log.thread.tasks(), own, handover, running);
        self.connections.attach_raft_server(id, server);
    }

    /// Builds the waiver from `--bootstrap-without` and `--directories`.
    fn waiver(&self) -> Waiver {
        let is_named = |entry: &SeedEntry| self.options.bootstrap_without.contains(entry);
        let named = self.handshakes.listed.iter().filter(|(_, entry)| is_named(entry));
        Waiver {
            without: named.map(|(id, _)| *id).collect(),
            directories: self.options.directories.iter().copied().collect(),
        }
    }

    fn warn_of_excluded_seeds(&self, seeds: &[SeedId]) {
        let is_silent =
            |seed: &&SeedId| **seed != self.identity.id && !self.handshakes.hellos.contains_key(*seed);
        let silent = self.names_of(seeds.iter().filter(is_silent));
        if !silent.is_empty() {
            tracing::warn!("bootstrapping without {silent}; any cluster data stored there is abandoned");
        }
    }

    fn names_of<'a>(&self, seeds: impl Iterator<Item = &'a SeedId>) -> String {
        let names = seeds.filter_map(|id| self.handshakes.entry(*id)).map(ToString::to_string);
        names.collect::<Vec<_>>().join(", ")
    }

    fn set_waiting_warning(&mut self, missing: &[SeedId]) {
        let names = self.names_of(missing.iter());
        let text = match (missing.is_empty(), self.handshakes.hellos.values().any(|h| h.history.is_some())) {
            (true, _) => "waiting for a leader to record this seed".to_owned(),
            (false, true) => format!("waiting for {names}"),
            (false, false) => {
                let answered = self.handshakes.hellos.values().map(|hello| hello.directory_id);
                let mut directory_ids: Vec<u64> = answered.chain([self.identity.directory_id]).collect();
                let all = self.handshakes.listed.len();
                let needed = majority(self.handshakes.listed.len());
                let rule = format!(
                    "the first bootstrap needs all {all} listed seeds; after that, a quorum of {needed} is enough"
                );
                if directory_ids.len() < needed {
                    return self.core.set_warning(WAITING, Some(format!("waiting for {names}: {rule}")));
                }
                directory_ids.sort_unstable();
                let directory_ids =
                    directory_ids.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(",");
                format!(
                    "waiting for {names}: {rule}. If the missing seeds will never start, restart the others \
                     with --bootstrap-without {} --directories {directory_ids}",
                    names.replace(", ", ",")
                )
            }
        };
        self.core.set_warning(WAITING, Some(text));
    }

    pub(super) fn warn_rate_limited(&mut self, subject: &str, text: &str) {
        let now = self.clock.now();
        let due = self.warned_at.get(subject).is_none_or(|at| now.since(*at) >= WARN_INTERVAL);
        // Expired subjects need no entry. If there are more than `WARN_SUBJECTS_MAX` at once, as when many unknown
        // hosts connect, the first warnings are enough.
        self.warned_at.retain(|_, at| now.since(*at) < WARN_INTERVAL);
        if due && self.warned_at.len() < WARN_SUBJECTS_MAX {
            self.warned_at.insert(subject.to_owned(), now);
            tracing::warn!("{text}");
        }
    }

    /// Sends a new hello to the other seeds if the log's history has changed.
    pub(super) fn send_history_if_changed(&mut self) {
        if self.log.store.has_other_history(self.handshakes.sent_history.as_ref()) {
            self.handshakes.sent_history = self.log.store.history();
            self.mesh.send_to_all(&MeshMessage::Hello(Box::new(self.hello())));
            for seed in self.handshakes.hellos.keys().copied().collect::<Vec<_>>() {
                self.update_raft_gate(seed);
            }
        }
    }

    pub(super) fn hello(&self) -> SeedHello {
        let list = self.handshakes.listed.values().map(|seed| (seed.to_string(), seed.key));
        SeedHello {
            version: VERSION,
            id: self.identity.id,
            directory_id: self.identity.directory_id,
            address: self.options.own.to_string(),
            list: list.collect(),
            history: self.log.store.history(),
            directory: self.directory(),
            key_changes: self.options.key.as_ref().map(|key| key.changes.clone()).unwrap_or_default(),
        }
    }

    /// Decides whether Raft may send to `seed`. It may if neither seed has a history, or if the history records the
    /// directory ID of the other seed and both belong to the same cluster.
    pub(super) fn update_raft_gate(&self, seed: SeedId) {
        let Some(hello) = self.handshakes.hellos.get(&seed) else { return };
        let accepts_raft = match (self.log.store.history(), &hello.history) {
            (None, None) => true,
            // The first leader may have crashed with this cluster's bootstrap entry only on its own disk.
            (None, Some(theirs)) => theirs.has_directory(self.identity.id, self.identity.directory_id),
            (Some(own), theirs) => {
                let is_ours = theirs.as_ref().is_none_or(|theirs| theirs.cluster == own.cluster);
                is_ours && own.has_directory(seed, hello.directory_id)
            }
        };
        self.mesh.set_accepts_raft(seed, accepts_raft);
    }
}
