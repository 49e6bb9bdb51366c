//! Every seed's part in a ballot: it checks the proposal, probes its subject and votes.
//!
//! ```text
//! leader: proposal --> reached its index? --no--> waits until the registry has
//!                        | yes
//!                      cheap checks, then a probe of its own; or one that ended just now
//!                        |
//!                      vote, with the finding and its age
//! ```
//!
//! This module owns the seed's probes, the hints being probed, the proposals that wait for the registry, its recent
//! votes, its lease grants and its local health. A seed abstains if it is cut off from most members or has no probe
//! capacity left. The module does not count votes or track the leader: it answers the seed that sent the proposal.
//!
//! A seed votes only on its own observations, because the ballot exists to get a majority of independent ones. If the
//! member is suspected only of silence, a message from it just before or during the probe counts as finding it alive.
//! The presence or absence of a session never decides a vote.

mod cast;
mod joiner;
mod leases;
mod probe_failures;
mod probes;
mod probing;
mod revocations;
mod vote;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::{BALLOT_TIME_MAX, BALLOTS_MAX};
use coterie_common::message::{
    BallotId, Candidate, DeathProposal, ProbeCapacity, RegisterProposal, SeedId, Subject, VoteReply,
};
use coterie_common::{Address, Finding, Instant, LocalHealth, Member, MemberId, ProbeTarget, RejectReason};

pub(crate) use joiner::check_tags;

use cast::CastVotes;
use leases::Leases;
use probe_failures::ProbeFailures;
use probes::{ProbePurpose, ProbeResult, SeedProbes};
use probing::{is_reusable, stays_fresh};
use revocations::Revocations;
use vote::{abstain, unprobed_result, vote, vote_on_death, vote_on_joiner};

use crate::core::ballot::Proposal;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::registry::Registry;

/// How long a seed reports being cut off after most of its sessions went silent. During that time the sessions close
/// and their members appear absent. It is below the 10 s within which every suspicion should be resolved, so that the
/// queued ballots still start in time.
const CUT_OFF_FOR: Knob<Duration> = Knob::new("CUT_OFF_FOR", Duration::from_secs(8));

/// A message received within this time proves that its sender is alive.
const RECENT_TRAFFIC_WINDOW: Knob<Duration> =
    Knob::new("seed/voter/HEARD_LATELY", Duration::from_millis(100));

/// The state with which this seed votes and grants leases.
#[derive(Clone, Debug, Default)]
pub(crate) struct Voter {
    probes: SeedProbes,
    /// The hinted suspects that are still being probed. A passed death ballot waits briefly for them.
    hinted: BTreeSet<ProbeTarget>,
    /// The proposals that wait for this registry to reach the leader's index, by ballot and sender. At most
    /// `BALLOTS_MAX`.
    ahead: BTreeMap<(BallotId, SeedId), Proposal>,
    cast_votes: CastVotes,
    health: LocalHealth,
    probe_failures: ProbeFailures,
    leases: Leases,
    revocations: Revocations,
}

/// A consequence of a finished probe.
#[derive(Debug)]
pub(crate) enum ProbeOutcome {
    /// A vote to send to `leader`.
    Vote { leader: SeedId, reply: VoteReply },
    /// The result of a liveness check or a hint. It matters only for quiet JSON members; a hint's finding is cached for
    /// the ballot.
    Checked { target: ProbeTarget, is_gone: bool },
}

impl Voter {
    /// Drops the proposals and votes of earlier terms and leaders after an election.
    ///
    /// Proposals of later terms stay, because a seed that has just started may receive one before it learns of the
    /// leader. Probes stay too, because their findings do not depend on the term. A vote that waits for a probe goes to
    /// the previous leader, which ignores it.
    pub(crate) fn handle_election(&mut self, leader: Option<SeedId>, term: u64) {
        let is_of_leader = |from: SeedId| leader.is_none_or(|leader| leader == from);
        self.ahead.retain(|(ballot, from), _| match ballot.term.cmp(&term) {
            Ordering::Less => false,
            Ordering::Equal => is_of_leader(*from),
            Ordering::Greater => true,
        });
        self.hinted.clear();
        self.cast_votes.forget_before(term);
    }

    // ---- proposals ----

    /// Handles a proposal, and returns the vote if it can be cast now.
    ///
    /// `None` means that the vote follows when a probe ends or the registry reaches the leader's index. If too many
    /// proposals wait, this seed does not vote.
    #[must_use]
    pub(crate) fn handle_proposal(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        me: SeedId,
        (leader, proposal): (SeedId, Proposal),
        last_received: impl Fn(MemberId) -> Option<Instant>,
    ) -> Option<VoteReply> {
        // The leader repeats a proposal if it may have missed the vote.
        if let Some(cast) = self.cast_votes.get(cx.now, leader, proposal.ballot()) {
            return Some(cast);
        }
        if proposal.commit() <= registry.applied() {
            match proposal {
                Proposal::Registration(proposal) => {
                    self.handle_join_proposal(cx, registry, me, leader, proposal)
                }
                Proposal::Death(proposal) => {
                    let last_received = self.last_traffic(cx.now, &proposal, last_received);
                    self.handle_death_proposal(cx, registry, me, (leader, proposal), last_received)
                }
            }
        } else {
            let key = (proposal.ballot(), leader);
            if self.ahead.len() >= BALLOTS_MAX.get() && !self.ahead.contains_key(&key) {
                cx.count("proposals_over_limit");
            } else if self.ahead.insert(key, proposal).is_none() {
                cx.count("proposals_waited");
            }
            None
        }
    }

    /// Removes and returns the waiting proposals after the registry has advanced. `handle_proposal` queues those again
    /// that are still ahead.
    pub(crate) fn take_ahead(&mut self) -> Vec<(SeedId, Proposal)> {
        let ahead = std::mem::take(&mut self.ahead);
        ahead.into_iter().map(|((_, from), proposal)| (from, proposal)).collect()
    }

    fn handle_join_proposal(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        me: SeedId,
        leader: SeedId,
        proposal: RegisterProposal,
    ) -> Option<VoteReply> {
        assert_reached(registry, proposal.commit);
        // Reject without a probe, which saves the joiner a connection and the leader the wait.
        if let Err(rejection) = joiner::check(cx, registry, &proposal) {
            let nothing = unprobed_result(cx.now);
            return Some(vote_on_joiner(cx.now, me, &proposal, nothing, Some(rejection)));
        }
        let Candidate { address, run_id: life, wire, .. } = proposal.candidate;
        let purpose = ProbePurpose::Registration(leader, proposal);
        self.probe(cx, registry, ProbeTarget { address, run_id: life }, (wire, false), purpose);
        None
    }

    fn handle_death_proposal(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        me: SeedId,
        (leader, proposal): (SeedId, DeathProposal),
        last_received: Option<Instant>,
    ) -> Option<VoteReply> {
        assert_reached(registry, proposal.commit);
        // The member is already removed. The leader closes the ballot when it applies that entry.
        let Some(member) = registry.member(proposal.dead) else {
            let subject = Subject::Death(proposal.dead);
            let rejection = Some(RejectReason::NotMember.into());
            return Some(vote(cx.now, me, (proposal.ballot, subject), unprobed_result(cx.now), rejection));
        };
        let target = target_of(member);
        let wire = member.wire;
        if last_received.is_some_and(|at| cx.now.since(at) <= RECENT_TRAFFIC_WINDOW.get()) {
            cx.count("votes_by_what_was_heard");
            let found = ProbeResult { finding: Finding::Alive, ..unprobed_result(cx.now) };
            return Some(vote_on_death(cx.now, me, &proposal, found));
        }
        let found = self
            .probes
            .recent(cx.now, target)
            .filter(|found| stays_fresh(cx.now, cx.config.timeouts(), found));
        match found.map(|found| found.unless_received(last_received)) {
            // A probe that could not be made is repeated, because a port or file descriptor may be free by now.
            Some(found) if is_reusable(cx.now, found, proposal.cause.is_break()) => {
                Some(vote_on_death(cx.now, me, &proposal, found))
            }
            Some(_) | None => {
                let about = (wire, proposal.cause.is_break());
                let undecided = abstain(cx.now, me, &proposal);
                let is_probed =
                    self.probe(cx, registry, target, about, ProbePurpose::Death(leader, proposal));
                (!is_probed).then_some(undecided)
            }
        }
    }

    /// Returns when this seed last received a message from the suspect, if that can refute the suspicion. It can if the
    /// cause is silence and this seed is not degraded. After a stall, a message may have been queued for long.
    fn last_traffic(
        &self,
        now: Instant,
        proposal: &DeathProposal,
        last_received: impl Fn(MemberId) -> Option<Instant>,
    ) -> Option<Instant> {
        let last_received = last_received(proposal.dead);
        assert!(
            last_received <= Some(now),
            "{} was heard at {last_received:?}, after {now:?}",
            proposal.dead
        );
        last_received.filter(|_| proposal.cause.is_silence() && !self.health.is_degraded(now))
    }

    /// Stores a vote that is sent to another seed, in case it must be resent.
    pub(crate) fn store_vote(&mut self, now: Instant, leader: SeedId, reply: VoteReply) {
        self.cast_votes.insert(now, leader, reply);
    }

    /// Returns the votes to resend to `leader`, omitting those whose outcome is already applied here.
    pub(crate) fn votes_for(&self, cx: &Context, registry: &Registry, leader: SeedId) -> Vec<VoteReply> {
        let is_open = |reply: &VoteReply| match reply.vote.subject {
            Subject::Death(dead) => registry.member(dead).is_some(),
            Subject::Admission { address, run_id: life, .. } => {
                registry.at(address).is_none_or(|member| member.life != life)
            }
        };
        let votes =
            self.cast_votes.for_leader(cx.now, leader, cx.config.timeouts().scale(BALLOT_TIME_MAX.get()));
        votes.into_iter().filter(is_open).collect()
    }

    // ---- leases ----

    /// Grants `member` a lease, or returns the number of the query that the leader must answer first.
    pub(crate) fn grant_lease(&mut self, cx: &Context, lease: Duration, member: MemberId) -> Result<(), u64> {
        self.leases.grant(cx.now, lease, member, cx.config.requests_from)
    }

    /// Records the answer of the leader of `term` that no vote of this seed can still remove the member.
    pub(crate) fn allow_grant(&mut self, now: Instant, query: (MemberId, u64), term: u64) {
        self.leases.allow_grant(now, query, term);
    }

    /// Returns whether `member` may still hold a grant from this seed.
    pub(crate) fn has_granted(&self, now: Instant, member: MemberId, longest: Duration) -> bool {
        self.leases.has_granted(now, member, longest)
    }

    /// Returns the members that have not renewed their grant for `time`, each once per grant.
    pub(crate) fn poll_lapsing(&mut self, now: Instant, time: Duration) -> Vec<MemberId> {
        self.leases.poll_lapsing(now, time)
    }

    /// Returns whether `member` was reported as lapsing and has not renewed its grant since.
    pub(crate) fn is_lapsing(&self, member: MemberId) -> bool {
        self.leases.is_lapsing(member)
    }

    /// Stops granting leases to `member` for good, because an operator revokes it.
    pub(crate) fn stop_granting(&mut self, member: MemberId) {
        self.revocations.insert(member);
    }

    /// Returns whether an operator has asked this seed to revoke `member`.
    pub(crate) fn is_revoking(&self, member: MemberId) -> bool {
        self.revocations.contains(member)
    }

    /// Keeps the revocation that `session` asked for until the grant to `member` has ended.
    pub(crate) fn withhold_revocation(
        &mut self,
        member: MemberId,
        session: SessionId,
        is_open: impl Fn(SessionId) -> bool,
    ) {
        self.revocations.withhold(member, session, is_open);
    }

    /// Returns the members whose revocation is withheld.
    pub(crate) fn withheld_revocations(&self) -> Vec<MemberId> {
        self.revocations.withheld()
    }

    /// Stops withholding the revocation of `member`, and returns the sessions that asked for it.
    pub(crate) fn release_revocation(&mut self, member: MemberId) -> BTreeSet<SessionId> {
        self.revocations.release(member)
    }

    /// Records that this seed votes for the removal of `member`, or would but for its grant.
    pub(crate) fn record_removal_vote(&mut self, member: MemberId, ballot: BallotId) {
        self.leases.record_removal_vote(member, ballot);
    }

    /// Records that the voter sets have changed.
    pub(crate) fn handle_voters_changed(&mut self, now: Instant) {
        self.leases.handle_voters_changed(now);
    }

    /// Drops the grant and the revocation of a removed member.
    pub(crate) fn handle_member_removed(&mut self, member: MemberId) {
        self.leases.forget(member);
        self.revocations.forget(member);
    }

    // ---- local health ----

    /// Records that a step due at `deadline` runs now. If the seed stalled, returns the duration, so that the caller
    /// does not mistake unread messages for silence.
    pub(crate) fn handle_wake(&mut self, cx: &mut Context, deadline: Instant) -> Option<Duration> {
        let late = cx.now.since(deadline);
        let was_late = self.health.record_wakeup(cx.now, deadline);
        if cx.now > deadline {
            cx.measure("wake_delay", late);
        }
        if was_late {
            cx.count("loops_late");
            self.leases.handle_stall(cx.now, late);
        }
        was_late.then_some(late)
    }

    /// Records that `quiet` of this seed's `sessions` with members are quiet. If most went quiet at once, this seed
    /// raises its own health score.
    pub(crate) fn record_quiet_sessions(&mut self, cx: &mut Context, (quiet, sessions): (usize, usize)) {
        let timeout = cx.config.timeouts().probe_timeout(0.0, false);
        if self.health.record_silence(cx.now, quiet, sessions, timeout) {
            cx.count("sessions_silent_together");
        }
    }

    /// Returns this seed's probe capacity, and whether it is cut off.
    pub(crate) fn probe_capacity(&self, cx: &Context, registry: &Registry) -> ProbeCapacity {
        let allowance = probes::allowance(registry.members().len(), self.health.score(cx.now));
        let probes = u32::try_from(allowance.probes).unwrap_or(u32::MAX);
        ProbeCapacity { probes, is_cut_off: self.health.was_cut_off_within(cx.now, CUT_OFF_FOR.get()) }
    }

    /// Returns whether this seed has long been unable to probe for lack of local resources, and so cannot vote.
    pub(crate) fn cannot_probe(&self, now: Instant) -> bool {
        self.probe_failures.is_persistent(now)
    }

    /// Returns the number of running probes that count against the budget.
    pub(crate) fn running_probes(&self) -> usize {
        self.probes.budget_in_use()
    }

    /// Returns the addresses of the suspects being probed.
    pub(crate) fn suspected(&self) -> impl Iterator<Item = Address> {
        self.probes.suspected()
    }

    /// Returns the health score, from 1 (healthy) to 8.
    pub(crate) fn health(&self, now: Instant) -> u32 {
        self.health.score(now)
    }

    /// Panics if an invariant is violated.
    pub(crate) fn verify(&self, registry: &Registry) {
        self.probes.verify();
        self.leases.verify();
        let unprobed = self.hinted.iter().find(|target| !self.probes.is_running(**target));
        assert!(unprobed.is_none(), "{unprobed:?} is hinted but not being probed");
        let ahead = self.ahead.len();
        assert!(ahead <= BALLOTS_MAX.get(), "{ahead} proposals wait, limit {BALLOTS_MAX}");
        let reached = self.ahead.values().find(|proposal| proposal.commit() <= registry.applied());
        assert!(reached.is_none(), "proposal still waits although its index is applied: {reached:?}");
    }

    /// Frees expired probe results, votes and hints. Readers check ages themselves, so the timing is not critical.
    pub(crate) fn expire(&mut self, cx: &Context) {
        self.probes.expire(cx.now);
        self.cast_votes.expire(cx.now, cx.config.timeouts().scale(BALLOT_TIME_MAX.get()));
        let probes = &self.probes;
        self.hinted.retain(|target| probes.is_running(*target));
    }
}

/// Panics if the registry is behind the index at which the leader made its proposal.
fn assert_reached(registry: &Registry, commit: u64) {
    assert!(
        commit <= registry.applied(),
        "voting at index {} on a proposal from {commit}",
        registry.applied()
    );
}

fn target_of(member: &Member) -> ProbeTarget {
    ProbeTarget { address: member.id.address, run_id: member.life }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::{Address, RunId};

    #[test]
    #[should_panic(expected = "is hinted but not being probed")]
    fn verify_detects_hint_without_probe() {
        let mut voter = Voter::default();
        voter.verify(&Registry::default());
        let target = ProbeTarget { address: Address::new([127, 0, 0, 1].into(), 1), run_id: RunId(7) };
        voter.hinted.insert(target);
        voter.verify(&Registry::default());
    }
}
