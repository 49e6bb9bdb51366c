//! The seeds' decisions about a record, as the calls that have changed it need them.

use std::collections::BTreeMap;

use coterie_common::ServiceError;

/// The error of each item that the seeds have not accepted, by the service's name or the instance's ID.
pub type ItemErrors = BTreeMap<String, ServiceError>;

/// The result of one update. It ends the calls up to its revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) revision: u64,
    pub(crate) errors: ItemErrors,
    /// Why the seeds have rejected the whole update. Each of its items then has this error too.
    pub(crate) rejection: Option<ServiceError>,
}

/// The last decisions about one record. Its *revision* is the number of inputs that have set it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// The last commit. The seeds have revision 0 from the start.
    committed: Decision,
    /// The last rejection, until that revision or a later one is committed.
    rejected: Option<Decision>,
}

impl Outcomes {
    /// Returns the result of the call that has set `revision`, or `None` while that is open. With an `item`, it is the
    /// result of that service or instance.
    ///
    /// A call that is known to be committed does not get the rejection of a later change.
    pub fn of(&self, revision: u64, item: Option<&str>) -> Option<Result<(), ServiceError>> {
        let decision =
            [&self.committed].into_iter().chain(&self.rejected).find(|it| it.revision >= revision)?;
        let error = item.map_or(decision.rejection.as_ref(), |item| decision.errors.get(item));
        Some(error.cloned().map_or(Ok(()), Err))
    }

    pub(crate) fn last(&self) -> &Decision {
        self.rejected.as_ref().unwrap_or(&self.committed)
    }

    /// Returns the items that the last committed update lacks.
    pub(crate) fn refused(&self) -> &ItemErrors {
        &self.committed.errors
    }

    pub(super) fn is_rejected(&self) -> bool {
        self.rejected.is_some()
    }

    pub(super) fn commit(&mut self, revision: u64, errors: ItemErrors) {
        self.rejected.take_if(|it| it.revision <= revision);
        self.committed = Decision { revision, errors, rejection: None };
    }

    pub(crate) fn reject(&mut self, decision: Decision) {
        // The seeds had accepted this revision under an earlier member ID, or before a quota's retry.
        if self.committed.revision >= decision.revision {
            self.committed.revision = 0;
        }
        self.rejected = Some(decision);
    }

    /// Forgets the errors, because the seeds may now decide otherwise. An acceptance stays, so that a repeated call
    /// does not wait for the seeds.
    pub(super) fn forget_errors(&mut self) {
        self.rejected = None;
        if !self.committed.errors.is_empty() {
            self.committed = Decision::default();
        }
    }

    pub(super) fn forget_acceptance(&mut self) {
        self.committed = Decision::default();
    }

    pub(super) fn revisions_mut(&mut self) -> impl Iterator<Item = &mut u64> {
        [&mut self.committed].into_iter().chain(&mut self.rejected).map(|it| &mut it.revision)
    }
}
