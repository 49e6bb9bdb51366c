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
const RETURNS_COUNT_FOR: Knob<Duration> = Knob::new("RETURNS_COUNT_FOR", Duration::from_secs(10));

/// The number of rejoins that triggers the rate limit, or one per `MEMBERS_FOR_EACH` members if that is more. Each
/// address counts once, so a few members that stall repeatedly do not trigger it.
const MANY: Knob<usize> = Knob::new("seed/returns/MANY", 10);
const MEMBERS_FOR_EACH: Knob<usize> = Knob::new("seed/returns/MEMBERS_FOR_EACH", 200);

/// The recent removals for silence, and the rejoins that followed them.
#[derive(Clone, Debug, Default)]
pub(super) struct Returns {
    removed: BTreeMap<Address, Instant>,
    /// When each address last rejoined.
    back: BTreeMap<Address, Instant>,
    /// Until when the rate limit applies.
    many_until: Instant,
}

impl Returns {
    /// Records that the members at `addresses` were removed for silence alone.
    pub(super) fn removed(&mut self, now: Instant, addresses: impl Iterator<Item = Address>) {
        self.removed.retain(|_, at| now.since(*at) < REMOVED_KEPT.get());
        self.removed.extend(addresses.map(|address| (address, now)));
    }

    /// Records a join at `address` in a cluster of size `members`. Returns whether it follows a removal for silence.
    #[must_use]
    pub(super) fn joined(&mut self, now: Instant, address: Address, members: usize) -> bool {
        let removed = self.removed.remove(&address);
        let is_back = removed.is_some_and(|at| now.since(at) < REMOVED_KEPT.get());
        if is_back {
            self.back.retain(|_, at| now.since(*at) < RETURNS_COUNT_FOR.get());
            self.back.insert(address, now);
            if self.back.len() >= MANY.get().max(members / MEMBERS_FOR_EACH.get()) {
                self.many_until = now + RETURNS_COUNT_FOR.get();
            }
        }
        is_back
    }

    /// Returns whether many members have rejoined recently.
    pub(super) fn are_many(&self, now: Instant) -> bool {
        now < self.many_until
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
    fn who_is_back_within_a_minute_counts_once_and_for_seconds() {
        let mut returns = Returns::default();
        assert!(!returns.joined(at(0), address(1), 9), "a newcomer");
        returns.removed(at(1), (1..=11).map(address));
        assert!(!returns.joined(at(76), address(11), 9), "too late");
        assert!((1..=9).all(|port| returns.joined(at(60), address(port), 9)));
        assert!(!returns.joined(at(60), address(1), 9), "a removal counts once");
        returns.removed(at(61), [address(1)].into_iter());
        assert!(returns.joined(at(62), address(1), 9));
        assert!(!returns.are_many(at(62)), "nine members, one of them twice");
        assert!(returns.joined(at(62), address(10), 9));
        assert!(returns.are_many(at(71)));
        assert!(!returns.are_many(at(72)), "the rejoins have expired");
    }

    #[test]
    fn of_many_members_more_must_be_back() {
        let mut returns = Returns::default();
        returns.removed(at(1), (1..=11).map(address));
        assert!((1..=10).all(|port| returns.joined(at(2), address(port), 2_200)));
        assert!(!returns.are_many(at(2)));
        assert!(returns.joined(at(2), address(11), 2_200));
        assert!(returns.are_many(at(2)));
    }
}
