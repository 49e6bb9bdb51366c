//! Detection of members that rejoin after being removed for silence, and so were probably alive.
//!
//! A probe cannot distinguish a hung process from one that is starved of CPU or cut off. Each false removal causes more
//! work: new links, a registration and a view for everyone. That load makes further members miss their probes. Without
//! this module, 2,000 peers on two cores stayed in that loop for minutes. So while many members rejoin, the leader
//! rate-limits the ballots about silence (`ballot_limit`).
//!
//! The state is not replicated. A new leader reaches the same conclusion after the same number of rejoins.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::{Address, Instant};

/// How long a removal is remembered. A peer that is removed repeatedly backs off for up to a minute before it rejoins.
const REMOVED_KEPT: Knob<Duration> = Knob::new("REMOVED_KEPT", Duration::from_secs(75));

/// How long a rejoin counts.
const REJOIN_WINDOW: Knob<Duration> = Knob::new("RETURNS_COUNT_FOR", Duration::from_secs(10));

/// The number of rejoins that triggers the rate limit, or one per `MEMBERS_PER_REJOIN` members if that is more. Each
/// address counts once, so a few members that stall repeatedly do not trigger it.
const REJOINS_MIN: Knob<usize> = Knob::new("seed/returns/MANY", 10);
const MEMBERS_PER_REJOIN: Knob<usize> = Knob::new("seed/returns/MEMBERS_FOR_EACH", 200);

/// The recent removals for silence, and the rejoins that followed them.
#[derive(Clone, Debug, Default)]
pub(super) struct Rejoins {
    removed: BTreeMap<Address, Instant>,
    /// When each address last rejoined.
    rejoined: BTreeMap<Address, Instant>,
    /// Until when the rate limit applies.
    limited_until: Instant,
}

impl Rejoins {
    /// Records that the members at `addresses` were removed for silence alone.
    pub(super) fn removed(&mut self, now: Instant, addresses: impl Iterator<Item = Address>) {
        self.removed.retain(|_, at| now.since(*at) < REMOVED_KEPT.get());
        self.removed.extend(addresses.map(|address| (address, now)));
    }

    /// Records a join at `address` in a cluster of size `members`. Returns whether it follows a removal for silence.
    #[must_use]
    pub(super) fn record_join(&mut self, now: Instant, address: Address, members: usize) -> bool {
        let removed = self.removed.remove(&address);
        let is_rejoin = removed.is_some_and(|at| now.since(at) < REMOVED_KEPT.get());
        if is_rejoin {
            self.rejoined.retain(|_, at| now.since(*at) < REJOIN_WINDOW.get());
            self.rejoined.insert(address, now);
            if self.rejoined.len() >= REJOINS_MIN.get().max(members / MEMBERS_PER_REJOIN.get()) {
                self.limited_until = now + REJOIN_WINDOW.get();
            }
        }
        is_rejoin
    }

    /// Returns whether many members have rejoined recently.
    pub(super) fn is_limited(&self, now: Instant) -> bool {
        now < self.limited_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::START + Duration::from_secs(seconds)
    }

    fn address(port: u16) -> Address {
        Address::new([127, 0, 0, 1].into(), port)
    }

    #[test]
    fn rejoin_counts_once_and_expires() {
        let mut rejoins = Rejoins::default();
        assert!(!rejoins.record_join(at(0), address(1), 9), "a newcomer");
        rejoins.removed(at(1), (1..=11).map(address));
        assert!(!rejoins.record_join(at(76), address(11), 9), "too late");
        assert!((1..=9).all(|port| rejoins.record_join(at(60), address(port), 9)));
        assert!(!rejoins.record_join(at(60), address(1), 9), "a removal counts once");
        rejoins.removed(at(61), [address(1)].into_iter());
        assert!(rejoins.record_join(at(62), address(1), 9));
        assert!(!rejoins.is_limited(at(62)), "nine members, one of them twice");
        assert!(rejoins.record_join(at(62), address(10), 9));
        assert!(rejoins.is_limited(at(71)));
        assert!(!rejoins.is_limited(at(72)), "the rejoins have expired");
    }

    #[test]
    fn rejoin_threshold_grows_with_cluster() {
        let mut rejoins = Rejoins::default();
        rejoins.removed(at(1), (1..=11).map(address));
        assert!((1..=10).all(|port| rejoins.record_join(at(2), address(port), 2_200)));
        assert!(!rejoins.is_limited(at(2)));
        assert!(rejoins.record_join(at(2), address(11), 2_200));
        assert!(rejoins.is_limited(at(2)));
    }
}
