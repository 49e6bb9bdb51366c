//! A light member's lease. It counts the lapses, and has no other effect.

use std::collections::BTreeMap;

use coterie_common::wire::message::{Lease, SeedId};
use coterie_common::{Instant, majority};

/// The share of a grant on which a peer relies.
const USABLE: f64 = 0.95;

/// The grants of one member.
#[derive(Debug, Default)]
pub(crate) struct Grants {
    /// The end of each seed's last grant.
    ends: BTreeMap<SeedId, Instant>,
    /// The end of the lease, while the member has one.
    until: Option<Instant>,
    lapses: u32,
}

impl Grants {
    pub(super) fn handle_lease(&mut self, now: Instant, lease: &Lease, seeds: usize) {
        self.poll_lapse(now);
        if lease.granted.is_some() {
            self.ends.insert(lease.by, Instant::from_nanos(lease.nonce) + lease.time.mul_f64(USABLE));
        }
        let mut ends: Vec<Instant> = self.ends.values().copied().collect();
        ends.sort_unstable();
        self.until = ends.into_iter().nth_back(majority(seeds) - 1).filter(|until| *until > now);
    }

    fn poll_lapse(&mut self, now: Instant) {
        self.lapses += u32::from(self.until.take_if(|until| now >= *until).is_some());
    }

    /// Returns the number of lapses since the last call.
    pub(crate) fn take_lapses(&mut self, now: Instant) -> u32 {
        self.poll_lapse(now);
        std::mem::take(&mut self.lapses)
    }

    /// Returns whether the member has a lease.
    pub(super) fn is_active(&self) -> bool {
        self.until.is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use coterie_common::Incarnation;

    use super::*;

    #[test]
    fn lease_needs_a_majority_and_each_lapse_counts_once() {
        let (mut grants, at) = (Grants::default(), |seconds| Instant::START + Duration::from_secs(seconds));
        let mut grant = |seed, second| {
            let (time, granted) = (Duration::from_secs(10), Some(Incarnation(1)));
            let lease =
                Lease { nonce: at(second).as_nanos(), time, granted, by: SeedId(seed), voters: Vec::new() };
            grants.handle_lease(at(second), &lease, 3);
            (grants.is_active(), grants.take_lapses(at(second)))
        };
        let steps =
            [(0, 0), (1, 1), (0, 9), (0, 11), (0, 12), (2, 13)].map(|(seed, second)| grant(seed, second));
        assert_eq!(steps, [(false, 0), (true, 0), (true, 0), (false, 1), (false, 0), (true, 0)]);
    }
}
