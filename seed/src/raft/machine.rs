//! openraft's state machine, as a proxy for the registry.
//!
//! The core's task owns the registry. The state machine sends it committed entries and waits until they are applied.
//! When a snapshot is due, it requests a copy of the registry.

use std::io;

use coterie_common::wire::codec::to_bytes;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::{mpsc, oneshot};

use super::commit::commit;
use super::runtime::run_blocking;
use super::store::{Store, invalid, read_registry};
use super::{LogEntry, LogId, Membership, Snapshot, SnapshotMeta, Types};
use crate::core::Commit;
use crate::core::registry::Registry;

/// The maximum number of entries in one `StateRequest::Apply`.
const APPLY_BATCH_MAX: usize = 1_024;

/// A request from Raft to the task that owns the registry.
#[derive(Debug)]
pub enum StateRequest {
    /// Apply committed entries, then reply.
    Apply(Vec<Commit>, oneshot::Sender<()>),
    /// Reply with a copy of the registry.
    Copy(oneshot::Sender<Registry>),
    /// Replace the registry with one from a snapshot, then reply.
    Replace(Box<Registry>, oneshot::Sender<()>),
}

/// The implementation of openraft's `RaftStateMachine`.
pub struct Machine {
    owner: mpsc::Sender<StateRequest>,
    store: Store,
    applied: Option<LogId>,
    membership: Membership,
}

/// A copy of the registry from which one snapshot is built.
pub struct Builder {
    registry: Option<Registry>,
    meta: SnapshotMeta,
    store: Store,
}

fn stopped_error<E>(_: E) -> io::Error {
    io::Error::other("the seed has stopped")
}

impl Machine {
    /// Creates a state machine that resumes from the last snapshot in `store`. The owner's registry must have been
    /// loaded from the same snapshot.
    pub fn new(owner: mpsc::Sender<StateRequest>, store: Store) -> io::Result<Self> {
        let meta = store.snapshot_bytes()?.map(|(meta, _)| meta);
        let (applied, membership) =
            meta.map_or_else(Default::default, |m| (m.last_log_id, m.last_membership));
        Ok(Machine { owner, store, applied, membership })
    }

    /// Sends a request to the task that owns the registry, and waits for the reply.
    async fn request<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> StateRequest) -> io::Result<T> {
        let (reply, answer) = oneshot::channel();
        self.owner.send(request(reply)).await.map_err(stopped_error)?;
        answer.await.map_err(stopped_error)
    }

    async fn apply_batch(
        &mut self,
        commits: &mut Vec<Commit>,
        responders: &mut Vec<Option<ApplyResponder<Types>>>,
    ) -> io::Result<()> {
        self.request(|done| StateRequest::Apply(std::mem::take(commits), done)).await?;
        responders.drain(..).flatten().for_each(|responder| responder.send(()));
        Ok(())
    }

    fn commit(&mut self, entry: LogEntry) -> Commit {
        let is_next = self.applied.is_none_or(|applied| entry.log_id.index > applied.index);
        assert!(is_next, "entry {} was committed out of order, after {:?}", entry.log_id, self.applied);
        self.applied = Some(entry.log_id);
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.membership = Membership::new(Some(entry.log_id), membership.clone());
        }
        commit(entry)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut commits = Vec::new();
        let mut responders = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            commits.push(self.commit(entry));
            responders.push(responder);
            if commits.len() >= APPLY_BATCH_MAX {
                self.apply_batch(&mut commits, &mut responders).await?;
            }
        }
        if commits.is_empty() { Ok(()) } else { self.apply_batch(&mut commits, &mut responders).await }
    }

    /// Declines while the log is below the oldest version, because no snapshot of such a version can be written.
    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        let builder = self.get_snapshot_builder().await;
        (!builder.registry.as_ref().is_some_and(Registry::is_outdated)).then_some(builder)
    }

    /// Copies the registry for a snapshot. openraft applies nothing meanwhile, so the copy matches the metadata.
    async fn get_snapshot_builder(&mut self) -> Builder {
        let registry = self.request(StateRequest::Copy).await.ok();
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        Builder { registry, meta, store: self.store.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Vec<u8>) -> Result<(), io::Error> {
        let registry = read_registry(&snapshot)?;
        let last = meta.last_log_id.map_or(0, |last| last.index);
        let applied = registry.applied();
        if last != applied {
            return Err(invalid(format!(
                "the snapshot's metadata ends at entry {last}, but its data ends at entry {applied}"
            )));
        }
        self.store.save_snapshot(meta, registry.version(), snapshot).await?;
        self.store.record_snapshot(&registry);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.request(|done| StateRequest::Replace(Box::new(registry), done)).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.store.snapshot_bytes()?.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let registry = self.registry.take().ok_or_else(|| io::Error::other("the seed has stopped"))?;
        let version = registry.version();
        let snapshot = run_blocking(move || to_bytes(&registry)).await?;
        self.store.save_snapshot(&self.meta, version, snapshot.clone()).await?;
        Ok(Snapshot { meta: self.meta.clone(), snapshot })
    }
}
