//! Elections and leaderships.

use std::sync::Arc;

use coterie_common::history::Claims;
use futures_util::StreamExt;
use pyo3::prelude::*;

use crate::errors::raise;
use crate::fork::Owned;
use crate::operation::Operation;
use crate::stream::Reader;
use crate::view::{Id, export_id};

fn export_leader(leader: coterie::Leader) -> (Id, u64) {
    (export_id(leader.id), leader.token)
}

pub(crate) fn export_program(program: coterie::Program) -> (String, Option<String>) {
    (program.name, program.address)
}

#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Election(Owned<coterie::Election>);

impl Election {
    pub(crate) fn new(election: coterie::Election) -> Self {
        Election(Owned::new(election))
    }
}

#[pymethods]
impl Election {
    fn campaign(&self) -> PyResult<Operation> {
        let campaign = self.0.get()?.campaign();
        Ok(Operation::new(
            async move { Ok(Leadership(Owned::new(Arc::new(campaign.await.map_err(raise)?)))) },
        ))
    }

    fn leader(&self) -> PyResult<Option<(Id, u64)>> {
        Ok(self.0.get()?.leader().map(export_leader))
    }

    fn program_of(&self, token: u64) -> PyResult<Option<(String, Option<String>)>> {
        let election = self.0.get()?;
        let leader = election.leader().filter(|it| it.token == token);
        Ok(leader.and_then(|it| election.program_of(it)).map(export_program))
    }

    /// Each item is a tuple with the leader or `None`, because a plain `None` ends the stream.
    fn watch(&self) -> PyResult<Reader> {
        Ok(Reader::new(self.0.get()?.watch().map(|leader| (leader.map(export_leader),))))
    }
}

/// Dropping it resigns. The package keeps it until the program ends it.
#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Leadership(Owned<Arc<coterie::Leadership>>);

#[pymethods]
impl Leadership {
    fn id(&self) -> PyResult<Id> {
        Ok(export_id(self.0.get()?.id()))
    }

    fn token(&self) -> PyResult<u64> {
        Ok(self.0.get()?.token())
    }

    fn is_held(&self) -> PyResult<bool> {
        Ok(self.0.get()?.is_leader())
    }

    fn lost(&self) -> PyResult<Operation> {
        let leadership = Arc::clone(self.0.get()?);
        Ok(Operation::new(async move { Ok(leadership.lost().await.to_string()) }))
    }

    fn resign(&self) -> PyResult<Operation> {
        let leadership = Arc::clone(self.0.get()?);
        Ok(Operation::new(async move { leadership.resign_shared().await.map_err(raise) }))
    }

    /// An empty `failure` stands for the usual claim.
    fn end(&self, failure: Option<&str>) -> PyResult<()> {
        self.0.get()?.end(failure.map(|text| if text.is_empty() { Claims::WORK_FAILED } else { text }));
        Ok(())
    }
}
