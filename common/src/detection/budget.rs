//! Limits the probe work that suspicions cause on one node.
//!
//! Probes add load, and a loaded machine looks dead to others, which causes more probes. To break this loop, a node
//! charges the probes for all suspicions to one budget, whichever node raised them. A suspicion that exceeds the budget
//! stays undecided: it waits, or another node probes.
//!
//! A probe's first connection is free, because it may be refused, and such deaths are detected fastest. A probe
//! reserves all of its other connections when it begins, or none, because silence on only some of them is inconclusive.

use std::time::Duration;

use crate::base::knob::Quantity;
use crate::{Effort, Instant};

/// The limits on one node's concurrent probe work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub struct Allowance {
    /// The maximum number of concurrent probes with more than one connection.
    pub probes: usize,
    /// The connections per second, not counting each probe's first. This is also the burst size.
    pub connections: u32,
}

impl Allowance {
    /// Returns the allowance divided by `parts`, for a degraded node. The division does not take `probes` below
    /// `probes_min`.
    #[must_use]
    pub fn divided_by(self, parts: u32, probes_min: usize) -> Self {
        assert!(parts > 0, "cannot divide an allowance by zero");
        let probes = (self.probes / parts as usize).max(probes_min).min(self.probes);
        Allowance { probes, connections: self.connections / parts }
    }
}

impl Quantity for Allowance {
    fn times(self, factor: f64) -> Self {
        Allowance { probes: self.probes.times(factor), connections: self.connections.times(factor) }
    }
}

/// The probe work that a node has reserved, which counts against its [`Allowance`].
#[derive(Clone, Debug, Default)]
pub struct Budget {
    /// The number of probes in flight that reserved more than their first connection.
    full_probes: usize,
    /// When the reserved connections are paid off at the allowed rate. The budget is empty if this is a second away.
    spent_until: Instant,
}

impl Budget {
    /// Starts a probe that needs `connections`, and returns whether it may open all of them or only the first.
    pub fn begin(&mut self, now: Instant, allowance: Allowance, connections: usize) -> Effort {
        let further = u32::try_from(connections.saturating_sub(1)).unwrap_or(u32::MAX);
        let cost = Duration::from_secs(1) * further / allowance.connections.max(1);
        let spent_until = self.spent_until.max(now) + cost;
        if self.full_probes >= allowance.probes || spent_until > now + Duration::from_secs(1) {
            return Effort::FirstOnly;
        }
        self.full_probes += 1;
        self.spent_until = spent_until;
        Effort::Whole
    }

    /// Returns whether a probe that needs `connections` would get all of them now.
    pub fn has_capacity(&self, now: Instant, allowance: Allowance, connections: usize) -> bool {
        self.clone().begin(now, allowance, connections) == Effort::Whole
    }

    /// Releases the reservation of a probe that began with `effort`.
    pub fn end(&mut self, effort: Effort) {
        if effort == Effort::Whole {
            assert!(self.full_probes > 0, "a probe ended without a reservation");
            self.full_probes -= 1;
        }
    }

    /// Returns the number of probes in flight that reserved more than their first connection.
    pub fn in_flight(&self) -> usize {
        self.full_probes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWANCE: Allowance = Allowance { probes: 2, connections: 10 };

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    #[test]
    fn concurrent_full_probes_are_limited() {
        let mut budget = Budget::default();
        let begin = |budget: &mut Budget| budget.begin(at(0), ALLOWANCE, 5);
        assert_eq!([begin(&mut budget), begin(&mut budget)], [Effort::Whole, Effort::Whole]);
        assert_eq!(begin(&mut budget), Effort::FirstOnly);
        budget.end(Effort::FirstOnly);
        assert_eq!(budget.in_flight(), 2, "a first-only probe releases nothing");
        budget.end(Effort::Whole);
        assert_eq!(budget.begin(at(1_000), ALLOWANCE, 5), Effort::Whole);
    }

    #[test]
    fn connection_rate_is_limited() {
        let mut budget = Budget::default();
        let mut run_probe = |ms| {
            let effort = budget.begin(at(ms), ALLOWANCE, 5);
            budget.end(effort);
            effort
        };
        assert_eq!([0, 0, 0].map(&mut run_probe), [Effort::Whole, Effort::Whole, Effort::FirstOnly]);
        assert_eq!([199, 200].map(&mut run_probe), [Effort::FirstOnly, Effort::Whole]);
    }

    #[test]
    fn divided_allowance_keeps_minimum_probes() {
        let healthy = Allowance { probes: 64, connections: 1_024 };
        assert_eq!(healthy.divided_by(4, 8), Allowance { probes: 16, connections: 256 });
        assert_eq!(healthy.divided_by(8, 16).probes, 16);
        assert_eq!(Allowance { probes: 4, connections: 8 }.divided_by(2, 8).probes, 4);
    }
}
