//! The probe bookkeeping of a seed or a peer: running probes, their waiters, their budget and recent results.
//!
//! At most one probe runs per target, and it serves every waiter, because many nodes may report one death and each
//! probe opens several connections. A result is cached for [`PROBE_REUSE_TIME`].
//!
//! The table holds no policy. Its owner decides which share of the budget a probe may use, which results are cached,
//! and whether a cached result answers a request.

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::base::limits::PROBE_REUSE_TIME;
use crate::detection::budget::{Allowance, Budget};
use crate::{Effort, Instant, PendingProbe, ProbeOrder};

/// A running probe and the requests that wait for its result.
#[derive(Clone, Debug)]
pub struct RunningProbe<W> {
    /// The probe's timing and effort, which determine whether its result is valid.
    pub probe: PendingProbe,
    /// The owner's record of the waiting requests.
    pub waiters: W,
    /// Whether the probe holds a reservation in the budget.
    is_charged: bool,
}

/// The probes of targets `K`, with waiters `W` for each running probe and a cache of results `R`.
#[derive(Clone, Debug)]
pub struct ProbeTable<K, W, R> {
    running: BTreeMap<K, RunningProbe<W>>,
    budget: Budget,
    /// The latest result for each target, and the time to which it applies.
    results: BTreeMap<K, (Instant, R)>,
}

impl<K, W, R> Default for ProbeTable<K, W, R> {
    fn default() -> Self {
        ProbeTable { running: BTreeMap::new(), budget: Budget::default(), results: BTreeMap::new() }
    }
}

impl<K: Copy + Ord + Debug, W, R: Copy> ProbeTable<K, W, R> {
    /// Records the start of a probe, and returns the order to execute.
    ///
    /// With an `allowance`, the probe is charged to the budget, or limited to one connection if the budget is used up.
    /// Without one, the order is unchanged.
    ///
    /// # Panics
    /// Panics if `target` is already being probed.
    pub fn start(
        &mut self,
        now: Instant,
        target: K,
        mut order: ProbeOrder,
        allowance: Option<Allowance>,
        waiters: W,
    ) -> ProbeOrder {
        if let Some(allowance) = allowance {
            order.effort = self.budget.begin(now, allowance, order.connect_schedule().len());
        }
        let is_charged = allowance.is_some() && order.effort == Effort::Whole;
        let running = RunningProbe { probe: PendingProbe::new(now, &order), waiters, is_charged };
        let replaced = self.running.insert(target, running);
        assert!(replaced.is_none(), "a probe of {target:?} is still running");
        order
    }

    /// Removes the probe of `target`, if one is running, and releases its reservation.
    pub fn finish(&mut self, target: K) -> Option<RunningProbe<W>> {
        let running = self.running.remove(&target)?;
        if running.is_charged {
            self.budget.end(Effort::Whole);
        }
        Some(running)
    }

    /// Returns the running probes, by target.
    pub fn running(&self) -> &BTreeMap<K, RunningProbe<W>> {
        &self.running
    }

    /// Returns the waiters of the probe of `target`, if one is running.
    pub fn waiters_mut(&mut self, target: K) -> Option<&mut W> {
        self.running.get_mut(&target).map(|running| &mut running.waiters)
    }

    /// Returns the budget, which counts the running probes that may open all of their connections.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Caches a result that applies to the time `at`, unless a newer one is cached.
    pub fn cache(&mut self, target: K, at: Instant, result: R) {
        if self.results.get(&target).is_none_or(|(cached_at, _)| at >= *cached_at) {
            self.results.insert(target, (at, result));
        }
    }

    /// Returns the cached result for `target`, unless it has expired.
    pub fn cached(&self, now: Instant, target: K) -> Option<R> {
        let (at, result) = self.results.get(&target)?;
        (now.since(*at) <= PROBE_REUSE_TIME.get()).then_some(*result)
    }

    /// Drops the cached result for `target`.
    pub fn forget(&mut self, target: K) {
        self.results.remove(&target);
    }

    /// Drops the expired results.
    pub fn expire(&mut self, now: Instant) {
        self.results.retain(|_, (at, _)| now.since(*at) <= PROBE_REUSE_TIME.get());
    }

    /// Checks that the budget counts exactly the charged probes.
    ///
    /// # Panics
    /// Panics if it does not.
    pub fn verify(&self) {
        let charged = self.running.values().filter(|running| running.is_charged).count();
        assert_eq!(charged, self.budget.in_flight(), "the budget miscounts the full probes");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Finding, ProbeConditions, ProbeTarget, RunId, Timeouts, Wire};

    type Table = ProbeTable<u8, (), Finding>;

    #[test]
    fn only_charged_probes_release_budget() {
        let target = ProbeTarget { address: "127.0.0.1:1".parse().unwrap(), run_id: RunId(1) };
        let order = ProbeOrder::new(target, Wire::Native, Timeouts::default(), ProbeConditions::NORMAL);
        let one = Some(Allowance { probes: 1, connections: 100 });
        let mut table = Table::default();
        assert_eq!(table.start(Instant::START, 1, order, one, ()).effort, Effort::Whole);
        assert_eq!(table.start(Instant::START, 2, order, one, ()).effort, Effort::FirstOnly);
        assert_eq!(table.start(Instant::START, 3, order, None, ()).effort, Effort::Whole);
        for (target, in_flight) in [(3, 1), (2, 1), (1, 0)] {
            assert!(table.finish(target).is_some());
            assert_eq!(table.budget().in_flight(), in_flight);
            table.verify();
        }
    }

    #[test]
    fn newest_result_is_cached_until_it_expires() {
        let mut table = Table::default();
        table.cache(1, Instant::START, Finding::Alive);
        let later = Instant::START + PROBE_REUSE_TIME.get();
        table.expire(later);
        assert_eq!(table.cached(later, 1), Some(Finding::Alive));
        assert_eq!(table.cached(later + Duration::from_nanos(1), 1), None);
        table.cache(1, later, Finding::Refused);
        table.cache(1, Instant::START, Finding::Alive);
        assert_eq!(table.cached(later, 1), Some(Finding::Refused));
    }
}
