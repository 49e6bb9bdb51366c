//! The seed's running probes and their cached results.
//!
//! At most one probe per target runs at a time, because many peers may report one death and each probe opens several
//! connections. A result serves every death ballot that opens during the probe or within 500 ms after it. A probe
//! started by a hint therefore has its answer ready for the ballot. A registration never uses a cached result.
//!
//! Probes of suspects share a budget. A quarter of it is reserved for ballots, which take priority over hints. Probes
//! of joiners have a separate limit and queue.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::{BALLOTS_MAX, JOINERS_PROBED_MAX, PROBE_REUSE_TIME, SEED_PROBES_MAX};
use coterie_common::message::{DeathProposal, RegisterProposal, SeedId};
use coterie_common::{
    Address, Allowance, Budget, Effort, Finding, HostEvidence, Instant, PendingProbe, ProbeOrder, ProbeTarget,
};

/// The probe budget of a healthy seed with up to 1,280 members: 64 concurrent probes, and 16 connections per second for
/// each. In a larger cluster, it may probe 5% of the members at once.
const PROBES: Knob<usize> = Knob::new("seed/probes/PROBES", 64);
const MEMBERS_PER_PROBE: Knob<usize> = Knob::new("MEMBERS_PER_PROBE", 20);
const CONNECTIONS_PER_PROBE: Knob<usize> = Knob::new("CONNECTIONS_PER_PROBE", 16);

/// The minimum number of concurrent probes of a degraded seed.
const PROBES_MIN: Knob<usize> = Knob::new("seed/probes/PROBES_MIN", 8);

/// Returns the probe budget for a cluster size and a health score.
pub(super) fn allowance(members: usize, score: u32) -> Allowance {
    let probes = PROBES.get().max(members / MEMBERS_PER_PROBE.get());
    let connections = u32::try_from(probes * CONNECTIONS_PER_PROBE.get()).unwrap_or(u32::MAX);
    Allowance { probes, connections }.divided_by(score, PROBES_MIN.get())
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
}

impl ProbeResult {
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
    /// A hint, or a liveness check of a quiet JSON member.
    Result,
}

impl ProbePurpose {
    /// Returns the part of the budget that this purpose may use, or `None` if it is exempt.
    fn share_of(&self, allowance: Allowance) -> Option<Allowance> {
        match self {
            ProbePurpose::Registration(..) => None,
            ProbePurpose::Death(..) => Some(allowance),
            ProbePurpose::Result => Some(Allowance { probes: allowance.probes * 3 / 4, ..allowance }),
        }
    }
}

#[derive(Clone, Debug)]
struct Running {
    probe: PendingProbe,
    /// Whether the probe was started for a joiner, and so is exempt from the budget.
    is_joiner: bool,
    /// The purposes that wait for the result, in request order.
    waiting: Vec<ProbePurpose>,
}

/// The running probes and the recent results.
#[derive(Clone, Debug, Default)]
pub(super) struct SeedProbes {
    running: BTreeMap<ProbeTarget, Running>,
    budget: Budget,
    /// The joiners that wait to be probed, and since when. At most `BALLOTS_MAX`. A joiner is dropped once it has
    /// waited for the duration of a ballot.
    joiners: VecDeque<(Instant, ProbeOrder, ProbePurpose)>,
    /// The latest result for each target, until it expires.
    ended: BTreeMap<ProbeTarget, ProbeResult>,
}

impl SeedProbes {
    /// Requests a probe, and returns the order if one must be started. Returns `Ok(None)` if the target is already
    /// being probed or the joiner is queued. Returns the purpose as an error if too many probes are running to open
    /// even one connection.
    pub(super) fn request(
        &mut self,
        now: Instant,
        mut order: ProbeOrder,
        purpose: ProbePurpose,
        allowance: Allowance,
    ) -> Result<Option<ProbeOrder>, ProbePurpose> {
        let target = order.target();
        if let Some(running) = self.running.get_mut(&target) {
            running.waiting.push(purpose);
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
        if let Some(share) = share {
            if self.running.len() >= SEED_PROBES_MAX.get() {
                return Err(purpose);
            }
            order.effort = self.budget.begin(now, share, order.connect_schedule().len());
        }
        let probe = PendingProbe::new(now, &order);
        let running = Running { probe, is_joiner: share.is_none(), waiting: vec![purpose] };
        self.running.insert(target, running);
        Ok(Some(order))
    }

    fn joiners_probed(&self) -> usize {
        self.running.values().filter(|running| running.is_joiner).count()
    }

    /// Returns the next queued joiner if another may be probed now. Drops those whose ballots have timed out.
    pub(super) fn next_joiner(
        &mut self,
        now: Instant,
        ballot_time: Duration,
    ) -> Option<(ProbeOrder, ProbePurpose)> {
        while self.joiners.front().is_some_and(|(since, ..)| now.since(*since) >= ballot_time) {
            self.joiners.pop_front();
        }
        let is_free = self.joiners_probed() < JOINERS_PROBED_MAX.get();
        let (_, order, purpose) = if is_free { self.joiners.pop_front() } else { None }?;
        Some((order, purpose))
    }

    /// Returns whether the budget allows a ballot's probe with this many connections now.
    pub(super) fn has_capacity(&self, now: Instant, allowance: Allowance, connections: usize) -> bool {
        self.budget.has_capacity(now, allowance, connections)
    }

    /// Returns the cached result for `target`, unless it has expired or a running probe is about to replace it.
    pub(super) fn recent(&self, now: Instant, target: ProbeTarget) -> Option<ProbeResult> {
        let fresh = |found: &&ProbeResult| now.since(found.ended) <= PROBE_REUSE_TIME.get();
        self.ended.get(&target).filter(fresh).filter(|_| !self.running.contains_key(&target)).copied()
    }

    /// Finishes a probe, and returns its result and the purposes that wait for it.
    ///
    /// A silent finding becomes `CannotProbe` if it is read long after the timeout, because this seed stalled. The same
    /// applies if this seed is cut off from most members, unless a connection broke.
    pub(super) fn ended(
        &mut self,
        now: Instant,
        target: ProbeTarget,
        (finding, host): (Finding, HostEvidence),
        is_cut_off: bool,
    ) -> (ProbeResult, Vec<ProbePurpose>) {
        let running = self.running.remove(&target);
        let Some(running) = running else { panic!("no running probe of {target:?}") };
        if !running.is_joiner {
            self.budget.end(running.probe.effort());
        }
        let began = running.probe.began();
        let ended = running.probe.found_at(now);
        assert!(began <= ended, "a probe of {target:?} ended at {ended:?}, before it began at {began:?}");
        let follows_a_break = running.probe.follows_break();
        let weighed = running.probe.evaluate(now, finding);
        let is_inconclusive = weighed == Finding::Silent && is_cut_off && !follows_a_break;
        let finding = if is_inconclusive { Finding::CannotProbe } else { weighed };
        let found = ProbeResult { finding, host, began, ended, follows_a_break };
        self.ended.insert(target, found);
        (found, running.waiting)
    }

    /// Returns whether `target` is being probed.
    pub(super) fn is_running(&self, target: ProbeTarget) -> bool {
        self.running.contains_key(&target)
    }

    /// Returns the addresses of the suspects being probed.
    pub(super) fn suspected(&self) -> impl Iterator<Item = Address> {
        self.running.iter().filter(|(_, running)| !running.is_joiner).map(|(target, _)| target.address)
    }

    /// Returns the number of running probes that count against the budget.
    pub(super) fn budget_in_use(&self) -> usize {
        self.budget.in_flight()
    }

    /// Panics if an invariant is violated.
    pub(super) fn verify(&self) {
        let idle = self.running.iter().find(|(_, running)| running.waiting.is_empty());
        assert!(idle.is_none(), "running probe without a purpose: {idle:?}");
        let is_whole = |running: &&Running| !running.is_joiner && running.probe.effort() == Effort::Whole;
        let whole = self.running.values().filter(is_whole).count();
        assert_eq!(whole, self.budget.in_flight(), "the budget miscounts the full probes");
        let waiting = self.joiners.len();
        let probed = self.joiners_probed();
        assert!(
            waiting == 0 || probed >= JOINERS_PROBED_MAX.get(),
            "{waiting} joiners are queued although only {probed} are probed"
        );
    }

    /// Drops expired results.
    pub(super) fn expire(&mut self, now: Instant) {
        self.ended.retain(|_, found| now.since(found.ended) <= PROBE_REUSE_TIME.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::{RunId, Wire};

    const MS: Duration = Duration::from_millis(1);

    fn order(port: u16) -> ProbeOrder {
        ProbeOrder {
            address: Address::new([127, 0, 0, 1].into(), port),
            run_id: RunId(1),
            wire: Wire::Native,
            timeout: 800 * MS,
            connect_timeout: 800 * MS,
            round_trip: Duration::ZERO,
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
        let refused = (Finding::Refused, HostEvidence::Unknown);
        let (found, waiting) = probes.ended(Instant::START, target, refused, false);
        assert_eq!((found.finding, waiting.len()), (Finding::Refused, 2));
        assert_eq!(probes.recent(Instant::START + 500 * MS, target), Some(found));
        assert_eq!(probes.recent(Instant::START + 501 * MS, target), None);
    }

    #[test]
    fn hints_leave_a_quarter_of_the_budget_to_ballots() {
        let mut probes = SeedProbes::default();
        assert!((1..=48).all(|port| want(&mut probes, port) == Some(Effort::Whole)));
        assert_eq!(want(&mut probes, 49), Some(Effort::FirstOnly));
        let silent = (Finding::Silent, HostEvidence::Unknown);
        let (found, _) = probes.ended(Instant::START, order(49).target(), silent, false);
        assert_eq!(found.finding, Finding::CannotProbe, "one connection cannot prove silence");
        assert_eq!(allowance(9, 1).probes, 64);
        assert_eq!(allowance(10_000, 1), Allowance { probes: 500, connections: 8_000 });
        assert_eq!(allowance(9, 8).probes, 8);
    }
}
