//! Simulates an operator who revokes members of a secure cluster.

use std::time::Duration;

use coterie_common::message::{Revocation, Revoked, SessionMessage};
use coterie_common::{Life, MemberId, Message, Wire};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Input};
use rand::seq::IteratorRandom;

use super::seats::OPERATOR;
use super::{Happening, World};
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::plan::planted_bug::PlantedBug;

/// The pause between two of the operator's requests. Each request goes to one seed.
const REQUEST_EVERY: Duration = Duration::from_millis(150);

impl World {
    /// Starts to revoke the member at a peer's address.
    pub(super) fn revoke(&mut self, peer: usize) {
        let registry = self.checker.truth().registry();
        let Some(member) = registry.at(Host::Peer(peer).address()).filter(|_| registry.is_closed()) else {
            return;
        };
        let life = member.life;
        let member = member.id;
        self.observe(&Observed::Revoking { member, life });
        self.request_revocation(member, life);
    }

    /// Sends the revocation to a random seed if its target is a member. Repeats for the rest of the run, because a
    /// restore can bring the member back.
    pub(super) fn request_revocation(&mut self, member: MemberId, life: Life) {
        self.after(REQUEST_EVERY, Happening::RevocationDue { member, life });
        if self.checker.truth().registry().member(member).is_none_or(|known| known.life != life) {
            return;
        }
        let is_ready = |index: &usize| {
            let seed = &self.seeds[*index];
            seed.process.runs() && seed.takes_part && !seed.is_mistaken()
        };
        let Some(index) = (0..self.seeds.len()).filter(is_ready).choose(&mut self.rng) else { return };
        self.tally.marks.hit("revocations_requested");
        if self.plan.planted_bug == Some(PlantedBug::RevocationsIgnoreLeases) {
            return self.propose_revocation(index, member);
        }
        let message = Message::Session(SessionMessage::Revoke(Revoked::Member(member)));
        let start = self.seeds[index].process.start;
        self.step_seed(index, start, Input::Session { session: OPERATOR, wire: Wire::Native, message });
    }

    /// Has the leader propose a seed's revocation at once, whatever that seed has granted.
    fn propose_revocation(&mut self, index: usize, member: MemberId) {
        let cluster = self.checker.truth().registry().cluster();
        let (Some(cluster), Some(key), Some(leader)) = (cluster, self.key_of(index), self.leader()) else {
            return;
        };
        let revocation = Revocation::new(cluster, &key, self.seeds[index].id, Revoked::Member(member));
        self.propose(leader, Entry::new(Body::Revoke(revocation)));
    }
}
