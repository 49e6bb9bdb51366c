//! Connects this peer's pause tolerance to the membership and the sessions.

use coterie_common::Instant;
use coterie_common::health::warnings::TOLERANCE_WITHOUT_EFFECT;
use coterie_common::history::Claims;
use coterie_common::state::record::{RecordKind, cluster_too_old};
use coterie_common::wire::message::OwnAction;

use crate::core::Peer;
use crate::core::effect::SeedSlot;
use crate::core::tolerance::LEASE_MARGIN;

const KIND: RecordKind = RecordKind::PauseTolerance;

impl Peer {
    /// Sends the tolerance if that is due, and warns while the cluster is too old for it.
    pub(super) fn poll_tolerance(&mut self) {
        let tolerance = self.cx.config.pause_tolerance;
        let Some(me) = self.membership.id().filter(|_| !tolerance.is_zero()) else { return };
        let too_old = self.seeds.cluster_version().filter(|version| !version.supports(KIND.feature()));
        let reason = too_old.map(|it| {
            self.unsupported(KIND).unwrap_or_else(|| cluster_too_old(KIND.name(), KIND.version(), it))
        });
        self.cx.set_warning(&TOLERANCE_WITHOUT_EFFECT, reason.map(|it| it.detail));
        if self.cx.now >= self.tolerance_deadline() {
            let (attempt, update) = self.tolerance.next_update(self.cx.now, me, tolerance);
            self.send_own_request(
                &self.tolerance_recipients(),
                attempt,
                OwnAction::Record(update),
                Claims::default(),
            );
        }
    }

    fn tolerance_recipients(&self) -> Vec<SeedSlot> {
        let mut seeds = self.seeds.supporting(KIND.feature());
        seeds.retain(|seed| self.seeds.has_reached(*seed, KIND.feature()));
        seeds
    }

    /// Returns when the tolerance must next be sent. Without a suitable session, it waits for one instead.
    pub(in crate::core) fn tolerance_deadline(&self) -> Instant {
        let me = self
            .membership
            .id()
            .filter(|_| !self.cx.config.pause_tolerance.is_zero() && self.membership.is_member());
        let due = me.map(|me| self.tolerance.deadline(me));
        due.filter(|at| *at < Instant::NEVER && !self.tolerance_recipients().is_empty())
            .unwrap_or(Instant::NEVER)
    }

    /// Warns if this peer's own pause explains its removal.
    pub(super) fn explain_own_removal(&mut self) {
        let has_leases = self.seeds.lease().is_some();
        let mut harmless = self
            .cx
            .config
            .timeouts()
            .probe_timeout()
            .max(self.seeds.lease().unwrap_or_default().saturating_sub(LEASE_MARGIN));
        if !has_leases && self.membership.id().is_some_and(|me| self.tolerance.deadline(me) == Instant::NEVER)
        {
            harmless = harmless.max(self.cx.config.pause_tolerance);
        }
        if let Some(warning) =
            std::mem::take(&mut self.own_pause).explain_removal(self.cx.now, harmless, has_leases)
        {
            self.cx.warn(warning);
        }
    }
}
