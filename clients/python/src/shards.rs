//! Hashed shards. Work that grows with the view runs without the GIL.

use std::sync::Arc;

use coterie::{ShardEvent, Tags};
use futures_util::StreamExt;
use pyo3::prelude::*;

use crate::errors::{integer, invalid};
use crate::fork::Owned;
use crate::operation::Operation;
use crate::stream::Shared;
use crate::view::{Id, View, export_id, import_id};

#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Shards(pub(crate) coterie::Shards);

#[pymethods]
impl Shards {
    #[new]
    fn new(count: &Bound<'_, PyAny>, tags: Tags) -> PyResult<Self> {
        let shards = coterie::Shards::new(integer(count, "number of shards", "pass a positive integer")?);
        Ok(Shards(
            tags.into_iter().fold(shards.map_err(invalid)?, |shards, (key, value)| shards.tag(key, value)),
        ))
    }

    fn shard_of(&self, key: &[u8]) -> u32 {
        self.0.shard_of(key)
    }

    fn owner(&self, view: &View, key: &[u8]) -> Option<Id> {
        self.0.owner(&view.view, key).map(|owner| export_id(owner.id))
    }

    fn assign(&self, py: Python<'_>, view: &View) -> Assignment {
        Assignment(py.detach(|| self.0.assign(&view.view)))
    }
}

#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Assignment(coterie::Assignment);

#[pymethods]
impl Assignment {
    fn shard_owner(&self, shard: i64) -> Option<Id> {
        self.0.shard_owner(shard.try_into().ok()?).map(|owner| export_id(owner.id))
    }

    fn shards_of(&self, member: Id) -> Vec<u32> {
        import_id(&member).map_or_default(|member| self.0.shards_of(member))
    }
}

#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct ShardEvents(Owned<Arc<Shared<coterie::ShardEvents>>>);

impl ShardEvents {
    pub(crate) fn new(events: coterie::ShardEvents) -> Self {
        ShardEvents(Shared::new(events))
    }
}

#[pymethods]
impl ShardEvents {
    fn next(&self) -> PyResult<Operation> {
        let events = Arc::clone(self.0.get()?);
        let export = |event| match event {
            ShardEvent::Gained { shard, token } => ("gained", shard, token),
            ShardEvent::Lost { shard, token } => ("lost", shard, token),
        };
        Ok(Operation::new(async move { Ok(events.next(StreamExt::poll_next_unpin).await.map(export)) })
            .heavy())
    }

    fn renew(&self, shard: i64) -> PyResult<()> {
        let events = self.0.get()?;
        if let Ok(shard) = shard.try_into() {
            events.change(|events| events.renew(shard));
        }
        Ok(())
    }
}
