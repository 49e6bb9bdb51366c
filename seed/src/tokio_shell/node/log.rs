//! The node's Raft instance. Every operation runs in the background, and reports its result as a `TaskEvent`.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::Failure;
use coterie_common::net::connection::Handover;
use coterie_common::net::task::report;
use coterie_common::wire::message::SeedId;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::events::{Queue, TaskEvent};
use crate::core::Entry;
use crate::raft::{self, Consensus, Notice, Owner, RaftThread, StateRequest, Store};
use crate::tokio_shell::mesh::Mesh;
use crate::tokio_shell::replication::{self, RaftClient, RaftEndpoint};

/// The node's Raft instance, its store, and the channels between them and the node's task.
pub(super) struct NodeLog {
    pub(super) store: Store,
    thread: RaftThread,
    /// The Raft handle, or `None` until Raft has started.
    consensus: watch::Sender<Option<Consensus>>,
    /// Whether Raft is starting.
    is_starting: bool,
    /// The entries that the core has proposed in this round of the event loop. They are submitted as one batch.
    proposals: Vec<Entry>,
    /// Raft's requests to apply entries to the registry, or to copy or replace it.
    pub(super) states: Queue<StateRequest>,
    pub(super) notices: Queue<Notice>,
    task_events: mpsc::Sender<TaskEvent>,
}

impl NodeLog {
    /// Starts Raft's thread, but not Raft.
    pub(super) fn new(store: Store, task_events: mpsc::Sender<TaskEvent>) -> Result<Self, Failure> {
        Ok(NodeLog {
            store,
            thread: RaftThread::start().map_err(Failure::running)?,
            consensus: watch::Sender::new(None),
            is_starting: false,
            proposals: Vec::new(),
            states: mpsc::channel(16),
            notices: mpsc::channel(64),
            task_events,
        })
    }

    /// Returns the Raft handle, or `None` until Raft has started.
    pub(super) fn consensus(&self) -> Option<Consensus> {
        self.consensus.borrow().clone()
    }

    /// Whether Raft is starting or has started.
    pub(super) fn has_begun(&self) -> bool {
        self.consensus.borrow().is_some() || self.is_starting
    }

    /// Starts Raft on its thread, and reports `RaftStarted`.
    pub(super) fn start(
        &mut self,
        me: SeedId,
        options: raft::Options,
        mesh: Arc<Mesh>,
        initial_voters: Option<Vec<SeedId>>,
    ) {
        self.is_starting = true;
        let store = self.store.clone();
        let owner = Owner { requests: self.states.0.clone(), notices: self.notices.0.clone() };
        let started = self
            .thread
            .tasks()
            .spawn(async move { Consensus::start(me, &options, store, owner, mesh, initial_voters).await });
        let work = async move {
            let started = started.await.unwrap_or_else(|error| Err(io::Error::other(error)));
            TaskEvent::RaftStarted(Box::new(started))
        };
        report(self.task_events.clone(), work, |reason| {
            TaskEvent::RaftStarted(Box::new(Err(io::Error::other(reason))))
        });
    }

    /// Stores the handle that `start` has reported.
    pub(super) fn handle_started(&mut self, consensus: Consensus) {
        self.consensus.send_replace(Some(consensus));
        self.is_starting = false;
    }

    /// Transfers leadership, stops Raft, and reports `Stopped`.
    pub(super) fn stop(&self) {
        let consensus = self.consensus();
        let work = async move {
            if let Some(consensus) = consensus {
                consensus.stop().await;
            }
            TaskEvent::Stopped
        };
        report(self.task_events.clone(), work, |_| TaskEvent::Stopped);
    }

    /// Queues an entry for the next batch.
    pub(super) fn propose(&mut self, entry: Entry) {
        self.proposals.push(entry);
    }

    /// Submits the queued entries as one batch, if Raft has started.
    pub(super) fn submit_proposals(&mut self) {
        if let Some(consensus) = &*self.consensus.borrow()
            && !self.proposals.is_empty()
        {
            consensus.propose(std::mem::take(&mut self.proposals));
        }
    }

    /// Obtains the index for a linearizable read from `leader`, and reports `ReadReady`.
    pub(super) fn read_index(&self, read: u64, leader: Option<SeedId>) {
        let consensus = self.consensus();
        let work = async move {
            let index = match consensus {
                Some(consensus) => consensus.read_index(leader).await,
                None => None,
            };
            TaskEvent::ReadReady(read, index)
        };
        report(self.task_events.clone(), work, move |_| TaskEvent::ReadReady(read, None));
    }

    /// Changes the voters, and reports `VotersUnchanged` if that fails.
    pub(super) fn change_voters(&self, voters: BTreeSet<SeedId>) {
        let consensus = self.consensus();
        let task_events = self.task_events.clone();
        tokio::spawn(async move {
            let changed = match consensus {
                Some(consensus) => consensus.change_voters(voters).await,
                None => Err("Raft has not started yet".to_owned()),
            };
            if let Err(problem) = changed {
                let _ = task_events.send(TaskEvent::VotersUnchanged(problem)).await;
            }
        });
    }

    /// Opens a Raft connection to `seed`, on Raft's thread.
    pub(super) fn open_client(&self, seed: SeedEntry, own: RaftEndpoint) -> RaftClient {
        RaftClient::open(self.thread.tasks(), seed, own)
    }

    /// Serves an inbound Raft connection on Raft's thread, until the result is dropped.
    pub(super) fn spawn_server(&self, own: RaftEndpoint, handover: Handover) -> JoinSet<()> {
        replication::spawn_server(self.thread.tasks(), own, handover, self.consensus.subscribe())
    }
}
