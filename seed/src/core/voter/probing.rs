//! Starting a seed's probes, and turning their results into votes.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::{BALLOT_TIME_MAX, DEATH_GATHER_TIME, EVIDENCE_AGE_MAX};
use coterie_common::message::{Cause, SeedId};
use coterie_common::{
    Effort, Finding, HostEvidence, Instant, Member, MemberId, PROBE_CONNECTIONS, ProbeOrder, ProbeTarget,
    Timeouts, Wire,
};

use super::probes::{self, ProbePurpose, ProbeResult};
use super::vote::{vote_on_death, vote_on_joiner};
use super::{ProbeOutcome, Voter, target_of};
use crate::core::context::Context;
use crate::core::effect::Effect;
use crate::core::registry::Registry;

/// How long a member that was found alive after a broken connection is not probed again for another break. Its
/// neighbours report the same break within this time.
const BREAK_RESULT_TTL: Knob<Duration> = Knob::new("ANSWERS_BREAKS_FOR", Duration::from_millis(50));

impl Voter {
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
        let Some(member) = registry.member(suspect) else { return cx.count("hints_dropped") };
        let target = target_of(member);
        let wire = member.wire;
        let is_known = |found| is_reusable(cx.now, found, cause.is_break());
        if self.probes.is_running(target) || self.probes.recent(cx.now, target).is_some_and(is_known) {
            return;
        }
        if self.probe(cx, registry, target, (wire, cause.is_break()), ProbePurpose::Result) {
            self.hinted.insert(target);
        }
    }

    /// Returns the hinted suspects that are still being probed.
    pub(crate) fn hinted(&self) -> &BTreeSet<ProbeTarget> {
        &self.hinted
    }

    /// Probes a member that has been quiet for long. This is not a suspicion, and it opens no ballot.
    pub(crate) fn check_liveness(&mut self, cx: &mut Context, registry: &Registry, member: &Member) {
        // If too many probes are running, the next check tries again.
        let _ = self.probe(cx, registry, target_of(member), (member.wire, false), ProbePurpose::Result);
    }

    /// Probes `target` for `purpose`, or shares the probe that is already running. Returns `false` if too many probes
    /// are running.
    pub(super) fn probe(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        target: ProbeTarget,
        (wire, broke): (Wire, bool),
        purpose: ProbePurpose,
    ) -> bool {
        // Unlike a peer, a seed measures no packet loss and so does not extend the timeout for it. A joiner gets more
        // time, because it may be one of many that start together.
        let is_joiner = matches!(purpose, ProbePurpose::Registration(..));
        let usual = cx.config.timeouts();
        let usual = if self.health.is_degraded(cx.now) { usual.when_degraded() } else { usual };
        let (timeout, open_within) = usual.probe_timeouts(broke, 0.0, is_joiner);
        let ProbeTarget { address, run_id: life } = target;
        let round_trip = Duration::ZERO;
        let effort = Effort::Whole;
        let order = ProbeOrder {
            address,
            run_id: life,
            wire,
            timeout,
            connect_timeout: open_within,
            round_trip,
            effort,
        };
        self.submit_probe(cx, registry, order, purpose)
    }

    fn submit_probe(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        order: ProbeOrder,
        purpose: ProbePurpose,
    ) -> bool {
        let allowance = probes::allowance(registry.members().len(), self.health.score(cx.now));
        match self.probes.request(cx.now, order, purpose, allowance) {
            Ok(None) => true,
            Ok(Some(order)) => {
                if order.effort == Effort::FirstOnly {
                    cx.count("probes_of_one_connection");
                }
                cx.emit(Effect::Probe(order));
                true
            }
            Err(_) => {
                cx.count("probes_over_limit");
                false
            }
        }
    }

    /// Handles the end of a probe, and returns one outcome per waiting purpose, in request order.
    #[must_use]
    pub(crate) fn handle_probe_result(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        me: SeedId,
        (target, finding, host): (ProbeTarget, Finding, HostEvidence),
        last_received: impl Fn(MemberId) -> Option<Instant>,
    ) -> Vec<ProbeOutcome> {
        let now = cx.now;
        // Remove the hint before voting, so that a ballot that passes does not wait for it.
        self.hinted.remove(&target);
        // Only a failure to probe a member counts against this seed. A joiner's address may simply be unroutable.
        let is_member = registry.at(target.address).is_some();
        match finding {
            Finding::CannotProbe if is_member => {
                self.health.record_probe_failure(now);
                self.probe_failures.record_failure(now);
            }
            Finding::CannotProbe => {}
            Finding::Alive | Finding::Silent | Finding::Refused | Finding::OtherLife(_) => {
                self.probe_failures.record_success();
            }
        }
        let is_cut_off = self.health.is_silence_local(now);
        let (found, mut purposes) = self.probes.ended(now, target, (finding, host), is_cut_off);
        // A late result counts as having ended when it began. It is not retried, because this seed stalled and
        // abstains.
        if found.finding == Finding::CannotProbe && finding == Finding::Silent && found.ended > found.began {
            purposes = self.retry_probe(cx, registry, target, purposes);
        }
        let ballot_time = cx.config.timeouts().scale(BALLOT_TIME_MAX.get());
        while let Some((order, purpose)) = self.probes.next_joiner(now, ballot_time) {
            self.submit_probe(cx, registry, order, purpose);
        }
        let outcome = |purpose| match purpose {
            ProbePurpose::Registration(leader, proposal) => {
                let reply = vote_on_joiner(now, me, &proposal, found, None);
                Some(ProbeOutcome::Vote { leader, reply })
            }
            ProbePurpose::Death(leader, proposal) => {
                let found = found.unless_received(self.last_traffic(now, &proposal, &last_received));
                Some(ProbeOutcome::Vote { leader, reply: vote_on_death(now, me, &proposal, found) })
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
        let allowance = probes::allowance(registry.members().len(), self.health.score(cx.now));
        let may_probe = !self.health.is_silence_local(cx.now)
            && self.probes.has_capacity(cx.now, allowance, PROBE_CONNECTIONS);
        let member = registry.at(target.address).filter(|member| member.life == target.run_id);
        let Some(wire) = member.map(|member| member.wire).filter(|_| may_probe) else { return purposes };
        let is_ballot = |purpose: &ProbePurpose| matches!(purpose, ProbePurpose::Death(..));
        assert!(!self.probes.is_running(target), "a probe of {target:?} is still running");
        let (ballots, others): (Vec<_>, Vec<_>) = purposes.into_iter().partition(is_ballot);
        for purpose in ballots {
            self.probe(cx, registry, target, (wire, false), purpose);
        }
        others
    }
}

/// Returns whether an earlier probe result answers a new suspicion.
///
/// A dead result always does, and an alive result answers a suspicion of silence. For a broken connection, an alive
/// result applies only briefly, and only if its probe also followed a break. The earlier report may have been false,
/// and the member may have died since.
pub(super) fn is_reusable(now: Instant, found: ProbeResult, broke: bool) -> bool {
    assert!(found.ended <= now, "at {now:?}, a probe result is from {:?}", found.ended);
    match found.finding.is_dead() {
        Some(true) => true,
        Some(false) if broke => found.follows_a_break && now.since(found.ended) <= BREAK_RESULT_TTL.get(),
        Some(false) => true,
        None => false,
    }
}

/// Returns whether a result will still be valid evidence when another seed finishes a probe that starts now. Without
/// this check, the seeds' results could expire in turns, and every round would be undecided.
pub(super) fn stays_fresh(now: Instant, timeouts: Timeouts, found: &ProbeResult) -> bool {
    let others_need = timeouts.probe_timeout(0.0, false) + DEATH_GATHER_TIME.get();
    now.since(found.ended) + others_need <= timeouts.scale(EVIDENCE_AGE_MAX.get())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::voter::vote::unprobed_result;

    /// A member falsely reports a broken connection. The suspect is found alive, and then dies.
    #[test]
    fn earlier_break_does_not_hide_later_one() {
        let alive =
            ProbeResult { finding: Finding::Alive, follows_a_break: true, ..unprobed_result(Instant::START) };
        let later = Instant::START + 2 * BREAK_RESULT_TTL.get();
        assert!(is_reusable(Instant::START, alive, true), "the same break, reported by another neighbour");
        assert!(!is_reusable(later, alive, true), "another break");
        assert!(is_reusable(later, alive, false), "silence");
    }

    /// With a failure timeout of 100 ms, evidence is valid for 250 ms, although results are cached for 500 ms.
    #[test]
    fn nearly_stale_result_is_not_reused() {
        const MS: Duration = Duration::from_millis(1);
        let found = unprobed_result(Instant::START);
        let is_fresh_after = |timeout: u32, age: u32| {
            stays_fresh(Instant::START + age * MS, Timeouts::new(timeout * MS), &found)
        };
        assert!(is_fresh_after(800, 500) && is_fresh_after(100, 120) && !is_fresh_after(100, 121));
    }
}
