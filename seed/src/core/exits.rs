//! The verified reports that the processes of current members have ended. A seed keeps them only in memory.

use std::collections::BTreeMap;

use coterie_common::wire::message::{ExitReport, Joiner, Witness};
use coterie_common::{Extensions, Instant, MemberId};

use crate::core::entry::Body;

/// At most one report for each member, with the time at which it expires.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exits(BTreeMap<MemberId, (ExitReport, Instant)>);

impl Exits {
    /// Keeps `report` until `expires`, and returns whether it is the first about its member.
    pub(crate) fn insert(&mut self, mut report: ExitReport, expires: Instant) -> bool {
        // No signature covers these, so they could have any size.
        (report.extensions, report.statement.extensions) = (Extensions::default(), Extensions::default());
        self.0.insert(report.statement.member, (report, expires)).is_none()
    }

    pub(crate) fn get(&self, member: MemberId) -> Option<&ExitReport> {
        self.0.get(&member).map(|(report, _)| report)
    }

    pub(crate) fn reports(&self) -> Vec<ExitReport> {
        self.0.values().map(|(report, _)| report.clone()).collect()
    }

    /// Returns the witnesses of the members that `body` removes.
    pub(crate) fn witnesses_in(&self, body: &Body) -> BTreeMap<MemberId, Witness> {
        let witness = |member| Some((member, self.get(member)?.witness));
        match body {
            Body::Deaths(records) => records.iter().filter_map(|record| witness(record.dead)).collect(),
            Body::Join { joiner, .. } if let Some(exit) = proved_exit(joiner) => [exit].into(),
            Body::Join { joiner, replaces, .. } => {
                witness(MemberId { address: joiner.address, incarnation: *replaces }).into_iter().collect()
            }
            _ => BTreeMap::new(),
        }
    }

    pub(crate) fn forget(&mut self, member: MemberId) {
        self.0.remove(&member);
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (_, expires)| now < *expires);
    }
}

/// Returns the predecessor whose bequest `joiner` presents, and the joiner as the witness of that exit.
pub(crate) fn proved_exit(joiner: &Joiner) -> Option<(MemberId, Witness)> {
    Some((joiner.heir.as_ref()?.bequest.member, Witness::Successor(joiner.address)))
}
