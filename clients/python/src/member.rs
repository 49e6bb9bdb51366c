//! The calls of a member.

use std::time::Duration;

use bytes::Bytes;
use coterie::{Error, LocalMember, Tags};
use coterie_common::base::clock::time_including_suspend;
use coterie_common::state::election::check_name;
use coterie_common::state::shard_group::check_group;
use futures_util::StreamExt;
use pyo3::prelude::*;

use crate::catalog::{Catalog, health_of, instance_of};
use crate::changes::ChangeReader;
use crate::election::Election;
use crate::errors::{integer, invalid, raise};
use crate::fork::Owned;
use crate::messages::Messages;
use crate::operation::Operation;
use crate::shard_group::ShardGroup;
use crate::shards::{ShardEvents, Shards};
use crate::stream::Reader;
use crate::view::{Id, View, export_id};

#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Member(Owned<LocalMember>);

impl Member {
    pub(crate) fn new(member: &LocalMember) -> Self {
        // Python applies the timeout of each call.
        Member(Owned::new(member.with_commit_timeout(Duration::MAX)))
    }

    /// Returns the operation that awaits `call`.
    fn operation<T, F>(&self, call: impl FnOnce(LocalMember) -> F) -> PyResult<Operation>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let future = call(self.0.get()?.clone());
        Ok(Operation::new(async move { future.await.map_err(raise) }))
    }
}

#[pymethods]
impl Member {
    fn is_inherited(&self) -> bool {
        self.0.is_inherited()
    }

    fn address(&self) -> PyResult<String> {
        Ok(self.0.get()?.address().to_string())
    }

    fn id(&self) -> PyResult<Option<Id>> {
        Ok(self.0.get()?.id().map(export_id))
    }

    fn obstacle(&self) -> PyResult<Option<String>> {
        Ok(self.0.get()?.obstacle())
    }

    fn settled(&self) -> PyResult<Operation> {
        self.operation(async |member| {
            member.settled().await;
            Ok(true)
        })
    }

    fn leave(&self) -> PyResult<Operation> {
        self.operation(async |member| {
            member.leave().await;
            Ok(true)
        })
    }

    // ---- the view ----

    fn view(&self) -> PyResult<View> {
        let (view, resets) = self.0.get()?.view_and_resets();
        Ok(View { view, resets })
    }

    fn view_age(&self) -> PyResult<f64> {
        Ok(self.0.get()?.view_age().as_secs_f64())
    }

    fn changes(&self, with_updates: bool) -> PyResult<Reader> {
        Ok(Reader::new(ChangeReader::new(self.0.get()?.clone(), with_updates)))
    }

    fn set_tags(&self, tags: Tags) -> PyResult<Operation> {
        self.operation(async move |member| Ok(member.set_tags(tags).await?.0))
    }

    // ---- broadcasts ----

    fn messages(&self, is_binary: bool) -> PyResult<Messages> {
        Ok(Messages::new(self.0.get()?.messages(), is_binary))
    }

    /// Unlike the crate's call, this one waits while the member rejoins.
    fn broadcast(&self, content: &[u8]) -> PyResult<Operation> {
        let content = Bytes::copy_from_slice(content);
        self.operation(async move |member| {
            loop {
                match member.broadcast(content.clone()).await {
                    Err(Error::Away) => {}
                    result => return result,
                }
                let mut changes = member.changes();
                if member.id().is_none() {
                    changes.next().await.ok_or(Error::Ended)?;
                }
            }
        })
    }

    // ---- the lease ----

    /// Returns the seconds that the lease still lasts.
    fn lease_left(&self) -> PyResult<Option<f64>> {
        let until = self.0.get()?.active_until();
        Ok(until.map(|(_, until)| until.saturating_sub(time_including_suspend()).as_secs_f64()))
    }

    fn inactive(&self) -> PyResult<Operation> {
        self.operation(async |member| {
            member.inactive().await;
            Ok(true)
        })
    }

    // ---- elections and shards ----

    fn election(&self, name: &str) -> PyResult<Election> {
        let member = self.0.get()?;
        check_name(name).map_err(invalid)?;
        Ok(Election::new(member.election(name)))
    }

    fn shard_group(&self, name: &str, shards: &Bound<'_, PyAny>) -> PyResult<ShardGroup> {
        let member = self.0.get()?;
        let shards = integer(shards, "number of shards", "pass a positive integer")?;
        check_group(name, shards).map_err(|rejection| invalid(rejection.detail))?;
        Ok(ShardGroup::new(member.shard_group(name, shards)))
    }

    fn shards(&self, py: Python<'_>, shards: &Shards) -> PyResult<ShardEvents> {
        let member = self.0.get()?;
        Ok(ShardEvents::new(py.detach(|| member.shards(&shards.0))))
    }

    // ---- services ----

    fn catalog(&self) -> PyResult<Catalog> {
        Ok(Catalog(self.0.get()?.catalog()))
    }

    fn catalog_changes(&self) -> PyResult<Reader> {
        Ok(Reader::new(self.0.get()?.catalog_changes().map(Catalog)))
    }

    fn register(&self, instance: &Bound<'_, PyAny>) -> PyResult<Operation> {
        let instance = instance_of(instance)?;
        // A limit of the cluster is a `RejectedError` instead.
        self.0.get()?.check_registration(&instance).map_err(invalid)?;
        self.operation(async move |member| member.register(instance).await)
    }

    fn deregister(&self, id: String) -> PyResult<Operation> {
        self.operation(async move |member| member.deregister(&id).await)
    }

    fn set_instance_health(
        &self,
        id: String,
        health: &Bound<'_, PyAny>,
        reason: String,
    ) -> PyResult<Operation> {
        let health = health_of(health)?;
        self.operation(async move |member| member.set_instance_health_with_reason(&id, health, &reason).await)
    }

    fn set_instance_draining(&self, id: String, is_draining: bool) -> PyResult<Operation> {
        self.operation(async move |member| member.set_instance_draining(&id, is_draining).await)
    }

    fn set_draining(&self, is_draining: bool) -> PyResult<Operation> {
        self.operation(async move |member| member.set_draining(is_draining).await)
    }
}
