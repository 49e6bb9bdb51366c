//! Shard groups: candidacies, owned shards, and the owners of all shards.

use std::sync::Arc;

use coterie::{Error, LossReason};
use futures_util::StreamExt;
use futures_util::stream::{BoxStream, unfold};
use pyo3::prelude::*;

use crate::election::export_program;
use crate::errors::raise;
use crate::fork::Owned;
use crate::operation::Operation;
use crate::stream::Shared;
use crate::view::{Id, export_id, import_id};

#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct ShardGroup(Owned<coterie::ShardGroup>);

impl ShardGroup {
    pub(crate) fn new(group: coterie::ShardGroup) -> Self {
        ShardGroup(Owned::new(group))
    }
}

#[pymethods]
impl ShardGroup {
    fn join(&self) -> PyResult<Operation> {
        let join = self.0.get()?.join();
        Ok(Operation::new(async move { Ok(Candidacy(Shared::new(join.await.map_err(raise)?))) }))
    }

    fn watch(&self) -> PyResult<Operation> {
        let group = self.0.get()?.clone();
        Ok(Operation::new(async move {
            // A pending `next` borrows its handle, so `current` needs another. Both share one subscription.
            let (latest, changes) =
                (group.watch().await.map_err(raise)?, group.watch().await.map_err(raise)?);
            let changes =
                unfold(changes, async |mut changes| Some((changes.next().await?, changes))).fuse().boxed();
            Ok(OwnerChanges(Shared::new(Subscription { latest, changes })))
        }))
    }
}

/// Dropping it withdraws. The package keeps it until the program ends it.
#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Candidacy(Owned<Arc<Shared<coterie::Candidacy>>>);

async fn ended(candidacy: &Shared<coterie::Candidacy>) -> Result<(), Error> {
    candidacy.read(coterie::Candidacy::ended).ok_or(Error::Ended)?.await
}

#[pymethods]
impl Candidacy {
    /// The result is `None` after a withdrawal or a leave. A rejection is an error.
    fn next(&self) -> PyResult<Operation> {
        let candidacy = Arc::clone(self.0.get()?);
        Ok(Operation::new(async move {
            if let Some(shard) = candidacy.next(StreamExt::poll_next_unpin).await {
                return Ok(Some(Shard(Owned::new(Arc::new(shard)))));
            }
            match ended(&candidacy).await {
                Ok(()) | Err(Error::Ended) => Ok(None),
                Err(error) => Err(raise(error)),
            }
        }))
    }

    fn ended(&self) -> PyResult<Operation> {
        let candidacy = Arc::clone(self.0.get()?);
        Ok(Operation::new(async move { ended(&candidacy).await.map_err(raise) }))
    }

    fn is_held(&self) -> PyResult<bool> {
        Ok(futures_util::FutureExt::now_or_never(ended(self.0.get()?)).is_none())
    }

    fn end(&self, failure: Option<&str>) -> PyResult<()> {
        self.0.get()?.read(|candidacy| candidacy.end(failure));
        Ok(())
    }
}

/// Dropping it releases the shard. The package keeps it until the program ends it.
#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Shard(Owned<Arc<coterie::Shard>>);

#[pymethods]
impl Shard {
    fn index(&self) -> PyResult<u32> {
        Ok(self.0.get()?.index())
    }

    fn id(&self) -> PyResult<Id> {
        Ok(export_id(self.0.get()?.id()))
    }

    fn token(&self) -> PyResult<u64> {
        Ok(self.0.get()?.token())
    }

    fn is_held(&self) -> PyResult<bool> {
        Ok(self.0.get()?.is_owner())
    }

    fn is_release_requested(&self) -> PyResult<bool> {
        Ok(self.0.get()?.is_release_requested())
    }

    fn release_requested(&self) -> PyResult<Operation> {
        let shard = Arc::clone(self.0.get()?);
        Ok(Operation::new(async move {
            shard.release_requested().await;
            Ok(true)
        }))
    }

    fn lost(&self) -> PyResult<Operation> {
        let shard = Arc::clone(self.0.get()?);
        Ok(Operation::new(async move {
            let reason = shard.lost().await;
            Ok(if reason == LossReason::Resigned { "released".to_owned() } else { reason.to_string() })
        }))
    }

    fn end(&self, failure: Option<&str>) -> PyResult<()> {
        self.0.get()?.end(failure.is_some());
        Ok(())
    }
}

struct Subscription {
    latest: coterie::OwnerChanges,
    changes: BoxStream<'static, coterie::ShardOwners>,
}

#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct OwnerChanges(Owned<Arc<Shared<Subscription>>>);

#[pymethods]
impl OwnerChanges {
    /// Returns `None` after `close`.
    fn current(&self) -> PyResult<Option<ShardOwners>> {
        Ok(self.0.get()?.read(|it| ShardOwners(it.latest.current())))
    }

    fn next(&self) -> PyResult<Operation> {
        let watch = Arc::clone(self.0.get()?);
        Ok(Operation::new(async move {
            Ok(watch.next(|it, cx| it.changes.poll_next_unpin(cx)).await.map(ShardOwners))
        }))
    }

    fn close(&self) {
        self.0.get().iter().for_each(|watch| watch.close());
    }
}

/// An immutable snapshot, so a forked child can read it too.
#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct ShardOwners(coterie::ShardOwners);

#[pymethods]
impl ShardOwners {
    #[getter]
    fn epoch(&self) -> u64 {
        self.0.epoch().0
    }

    fn shard_owner(&self, shard: i64) -> Option<(Id, u64, bool)> {
        let owner = self.0.shard_owner(shard.try_into().ok()?)?;
        Some((export_id(owner.id), owner.token, owner.is_releasing))
    }

    fn program_of(&self, shard: i64) -> Option<(String, Option<String>)> {
        self.0.program_of(shard.try_into().ok()?).cloned().map(export_program)
    }

    fn shards_of(&self, member: Id) -> Vec<u32> {
        import_id(&member).map_or_default(|member| self.0.shards_of(member))
    }
}
