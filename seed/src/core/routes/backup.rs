//! Routes for backups, and for the first joins after a restore.

use coterie_common::wire::message::{Note, SessionMessage};
use coterie_common::{Address, Incarnation, MemberId, RejectReason, Rejection};

use crate::core::Seed;
use crate::core::effect::SessionId;
use crate::core::sessions::Query;

impl Seed {
    /// Sends the registry to an operator. Without `linearizable` it needs no quorum, and may lack the latest entries.
    pub(super) fn handle_backup_request(&mut self, id: SessionId, linearizable: bool) {
        if self.registry.cluster().is_none() {
            let rejection = Rejection::new(RejectReason::NoQuorum, "this seed has no cluster data yet");
            self.sessions.send(&mut self.cx, id, SessionMessage::Backup(Err(rejection)));
        } else if linearizable {
            self.sessions.begin_read(&mut self.cx, id, Query::Backup);
        } else {
            self.send_backup(id);
        }
    }

    /// The backup does not wait for its note, because it must also work while the seeds cannot write.
    pub(super) fn send_backup(&mut self, id: SessionId) {
        self.sessions.send_backup(&mut self.cx, &self.registry, id);
        if let Some(actor) = self.sessions.actor(id) {
            self.submit_note(Note::Backup(actor.clone()));
        }
    }

    /// Returns the rejection for a join at `address` while members of the former cluster may still hold leases.
    ///
    /// A restored cluster does not know those members, so it rejects all joins for the longest lease. The log does not
    /// mark a restore. The rule therefore covers every successor cluster that has no members.
    pub(super) fn former_leases_delay_join(&self, address: Address) -> Option<Rejection> {
        if self.registry.predecessors().is_empty() || self.registry.members().len() > 0 {
            return None;
        }
        let lease = self.longest_lease();
        // No member has this ID, so only the wait for grants that this seed cannot know of applies.
        let unknown = MemberId { address, incarnation: Incarnation::NONE };
        (self.cx.now < self.voter.leases.grant_end(unknown, lease)).then(|| {
            let detail = format!("members of the former cluster may hold a lease of {lease:?}");
            Rejection::new(RejectReason::LeaseGranted, detail)
        })
    }
}
