//! Routes that mark a member as unreachable while its removal waits for a lease or a pause tolerance, and that clear
//! the mark.
//!
//! ```text
//! leader                                          seed
//!   | DeathProposal ----------------------------> |   the probe fails
//!   | <------------- Vote on the death, withheld  |   the seed has granted a lease
//!   | <------------------- Vote on Reachability   |   another subject, which cannot remove the member
//!   | Reachability entry -----------------------> |   publishes the member's instances as unhealthy
//!   |                 ... the death ballot is rejected ...
//!   | ReachabilityProposal ---------------------> |   a new probe is answered
//!   | <------------------- Vote on Reachability   |
//!   | Reachability entry -----------------------> |   publishes the member's own health again
//! ```

use coterie_common::wire::message::{
    MeshMessage, Reachability, ReachabilityProposal, Subject, Vote, VoteReply,
};
use coterie_common::{Epoch, EventLine, Version};

use crate::core::Seed;
use crate::core::entry::{Applied, ReachabilityRecord};
use crate::core::leader::Leader;

impl Seed {
    /// Returns the vote for a mark that follows from this seed's vote on a death, if the member needs one.
    ///
    /// A seed whose own grant has ended votes too, because the grants of other seeds may still delay the removal.
    pub(super) fn vote_for_mark(&self, death: &VoteReply) -> Option<VoteReply> {
        let Subject::Death(member) = death.vote.subject else { return None };
        let is_needed = death.vote.finding.is_dead() == Some(true)
            && self.registry.version() >= Version::SIXTH
            && (self.can_hold_lease(member) || self.has_pause_tolerance(member))
            && !self.registry.marks().is_unreachable(member);
        is_needed.then(|| {
            let subject = Subject::Reachability(self.registry.marks().next_change(member));
            let vote = Vote { subject, signature: None, ..death.vote.clone() };
            VoteReply { vote, rejection: None, age_ms: death.age_ms }
        })
    }

    pub(super) fn handle_reachability_vote(&mut self, change: Reachability, reply: VoteReply) {
        let Leader { reachability, deaths, .. } = &mut self.leader;
        reachability.count_vote(&self.cx, &self.registry, deaths, change, reply);
    }

    /// Proposes the changes that have a majority. Call it after the death ballots are polled.
    pub(in crate::core) fn poll_reachability(&mut self) {
        let Leader { reachability, deaths, .. } = &mut self.leader;
        reachability.propose_passed(&mut self.cx, &self.registry, deaths);
    }

    /// Asks the seeds to probe the marked members that are due. It leaves half of the probe capacity to death ballots.
    pub(super) fn poll_marked_members(&mut self) {
        let limit = (self.voter.probe_capacity(&self.cx, &self.registry).probes as usize).div_ceil(2);
        let Leader { reachability, numbers, deaths, .. } = &mut self.leader;
        for proposal in reachability.poll_clearing(&self.cx, numbers, &self.registry, deaths, limit) {
            self.send_reachability_proposal(proposal);
        }
    }

    pub(super) fn send_reachability_proposal(&mut self, proposal: ReachabilityProposal) {
        for to in self.registry.voters() {
            if to == self.leadership.me() {
                self.voter.handle_reachability_proposal(&mut self.cx, &self.registry, to, proposal);
            } else if self.leadership.versions_of(&self.cx, to).max >= Version::SIXTH {
                self.cx.send_to_seed(to, MeshMessage::ReachabilityProposal(proposal));
            }
        }
    }

    /// Logs the applied changes. After a rejected one, the next round of probes tries again.
    pub(super) fn handle_reachability_applied(
        &mut self,
        index: u64,
        records: &[ReachabilityRecord],
        applied: &Applied,
    ) {
        self.leader.reachability.resolve(records);
        let Applied::ReachabilityChanged(changes) = applied else { return };
        for Reachability { member, is_reachable, .. } in changes {
            // The next push must carry all instances of the member.
            if let Some((_, instances)) = self.registry.instances_of(*member) {
                self.sessions.record_instances(Epoch(index), None, instances);
            }
            if self.leadership.is_new_entry(index) {
                let event = if *is_reachable { "MEMBER_REACHABLE" } else { "MEMBER_UNREACHABLE" };
                let line = EventLine::new(event).with("peer", member.address);
                self.cx
                    .log(line.with("incarnation", member.incarnation).with("epoch", self.registry.epoch()));
            }
        }
        self.handle_marks_changed(changes);
        if self.leadership.leads() {
            let valid = records.iter().filter(|record| changes.contains(&record.change));
            self.leader.deaths.limiter.record_reachability(self.cx.now, valid, self.registry.members().len());
        }
    }
}
