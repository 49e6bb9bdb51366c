//! Limits on the leader's ballots about silent members.
//!
//! Each such ballot makes every seed run a slow probe with several connections. If more ballots were open than a
//! majority can probe, each seed would probe a different subset and no ballot would be decided. The leader therefore
//! limits the number of open ballots and queues the rest, oldest first.
//!
//! It also limits the rate of new ballots in two cases:
//!
//! - Most sessions went silent at once, so the seeds' network is probably at fault.
//! - Many members came back after being removed or marked as unreachable for silence, so the next suspects are probably alive too.
//!
//! A probe cannot distinguish a hung process from one that is starved of CPU or cut off. Each false removal causes more
//! work: new links, a registration and a view for everyone. That load makes further members miss their probes. Without
//! the second rate limit, 2,000 peers on two cores stayed in that loop for minutes. The rejoins are not replicated, so
//! a new leader counts them from zero.
//!
//! Ballots about a broken or refused connection are exempt, because a probe's first connection may be conclusive.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::wire::message::{ProbeCapacity, Vote};
use coterie_common::{Address, Finding, Instant, majority};

use crate::core::entry::{DeathRecord, ReachabilityRecord};

/// How long a removal is remembered. A peer that is removed repeatedly backs off for up to a minute before it rejoins.
const REMOVED_KEPT: Knob<Duration> = Knob::new("REMOVED_KEPT", Duration::from_secs(75));

/// How long a rejoin counts.
const REJOIN_WINDOW: Knob<Duration> = Knob::new("REJOIN_WINDOW", Duration::from_secs(10));

/// The number of rejoins that triggers the rate limit, or one per `MEMBERS_PER_REJOIN` members if that is more. Each
/// address counts once, so a few members that stall repeatedly do not trigger it.
const REJOINS_MIN: Knob<usize> = Knob::new("REJOINS_MIN", 10);
/// In a large cluster, one rejoin per this many members triggers the rate limit.
const MEMBERS_PER_REJOIN: Knob<usize> = Knob::new("MEMBERS_PER_REJOIN", 200);

/// After many rejoins, the leader opens one ballot per timeout for every 400 members, but at least `OPENINGS_MIN`. A
/// cluster of 2,000 peers on two cores sustained 6 such removals per second, but not 36.
const MEMBERS_PER_OPENING: Knob<usize> = Knob::new("MEMBERS_PER_OPENING", 400);
/// The number of ballots per timeout that the rate limit after many rejoins always allows.
const OPENINGS_MIN: Knob<usize> = Knob::new("OPENINGS_MIN", 4);

/// The limits on ballots about silent members. They follow the majority of seeds with the most probe capacity, so one
/// weak seed delays nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BallotLimit {
    /// The maximum number of open ballots: half of the seeds' probe capacity.
    max_open: usize,
    /// The maximum number of ballots opened per timeout, or `None` if the seeds are not cut off.
    max_per_timeout: Option<usize>,
    /// The probe timeout, which is the window of the rate limit.
    timeout: Duration,
    /// The size of the cluster, which scales the rate limit after many rejoins.
    members: usize,
}

impl BallotLimit {
    /// Computes the limits from the leader's `own` probe capacity and the capacities that the `others` reported. If the
    /// leader or a majority of the voters is cut off from its members, the rate is limited to 5% of the members per
    /// timeout.
    pub(crate) fn new(
        own: ProbeCapacity,
        others: &[ProbeCapacity],
        voters: usize,
        members: usize,
        timeout: Duration,
    ) -> Self {
        // The two are equal if the leader has just ceased to be a voter.
        assert!(others.len() <= voters, "{} capacity reports from {voters} voters", others.len());
        let all = || others.iter().chain([&own]);
        let mut probes: Vec<u32> = all().map(|capacity| capacity.probes).collect();
        probes.sort_unstable_by(|a, b| b.cmp(a));
        // If fewer than a majority reported, use the smallest capacity.
        let last = majority(voters).min(probes.len()) - 1;
        let probes = probes.get(last).copied().unwrap_or_default() as usize;
        let cut_off = all().filter(|capacity| capacity.is_cut_off).count();
        let is_slow = own.is_cut_off || cut_off >= majority(voters);
        let max_per_timeout = is_slow.then_some((members / 20).max(1));
        BallotLimit { max_open: (probes / 2).max(1), max_per_timeout, timeout, members }
    }
}

/// The limiter for ballots about silent members. It counts the ballots that opened and the members that rejoined.
#[derive(Clone, Debug, Default)]
pub(crate) struct BallotLimiter {
    /// When the current window ends.
    window_end: Instant,
    /// The number of ballots opened in the current window.
    opened: usize,
    /// When each address was last removed for silence alone.
    removed: BTreeMap<Address, Instant>,
    /// When each address last rejoined after such a removal.
    rejoined: BTreeMap<Address, Instant>,
    /// Until when the rate limit for many rejoins applies.
    limited_until: Instant,
}

impl BallotLimiter {
    /// Returns whether another ballot may open while `open` ballots are open, and counts it if so.
    pub(super) fn try_acquire(&mut self, now: Instant, limit: BallotLimit, open: usize) -> bool {
        if now >= self.window_end {
            self.window_end = now + limit.timeout;
            self.opened = 0;
        }
        let is_allowed =
            open < limit.max_open && self.max_per_timeout(now, limit).is_none_or(|max| self.opened < max);
        self.opened += usize::from(is_allowed);
        is_allowed
    }

    /// Like `try_acquire`, but leaves half of each limit to other ballots.
    pub(super) fn try_acquire_spare(&mut self, now: Instant, limit: BallotLimit, open: usize) -> bool {
        let has_spare_rate = now >= self.window_end
            || self.max_per_timeout(now, limit).is_none_or(|max| self.opened * 2 < max);
        has_spare_rate && self.try_acquire(now, limit, open * 2)
    }

    /// Returns the lower of the two rate limits, or `None` if neither applies.
    fn max_per_timeout(&self, now: Instant, limit: BallotLimit) -> Option<usize> {
        if now >= self.limited_until {
            return limit.max_per_timeout;
        }
        let max = (limit.members / MEMBERS_PER_OPENING.get()).max(OPENINGS_MIN.get());
        Some(limit.max_per_timeout.map_or(max, |other| other.min(max)))
    }

    /// Records committed deaths. Members that were removed for silence alone may rejoin soon.
    pub(crate) fn record_deaths<'a>(&mut self, now: Instant, records: impl Iterator<Item = &'a DeathRecord>) {
        let is_silent = |vote: &Vote| vote.finding == Finding::Silent;
        let is_silence =
            |record: &&DeathRecord| !record.cause.is_break() && record.votes.iter().all(is_silent);
        self.record_removals(now, records.filter(is_silence).map(|record| record.dead.address));
    }

    /// Records committed marks. A member that was only silent counts as having rejoined when its mark is cleared.
    pub(crate) fn record_reachability<'a>(
        &mut self,
        now: Instant,
        records: impl Iterator<Item = &'a ReachabilityRecord>,
        members: usize,
    ) {
        let mut silent = Vec::new();
        for ReachabilityRecord { change, votes, .. } in records {
            if change.is_reachable {
                let _ = self.record_join(now, change.member.address, members);
            } else if votes.iter().all(|vote| vote.finding == Finding::Silent) {
                silent.push(change.member.address);
            }
        }
        self.record_removals(now, silent.into_iter());
    }

    fn record_removals(&mut self, now: Instant, addresses: impl Iterator<Item = Address>) {
        self.removed.retain(|_, at| now.since(*at) < REMOVED_KEPT.get());
        self.removed.extend(addresses.map(|address| (address, now)));
    }

    /// Records a join at `address` in a cluster of size `members`. Returns whether it follows a removal for silence.
    #[must_use]
    pub(crate) fn record_join(&mut self, now: Instant, address: Address, members: usize) -> bool {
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

    /// Returns when the current window ends.
    pub(super) fn window_end(&self) -> Instant {
        self.window_end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(800);

    const HEALTHY: ProbeCapacity = ProbeCapacity { probes: 64, is_cut_off: false };
    const CUT_OFF: ProbeCapacity = ProbeCapacity { probes: 64, is_cut_off: true };

    #[test]
    fn strongest_majority_sets_the_limit() {
        let weak = ProbeCapacity { probes: 8, ..HEALTHY };
        let max_open =
            |own, others: &[ProbeCapacity]| BallotLimit::new(own, others, 3, 1_000, TIMEOUT).max_open;
        assert_eq!(max_open(HEALTHY, &[HEALTHY, weak]), 32, "the weak one is not needed");
        assert_eq!(max_open(HEALTHY, &[weak, weak]), 4);
        assert_eq!(max_open(HEALTHY, &[weak]), 4, "the weak one is needed if the third is down");
        assert_eq!(max_open(weak, &[]), 4);
        assert_eq!(max_open(HEALTHY, &[ProbeCapacity { probes: 0, ..HEALTHY }]), 1, "at least one");
    }

    #[test]
    fn cut_off_majority_limits_the_rate() {
        let is_slow = |own, others: &[ProbeCapacity]| {
            BallotLimit::new(own, others, 5, 40, TIMEOUT).max_per_timeout.is_some()
        };
        assert!(!is_slow(HEALTHY, &[CUT_OFF, CUT_OFF, HEALTHY, HEALTHY]));
        assert!(is_slow(HEALTHY, &[CUT_OFF, CUT_OFF, CUT_OFF, HEALTHY]));
        assert!(is_slow(CUT_OFF, &[HEALTHY, HEALTHY, HEALTHY, HEALTHY]), "a cut-off leader is enough");
    }

    #[test]
    fn open_ballots_use_half_the_capacity() {
        let limit = BallotLimit::new(HEALTHY, &[HEALTHY, HEALTHY], 3, 1_000, TIMEOUT);
        let mut limiter = BallotLimiter::default();
        assert!((0..32).all(|open| limiter.try_acquire(Instant::START, limit, open)));
        assert!(!limiter.try_acquire(Instant::START, limit, 32));
        assert!(limiter.try_acquire(Instant::START, limit, 31), "one ballot has closed");
        assert!(
            limiter.try_acquire_spare(Instant::START, limit, 15)
                && !limiter.try_acquire_spare(Instant::START, limit, 16)
        );
    }

    #[test]
    fn cut_off_leader_limits_ballots_to_five_percent_of_members() {
        let limit = BallotLimit::new(CUT_OFF, &[], 3, 40, TIMEOUT);
        let mut limiter = BallotLimiter::default();
        assert!((0..2).all(|_| limiter.try_acquire(Instant::START, limit, 0)));
        assert!(!limiter.try_acquire(Instant::START, limit, 0));
        assert!(limiter.try_acquire(limiter.window_end(), limit, 0));
        assert_eq!(BallotLimit::new(CUT_OFF, &[], 3, 3, TIMEOUT).max_per_timeout, Some(1), "at least one");
    }

    #[test]
    fn many_rejoins_limit_the_rate() {
        let limiter = BallotLimiter { limited_until: at(1), ..BallotLimiter::default() };
        let max =
            |own, members| limiter.max_per_timeout(at(0), BallotLimit::new(own, &[], 3, members, TIMEOUT));
        assert_eq!(max(HEALTHY, 2_000), Some(5));
        assert_eq!(max(HEALTHY, 40), Some(4), "the minimum");
        assert_eq!(max(CUT_OFF, 20), Some(1), "the lower limit applies");
        assert_eq!(max(CUT_OFF, 2_000), Some(5), "the lower limit applies");
    }

    fn is_limited(limiter: &BallotLimiter, now: Instant) -> bool {
        limiter.max_per_timeout(now, BallotLimit::new(HEALTHY, &[], 3, 9, TIMEOUT)).is_some()
    }

    fn at(seconds: u64) -> Instant {
        Instant::START + Duration::from_secs(seconds)
    }

    fn address(port: u16) -> Address {
        Address::new([127, 0, 0, 1].into(), port)
    }

    #[test]
    fn rejoin_counts_once_and_expires() {
        let mut limiter = BallotLimiter::default();
        assert!(!limiter.record_join(at(0), address(1), 9), "a newcomer");
        limiter.record_removals(at(1), (1..=11).map(address));
        assert!(!limiter.record_join(at(76), address(11), 9), "too late");
        assert!((1..=9).all(|port| limiter.record_join(at(60), address(port), 9)));
        assert!(!limiter.record_join(at(60), address(1), 9), "a removal counts once");
        limiter.record_removals(at(61), [address(1)].into_iter());
        assert!(limiter.record_join(at(62), address(1), 9));
        assert!(!is_limited(&limiter, at(62)), "nine members, one of them twice");
        assert!(limiter.record_join(at(62), address(10), 9));
        assert!(is_limited(&limiter, at(71)));
        assert!(!is_limited(&limiter, at(72)), "the rejoins have expired");
    }

    #[test]
    fn rejoin_threshold_grows_with_cluster() {
        let mut limiter = BallotLimiter::default();
        limiter.record_removals(at(1), (1..=11).map(address));
        assert!((1..=10).all(|port| limiter.record_join(at(2), address(port), 2_200)));
        assert!(!is_limited(&limiter, at(2)));
        assert!(limiter.record_join(at(2), address(11), 2_200));
        assert!(is_limited(&limiter, at(2)));
    }
}
