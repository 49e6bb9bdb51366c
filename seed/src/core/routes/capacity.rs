//! Routes for large views, and the warning about a cluster that is nearly full.
//!
//! A leader enables large views by itself. A command of the previous release can still request them.

use coterie_common::EventLine;
use coterie_common::base::limits::CAPACITY_WARNING_PERCENT;
use coterie_common::health::warnings::NEARLY_FULL;
use coterie_common::wire::message::{Answer, Capacity};

use crate::core::Seed;
use crate::core::entry::Body;
use crate::core::request::RequestId;

impl Seed {
    /// Returns how full the view and the catalog are, and how many members read the catalog from this seed.
    pub fn capacity(&self) -> Capacity {
        Capacity { service_readers: self.sessions.service_readers() as u64, ..self.registry.capacity() }
    }

    /// Proposes large views as the leader.
    pub(super) fn open_large_views(&mut self, request: RequestId) {
        if self.registry.has_large_views() {
            return self.reply(request, Answer::Recorded { index: self.registry.applied() });
        }
        self.leader.seed_changes.propose(&mut self.cx, Body::LargeViews, request);
    }

    /// Answers the applied entry. `were_enabled` is the state before it.
    pub(super) fn handle_large_views_applied(&mut self, index: u64, were_enabled: bool) {
        self.announce_large_views(were_enabled);
        let requests = self.leader.seed_changes.close(&Body::LargeViews);
        self.reply_to_all(requests, &Answer::Recorded { index });
    }

    /// Logs large views if an entry or a snapshot has just enabled them.
    pub(super) fn announce_large_views(&mut self, were_enabled: bool) {
        // The decision is permanent, so a seed logs it even while catching up.
        if !were_enabled
            && self.registry.has_large_views()
            && self.registry.applied() > self.cx.config.printed
        {
            self.cx.log(EventLine::new("LARGE_VIEWS").with("members", self.registry.members().len()));
        }
    }

    /// Raises or clears the warning about nearly exhausted limits. It omits the amounts, because each new text is logged.
    pub(super) fn poll_capacity(&mut self) {
        let resources = self.registry.resources().into_iter();
        let full = resources.filter(|(_, used, limit)| used * 100 >= limit * CAPACITY_WARNING_PERCENT);
        let names: Vec<&str> = full.map(|(name, ..)| name).collect();
        let reason = (!names.is_empty()).then(|| {
            format!(
                "it uses at least {CAPACITY_WARNING_PERCENT}% of its limit of {}; `coterie status` shows the amounts",
                names.join(" and ")
            )
        });
        self.cx.set_warning(&NEARLY_FULL, reason);
    }
}
