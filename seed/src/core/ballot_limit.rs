//! Limits on the leader's ballots about silent members.
//!
//! Each such ballot makes every seed run a slow probe with several connections. If more ballots were open than a
//! majority can probe, each seed would probe a different subset and no ballot would be decided. The leader therefore
//! limits the number of open ballots and queues the rest, oldest first.
//!
//! It also limits the rate of new ballots in two cases:
//!
//! - Most sessions went silent at once, so the seeds' network is probably at fault.
//! - Many members rejoined after being removed for silence (`leader/rejoins`), so the next suspects are probably alive
//!   too.
//!
//! Ballots about a broken or refused connection are exempt, because a probe's first connection may prove the death.

use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::message::ProbeCapacity;
use coterie_common::{Instant, majority};

/// After many rejoins, the leader opens one ballot per timeout for every 400 members, but at least `OPENINGS_MIN`. A
/// cluster of 2,000 peers on two cores sustained 6 such removals per second, but not 36.
const MEMBERS_PER_OPENING: Knob<usize> = Knob::new("MEMBERS_PER_OPENING", 400);
const OPENINGS_MIN: Knob<usize> = Knob::new("OPENINGS_MIN", 4);

/// The limits on ballots about silent members. They follow the majority of seeds with the most probe capacity, so one
/// weak seed delays nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BallotLimit {
    /// The maximum number of open ballots: half of the seeds' probe capacity.
    pub(crate) max_open: usize,
    /// The maximum number of ballots opened per timeout, or `None` for no rate limit.
    pub(crate) max_per_timeout: Option<usize>,
    /// The probe timeout, which is the window of the rate limit.
    pub(crate) timeout: Duration,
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
        BallotLimit { max_open: (probes / 2).max(1), max_per_timeout, timeout }
    }

    /// Adds the rate limit that applies after many rejoins, when the work caused by removals is itself what keeps
    /// members from answering in time.
    #[must_use]
    pub(crate) fn with_rejoin_limit(self, members: usize) -> Self {
        let max = (members / MEMBERS_PER_OPENING.get()).max(OPENINGS_MIN.get());
        let max_per_timeout = Some(self.max_per_timeout.map_or(max, |other| other.min(max)));
        BallotLimit { max_per_timeout, ..self }
    }
}

/// The rate limiter for ballots about silent members.
#[derive(Clone, Debug, Default)]
pub(crate) struct BallotRateLimiter {
    /// When the current window ends.
    window_end: Instant,
    /// The number of ballots opened in the current window.
    opened: usize,
}

impl BallotRateLimiter {
    /// Returns whether another ballot may open while `open` ballots are open, and counts it if so.
    pub(crate) fn try_acquire(&mut self, now: Instant, limit: BallotLimit, open: usize) -> bool {
        if now >= self.window_end {
            *self = BallotRateLimiter { window_end: now + limit.timeout, opened: 0 };
        }
        let is_allowed = open < limit.max_open && limit.max_per_timeout.is_none_or(|max| self.opened < max);
        self.opened += usize::from(is_allowed);
        is_allowed
    }

    /// Returns when the current window ends.
    pub(crate) fn window_end(&self) -> Instant {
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
        let mut limiter = BallotRateLimiter::default();
        assert!((0..32).all(|open| limiter.try_acquire(Instant::START, limit, open)));
        assert!(!limiter.try_acquire(Instant::START, limit, 32));
        assert!(limiter.try_acquire(Instant::START, limit, 31), "one ballot has closed");
    }

    #[test]
    fn cut_off_leader_opens_five_percent() {
        let limit = BallotLimit::new(CUT_OFF, &[], 3, 40, TIMEOUT);
        let mut limiter = BallotRateLimiter::default();
        assert!((0..2).all(|_| limiter.try_acquire(Instant::START, limit, 0)));
        assert!(!limiter.try_acquire(Instant::START, limit, 0));
        assert!(limiter.try_acquire(limiter.window_end(), limit, 0));
        assert_eq!(BallotLimit::new(CUT_OFF, &[], 3, 3, TIMEOUT).max_per_timeout, Some(1), "at least one");
    }

    #[test]
    fn many_rejoins_limit_the_rate() {
        let limit = BallotLimit::new(HEALTHY, &[HEALTHY, HEALTHY], 3, 2_000, TIMEOUT);
        assert_eq!(limit.with_rejoin_limit(2_000).max_per_timeout, Some(5));
        assert_eq!(limit.with_rejoin_limit(40).max_per_timeout, Some(4), "the minimum");
        let slow = BallotLimit::new(CUT_OFF, &[CUT_OFF, CUT_OFF], 3, 20, TIMEOUT);
        assert_eq!(slow.with_rejoin_limit(4_000).max_per_timeout, Some(1), "the lower limit applies");
    }
}
