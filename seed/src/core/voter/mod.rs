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
//! capacity left. The module does not count votes or track the leader: it answers the seed that sent the proposal. Its
//! votes are drafts, which `routes::withholding` holds back during a lease or a pause tolerance.
//!
//! A seed votes only on its own observations, because the ballot exists to get a majority of independent ones. If the
//! member is suspected only of silence, a message from it just before or during the probe counts as finding it alive.
//! The presence or absence of a session never decides a vote.

mod cast;
mod joiner;
mod leases;
mod probes;
mod revocations;
mod tolerance;
mod unserved;
mod vote;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{BALLOT_TIME_MAX, BALLOTS_MAX};
use coterie_common::detection::lease::covered_pause;
use coterie_common::wire::message::{
    BallotId, Cause, DeathProposal, Joiner, ProbeCapacity, ReachabilityProposal, RegisterProposal, SeedId,
    Subject, VoteReply,
};
use coterie_common::{
    Address, Allowance, Effort, Finding, HostEvidence, Instant, LocalHealth, Member, MemberId,
    ProbeConditions, ProbeOrder, ProbeTarget, RejectReason, Wire,
};

pub(crate) use joiner::check_tags;
pub(crate) use leases::Permission;
pub(crate) use tolerance::is_tolerated;
pub(crate) use vote::DraftVote;

use cast::CastVotes;
use leases::Leases;
use probes::{ProbePurpose, ProbeResult, SeedProbes};
use revocations::Revocations;
use tolerance::SilentMembers;
use unserved::UnservedMembers;
use vote::{vote, vote_on_death, vote_on_joiner};

use crate::core::Counter;
use crate::core::ballot::Proposal;
use crate::core::context::Context;
use crate::core::effect::Effect;
use crate::core::registry::Registry;

/// How long a seed reports being cut off after most of its sessions went silent. During that time the sessions close
/// and their members appear absent. It is below the 10 s within which every suspicion should be resolved, so that the
/// queued ballots still start in time.
const CUT_OFF_FOR: Knob<Duration> = Knob::new("CUT_OFF_FOR", Duration::from_secs(8));

/// A message received within this time proves that its sender is alive.
const RECENT_TRAFFIC_WINDOW: Knob<Duration> = Knob::new("RECENT_TRAFFIC_WINDOW", Duration::from_millis(100));

/// The time after a seed's start within which the members reconnect and are measured. All seeds may have restarted, so until
/// then a member without a sample gets `UNMEASURED_CONNECT_TIMEOUT`.
const MEASURED_WITHIN: Knob<Duration> = Knob::new("MEASURED_WITHIN", Duration::from_secs(10));

/// A connect timeout that covers the longest supported round trip, 400 ms, with a margin.
const UNMEASURED_CONNECT_TIMEOUT: Knob<Duration> =
    Knob::new("UNMEASURED_CONNECT_TIMEOUT", Duration::from_millis(600)).at_least(Duration::from_millis(500));

/// The further time for the answer, if a connection gets the whole time of a probe to open. A slow connection extends it.
const ANSWER_AFTER_CONNECT: Duration = Duration::from_millis(50);

/// The state with which this seed votes and grants leases. `routes` calls the public parts directly, and each of them
/// guards its own state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Voter {
    probes: SeedProbes,
    /// The suspects that this seed is probing because of a hint, which is a peer's early notice of a suspicion. A
    /// passed death ballot waits briefly for these probes.
    hinted: BTreeSet<ProbeTarget>,
    /// The proposals that wait for this registry to reach the leader's index, by ballot and sender. At most
    /// `BALLOTS_MAX`.
    ahead: BTreeMap<(BallotId, SeedId), Proposal>,
    cast_votes: CastVotes,
    unserved: UnservedMembers,
    health: LocalHealth,
    pub(crate) leases: Leases,
    pub(crate) revocations: Revocations,
    pub(crate) silent_members: SilentMembers,
}

/// The state outside the voter on which a vote depends.
#[derive(Clone, Copy)]
pub(crate) struct VoteInputs<'a> {
    pub(crate) me: SeedId,
    pub(crate) registry: &'a Registry,
    /// Returns when this seed last received a message from a member.
    pub(crate) last_received: &'a dyn Fn(MemberId) -> Option<Instant>,
}

/// A consequence of a finished probe.
#[derive(Debug)]
pub(crate) enum ProbeOutcome {
    /// A vote to send to `leader`.
    Vote { leader: SeedId, draft: DraftVote },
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
        inputs: VoteInputs<'_>,
        leader: SeedId,
        proposal: Proposal,
    ) -> Option<DraftVote> {
        // The leader repeats a proposal if it may have missed the vote.
        if let Some(cast) = self.cast_votes.get(cx.now, leader, proposal.ballot()) {
            return Some(cast.into());
        }
        if proposal.commit() <= inputs.registry.applied() {
            match proposal {
                Proposal::Registration(proposal) => self.handle_join_proposal(cx, inputs, leader, proposal),
                Proposal::Death(proposal) => self.handle_death_proposal(cx, inputs, leader, proposal),
            }
        } else {
            let key = (proposal.ballot(), leader);
            if self.ahead.len() >= BALLOTS_MAX.get() && !self.ahead.contains_key(&key) {
                cx.count(Counter::ProposalsOverLimit);
            } else if self.ahead.insert(key, proposal).is_none() {
                cx.count(Counter::ProposalsWaited);
            }
            None
        }
    }

    /// Removes and returns the waiting proposals whose index is at most `applied`.
    pub(crate) fn take_reached(&mut self, applied: u64) -> Vec<(SeedId, Proposal)> {
        let reached = self.ahead.extract_if(.., |_, proposal| proposal.commit() <= applied);
        reached.map(|((_, from), proposal)| (from, proposal)).collect()
    }

    fn handle_join_proposal(
        &mut self,
        cx: &mut Context,
        inputs: VoteInputs<'_>,
        leader: SeedId,
        proposal: RegisterProposal,
    ) -> Option<DraftVote> {
        let VoteInputs { me, registry, .. } = inputs;
        // Reject without a probe, which saves the joiner a connection and the leader the wait.
        if let Err(rejection) = joiner::check(cx, registry, &proposal) {
            let nothing = ProbeResult::unprobed(cx.now);
            return Some(vote_on_joiner(cx.now, me, &proposal, nothing, Some(rejection)));
        }
        let Joiner { address, run_id, wire, .. } = proposal.joiner;
        // A joiner gets more time, because it may be one of many that start together.
        let order = self.probe_order(cx, ProbeTarget { address, run_id }, wire, ProbeConditions::LENIENT);
        self.probe(cx, registry, order, ProbePurpose::Registration(leader, proposal));
        None
    }

    fn handle_death_proposal(
        &mut self,
        cx: &mut Context,
        inputs: VoteInputs<'_>,
        leader: SeedId,
        proposal: DeathProposal,
    ) -> Option<DraftVote> {
        let VoteInputs { me, registry, .. } = inputs;
        let last_received = self.last_traffic(cx.now, inputs, &proposal);
        // The member is already removed. The leader closes the ballot when it applies that entry.
        let Some(member) = registry.member(proposal.dead) else {
            let subject = Subject::Death(proposal.dead);
            let rejection = Some(RejectReason::NotMember.into());
            let unprobed = ProbeResult::unprobed(cx.now);
            return Some(vote(cx.now, me, proposal.ballot, subject, unprobed, rejection).into());
        };
        let target = target_of(member);
        if last_received.is_some_and(|at| cx.now.since(at) <= RECENT_TRAFFIC_WINDOW.get()) {
            cx.count(Counter::VotesAliveByRecentTraffic);
            let found = ProbeResult { finding: Finding::Alive, ..ProbeResult::unprobed(cx.now) };
            return Some(self.vote_on_death(cx, inputs, &proposal, found));
        }
        let found = self
            .probes
            .recent(cx.now, target)
            .filter(|found| found.stays_fresh(cx.now, cx.config.timeouts()))
            // Silence from before a break cannot end a tolerance, but a new probe can.
            .filter(|found| {
                found.follows_a_break
                    || !proposal.cause.is_break()
                    || self.pause_tolerance(cx, registry, member.id).is_none()
            });
        match found.map(|found| found.unless_received(last_received)) {
            // A probe that could not be made is repeated, because a port or file descriptor may be free by now.
            Some(found) if found.is_reusable(cx.now, proposal.cause) => {
                Some(self.vote_on_death(cx, inputs, &proposal, found))
            }
            Some(_) | None => {
                let order = self.suspect_order(cx, registry, member, proposal.cause);
                let abstention = vote_on_death(cx.now, me, &proposal, ProbeResult::unprobed(cx.now));
                let is_probed = self.probe(cx, registry, order, ProbePurpose::Death(leader, proposal));
                (!is_probed).then(|| abstention.into())
            }
        }
    }

    /// Returns the vote on a death, with the length of the member's silence. Any sign of life restarts that time.
    fn vote_on_death(
        &mut self,
        cx: &Context,
        inputs: VoteInputs<'_>,
        proposal: &DeathProposal,
        found: ProbeResult,
    ) -> DraftVote {
        let answered = (found.finding == Finding::Alive).then_some(found.ended);
        if self.pause_tolerance(cx, inputs.registry, proposal.dead).is_some()
            && let Some(at) = answered.max(self.last_traffic(cx.now, inputs, proposal))
        {
            self.silent_members.record_alive(at, proposal.dead);
        }
        let is_json = inputs.registry.member(proposal.dead).is_some_and(|it| it.wire == Wire::Json);
        if answered.is_none() {
            self.unserved.forget(proposal.dead);
        } else if is_json && proposal.cause == Cause::Absent {
            // The ballot shows that the absence lasts. With a long failure timeout, the probe can be much older.
            self.unserved.record(cx.now, proposal.dead);
        }
        let reply = vote_on_death(cx.now, inputs.me, proposal, found);
        DraftVote { reply, silent_for: self.silent_members.silent_for(proposal, found), is_on_heir: false }
    }

    /// Returns the pause tolerance of `member`, unless that is zero. A JSON member cannot decline the default, so it gets none.
    pub(crate) fn pause_tolerance(
        &self,
        cx: &Context,
        registry: &Registry,
        member: MemberId,
    ) -> Option<Duration> {
        let default = || {
            let covered = || covered_pause(registry.offered_lease(cx.config.lease));
            (registry.member(member)?.wire == Wire::Native)
                .then(|| cx.config.pause_tolerance.unwrap_or_else(covered))
        };
        let stated = registry.records().tolerances().current().get(&member).copied();
        stated.or_else(default).filter(|time| !time.is_zero())
    }

    /// Probes an unreachable member. Neither a cached result nor the member's own messages can clear its mark.
    pub(crate) fn handle_reachability_proposal(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        leader: SeedId,
        proposal: ReachabilityProposal,
    ) {
        self.probe_for_clearing(cx, registry, leader, proposal, true);
    }

    /// Orders the probe for `proposal`. If it `may_repeat` and shares a running probe, silence leads to one more probe.
    fn probe_for_clearing(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        leader: SeedId,
        proposal: ReachabilityProposal,
        may_repeat: bool,
    ) {
        let ReachabilityProposal { change, .. } = proposal;
        if let Some(member) = registry.member(change.member)
            && change.is_reachable
            && change == registry.marks().next_change(member.id)
        {
            let order = self.probe_order(cx, target_of(member), member.wire, ProbeConditions::NORMAL);
            let is_shared = may_repeat && self.probes.is_running(order.target());
            // If too many probes are running, the leader asks again.
            let _ =
                self.probe(cx, registry, order, ProbePurpose::Reachability { leader, proposal, is_shared });
        }
    }

    /// Returns when this seed last received a message from the suspect, if that can refute the suspicion. It can if the
    /// cause is silence and this seed is not degraded. After a stall, a message may have been queued for long.
    fn last_traffic(
        &self,
        now: Instant,
        inputs: VoteInputs<'_>,
        proposal: &DeathProposal,
    ) -> Option<Instant> {
        let last_received = (inputs.last_received)(proposal.dead);
        assert!(
            last_received <= Some(now),
            "the last message from {} arrived at {last_received:?}, which is later than now ({now:?})",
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
            Subject::Admission { address, run_id, .. } => {
                registry.at(address).is_none_or(|member| member.life != run_id)
            }
            // The leader repeats the proposal instead.
            Subject::Lapse(_) | Subject::Reachability(_) => false,
        };
        let votes =
            self.cast_votes.for_leader(cx.now, leader, cx.config.timeouts().scale(BALLOT_TIME_MAX.get()));
        votes.into_iter().filter(is_open).collect()
    }

    // ---- hints and liveness checks ----

    /// Handles a hint by probing the suspect in parallel with the jury, unless a probe is running or a recent result
    /// applies.
    pub(crate) fn handle_hint(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        suspect: MemberId,
        cause: Cause,
    ) {
        // The suspect was removed, or its join is not applied here yet. A ballot will follow if needed.
        let Some(member) = registry.member(suspect) else { return cx.count(Counter::HintsDropped) };
        let target = target_of(member);
        let is_known = |found: ProbeResult| found.is_reusable(cx.now, cause);
        if self.probes.is_running(target) || self.probes.recent(cx.now, target).is_some_and(is_known) {
            return;
        }
        let order = self.suspect_order(cx, registry, member, cause);
        if self.probe(cx, registry, order, ProbePurpose::Result) {
            self.hinted.insert(target);
        }
    }

    /// Returns the hinted suspects that are still being probed.
    pub(crate) fn hinted(&self) -> &BTreeSet<ProbeTarget> {
        &self.hinted
    }

    /// Probes a member that has been quiet for long, or whose round trip is needed. This opens no ballot.
    pub(crate) fn check_liveness(&mut self, cx: &mut Context, registry: &Registry, member: &Member) {
        let order = self.probe_order(cx, target_of(member), member.wire, ProbeConditions::NORMAL);
        // If too many probes are running, the next check tries again.
        let _ = self.probe(cx, registry, order, ProbePurpose::Result);
    }

    // ---- probes ----

    fn probe_order(
        &self,
        cx: &Context,
        target: ProbeTarget,
        wire: Wire,
        conditions: ProbeConditions,
    ) -> ProbeOrder {
        let timeouts = cx.config.timeouts();
        let timeouts = if self.health.is_degraded(cx.now) { timeouts.when_degraded() } else { timeouts };
        let order = ProbeOrder::new(target, wire, timeouts, conditions);
        match cx.round_trips.to(target.address) {
            Some(round_trip) => order.extended_for(round_trip),
            None if cx.now < Instant::START + MEASURED_WITHIN.get() => {
                let least = timeouts.scale(UNMEASURED_CONNECT_TIMEOUT.get()).min(order.timeout);
                ProbeOrder { connect_timeout: order.connect_timeout.max(least), ..order }
            }
            None => order,
        }
    }

    /// Returns the order for probing a suspect. Unlike a peer, a seed measures no packet loss.
    fn suspect_order(&self, cx: &Context, registry: &Registry, member: &Member, cause: Cause) -> ProbeOrder {
        let conditions = ProbeConditions { after_break: cause.is_break(), ..ProbeConditions::NORMAL };
        let order = self.probe_order(cx, target_of(member), member.wire, conditions);
        if !cause.is_break() || self.pause_tolerance(cx, registry, member.id).is_none() {
            return order;
        }
        // This probe ends the tolerance if no connection opens. The break may have come with a slower path, so a
        // connection gets as long as in a full probe.
        let full = self.probe_order(cx, order.target(), member.wire, ProbeConditions::NORMAL);
        let connect_timeout = full.timeout.max(cx.config.timeouts().probe_timeout());
        ProbeOrder { connect_timeout, timeout: connect_timeout + ANSWER_AFTER_CONNECT, ..order }
    }

    fn allowance(&self, now: Instant, registry: &Registry) -> Allowance {
        probes::allowance(registry.members().len(), self.health.score(now))
    }

    /// Starts a probe for `purpose`, or shares the one that is already running. Returns `false` if too many probes are
    /// running.
    fn probe(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        order: ProbeOrder,
        purpose: ProbePurpose,
    ) -> bool {
        let allowance = self.allowance(cx.now, registry);
        match self.probes.request(cx.now, order, purpose, allowance) {
            Ok(None) => true,
            Ok(Some(order)) => {
                if order.effort == Effort::FirstOnly {
                    cx.count(Counter::ProbesOfOneConnection);
                }
                cx.emit(Effect::Probe(order));
                true
            }
            Err(_) => {
                cx.count(Counter::ProbesOverLimit);
                false
            }
        }
    }

    /// Handles the end of a probe, and returns one outcome per waiting purpose, in request order.
    #[must_use]
    pub(crate) fn handle_probe_result(
        &mut self,
        cx: &mut Context,
        inputs: VoteInputs<'_>,
        target: ProbeTarget,
        finding: Finding,
        host: HostEvidence,
        connect_time: Option<Duration>,
    ) -> Vec<ProbeOutcome> {
        let VoteInputs { me, registry, .. } = inputs;
        let now = cx.now;
        // Remove the hint before voting, so that a ballot that passes does not wait for it.
        self.hinted.remove(&target);
        // Only a failure to probe a member counts against this seed. A joiner's address may simply be unroutable.
        let is_member = registry.at(target.address).is_some();
        match finding {
            Finding::CannotProbe if is_member => {
                self.health.record_probe_failure(now);
                self.probes.record_failure(now);
            }
            Finding::CannotProbe => {}
            Finding::Alive | Finding::Silent | Finding::Refused | Finding::OtherLife(_) => {
                self.probes.record_success();
            }
        }
        let (found, mut purposes) =
            self.probes.finish(now, target, finding, host, connect_time, &self.health);
        // A late result counts as having ended when it began. It is not retried, because this seed stalled and
        // abstains.
        if found.finding == Finding::CannotProbe && finding == Finding::Silent && found.ended > found.began {
            purposes = self.retry_probe(cx, registry, target, purposes);
        }
        while let Some((order, purpose)) = self.probes.next_joiner(now, |joiner| cx.ballot_time(joiner)) {
            self.probe(cx, registry, order, purpose);
        }
        for purpose in &purposes {
            // The probe began before the proposal, and so possibly before the member's return.
            if let ProbePurpose::Reachability { leader, proposal, is_shared: true } = *purpose
                && found.finding == Finding::Silent
            {
                self.probe_for_clearing(cx, registry, leader, proposal, false);
            }
        }
        let outcome = |purpose| match purpose {
            ProbePurpose::Registration(leader, proposal) => {
                let draft = vote_on_joiner(now, me, &proposal, found, None);
                Some(ProbeOutcome::Vote { leader, draft })
            }
            ProbePurpose::Death(leader, proposal) => {
                let found = found.unless_received(self.last_traffic(now, inputs, &proposal));
                Some(ProbeOutcome::Vote { leader, draft: self.vote_on_death(cx, inputs, &proposal, found) })
            }
            ProbePurpose::Reachability {
                leader, proposal: ReachabilityProposal { ballot, change }, ..
            } => {
                let draft = || vote(now, me, ballot, Subject::Reachability(change), found, None).into();
                (found.finding == Finding::Alive).then(|| ProbeOutcome::Vote { leader, draft: draft() })
            }
            // An inconclusive probe changes nothing.
            ProbePurpose::Result => {
                let is_gone = found.finding.is_dead()?;
                Some(ProbeOutcome::Checked { target, is_gone })
            }
        };
        purposes.into_iter().filter_map(outcome).collect()
    }

    /// Repeats a probe that was limited to one connection and stayed silent, if a ballot waits for it and the budget
    /// now allows a full probe. Returns the purposes that get no new probe.
    fn retry_probe(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        target: ProbeTarget,
        purposes: Vec<ProbePurpose>,
    ) -> Vec<ProbePurpose> {
        let allowance = self.allowance(cx.now, registry);
        let may_probe = !self.health.is_silence_local(cx.now) && self.probes.has_capacity(cx.now, allowance);
        let member = registry.at(target.address).filter(|member| member.life == target.run_id);
        let Some(wire) = member.map(|member| member.wire).filter(|_| may_probe) else { return purposes };
        let is_ballot = |purpose: &ProbePurpose| matches!(purpose, ProbePurpose::Death(..));
        assert!(!self.probes.is_running(target), "a probe of {target:?} is still running");
        let (ballots, others): (Vec<_>, Vec<_>) = purposes.into_iter().partition(is_ballot);
        let order = self.probe_order(cx, target, wire, ProbeConditions::NORMAL);
        for purpose in ballots {
            self.probe(cx, registry, order, purpose);
        }
        others
    }

    // ---- members ----

    /// Returns whether the JSON member `member` has answered probes for several seconds without a session at any seed.
    pub(crate) fn take_unserved(&mut self, now: Instant, member: MemberId) -> bool {
        self.unserved.take(now, member)
    }

    /// Drops the state of a removed member.
    pub(crate) fn handle_member_removed(&mut self, member: MemberId) {
        self.unserved.forget(member);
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
            cx.count(Counter::LoopsLate);
            self.leases.handle_stall(cx.now, late);
        }
        was_late.then_some(late)
    }

    /// Records that `quiet` of this seed's `sessions` with members are quiet. If most went quiet at once, this seed
    /// raises its own health score.
    pub(crate) fn record_quiet_sessions(&mut self, cx: &mut Context, quiet: usize, sessions: usize) {
        let timeout = cx.config.timeouts().probe_timeout();
        if self.health.record_silence(cx.now, quiet, sessions, timeout) {
            cx.count(Counter::SessionsSilentTogether);
        }
    }

    /// Returns this seed's probe capacity, and whether it is cut off.
    pub(crate) fn probe_capacity(&self, cx: &Context, registry: &Registry) -> ProbeCapacity {
        let allowance = self.allowance(cx.now, registry);
        let probes = u32::try_from(allowance.probes).unwrap_or(u32::MAX);
        ProbeCapacity { probes, is_cut_off: self.health.was_cut_off_within(cx.now, CUT_OFF_FOR.get()) }
    }

    /// Returns whether this seed has long been unable to probe for lack of local resources, and so cannot vote.
    pub(crate) fn cannot_probe(&self, now: Instant) -> bool {
        self.probes.keeps_failing(now)
    }

    /// Returns the number of running probes that count against the budget.
    pub(crate) fn running_probes(&self) -> usize {
        self.probes.budget_in_use()
    }

    /// Returns the addresses of the suspects being probed.
    pub(crate) fn suspected(&self) -> impl Iterator<Item = Address> {
        self.probes.suspected()
    }

    /// Returns this seed's recent scheduling delay.
    pub(crate) fn lateness(&self, now: Instant) -> Duration {
        self.health.lateness(now)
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
        self.hinted.retain(|target| self.probes.is_running(*target));
    }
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
