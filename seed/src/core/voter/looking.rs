//! How a seed looks for itself: by whose wish it probes, and what follows from what it found.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::{BALLOT_TIME_MAX, DEATH_GATHER_TIME, EVIDENCE_AGE_MAX};
use coterie_common::message::{Cause, SeedId};
use coterie_common::{
    Effort, Finding, HostEvidence, Instant, Member, MemberId, PROBE_CONNECTIONS, Patience, ProbeOrder,
    ProbeTarget, Wire,
};

use super::probes::{self, ProbePurpose, ProbeResult};
use super::vote::{vote_on_death, vote_on_joiner};
use super::{ProbeOutcome, Voter, target_of};
use crate::core::context::Context;
use crate::core::effect::Effect;
use crate::core::registry::Registry;

/// How long somebody who was found alive after a break is not looked at for another: so long the neighbours take to
/// report one and the same.
const ANSWERS_BREAKS_FOR: Knob<Duration> = Knob::new("ANSWERS_BREAKS_FOR", Duration::from_millis(50));

impl Voter {
    // ---- hints, and looking after members ----

    /// Somebody began to suspect a member: this seed probes it while the jury does, unless it does so already or has
    /// just found it dead.
    pub(crate) fn hint(&mut self, cx: &mut Context, registry: &Registry, suspect: MemberId, cause: Cause) {
        // It has ended, or is not admitted here yet: the ballot will tell.
        let Some(member) = registry.member(suspect) else { return cx.count("hints_dropped") };
        let target = target_of(member);
        let wire = member.wire;
        let is_known = |found| serves(cx.now, found, cause.is_break());
        if self.probes.is_running(target) || self.probes.recent(cx.now, target).is_some_and(is_known) {
            return;
        }
        if self.probe(cx, registry, target, (wire, cause.is_break()), ProbePurpose::Result) {
            self.hinted.insert(target);
        }
    }

    /// The lives that were hinted at and are still being probed.
    pub(crate) fn hinted(&self) -> &BTreeSet<ProbeTarget> {
        &self.hinted
    }

    /// Looks after a member that has been quiet for long. A look, not a suspicion: nothing waits for it, and no death
    /// follows from it.
    pub(crate) fn look_after(&mut self, cx: &mut Context, registry: &Registry, member: &Member) {
        // One that finds no place is looked after at the next time.
        let _ = self.probe(cx, registry, target_of(member), (member.wire, false), ProbePurpose::Result);
    }

    /// Probes `target` for somebody who waits, unless a probe of it runs. In that case it is told with the others what
    /// that one finds. False: too many run.
    pub(super) fn probe(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        target: ProbeTarget,
        (wire, broke): (Wire, bool),
        purpose: ProbePurpose,
    ) -> bool {
        // Not stretched by losses of its own, as a peer's is: a seed measures none. But nothing is wrong with who takes
        // long to join: it may be one of a crowd.
        let is_joiner = matches!(purpose, ProbePurpose::Registration(..));
        let usual = cx.config.patience;
        let usual = if self.health.is_unwell(cx.now) { usual.careful() } else { usual };
        let (patience, open_within) = usual.of_probe(broke, 0.0, is_joiner);
        let ProbeTarget { address, life } = target;
        let round_trip = Duration::ZERO;
        let effort = Effort::Whole;
        let order = ProbeOrder { address, life, wire, patience, open_within, round_trip, effort };
        self.order(cx, registry, order, purpose)
    }

    fn order(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        order: ProbeOrder,
        purpose: ProbePurpose,
    ) -> bool {
        let allowance = probes::allowance(registry.members().len(), self.health.score(cx.now));
        match self.probes.want(cx.now, order, purpose, allowance) {
            Ok(None) => true,
            Ok(Some(order)) => {
                if order.effort == Effort::FirstOnly {
                    cx.count("probes_of_one_connection");
                }
                cx.want(Effect::Probe(order));
                true
            }
            Err(_) => {
                cx.count("probes_over_limit");
                false
            }
        }
    }

    /// A probe has ended: what follows from it, in the order in which it was asked for.
    #[must_use]
    pub(crate) fn probed(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        me: SeedId,
        (target, finding, host): (ProbeTarget, Finding, HostEvidence),
        heard: impl Fn(MemberId) -> Option<Instant>,
    ) -> Vec<ProbeOutcome> {
        let now = cx.now;
        // Before the votes: with the last hint gone, what is carried need not wait for it any more.
        self.hinted.remove(&target);
        // A member's address was reached when it joined; a stranger's may be one to which nobody here has a way.
        let is_member = registry.at(target.address).is_some();
        match finding {
            Finding::CannotProbe if is_member => {
                self.health.could_not_probe(now);
                self.inability.failed(now);
            }
            Finding::CannotProbe => {}
            Finding::Alive | Finding::Silent | Finding::Refused | Finding::OtherLife(_) => {
                self.inability.worked();
            }
        }
        let is_own = self.health.silence_is_own(now);
        let (found, mut purposes) = self.probes.ended(now, target, (finding, host), is_own);
        // Not after a late result, which counts as ended when it began: this seed stood still, and says so.
        if found.finding == Finding::CannotProbe && finding == Finding::Silent && found.ended > found.began {
            purposes = self.look_again(cx, registry, target, purposes);
        }
        let ballot_time = cx.config.patience.scale(BALLOT_TIME_MAX.get());
        while let Some((order, purpose)) = self.probes.next_joiner(now, ballot_time) {
            self.order(cx, registry, order, purpose);
        }
        let outcome = |purpose| match purpose {
            ProbePurpose::Registration(leader, proposal) => {
                let reply = vote_on_joiner(now, me, &proposal, found, None);
                Some(ProbeOutcome::Vote { leader, reply })
            }
            ProbePurpose::Death(leader, proposal) => {
                let found = found.unless_heard(self.sign_of_life(now, &proposal, &heard));
                Some(ProbeOutcome::Vote { leader, reply: vote_on_death(now, me, &proposal, found) })
            }
            // A look that could not tell changes nothing.
            ProbePurpose::Result => {
                let is_gone = found.finding.is_dead()?;
                Some(ProbeOutcome::Looked { target, is_gone })
            }
        };
        purposes.into_iter().filter_map(outcome).collect()
    }

    /// A probe had a single connection, for want of room, and that stayed silent. Ballots that wait for it have
    /// priority, and get a new probe if there is room by now. Returns those that get none.
    fn look_again(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        target: ProbeTarget,
        purposes: Vec<ProbePurpose>,
    ) -> Vec<ProbePurpose> {
        let allowance = probes::allowance(registry.members().len(), self.health.score(cx.now));
        let may_look =
            !self.health.silence_is_own(cx.now) && self.probes.has_room(cx.now, allowance, PROBE_CONNECTIONS);
        let member = registry.at(target.address).filter(|member| member.life == target.life);
        let Some(wire) = member.map(|member| member.wire).filter(|_| may_look) else { return purposes };
        let is_ballot = |purpose: &ProbePurpose| matches!(purpose, ProbePurpose::Death(..));
        assert!(!self.probes.is_running(target), "a probe of {target:?} runs, and another is wanted");
        let (ballots, others): (Vec<_>, Vec<_>) = purposes.into_iter().partition(is_ballot);
        for purpose in ballots {
            self.probe(cx, registry, target, (wire, false), purpose);
        }
        others
    }
}

/// Whether what was found answers a doubt. That somebody was alive speaks against silence; against a break only where
/// the probe began after one, and for a moment: it may have died since, and the break that was looked into may have
/// been a lie.
pub(super) fn serves(now: Instant, found: ProbeResult, broke: bool) -> bool {
    assert!(found.ended <= now, "what is found at {now:?} ended at {:?}", found.ended);
    match found.finding.is_dead() {
        Some(true) => true,
        Some(false) if broke => found.follows_a_break && now.since(found.ended) <= ANSWERS_BREAKS_FOR.get(),
        Some(false) => true,
        None => false,
    }
}

/// Whether a ballot can rest on what was found, though another seed begins to look only now. Else the same findings
/// come by turns, each too old for the others, and one ballot after the other comes to nothing.
pub(super) fn lasts(now: Instant, patience: Patience, found: &ProbeResult) -> bool {
    let others_need = patience.for_probe(0.0, false) + DEATH_GATHER_TIME.get();
    now.since(found.ended) + others_need <= patience.scale(EVIDENCE_AGE_MAX.get())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::voter::vote::nothing_found;

    /// A member lies that its neighbour's connection broke; the neighbour is found alive, and dies at once.
    #[test]
    fn a_break_that_was_looked_into_hides_no_later_one() {
        let alive =
            ProbeResult { finding: Finding::Alive, follows_a_break: true, ..nothing_found(Instant::START) };
        let later = Instant::START + 2 * ANSWERS_BREAKS_FOR.get();
        assert!(serves(Instant::START, alive, true), "the same break, told by another neighbour");
        assert!(!serves(later, alive, true), "another break");
        assert!(serves(later, alive, false), "silence");
    }

    /// With a patience of 100 ms evidence counts for 250 ms, and probes served ballots for 500.
    #[test]
    fn what_was_found_serves_no_ballot_for_which_it_would_be_too_old() {
        const MS: Duration = Duration::from_millis(1);
        let found = nothing_found(Instant::START);
        let serves_after =
            |patience: u32, age: u32| lasts(Instant::START + age * MS, Patience::new(patience * MS), &found);
        assert!(serves_after(800, 500) && serves_after(100, 120) && !serves_after(100, 121));
    }
}
