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
use super::connections::Speaker;
use super::disk::DiskWatch;
use super::{Arrival, Node, NodeLog, SAID_EVERY, SAID_MAX};
use crate::core::Input;
use crate::core::formation::{Decision, Founding, Waiver, decide};
use crate::raft::store::Identity;
use crate::raft::{Consensus, LogThread, Notice, StateRequest, Store};
use crate::shell::replication::{OwnLog, answering};

/// The subject of the health warning for a seed that has not joined a cluster yet.
const WAITING: &str = "not in a cluster yet";

impl NodeLog {
    pub(super) fn new(store: Store) -> Result<Self, Failure> {
        Ok(NodeLog {
            store,
            disk: DiskWatch::default(),
            commits: CommitWatch::default(),
            next_look: Instant::START,
            thread: LogThread::start().map_err(Failure::running)?,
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
    pub(super) fn on_state_request(&mut self, request: StateRequest) -> Result<(), Failure> {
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
        self.tell_history();
        self.check_own_directory()
    }

    /// Fails if the registry records another directory for this seed's ID. The cluster may have bootstrapped with this
    /// seed's directory before it was emptied.
    fn check_own_directory(&self) -> Result<(), Failure> {
        let registry = self.core.registry();
        let Identity { id, directory_id } = self.identity;
        let recorded = registry.seeds().get(&id).and_then(|seat| seat.directory_id);
        match registry.cluster() {
            Some(cluster) if recorded.is_some_and(|recorded| recorded != directory_id) => {
                Err(self.has_lost_its_directory(cluster))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn has_lost_its_directory(&self, cluster: ClusterId) -> Failure {
        let own = &self.options.own;
        Failure::running(format!(
            "data directory is empty, but this seed previously held data of cluster {cluster}; run coterie \
             seed-replace {own}"
        ))
    }

    pub(super) fn on_notice(&mut self, notice: Notice) -> Result<(), Failure> {
        match notice {
            Notice::Leader(leader, term) => self.step(Input::Leader { leader, term }),
            Notice::Failed(entry) => self.step(Input::ProposalFailed(entry)),
            Notice::Lost(entry) => self.step(Input::ProposalLost(entry)),
            Notice::Pulse(felt) => {
                // The watchdog may have timed out already.
                let _ = felt.send(());
            }
            Notice::Fatal(_) if self.ending.has_begun() => {}
            Notice::Fatal(error) => return Err(super::log_stopped(&self.options.data, &error)),
        }
        Ok(())
    }

    /// Starts Raft as soon as the bootstrap decision allows it.
    pub(super) fn begin_if_decided(&mut self) -> Result<(), Failure> {
        if self.log.consensus.borrow().is_some() || self.log.is_starting {
            return Ok(());
        }
        let seeds: Vec<SeedId> = self.greetings.listed.keys().copied().collect();
        let decision = match self.log.store.history() {
            Some(history) => Decision::GoOn(Founding::of(&history)),
            None => {
                let own = self.options.own.to_string();
                let me = (self.identity.id, own.as_str(), self.identity.directory_id);
                decide(me, &seeds, &self.greetings.hellos, &self.waiver())
            }
        };
        let form = match decision {
            Decision::GoOn(founding) => {
                self.step(Input::Forms(founding));
                None
            }
            Decision::Form(founding) => {
                self.say_who_is_left_out(&seeds);
                self.step(Input::Forms(founding));
                Some(seeds)
            }
            Decision::Lost(cluster) => return Err(self.has_lost_its_directory(cluster)),
            Decision::Take(seat) => return self.take_seat(seat),
            Decision::Stranger(cluster) => {
                let own = &self.options.own;
                let text = format!("not a seed of cluster {cluster}: waiting for coterie seed-add {own}");
                self.core.trouble(WAITING, Some(text));
                return Ok(());
            }
            Decision::Wait(missing) => {
                self.meet(&missing);
                self.say_waiting(&missing);
                return Ok(());
            }
        };
        self.core.trouble(WAITING, None);
        self.log.is_starting = true;
        let me = self.identity.id;
        let options = self.options.raft.clone();
        let store = self.log.store.clone();
        let owner = self.log.states.0.clone();
        let notices = self.log.notices.0.clone();
        let arrivals = self.arrivals.0.clone();
        let mesh = Arc::clone(&self.mesh);
        let started =
            self.log.thread.tasks().spawn(async move {
                Consensus::start((me, &options), store, owner, mesh, form, notices).await
            });
        let work = async move {
            let started = started.await.unwrap_or_else(|error| Err(io::Error::other(error)));
            Arrival::Started(Box::new(started))
        };
        report(arrivals, work, |why| Arrival::Started(Box::new(Err(io::Error::other(why)))));
        Ok(())
    }

    // ---- Raft connections ----

    /// Returns this seed's end of a Raft connection with the process `to`.
    pub(super) fn own_log(&self, to: u64) -> OwnLog {
        let Identity { id, directory_id } = self.identity;
        let process = self.directory().process;
        let hello = LogHello { from: id, directory_id, process, has_history: false, to };
        let me = self.options.address;
        let guard = self.options.guard.clone();
        OwnLog { me, hello, store: self.log.store.clone(), guard }
    }

    /// Serves an inbound Raft connection for as long as the same process's mesh connection stays open. Closes it if
    /// there is no such mesh connection.
    pub(super) fn answer_log(&mut self, handover: Handover) {
        let theirs = handover.hello;
        let speaker = Speaker { directory_id: theirs.directory_id, process: theirs.process };
        let stands_for_it = self.connections.dialled_by(theirs.from, speaker);
        let Some(id) = stands_for_it.filter(|_| theirs.to == self.directory().process) else {
            return self.core.count("log_connections_refused");
        };
        let own = self.own_log(theirs.process);
        let running = self.log.consensus.subscribe();
        let answering = answering(self.log.thread.tasks(), own, handover, running);
        self.connections.stand_for_log(id, answering);
    }

    /// Builds the waiver from `--bootstrap-without` and `--directories`.
    fn waiver(&self) -> Waiver {
        let is_named = |entry: &SeedEntry| self.options.form_without.contains(entry);
        let named = self.greetings.listed.iter().filter(|(_, entry)| is_named(entry));
        Waiver {
            without: named.map(|(id, _)| *id).collect(),
            directories: self.options.directories.iter().copied().collect(),
        }
    }

    fn say_who_is_left_out(&self, seeds: &[SeedId]) {
        let is_silent =
            |seed: &&SeedId| **seed != self.identity.id && !self.greetings.hellos.contains_key(*seed);
        let silent = self.names_of(seeds.iter().filter(is_silent));
        if !silent.is_empty() {
            tracing::warn!("bootstrapping without {silent}; any cluster data stored there is abandoned");
        }
    }

    fn names_of<'a>(&self, seeds: impl Iterator<Item = &'a SeedId>) -> String {
        let names = seeds.filter_map(|id| self.greetings.entry(*id)).map(ToString::to_string);
        names.collect::<Vec<_>>().join(", ")
    }

    fn say_waiting(&mut self, missing: &[SeedId]) {
        let names = self.names_of(missing.iter());
        let text = match (missing.is_empty(), self.greetings.hellos.values().any(|h| h.history.is_some())) {
            (true, _) => "waiting for a leader to record this seed".to_owned(),
            (false, true) => format!("waiting for {names}"),
            (false, false) => {
                let heard = self.greetings.hellos.values().map(|hello| hello.directory_id);
                let mut there: Vec<u64> = heard.chain([self.identity.directory_id]).collect();
                let all = self.greetings.listed.len();
                let needed = majority(self.greetings.listed.len());
                let rule = format!(
                    "the first bootstrap needs all {all} listed seeds; after that, a quorum of {needed} is enough"
                );
                if there.len() < needed {
                    return self.core.trouble(WAITING, Some(format!("waiting for {names}: {rule}")));
                }
                there.sort_unstable();
                let there = there.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(",");
                format!(
                    "waiting for {names}: {rule}. If the missing seeds will never start, restart the others \
                     with --bootstrap-without {} --directories {there}",
                    names.replace(", ", ",")
                )
            }
        };
        self.core.trouble(WAITING, Some(text));
    }

    pub(super) fn say_sometimes(&mut self, about: &str, text: &str) {
        let now = self.clock.now();
        let due = self.said.get(about).is_none_or(|at| now.since(*at) >= SAID_EVERY);
        // Expired subjects need no entry. If there are more than `WARN_SUBJECTS_MAX` at once, as when many unknown
        // hosts connect, the first warnings are enough.
        self.said.retain(|_, at| now.since(*at) < SAID_EVERY);
        if due && self.said.len() < SAID_MAX {
            self.said.insert(about.to_owned(), now);
            tracing::warn!("{text}");
        }
    }

    /// Sends a new hello to the other seeds if the log's history has changed.
    pub(super) fn tell_history(&mut self) {
        if self.log.store.has_other_history(self.greetings.told_history.as_ref()) {
            self.greetings.told_history = self.log.store.history();
            self.mesh.say_to_all(&MeshMessage::Hello(Box::new(self.hello())));
            for seed in self.greetings.hellos.keys().copied().collect::<Vec<_>>() {
                self.update_gate(seed);
            }
        }
    }

    pub(super) fn hello(&self) -> SeedHello {
        let list = self.greetings.listed.values().map(|seed| (seed.to_string(), seed.key));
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
    pub(super) fn update_gate(&self, seed: SeedId) {
        let Some(hello) = self.greetings.hellos.get(&seed) else { return };
        let takes_log = match (self.log.store.history(), &hello.history) {
            (None, None) => true,
            // The first leader may have crashed with this cluster's bootstrap entry only on its own disk.
            (None, Some(theirs)) => theirs.is_seated(self.identity.id, self.identity.directory_id),
            (Some(own), theirs) => {
                let is_ours = theirs.as_ref().is_none_or(|theirs| theirs.cluster == own.cluster);
                is_ours && own.is_seated(seed, hello.directory_id)
            }
        };
        self.mesh.set_takes_log(seed, takes_log);
    }
}
