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
use coterie_common::message::Means;
use coterie_common::{Instant, majority};

/// After many rejoins, the leader opens one ballot per timeout for every 400 members, but at least `OPENINGS_MIN`. A
/// cluster of 2,000 peers on two cores sustained 6 such removals per second, but not 36.
const MEMBERS_PER_OPENING: Knob<usize> = Knob::new("MEMBERS_PER_OPENING", 400);
const OPENINGS_MIN: Knob<usize> = Knob::new("OPENINGS_MIN", 4);

/// The limits on ballots about silent members. They follow the majority of seeds with the most probe capacity, so one
/// weak seed delays nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pace {
    /// The maximum number of open ballots: half of the seeds' probe capacity.
    pub(crate) at_once: usize,
    /// The maximum number of ballots opened per timeout, or `None` for no rate limit.
    pub(crate) in_each_patience: Option<usize>,
    /// The probe timeout, which is the window of the rate limit.
    pub(crate) patience: Duration,
}

impl Pace {
    /// Computes the limits from the leader's `own` probe capacity and the capacities that the `others` reported. If the
    /// leader or a majority of the voters is cut off from its members, the rate is limited to 5% of the members per
    /// timeout.
    pub(crate) fn new(
        own: Means,
        others: &[Means],
        voters: usize,
        members: usize,
        patience: Duration,
    ) -> Self {
        // The two are equal if the leader has just ceased to be a voter.
        assert!(others.len() <= voters, "{} capacity reports from {voters} voters", others.len());
        let all = || others.iter().chain([&own]);
        let mut probes: Vec<u32> = all().map(|means| means.probes).collect();
        probes.sort_unstable_by(|a, b| b.cmp(a));
        // If fewer than a majority reported, use the smallest capacity.
        let last = majority(voters).min(probes.len()) - 1;
        let probes = probes.get(last).copied().unwrap_or_default() as usize;
        let cut_off = all().filter(|means| means.is_cut_off).count();
        let is_slow = own.is_cut_off || cut_off >= majority(voters);
        let in_each_patience = is_slow.then_some((members / 20).max(1));
        Pace { at_once: (probes / 2).max(1), in_each_patience, patience }
    }

    /// Adds the rate limit that applies after many rejoins, when the work caused by removals is itself what keeps
    /// members from answering in time.
    #[must_use]
    pub(crate) fn where_many_are_back(self, members: usize) -> Self {
        let most = (members / MEMBERS_PER_OPENING.get()).max(OPENINGS_MIN.get());
        let in_each_patience = Some(self.in_each_patience.map_or(most, |other| other.min(most)));
        Pace { in_each_patience, ..self }
    }
}

/// The rate limiter for ballots about silent members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Openings {
    /// When the current window ends.
    until: Instant,
    /// The number of ballots opened in the current window.
    opened: usize,
}

impl Openings {
    /// Returns whether another ballot may open while `open` ballots are open, and counts it if so.
    pub(crate) fn take(&mut self, now: Instant, pace: Pace, open: usize) -> bool {
        if now >= self.until {
            *self = Openings { until: now + pace.patience, opened: 0 };
        }
        let may = open < pace.at_once && pace.in_each_patience.is_none_or(|most| self.opened < most);
        self.opened += usize::from(may);
        may
    }

    /// Returns when the current window ends.
    pub(crate) fn until(&self) -> Instant {
        self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(800);

    const WELL: Means = Means { probes: 64, is_cut_off: false };
    const CUT_OFF: Means = Means { probes: 64, is_cut_off: true };

    #[test]
    fn the_majority_with_the_most_to_spare_sets_the_pace() {
        let weak = Means { probes: 8, ..WELL };
        let at_once = |own, others: &[Means]| Pace::new(own, others, 3, 1_000, PATIENCE).at_once;
        assert_eq!(at_once(WELL, &[WELL, weak]), 32, "the weak one is not needed");
        assert_eq!(at_once(WELL, &[weak, weak]), 4);
        assert_eq!(at_once(WELL, &[weak]), 4, "the weak one is needed if the third is down");
        assert_eq!(at_once(weak, &[]), 4);
        assert_eq!(at_once(WELL, &[Means { probes: 0, ..WELL }]), 1, "at least one");
    }

    #[test]
    fn a_majority_that_hears_hardly_anybody_slows_a_leader_that_does() {
        let is_slow =
            |own, others: &[Means]| Pace::new(own, others, 5, 40, PATIENCE).in_each_patience.is_some();
        assert!(!is_slow(WELL, &[CUT_OFF, CUT_OFF, WELL, WELL]));
        assert!(is_slow(WELL, &[CUT_OFF, CUT_OFF, CUT_OFF, WELL]));
        assert!(is_slow(CUT_OFF, &[WELL, WELL, WELL, WELL]), "a cut-off leader is enough");
    }

    #[test]
    fn half_of_what_the_seeds_can_probe_is_open_at_once() {
        let pace = Pace::new(WELL, &[WELL, WELL], 3, 1_000, PATIENCE);
        let mut openings = Openings::default();
        assert!((0..32).all(|open| openings.take(Instant::START, pace, open)));
        assert!(!openings.take(Instant::START, pace, 32));
        assert!(openings.take(Instant::START, pace, 31), "one ballot has closed");
    }

    #[test]
    fn a_leader_that_hears_hardly_anybody_asks_about_a_twentieth_of_the_members_in_each_patience() {
        let pace = Pace::new(CUT_OFF, &[], 3, 40, PATIENCE);
        let mut openings = Openings::default();
        assert!((0..2).all(|_| openings.take(Instant::START, pace, 0)));
        assert!(!openings.take(Instant::START, pace, 0));
        assert!(openings.take(openings.until(), pace, 0));
        assert_eq!(Pace::new(CUT_OFF, &[], 3, 3, PATIENCE).in_each_patience, Some(1), "at least one");
    }

    #[test]
    fn where_many_are_back_a_few_are_asked_about_in_each_patience() {
        let pace = Pace::new(WELL, &[WELL, WELL], 3, 2_000, PATIENCE);
        assert_eq!(pace.where_many_are_back(2_000).in_each_patience, Some(5));
        assert_eq!(pace.where_many_are_back(40).in_each_patience, Some(4), "the minimum");
        let slow = Pace::new(CUT_OFF, &[CUT_OFF, CUT_OFF], 3, 20, PATIENCE);
        assert_eq!(slow.where_many_are_back(4_000).in_each_patience, Some(1), "the lower limit applies");
    }
}
