//! Starts the rejoin period after a cut-off, and ends it.

use coterie_common::health::warnings::VIEW_INCOMPLETE;
use coterie_common::{Address, Change, Event};

use crate::core::Peer;

impl Peer {
    /// Withholds the next view if `changes` show a cut-off. Call it before they are applied.
    pub(super) fn check_cut_off(&mut self, changes: &[Change]) {
        let view = self.membership.view();
        let removed = changes.iter().filter_map(|change| match change.event {
            Event::Died(id, _) | Event::Replaced { old: id, .. } => Some(id),
            Event::Joined(_) | Event::Left(_) | Event::Updated(_) => None,
        });
        let removed: Vec<Address> =
            removed.filter(|id| view.get(*id).is_some()).map(|id| id.address).collect();
        if !view.is_empty() && self.cut_off.record_push(self.cx.now, self.cx.me, view, &removed) {
            self.rejoin.handle_cut_off(view, self.services.catalog());
        }
    }

    /// Ends the rejoin period if it is due, and warns while it lasts.
    pub(super) fn poll_rejoin(&mut self) {
        if self.membership.is_member() {
            self.cut_off.set_removed(false);
        }
        if !self.rejoin.is_withholding() {
            return;
        }
        let is_served = self.membership.is_member() && self.has_seed_quorum();
        let (now, timeouts) = (self.cx.now, self.cx.config.timeouts());
        self.rejoin.poll(now, timeouts, is_served, self.membership.view(), self.services.catalog());
        let reason = || {
            "it serves its former members and services, if any, until the members have rejoined".to_owned()
        };
        self.cx.set_warning(&VIEW_INCOMPLETE, self.rejoin.is_withholding().then(reason));
    }
}
