//! Routes that end the campaigns and candidacies of a member which has had no lease for several periods.
//!
//! ```text
//! leader                                          seed
//!   | LapseProposal(member, sequence) ----------> |   no grant to the member for several leases?
//!   | <----------------------------------- Vote   |   grants again only after the leader's `NoVotePendingAfter`
//!   | Lapse entry with a majority of the votes -> |   pushes the new leaders
//! ```

use std::collections::BTreeSet;

use coterie_common::wire::message::{Lapse, LapseProposal, MeshMessage, SeedId, Subject, Vote, VoteReply};
use coterie_common::{EventLine, Finding, MemberId};

use crate::core::entry::Applied;
use crate::core::leader::Leader;
use crate::core::{Counter, Seed};

impl Seed {
    /// Returns whether this seed supports ending the campaigns of `member`. A seed without leases never does.
    fn has_lapsed(&self, member: MemberId) -> bool {
        self.is_ready()
            && self.voter.leases.has_lapsed(self.cx.now, member, self.lease())
            && !self.has_granted(member)
    }

    /// Asks the seeds to vote on each member that has long had no grant from this seed, and that leads an election or is a
    /// candidate in a shard group.
    ///
    /// A member that reaches this seed but no majority needs no ballot, because it can withdraw by itself. A member
    /// that waits in a queue blocks no election until it is first.
    pub(super) fn poll_lapses(&mut self) {
        let first = self.registry.campaigns().values().filter_map(|queue| Some(queue.first()?.member));
        let lapsed: BTreeSet<MemberId> = first
            .chain(self.registry.records().lease_holders())
            .filter(|member| self.has_lapsed(*member))
            .collect();
        let lapse = |member| Some(Lapse { member, sequence: self.registry.lapse_sequence(member)? });
        let lapsed: Vec<Lapse> = lapsed.into_iter().filter_map(lapse).collect();
        let Leader { lapses, numbers, pending_removals, .. } = &mut self.leader;
        for (seed, proposal) in lapses.poll(&self.cx, numbers, &self.registry, pending_removals, &lapsed) {
            if seed == self.leadership.me() {
                self.handle_lapse_proposal(seed, proposal);
            } else {
                self.cx.send_to_seed(seed, MeshMessage::LapseProposal(proposal));
            }
        }
    }

    /// Votes yes if this seed has caught up with the proposal and finds the same lapse. Otherwise it does not answer.
    pub(super) fn handle_lapse_proposal(&mut self, leader: SeedId, proposal: LapseProposal) {
        let LapseProposal { ballot, lapse, commit } = proposal;
        let is_current = commit <= self.registry.applied()
            && self.registry.lapse_sequence(lapse.member) == Some(lapse.sequence);
        if is_current && self.has_lapsed(lapse.member) {
            let vote = Vote::new(self.leadership.me(), ballot, Subject::Lapse(lapse), Finding::CannotProbe);
            self.cast_vote(leader, VoteReply { vote, rejection: None, age_ms: 0 }.into());
        }
    }

    /// Logs an applied lapse. After a rejected entry, the next poll opens another ballot if one is still needed.
    pub(super) fn handle_lapse_applied(&mut self, index: u64, lapse: Lapse, applied: &Applied) {
        if *applied == Applied::CampaignsEnded && self.leadership.is_new_entry(index) {
            let MemberId { address, incarnation } = lapse.member;
            self.cx.count(Counter::CampaignsEnded);
            self.cx.log(
                EventLine::new("CAMPAIGNS_ENDED").with("peer", address).with("incarnation", incarnation),
            );
        }
    }
}
