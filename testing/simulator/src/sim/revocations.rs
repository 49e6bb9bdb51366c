//! Simulates an operator who revokes members of a secure cluster.

use std::time::Duration;

use coterie_common::message::{Revocation, Revoked, SessionMessage};
use coterie_common::{MemberId, Message, RunId, Wire};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Input};
use rand::seq::IteratorRandom;

use super::seed_set::OPERATOR;
use super::{SimEvent, Simulation};
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::plan::injected_bug::InjectedBug;

/// The pause between two of the operator's requests. Each request goes to one seed.
const REQUEST_EVERY: Duration = Duration::from_millis(150);

impl Simulation {
    /// Starts to revoke the member at a peer's address.
    pub(super) fn revoke(&mut self, peer: usize) {
        let registry = self.checker.truth().registry();
        let Some(member) = registry.at(Host::Peer(peer).address()).filter(|_| registry.is_secure()) else {
            return;
        };
        let run_id = member.life;
        let member = member.id;
        self.observe(&Observed::Revoking { member, run_id });
        self.request_revocation(member, run_id);
    }

    /// Sends the revocation to a random seed if its target is a member. Repeats for the rest of the run, because a
    /// restore can bring the member back.
    pub(super) fn request_revocation(&mut self, member: MemberId, run_id: RunId) {
        self.after(REQUEST_EVERY, SimEvent::RevocationDue { member, run_id });
        if self.checker.truth().registry().member(member).is_none_or(|known| known.life != run_id) {
            return;
        }
        let is_ready = |index: &usize| {
            let seed = &self.seeds[*index];
            seed.process.is_running() && seed.participates && !seed.has_foreign_directory()
        };
        let Some(index) = (0..self.seeds.len()).filter(is_ready).choose(&mut self.rng) else { return };
        self.tally.marks.hit("revocations_requested");
        if self.plan.injected_bug == Some(InjectedBug::RevocationsIgnoreLeases) {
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
