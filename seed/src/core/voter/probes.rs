//! The seed's running probes and their cached results.
//!
//! At most one probe per target runs at a time, because many peers may report one death and each probe opens several
//! connections. A result serves every death ballot that opens during the probe or within 500 ms after it. A probe
//! started by a hint therefore has its answer ready for the ballot. A registration never uses a cached result.
//!
//! Probes of suspects share a budget. A quarter of it is reserved for ballots, which take priority over hints. Probes
//! of joiners have a separate limit and queue.
//!
//! A probe fails if this seed stalls, or lacks a file descriptor, a port or a route. A single failure only causes a
//! ballot to be retried. A seed whose probes keep failing cannot vote, so it reports that it is not ready.

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{
    BALLOTS_MAX, DEATH_GATHER_TIME, EVIDENCE_AGE_MAX, JOINERS_PROBED_MAX, SEED_PROBES_MAX,
};
use coterie_common::wire::message::{Cause, DeathProposal, ReachabilityProposal, RegisterProposal, SeedId};
use coterie_common::{
    Address, Allowance, Finding, HostEvidence, Instant, LocalHealth, PROBE_CONNECTIONS, ProbeOrder,
    ProbeTable, ProbeTarget, RunningProbe, Timeouts,
};

/// The probe budget of a healthy seed with up to 1,280 members: 64 concurrent probes, and 16 connections per second for
/// each. In a larger cluster, it may probe 5% of the members at once.
const SEED_PROBES: Knob<usize> = Knob::new("SEED_PROBES", 64);
const MEMBERS_PER_PROBE: Knob<usize> = Knob::new("MEMBERS_PER_PROBE", 20);
const CONNECTIONS_PER_PROBE: Knob<usize> = Knob::new("CONNECTIONS_PER_PROBE", 16);

/// The minimum number of concurrent probes of a degraded seed.
const SEED_PROBES_MIN: Knob<usize> = Knob::new("SEED_PROBES_MIN", 8);

/// How long a member that was found alive after a broken connection is not probed again for another break. Its
/// neighbours report the same break within this time.
const BREAK_RESULT_TTL: Knob<Duration> = Knob::new("BREAK_RESULT_TTL", Duration::from_millis(50));

/// How long all probes must fail for the failure to count as lasting. A gap this long without a probe resets the
/// streak.
const UNABLE_FOR: Knob<Duration> = Knob::new("UNABLE_FOR", Duration::from_secs(10));

/// Returns the probe budget for a cluster size and a health score.
pub(super) fn allowance(members: usize, score: u32) -> Allowance {
    let probes = SEED_PROBES.get().max(members / MEMBERS_PER_PROBE.get());
    let connections = u32::try_from(probes * CONNECTIONS_PER_PROBE.get()).unwrap_or(u32::MAX);
    Allowance { probes, connections }.divided_by(score, SEED_PROBES_MIN.get())
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProbeResult {
    pub(super) finding: Finding,
    /// The ICMP evidence. It is recorded, but does not affect the vote.
    pub(super) host: HostEvidence,
    /// When the probe began.
    pub(super) began: Instant,
    /// The earliest time at which the finding may have been made. A vote's age counts from here.
    pub(super) ended: Instant,
    /// Whether a broken connection was known when the probe began. If not, an alive finding may predate the break.
    pub(super) follows_a_break: bool,
    /// Whether the target's host accepted a connection.
    pub(super) has_connected: bool,
}

impl ProbeResult {
    /// Returns the placeholder result for a target that was not probed. It must accompany a rejection, because a yes
    /// vote needs a finding.
    pub(super) fn unprobed(now: Instant) -> Self {
        ProbeResult {
            finding: Finding::CannotProbe,
            host: HostEvidence::Unknown,
            began: now,
            ended: now,
            follows_a_break: false,
            has_connected: false,
        }
    }

    /// Returns whether this earlier result answers a new suspicion.
    ///
    /// A dead result always does, and an alive result answers a suspicion of silence. For a broken connection, an
    /// alive result applies only briefly, and only if its probe also followed a break. The earlier report may have been
    /// false, and the member may have died since.
    pub(super) fn is_reusable(self, now: Instant, cause: Cause) -> bool {
        assert!(self.ended <= now, "at {now:?}, a probe result is from {:?}", self.ended);
        match self.finding.is_dead() {
            Some(true) => true,
            Some(false) if cause.is_break() => {
                self.follows_a_break && now.since(self.ended) <= BREAK_RESULT_TTL.get()
            }
            Some(false) => true,
            None => false,
        }
    }

    /// Returns whether this result will still be valid evidence when another seed finishes a probe that starts now.
    /// Without this check, the seeds' results could expire in turns, and every round would be undecided.
    pub(super) fn stays_fresh(self, now: Instant, timeouts: Timeouts) -> bool {
        let others_need = timeouts.probe_timeout() + DEATH_GATHER_TIME.get();
        now.since(self.ended) + others_need <= timeouts.scale(EVIDENCE_AGE_MAX.get())
    }

    /// Turns a silent finding into an alive one if a message from the member has arrived since the probe began.
    pub(super) fn unless_received(self, last_received: Option<Instant>) -> Self {
        match last_received {
            Some(at) if self.finding == Finding::Silent && at >= self.began => {
                ProbeResult { finding: Finding::Alive, ended: at, ..self }
            }
            Some(_) | None => self,
        }
    }
}

/// The reason why a probe's result is needed.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ProbePurpose {
    /// A vote on a registration, for this leader.
    Registration(SeedId, RegisterProposal),
    /// A vote on a death, for this leader.
    Death(SeedId, DeathProposal),
    /// A vote on clearing the mark of an unreachable member, for this leader. `is_shared` is whether the probe was
    /// already running when the proposal arrived.
    Reachability { leader: SeedId, proposal: ReachabilityProposal, is_shared: bool },
    /// A hint, or a liveness check of a quiet JSON member.
    Result,
}

impl ProbePurpose {
    /// Returns the part of the budget that this purpose may use, or `None` if it is exempt.
    fn share_of(&self, allowance: Allowance) -> Option<Allowance> {
        match self {
            ProbePurpose::Registration(..) => None,
            ProbePurpose::Death(..) => Some(allowance),
            ProbePurpose::Result | ProbePurpose::Reachability { .. } => {
                Some(Allowance { probes: allowance.probes * 3 / 4, ..allowance })
            }
        }
    }
}

/// Returns whether a probe was started for a joiner, and so is exempt from the budget.
fn is_for_joiner(running: &RunningProbe<Vec<ProbePurpose>>) -> bool {
    matches!(running.waiters.first(), Some(ProbePurpose::Registration(..)))
}

/// The running probes and the recent results.
#[derive(Clone, Debug, Default)]
pub(super) struct SeedProbes {
    /// The waiters of each probe are in request order. Invariant: each probe has at least one.
    table: ProbeTable<ProbeTarget, Vec<ProbePurpose>, ProbeResult>,
    /// The joiners that wait to be probed, and since when. At most `BALLOTS_MAX`. A joiner is dropped once it has
    /// waited for the duration of a ballot.
    joiners: VecDeque<(Instant, ProbeOrder, ProbePurpose)>,
    /// The times of the first and the last failure in the current streak of probes that could not be made.
    failure_streak: Option<(Instant, Instant)>,
}

impl SeedProbes {
    /// Requests a probe, and returns the order if one must be started. Returns `Ok(None)` if the target is already
    /// being probed or the joiner is queued. Returns the purpose as an error if too many probes are running to open
    /// even one connection.
    #[expect(clippy::result_large_err, reason = "the error returns the argument")]
    pub(super) fn request(
        &mut self,
        now: Instant,
        order: ProbeOrder,
        purpose: ProbePurpose,
        allowance: Allowance,
    ) -> Result<Option<ProbeOrder>, ProbePurpose> {
        let target = order.target();
        if let Some(waiters) = self.table.waiters_mut(target) {
            waiters.push(purpose);
            return Ok(None);
        }
        let share = purpose.share_of(allowance);
        if share.is_none() && self.joiners_probed() >= JOINERS_PROBED_MAX.get() {
            self.joiners.push_back((now, order, purpose));
            if self.joiners.len() > BALLOTS_MAX.get() {
                self.joiners.pop_front();
            }
            return Ok(None);
        }
        if share.is_some() && self.table.running().len() >= SEED_PROBES_MAX.get() {
            return Err(purpose);
        }
        Ok(Some(self.table.start(now, target, order, share, vec![purpose])))
    }

    fn joiners_probed(&self) -> usize {
        self.table.running().values().filter(|running| is_for_joiner(running)).count()
    }

    /// Returns the next queued joiner if another may be probed now. Drops those whose ballots have timed out.
    pub(super) fn next_joiner(
        &mut self,
        now: Instant,
        ballot_time: impl Fn(Address) -> Duration,
    ) -> Option<(ProbeOrder, ProbePurpose)> {
        while self
            .joiners
            .front()
            .is_some_and(|(since, order, _)| now.since(*since) >= ballot_time(order.address))
        {
            self.joiners.pop_front();
        }
        let is_free = self.joiners_probed() < JOINERS_PROBED_MAX.get();
        self.joiners.pop_front_if(|_| is_free).map(|(_, order, purpose)| (order, purpose))
    }

    /// Returns whether the budget allows a full probe for a ballot now.
    pub(super) fn has_capacity(&self, now: Instant, allowance: Allowance) -> bool {
        self.table.budget().has_capacity(now, allowance, PROBE_CONNECTIONS)
    }

    /// Returns the cached result for `target`, unless it has expired or a running probe is about to replace it.
    pub(super) fn recent(&self, now: Instant, target: ProbeTarget) -> Option<ProbeResult> {
        self.table.cached(now, target).filter(|_| !self.is_running(target))
    }

    /// Finishes a probe, and returns its result and the purposes that wait for it.
    ///
    /// A silent finding becomes `CannotProbe` if it is read long after the timeout, because this seed stalled. The same
    /// applies if this seed is cut off from most members, unless a connection broke.
    pub(super) fn finish(
        &mut self,
        now: Instant,
        target: ProbeTarget,
        finding: Finding,
        host: HostEvidence,
        connect_time: Option<Duration>,
        health: &LocalHealth,
    ) -> (ProbeResult, Vec<ProbePurpose>) {
        let Some(running) = self.table.finish(target) else { panic!("no running probe of {target:?}") };
        let probe = running.probe.connected_in(connect_time);
        let began = probe.began();
        let ended = probe.found_at(now);
        assert!(began <= ended, "a probe of {target:?} ended at {ended:?}, before it began at {began:?}");
        let follows_a_break = probe.follows_break();
        let evaluated = probe.evaluate(now, finding);
        let is_inconclusive =
            evaluated == Finding::Silent && health.is_silence_local(now) && !follows_a_break;
        let finding = if is_inconclusive { Finding::CannotProbe } else { evaluated };
        let found = ProbeResult {
            finding,
            host,
            began,
            ended,
            follows_a_break,
            has_connected: connect_time.is_some(),
        };
        self.table.cache(target, ended, found);
        (found, running.waiters)
    }

    /// Records a probe that could not be made.
    pub(super) fn record_failure(&mut self, now: Instant) {
        let streak = self.failure_streak.filter(|(_, last)| now.since(*last) < UNABLE_FOR.get());
        self.failure_streak = Some((streak.map_or(now, |(first, _)| first), now));
    }

    /// Records a probe that was made, whatever its finding.
    pub(super) fn record_success(&mut self) {
        self.failure_streak = None;
    }

    /// Returns whether probes have been failing for at least `UNABLE_FOR`.
    pub(super) fn keeps_failing(&self, now: Instant) -> bool {
        self.failure_streak.is_some_and(|(first, last)| {
            assert!(
                first <= last && last <= now,
                "probes failed from {first:?} to {last:?}, but now is {now:?}"
            );
            last.since(first) >= UNABLE_FOR.get() && now.since(last) < UNABLE_FOR.get()
        })
    }

    /// Returns whether `target` is being probed.
    pub(super) fn is_running(&self, target: ProbeTarget) -> bool {
        self.table.running().contains_key(&target)
    }

    /// Returns the addresses of the suspects being probed.
    pub(super) fn suspected(&self) -> impl Iterator<Item = Address> {
        self.table
            .running()
            .iter()
            .filter(|(_, running)| !is_for_joiner(running))
            .map(|(target, _)| target.address)
    }

    /// Returns the number of running probes that count against the budget.
    pub(super) fn budget_in_use(&self) -> usize {
        self.table.budget().in_flight()
    }

    /// Panics if an invariant is violated.
    pub(super) fn verify(&self) {
        let idle = self.table.running().iter().find(|(_, running)| running.waiters.is_empty());
        assert!(idle.is_none(), "running probe without a purpose: {idle:?}");
        self.table.verify();
        let waiting = self.joiners.len();
        let probed = self.joiners_probed();
        assert!(
            waiting == 0 || probed >= JOINERS_PROBED_MAX.get(),
            "{waiting} joiners are queued although only {probed} are probed"
        );
    }

    /// Drops expired results.
    pub(super) fn expire(&mut self, now: Instant) {
        self.table.expire(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::{Effort, RunId, Wire};

    const MS: Duration = Duration::from_millis(1);

    fn order(port: u16) -> ProbeOrder {
        ProbeOrder {
            address: Address::new([127, 0, 0, 1].into(), port),
            run_id: RunId(1),
            wire: Wire::Native,
            timeout: 800 * MS,
            connect_timeout: 800 * MS,
            round_trip: Duration::ZERO,
            round_trip_max: 800 * MS,
            effort: Effort::Whole,
        }
    }

    fn want(probes: &mut SeedProbes, port: u16) -> Option<Effort> {
        let wanted = probes.request(Instant::START, order(port), ProbePurpose::Result, allowance(9, 1));
        probes.verify();
        wanted.unwrap().map(|order| order.effort)
    }

    #[test]
    fn probe_result_is_shared_and_cached() {
        let target = order(1).target();
        let mut probes = SeedProbes::default();
        assert_eq!(want(&mut probes, 1), Some(Effort::Whole));
        assert_eq!(want(&mut probes, 1), None);
        assert_eq!(probes.recent(Instant::START, target), None);
        let (found, waiting) = probes.finish(
            Instant::START,
            target,
            Finding::Refused,
            HostEvidence::Unknown,
            None,
            &LocalHealth::default(),
        );
        assert_eq!((found.finding, waiting.len()), (Finding::Refused, 2));
        assert_eq!(probes.recent(Instant::START + 500 * MS, target), Some(found));
        assert_eq!(probes.recent(Instant::START + 501 * MS, target), None);
    }

    #[test]
    fn hints_leave_a_quarter_of_the_budget_to_ballots() {
        let mut probes = SeedProbes::default();
        assert!((1..=48).all(|port| want(&mut probes, port) == Some(Effort::Whole)));
        assert_eq!(want(&mut probes, 49), Some(Effort::FirstOnly));
        let (found, _) = probes.finish(
            Instant::START,
            order(49).target(),
            Finding::Silent,
            HostEvidence::Unknown,
            None,
            &LocalHealth::default(),
        );
        assert_eq!(found.finding, Finding::CannotProbe, "one connection cannot prove silence");
        assert_eq!(allowance(9, 1).probes, 64);
        assert_eq!(allowance(10_000, 1), Allowance { probes: 500, connections: 8_000 });
        assert_eq!(allowance(9, 8).probes, 8);
    }

    /// A member falsely reports a broken connection. The suspect is found alive, and then dies.
    #[test]
    fn old_alive_result_does_not_answer_new_connection_loss() {
        let alive = ProbeResult {
            has_connected: true,
            finding: Finding::Alive,
            follows_a_break: true,
            ..ProbeResult::unprobed(Instant::START)
        };
        let later = Instant::START + 2 * BREAK_RESULT_TTL.get();
        assert!(
            alive.is_reusable(Instant::START, Cause::ConnectionLost),
            "the same break, reported by another neighbour"
        );
        assert!(!alive.is_reusable(later, Cause::ConnectionLost), "another break");
        assert!(alive.is_reusable(later, Cause::PingsMissed), "silence");
    }

    /// With a failure timeout of 100 ms, evidence is valid for 250 ms, although results are cached for 500 ms.
    #[test]
    fn nearly_stale_result_is_not_reused() {
        let found = ProbeResult::unprobed(Instant::START);
        let is_fresh_after = |timeout: u32, age: u32| {
            found.stays_fresh(Instant::START + age * MS, Timeouts::new(timeout * MS))
        };
        assert!(is_fresh_after(800, 500) && is_fresh_after(100, 120) && !is_fresh_after(100, 121));
    }

    #[test]
    fn failure_streak_lasts_until_a_success() {
        let mut probes = SeedProbes::default();
        let at = |seconds| Instant::START + Duration::from_secs(seconds);
        for second in 0..10 {
            probes.record_failure(at(second));
            assert!(!probes.keeps_failing(at(second)), "after {second} s");
        }
        probes.record_failure(at(10));
        assert!(probes.keeps_failing(at(10)));
        assert!(!probes.keeps_failing(at(20)), "no probe was tried since");
        // A failure after a long gap starts a new streak.
        probes.record_failure(at(20));
        assert!(!probes.keeps_failing(at(20)));
        for second in 21..=30 {
            probes.record_failure(at(second));
        }
        assert!(probes.keeps_failing(at(30)));
        probes.record_success();
        assert!(!probes.keeps_failing(at(30)));
    }
}
