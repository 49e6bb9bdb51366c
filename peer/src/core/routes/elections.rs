//! Connects the campaigns to the membership, the lease and the sessions.

use coterie_common::Instant;
use coterie_common::health::warnings::CANNOT_LEAD;
use coterie_common::wire::message::OwnAction;

use crate::core::Peer;
use crate::core::effect::{CampaignId, CampaignState, Effect, LossReason, Participation};

impl Peer {
    /// Starts a campaign, unless this peer is leaving or its scope does not allow the election.
    pub(super) fn campaign(&mut self, id: CampaignId, election: String, program: Option<Participation>) {
        if self.membership.is_leaving() || self.membership.is_stopped() {
            self.cx.emit(Effect::Campaign(id, CampaignState::Lost(LossReason::Left)));
        } else if let Some(rejection) = self
            .refuse_by_scope(|scope| scope.check_election(&election))
            .or_else(|| self.refuse_early_claim(program.as_ref()))
        {
            self.cx.emit(Effect::Campaign(id, CampaignState::Rejected(rejection)));
        } else {
            self.seeds.want_lease(&mut self.cx);
            self.elections.campaign(&mut self.cx, self.membership.id(), id, election, program);
        }
    }

    /// Interrupts the campaigns and candidacies if the lease has run out. Call it before the step's input, because that
    /// may be a new grant which would hide the gap.
    pub(in crate::core) fn check_lease_lapse(&mut self) {
        if self.seeds.active_until().is_some_and(|until| self.cx.now >= until) {
            self.elections.interrupt(&mut self.cx, LossReason::LeaseLapsed);
            self.shard_groups.interrupt(&mut self.cx, LossReason::LeaseLapsed);
            self.succession.record_lease(false);
        }
    }

    /// Updates which campaigns lead, and sends the set of campaigns if it is due.
    pub(super) fn poll_elections(&mut self) {
        self.elections.poll_pauses(&mut self.cx);
        self.elections.set_describing(self.describes_work());
        let has_lease = self.seeds.active_until().is_some();
        self.elections.record_lease_end(self.cx.now, self.seeds.active_until());
        let is_blocked = !has_lease && self.elections.has_campaigns();
        self.cx.set_warning(&CANNOT_LEAD, is_blocked.then(|| self.seeds.explain_missing_lease().to_owned()));
        let me = self.membership.id().filter(|_| self.membership.is_member() && !self.elections.is_idle());
        let Some(me) = me else { return };
        self.elections.poll_leadership(&mut self.cx, me, has_lease);
        // A candidate without a lease could not lead, and would hold up those behind it.
        if has_lease && !self.succession.is_pending() {
            self.elections.submit(&self.cx);
        }
        if let Some(seeds) = self.recipients()
            && let Some((attempt, update)) = self.elections.poll_update(self.cx.now, me)
        {
            let action = OwnAction::campaigns(update, self.elections.failed(&self.cx));
            let participants = self.participants(|peer| peer.elections.participants());
            self.send_work(&seeds, attempt, action, self.elections.claims(), participants);
        }
    }

    /// Returns when the campaigns must next be sent, or a pause ends. Without a suitable session, they wait for one instead.
    pub(in crate::core) fn elections_deadline(&self) -> Instant {
        if self.membership.is_stopped() {
            return Instant::NEVER;
        }
        self.deadline_of_update(self.elections.deadline()).min(self.elections.pause_deadline(self.cx.now))
    }
}
