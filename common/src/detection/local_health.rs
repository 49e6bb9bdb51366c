//! Detects whether this node itself is slow or cut off.
//!
//! Most false suspicions are caused by the suspecting node, which stalled or lost its network (Lifeguard; Dadgar,
//! Phillips and Currey 2018). Each node therefore keeps a health score from 1 (healthy) to 8. A degraded node tolerates
//! silence for longer and takes on fewer probes. The score never delays the reaction to a broken or refused connection.
//!
//! As in Lifeguard, each problem raises the score. Lifeguard counts feedback from other nodes, whereas this score
//! counts the node's own measurements and decays with time.

use std::time::Duration;

use crate::Instant;
use crate::base::knob::Knob;

/// The wake-up delay at which the event loop counts as stalled. It is ten times the worst scheduling delay measured on
/// two busy cores.
const STALL_THRESHOLD: Knob<Duration> = Knob::new("STALL_THRESHOLD", Duration::from_millis(100));

/// The wake-up delay at which the process counts as paused, which raises the score by 3 instead of 1.
const PAUSE_THRESHOLD: Knob<Duration> = Knob::new("PAUSE_THRESHOLD", Duration::from_secs(1));

/// The minimum number of silent links from which a node may blame itself. With one link, either end may be at fault.
const SILENT_LINKS_MIN: Knob<usize> = Knob::new("SILENT_LINKS_MIN", 2).at_least(2);

/// The time in which the score decays by 1. The effects of one pause arrive within this time.
const DECAY_INTERVAL: Knob<Duration> = Knob::new("DECAY_INTERVAL", Duration::from_secs(2));

/// Penalties within [`DECAY_INTERVAL`] divided by this value count once, because one cause has many symptoms.
///
/// The window is an estimate. It is shorter than the interval, so the score does not decay while penalties continue.
const PENALTY_WINDOW_DIVISOR: u32 = 4;

/// The time in which the recorded wake-up delay decays by half.
const LATENESS_HALF_LIFE: Knob<Duration> = Knob::new("LATENESS_HALF_LIFE", Duration::from_secs(1));

/// The ping loss rate at which each further retry is penalized. One bad neighbour out of four stays below it.
const LOSS_THRESHOLD: f64 = 0.25;

/// A node's health score, with its recent wake-up delay and ping loss.
#[derive(Clone, Debug, Default)]
pub struct LocalHealth {
    /// The penalty points, and when they last increased. `None` if there has never been a penalty.
    penalties: Option<(u32, Instant)>,
    /// The worst recent wake-up delay, and when it occurred.
    late: Option<(Duration, Instant)>,
    /// One bit for each of the last 64 ping rounds, set if the round needed a retry.
    repeats: u64,
    /// Whether most links are silent now. `cut_off_at` is the last time that this was true.
    is_cut_off: bool,
    cut_off_at: Option<Instant>,
    /// Until this time, silence is not evidence against others, because most links fell silent at once.
    silence_counts_from: Instant,
}

impl LocalHealth {
    /// The score of a healthy node.
    pub const HEALTHY: u32 = 1;

    /// The worst score.
    pub const WORST: u32 = 8;

    /// Records that the event loop woke at `now` for `deadline`. Returns whether it had stalled.
    pub fn record_wakeup(&mut self, now: Instant, deadline: Instant) -> bool {
        let late = now.since(deadline);
        if late > self.lateness(now) {
            self.late = Some((late, now));
        }
        if late >= STALL_THRESHOLD.get() {
            self.penalize(now, if late >= PAUSE_THRESHOLD.get() { 3 } else { 1 });
        }
        late >= STALL_THRESHOLD.get()
    }

    /// Records that `silent` of `links` links are waiting for an answer. Returns whether most links have just
    /// fallen silent, which suggests that this node is cut off.
    ///
    /// If most of several links are silent, the node blames itself for the `grace` period. After that, the silence
    /// counts again, because the neighbours may have died together.
    pub fn record_silence(&mut self, now: Instant, silent: usize, links: usize, grace: Duration) -> bool {
        assert!(silent <= links, "{silent} of {links} links are silent");
        let most_are_silent = silent >= SILENT_LINKS_MIN.get() && silent * 2 > links;
        let begins = most_are_silent && !self.is_cut_off;
        self.is_cut_off = most_are_silent;
        if most_are_silent {
            self.cut_off_at = Some(now);
        }
        if begins {
            self.silence_counts_from = now + grace;
            self.penalize(now, 1);
        }
        begins
    }

    /// Returns whether silence is currently more likely to be this node's fault.
    pub fn is_silence_local(&self, now: Instant) -> bool {
        now < self.silence_counts_from
    }

    /// Returns whether most links were silent together within the last `within`.
    pub fn was_cut_off_within(&self, now: Instant, within: Duration) -> bool {
        self.cut_off_at.is_some_and(|at| now.since(at) <= within)
    }

    /// Returns the time from which silence counts as evidence against others again.
    pub fn silence_counts_from(&self) -> Instant {
        self.silence_counts_from
    }

    /// Records an answered ping round. `repeated` is whether the round needed a retry.
    pub fn record_answer(&mut self, now: Instant, repeated: bool) {
        self.repeats = self.repeats << 1 | u64::from(repeated);
        if repeated && self.loss() >= LOSS_THRESHOLD {
            self.penalize(now, 1);
        }
    }

    /// Records that a probe failed because this node lacked resources or stalled.
    pub fn record_probe_failure(&mut self, now: Instant) {
        self.penalize(now, 1);
    }

    fn penalize(&mut self, now: Instant, steps: u32) {
        let is_new_cause = self
            .penalties
            .is_none_or(|(_, last)| now.since(last) >= DECAY_INTERVAL.get() / PENALTY_WINDOW_DIVISOR);
        if is_new_cause {
            self.penalties = Some(((self.score(now) - 1 + steps).min(LocalHealth::WORST - 1), now));
        }
        assert!(self.score(now) > 1, "the penalty at {now:?} did not raise the score");
    }

    /// Returns the health score, from 1 (healthy) to 8. Only time lowers it, because no event proves a recovery.
    pub fn score(&self, now: Instant) -> u32 {
        let (penalties, last) = self.penalties.unwrap_or_default();
        let decayed = now.since(last).as_nanos() / DECAY_INTERVAL.get().as_nanos();
        1 + penalties.saturating_sub(u32::try_from(decayed).unwrap_or(u32::MAX))
    }

    /// Returns whether the score is above 1.
    pub fn is_degraded(&self, now: Instant) -> bool {
        self.score(now) > 1
    }

    /// Returns the worst recent wake-up delay, decayed by its age.
    pub fn lateness(&self, now: Instant) -> Duration {
        let Some((late, at)) = self.late else { return Duration::ZERO };
        let halvings = now.since(at).as_nanos() / LATENESS_HALF_LIFE.get().as_nanos();
        late / 2_u32.pow(u32::try_from(halvings).unwrap_or(u32::MAX).min(31))
    }

    /// Returns the share of the last 64 ping rounds that needed a retry. Rounds before the first count as lossless.
    pub fn loss(&self) -> f64 {
        f64::from(self.repeats.count_ones()) / 64.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: Instant = Instant::from_nanos(60_000_000_000);

    fn after(ms: u64) -> Instant {
        NOON + Duration::from_millis(ms)
    }

    #[test]
    fn stall_degrades_node_temporarily() {
        let mut health = LocalHealth::default();
        assert!(!health.record_wakeup(after(99), NOON));
        assert_eq!(health.score(after(99)), 1);
        assert!(health.record_wakeup(after(100), NOON));
        assert_eq!((health.score(after(2_099)), health.score(after(2_100))), (2, 1));
    }

    #[test]
    fn penalties_accumulate_up_to_eight() {
        let mut health = LocalHealth::default();
        assert!(health.record_wakeup(after(1_000), NOON));
        assert_eq!(health.score(after(1_000)), 4);
        health.record_probe_failure(after(1_499));
        assert_eq!(health.score(after(1_499)), 4, "penalties close together count once");
        (0..10).for_each(|i| health.record_probe_failure(after(1_500 + 500 * i)));
        assert_eq!(health.score(after(6_000)), 8);
        assert_eq!((health.score(after(18_000)), health.score(after(20_000))), (2, 1));
    }

    #[test]
    fn worst_wakeup_delay_decays() {
        let mut health = LocalHealth::default();
        health.record_wakeup(after(40), NOON);
        health.record_wakeup(after(60), after(50));
        assert_eq!(health.lateness(after(60)), Duration::from_millis(40));
        assert_eq!(health.lateness(after(1_040)), Duration::from_millis(20));
        health.record_wakeup(after(4_110), after(4_100));
        assert_eq!(health.lateness(after(4_110)), Duration::from_millis(10));
    }

    #[test]
    fn majority_silence_is_local_during_grace() {
        const GRACE: Duration = Duration::from_millis(800);
        let mut health = LocalHealth::default();
        assert!(!health.record_silence(NOON, 1, 1, GRACE), "with one link, either end may be at fault");
        assert!(!health.record_silence(NOON, 2, 4, GRACE));
        assert!(!health.is_degraded(NOON) && !health.is_silence_local(NOON));
        assert!(health.record_silence(NOON, 3, 4, GRACE));
        assert!(health.is_degraded(NOON) && health.is_silence_local(after(799)));
        assert!(!health.record_silence(after(700), 4, 4, GRACE), "the node is already cut off");
        assert!(!health.is_silence_local(after(800)), "silence counts after the grace period");
        assert!(!health.record_silence(after(900), 1, 4, GRACE));
        assert!(health.record_silence(after(5_000), 3, 4, GRACE), "the node is cut off again");
    }

    #[test]
    fn high_ping_loss_degrades_node() {
        let mut health = LocalHealth::default();
        (0..15).for_each(|_| health.record_answer(NOON, true));
        assert!(!health.is_degraded(NOON));
        (0..64).for_each(|i| health.record_answer(NOON, i % 4 == 0));
        assert_eq!(health.loss(), 0.25);
        assert!(health.is_degraded(NOON));
    }
}
