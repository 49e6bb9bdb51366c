//! Routes that end the campaigns and candidacies of a member when its lease ends.
//!
//! ```text
//! leader                                          seed
//!   | its own grant ends                          |
//!   | LapseProposal(member, sequence) ----------> |   waits for the end of its own grant, or renews it and drops this
//!   | <----------------------------------- Vote   |   grants again only after the leader's `NoVotePendingAfter`
//!   | Lapse entry with a majority of the votes -> |   pushes the new leaders
//! ```
//!
//! A member that reaches the leader but no majority needs no ballot, because it can withdraw by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::wire::message::{Lapse, LapseProposal, MeshMessage, SeedId, Subject, Vote, VoteReply};
use coterie_common::{EventLine, Finding, Instant, MemberId};

use crate::core::entry::Applied;
use crate::core::leader::Leader;
use crate::core::{Counter, Seed};

/// How soon after a commit or an election the lapses are polled.
const POLL_DELAY: Duration = Duration::from_millis(10);

/// The least time between two polls, per member, because a poll visits every worker.
const POLL_DELAY_PER_MEMBER: Duration = Duration::from_micros(10);

impl Seed {
    /// Returns the length of the lease of `member` if this seed supports ending its work. Otherwise schedules a poll for
    /// the time at which it may.
    fn lapsed_lease(&mut self, member: MemberId) -> Option<Duration> {
        let lease = self.lease_of(member)?;
        let at = self.grant_end(member).max(self.voter.leases.lapses_at(member, lease));
        if self.cx.now < at {
            self.schedule_lapses(at);
            return None;
        }
        (self.is_ready() && self.voter.leases.serves(self.cx.now)).then_some(lease)
    }

    /// Schedules a poll, because a commit may have given work to a member without a lease.
    pub(super) fn poll_lapses_soon(&mut self) {
        if !self.registry.lease().is_zero() {
            self.schedule_lapses(self.cx.now + POLL_DELAY);
        }
    }

    fn schedule_lapses(&mut self, at: Instant) {
        let members = u32::try_from(self.registry.members().len()).unwrap_or(u32::MAX);
        self.lapses_next = self.lapses_next.min(at.max(self.cx.now + POLL_DELAY_PER_MEMBER * members));
    }

    /// Votes on the proposals whose grants have ended. As the leader, proposes the lapse of each worker without a grant.
    pub(in crate::core) fn poll_lapses(&mut self) {
        if self.cx.now < self.lapses_next {
            return;
        }
        self.lapses_next = Instant::NEVER;
        for (leader, proposal) in std::mem::take(&mut self.voter.leases.lapse_proposals).into_values() {
            if proposal.ballot.term >= self.leadership.term() {
                self.handle_lapse_proposal(leader, proposal);
            }
        }
        if !self.leadership.leads() {
            return;
        }
        let workers: BTreeSet<MemberId> = self.registry.workers().collect();
        let lapse = |member| {
            let lease = self.lapsed_lease(member)?;
            Some((member, (Lapse { member, sequence: self.registry.lapse_sequence(member)? }, lease)))
        };
        let lapsed: BTreeMap<_, _> = workers.into_iter().filter_map(lapse).collect();
        let Leader { lapses, numbers, pending_removals, .. } = &mut self.leader;
        for (seed, proposal) in lapses.poll(&self.cx, numbers, &self.registry, pending_removals, &lapsed) {
            if seed == self.leadership.me() {
                self.handle_lapse_proposal(seed, proposal);
            } else {
                self.cx.send_to_seed(seed, MeshMessage::LapseProposal(proposal));
            }
        }
        if let Some(at) = self.leader.lapses.next_resend() {
            self.schedule_lapses(at);
        }
    }

    /// Votes yes if this seed has caught up with the proposal and finds the same lapse. Keeps the proposal if it may later.
    pub(super) fn handle_lapse_proposal(&mut self, leader: SeedId, proposal: LapseProposal) {
        let LapseProposal { ballot, lapse, commit } = proposal;
        let has_caught_up = commit <= self.registry.applied();
        if self.registry.member(lapse.member).is_none()
            || has_caught_up && self.registry.lapse_sequence(lapse.member) != Some(lapse.sequence)
        {
            return;
        }
        if has_caught_up && self.lapsed_lease(lapse.member).is_some() {
            self.voter.leases.lapse_proposals.remove(&lapse.member);
            let vote = Vote::new(self.leadership.me(), ballot, Subject::Lapse(lapse), Finding::CannotProbe);
            self.cast_vote(leader, VoteReply { vote, rejection: None, age_ms: 0 }.into());
        } else {
            self.voter.leases.lapse_proposals.insert(lapse.member, (leader, proposal));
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
