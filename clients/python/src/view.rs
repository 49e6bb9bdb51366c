//! A view, which Python converts only as far as the program reads it.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie::{Epoch, Incarnation, Member, MemberId, RunId, Tags, Wire};
use pyo3::prelude::*;

use crate::errors::invalid;

/// A member's address and incarnation.
pub(crate) type Id = (String, u64);

pub(crate) fn export_id(id: MemberId) -> Id {
    (id.address.to_string(), id.incarnation.0)
}

/// Returns `None` if no member can have that address.
pub(crate) fn import_id((address, incarnation): &Id) -> Option<MemberId> {
    Some(MemberId { address: address.parse().ok()?, incarnation: Incarnation(*incarnation) })
}

/// Like [`import_id`], but raises `ValueError`.
pub(crate) fn require_id(id: &Id) -> PyResult<MemberId> {
    import_id(id).ok_or_else(|| invalid(format!("invalid member address {:?}: expected ip:port", id.0)))
}

/// An immutable snapshot, so a forked child can read it too.
#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct View {
    pub(crate) view: Arc<coterie::View>,
    #[pyo3(get)]
    pub(crate) resets: u64,
}

#[pymethods]
impl View {
    /// Rebuilds a view that the program has constructed or unpickled.
    #[new]
    fn new(epoch: u64, members: Vec<(Id, Tags)>) -> PyResult<Self> {
        let import = |(id, tags): (Id, Tags)| {
            let id = require_id(&id)?;
            Ok(Arc::new(Member {
                id,
                life: RunId(0),
                wire: Wire::Native,
                tags,
                updated: Epoch(id.incarnation.0),
            }))
        };
        let members: Vec<_> = members.into_iter().map(import).collect::<PyResult<_>>()?;
        Ok(View { view: Arc::new(coterie::View::new(Epoch(epoch), members)), resets: 0 })
    }

    #[getter]
    fn epoch(&self) -> u64 {
        self.view.epoch.0
    }

    #[getter]
    fn cluster(&self) -> Option<String> {
        self.view.cluster().map(|cluster| cluster.to_hex())
    }

    fn is_same(&self, other: &View) -> bool {
        Arc::ptr_eq(&self.view, &other.view) && self.resets == other.resets
    }

    fn __len__(&self) -> usize {
        self.view.len()
    }

    fn members(&self) -> Vec<Id> {
        self.view.members().map(|member| export_id(member.id)).collect()
    }

    /// Returns the tags of the members that have any, by address.
    fn tags(&self) -> BTreeMap<String, &Tags> {
        let tagged = self.view.members().filter(|member| !member.tags.is_empty());
        tagged.map(|member| (member.id.address.to_string(), &member.tags)).collect()
    }

    /// Returns `None` if the view lacks the member.
    fn tags_of(&self, member: Id) -> Option<&Tags> {
        Some(&self.view.get(import_id(&member)?)?.tags)
    }

    /// Returns the members that have all of `tags`, oldest first.
    fn with_tags(&self, tags: Tags) -> Vec<Id> {
        let has_all =
            |member: &&Arc<Member>| tags.iter().all(|(key, value)| member.tags.get(key) == Some(value));
        let mut found: Vec<_> = self.view.members().filter(has_all).map(|member| member.id).collect();
        found.sort_by_key(|id| id.incarnation);
        found.into_iter().map(export_id).collect()
    }
}
