//! Routes for leader elections among members. Campaigns travel as a member's own requests, like tag updates.

use coterie_common::message::SessionMessage;
use coterie_common::{CampaignUpdate, EventLine, RejectReason, Rejection, Version};

use crate::core::effect::SessionId;
use crate::core::{Counter, Seed};

impl Seed {
    /// Returns whether an update of campaigns may go to the leader. If the cluster version is too low, rejects it.
    pub(super) fn accept_campaigns(&mut self, id: SessionId, update: &CampaignUpdate) -> bool {
        let version = self.registry.version();
        if !update.is_valid() {
            // A correct peer checks the update before it sends.
            self.cx.count(Counter::FramesOutOfPlace);
            return false;
        }
        // A seed that is not ready may not have applied the upgrade yet. The peer retries.
        if version < Version::THIRD && self.leadership.is_ready(self.cx.now, &self.registry) {
            let detail = format!(
                "elections need cluster version {}, but the cluster is at version {version}; run `coterie upgrade`",
                Version::THIRD
            );
            let result = Err(Rejection::new(RejectReason::BadRequest, detail));
            self.sessions.send(
                &mut self.cx,
                id,
                SessionMessage::CampaignsUpdated { sequence: update.sequence, result },
            );
        }
        version >= Version::THIRD
    }

    /// Pushes and logs the leaders that have changed. A seed that is catching up logs none.
    pub(super) fn announce_leaders(&mut self) {
        let Some(previous) = self.sessions.push_leaders(&mut self.cx, &self.registry) else { return };
        let leaders = self.registry.leaders();
        if !self.leadership.is_new_entry(leaders.epoch.0) {
            return;
        }
        for (name, leader) in previous.changes(&leaders) {
            let line = match leader {
                Some(leader) => EventLine::new("ELECTED")
                    .with("election", name)
                    .with("peer", leader.member.address)
                    .with("incarnation", leader.member.incarnation)
                    .with("token", leader.token),
                None => EventLine::new("ELECTION_VACANT").with("election", name),
            };
            self.cx.log(line.with("leaders_epoch", leaders.epoch));
        }
    }
}
