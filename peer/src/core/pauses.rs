//! The rules that pause a shard, a leadership or a candidacy whose work keeps failing.
//!
//! A *quick end* is a failure, or a shard's release without a request, within [`STEADY_TIME`]. A *slow
//! failure* comes later, and only a report distinguishes it from finished work. A few of either cause no pause,
//! because an application may release a shard on purpose, and a single crash needs a quick restart.
//!
//! A pause after quick ends also prevents a busy loop. A pause after slow failures only gives way to another
//! candidate, so its owner ends it as soon as none does the work. The two kinds have separate counts.
//! Otherwise one quick end after a long outage would stop a lone worker for a minute.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::knob::Knob;
use coterie_common::base::limits::FAILURE_WINDOW;

/// The number of quick ends or slow failures in a row at which the first pause starts.
const ENDS_BEFORE_PAUSE: u32 = 5;

/// Work that lasts this long restarts its count of quick ends. So does a gap of this length before the first
/// pause.
const STEADY_TIME: Duration = Duration::from_secs(5);

/// The first and the longest pause. Each further end doubles the pause.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// The delay that replaces a pause while no other member does the work. It prevents a busy loop.
const VACANT_WORK_PACE: Knob<Duration> = Knob::new("VACANT_WORK_PACE", Duration::from_millis(250));

/// How long a count outlasts its pause if the work does not start again.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// The longest pause after slow failures. The first lasts as long as the failed attempt, and each further
/// failure doubles that. Work that fails after a minute thus spends ten times as long on a healthy worker as
/// on the broken one.
const SLOW_PAUSE_MAX: Duration = Duration::from_secs(600);

/// The counts and pauses of one kind of work. `K` identifies a shard, an election or a shard group.
#[derive(Clone, Debug)]
pub(crate) struct Pauses<K> {
    /// The quick ends.
    counts: BTreeMap<K, Count>,
    slow_counts: BTreeMap<K, Count>,
    paused: BTreeMap<K, Pause>,
    /// No pause ends before this time.
    deadline: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    until: Instant,
    /// The last failed attempt, if slow failures have caused the pause.
    slow_attempt: Option<Attempt>,
}

#[derive(Clone, Copy, Debug)]
struct Count {
    ends: u32,
    /// The time of the last of them.
    ended_at: Instant,
    /// From this time on, an offer starts a new count of quick ends, and a slow failure starts a new count of
    /// those.
    expires_at: Instant,
}

/// One attempt at the work.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    offered_at: Instant,
    /// When the application took the work. A shard can wait for that.
    pub(crate) started_at: Instant,
    /// The fencing token of a candidacy's first shard.
    pub(crate) first_token: Option<u64>,
}

impl Attempt {
    pub(crate) fn at(now: Instant) -> Self {
        Attempt { offered_at: now, started_at: now, first_token: None }
    }
}

impl<K> Default for Pauses<K> {
    fn default() -> Self {
        Pauses {
            counts: BTreeMap::new(),
            slow_counts: BTreeMap::new(),
            paused: BTreeMap::new(),
            deadline: Instant::NEVER,
        }
    }
}

impl<K: Ord + Clone> Pauses<K> {
    /// Counts an attempt that the application has ended as a failure. Returns the length of the pause, if one
    /// starts.
    pub(crate) fn count_failure(&mut self, work: K, attempt: Attempt, now: Instant) -> Option<Duration> {
        let duration = now.since(attempt.started_at);
        let pause = self.count_end(work.clone(), attempt, now);
        let last = self.slow_counts.get(&work).filter(|count| now < count.expires_at);
        if duration < STEADY_TIME || last.is_some_and(|count| attempt.offered_at < count.ended_at) {
            return pause;
        }
        let ends = last.map_or(1, |count| count.ends.saturating_add(1));
        let until = pause_end(ends, (duration, SLOW_PAUSE_MAX), now);
        let expires_at = until.unwrap_or(now) + FAILURE_WINDOW;
        self.slow_counts.insert(work.clone(), Count { ends, ended_at: now, expires_at });
        Some(self.start_pause(work, Pause { until: until?, slow_attempt: Some(attempt) }, now))
    }

    /// Counts the release of a shard with neither a request nor a failure. Returns the length of the pause,
    /// if one starts.
    pub(crate) fn count_release(&mut self, work: K, attempt: Attempt, now: Instant) -> Option<Duration> {
        self.restart_slow_count(&work);
        self.count_end(work, attempt, now)
    }

    fn count_end(&mut self, work: K, attempt: Attempt, now: Instant) -> Option<Duration> {
        self.handle_uncounted_end(&work, attempt, now);
        // Several workers of one member that fail together count once.
        if self.counts.get(&work).is_some_and(|count| attempt.offered_at < count.ended_at) {
            return None;
        }
        let ends = self.counts.get(&work).map_or(1, |count| count.ends.saturating_add(1));
        let Some(until) = pause_end(ends, PAUSE, now) else {
            self.counts.insert(work, Count { ends, ended_at: now, expires_at: now + STEADY_TIME });
            return None;
        };
        self.counts.insert(work.clone(), Count { ends, ended_at: now, expires_at: until + REMEMBERED_FOR });
        Some(self.start_pause(work, Pause { until, slow_attempt: None }, now))
    }

    fn start_pause(&mut self, work: K, pause: Pause, now: Instant) -> Duration {
        self.paused.insert(work, pause);
        self.deadline = self.deadline.min(pause.until);
        pause.until.since(now)
    }

    /// Handles an end that the work has not caused. It restarts the count of quick ends only if the work was
    /// steady.
    pub(crate) fn handle_uncounted_end(&mut self, work: &K, attempt: Attempt, now: Instant) {
        let has_expired = self.counts.get(work).is_some_and(|count| attempt.offered_at >= count.expires_at);
        if has_expired || now.since(attempt.started_at) >= STEADY_TIME {
            self.counts.remove(work);
            if self.paused.get(work).is_some_and(|pause| pause.slow_attempt.is_none()) {
                self.paused.remove(work);
            }
        }
    }

    /// Starts the gap before the next attempt only now, because the failed one has kept its shards or leadership.
    pub(crate) fn handle_handed_over(&mut self, work: &K, now: Instant) {
        if let Some(count) = self.counts.get_mut(work) {
            count.expires_at = count.expires_at.max(now + STEADY_TIME);
        }
    }

    /// Restarts both counts, and ends any pause.
    pub(crate) fn restart_count(&mut self, work: &K) {
        self.counts.remove(work);
        self.slow_counts.remove(work);
        self.paused.remove(work);
    }

    /// Restarts the count of slow failures, and ends a pause that they have caused.
    pub(crate) fn restart_slow_count(&mut self, work: &K) {
        self.slow_counts.remove(work);
        if self.paused.get(work).is_some_and(|pause| pause.slow_attempt.is_some()) {
            self.paused.remove(work);
        }
    }

    /// Ends each pause after slow failures that `is_useless`, because no other candidate does the work. The
    /// predicate also gets the last failed attempt. The count restarts, because this member may not be the
    /// cause. Returns whether a pause has ended.
    pub(crate) fn end_slow_pauses(&mut self, is_useless: impl Fn(&K, Attempt) -> bool) -> bool {
        let before = self.paused.len();
        let ends = |work: &K, pause: &mut Pause| pause.slow_attempt.is_some_and(|it| is_useless(work, it));
        for (work, _) in self.paused.extract_if(.., ends) {
            self.slow_counts.remove(&work);
        }
        let has_ended = self.paused.len() < before;
        if has_ended {
            self.update_deadline();
        }
        has_ended
    }

    /// Frees the counts that no end can continue. It is needed only if there is no bound on the keys.
    pub(crate) fn remove_expired(&mut self, now: Instant) {
        self.counts.retain(|_, count| now < count.expires_at + STEADY_TIME);
        self.slow_counts.retain(|_, count| now < count.expires_at);
    }

    /// Ends the pauses that are over, and returns whether there was one.
    pub(crate) fn poll(&mut self, now: Instant) -> bool {
        let is_due = now >= self.deadline;
        if is_due {
            self.paused.retain(|_, pause| now < pause.until);
            self.update_deadline();
        }
        is_due
    }

    fn update_deadline(&mut self) {
        self.deadline = self.paused.values().map(|pause| pause.until).min().unwrap_or(Instant::NEVER);
    }

    pub(crate) fn is_paused(&self, work: &K) -> bool {
        self.paused.contains_key(work)
    }

    /// Returns whether a new campaign or candidacy must wait. A pause only gives way to others, so work that `is_vacant`
    /// waits for no more than [`VACANT_WORK_PACE`].
    pub(crate) fn delays(&self, work: &K, now: Instant, is_vacant: impl FnOnce() -> bool) -> bool {
        self.is_paused(work) && (Some(now) < self.pace_end(work) || !is_vacant())
    }

    fn pace_end(&self, work: &K) -> Option<Instant> {
        self.counts.get(work).map(|count| count.ended_at + VACANT_WORK_PACE.get())
    }

    /// Returns when the time alone can next change the result of [`delays`](Self::delays).
    pub(crate) fn delay_deadline(&self, now: Instant) -> Instant {
        self.paused()
            .filter_map(|work| self.pace_end(work))
            .filter(|end| now < *end)
            .fold(self.deadline, Instant::min)
    }

    /// Returns the paused work, in ascending order.
    pub(crate) fn paused(&self) -> impl ExactSizeIterator<Item = &K> {
        self.paused.keys()
    }

    /// Returns when the next pause ends, or `Instant::NEVER` if there is none.
    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }
}

/// Returns until when the work pauses after `ends` in a row, if it does. The pair has the first and the
/// longest pause.
fn pause_end(ends: u32, (first, longest): (Duration, Duration), now: Instant) -> Option<Instant> {
    let doublings = ends.checked_sub(ENDS_BEFORE_PAUSE)?;
    Some(round_up(now + first.saturating_mul(2u32.saturating_pow(doublings)).min(longest)))
}

/// Rounds up to a whole second, so that the pauses of many shards end in one update.
fn round_up(time: Instant) -> Instant {
    let elapsed = time.since(Instant::START);
    Instant::START + Duration::from_secs(elapsed.as_secs() + u64::from(elapsed.subsec_nanos() > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::START + Duration::from_millis(millis)
    }

    /// Returns a table in which shard 7 has ended `ends` times at the start.
    fn after_ends(ends: u32) -> Pauses<u32> {
        let mut pauses = Pauses::default();
        (0..ends).for_each(|_| _ = pauses.count_end(7, Attempt::at(at(0)), at(0)));
        pauses
    }

    #[test]
    fn fifth_end_starts_a_pause_that_doubles_to_a_minute() {
        let (mut pauses, mut now) = (Pauses::default(), at(0));
        let mut seconds = Vec::new();
        for _ in 0..50 {
            let pause = pauses.count_end(7, Attempt::at(now), now).unwrap_or_default();
            assert_eq!((pauses.is_paused(&7), pauses.is_paused(&8)), (!pause.is_zero(), false));
            now = now + pause;
            assert_eq!(pauses.poll(now), !pause.is_zero());
            seconds.push(pause.as_secs());
        }
        assert_eq!(seconds[..11], [0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 60]);
        assert_eq!((seconds[49], pauses.deadline()), (60, Instant::NEVER));
    }

    /// Returns the seconds of the pause after each failure. Each attempt takes `seconds`, and follows the
    /// pause and `gap`.
    fn slow_pauses(seconds: u64, gap: u64) -> Vec<u64> {
        let (mut pauses, mut now) = (Pauses::default(), at(0));
        let mut fail = || {
            let attempt = Attempt::at(now);
            now = now + Duration::from_secs(seconds);
            let pause = pauses.count_failure(7, attempt, now).unwrap_or_default();
            now = now + pause + Duration::from_secs(gap);
            pauses.poll(now);
            pause.as_secs()
        };
        (0..50).map(|_| fail()).collect()
    }

    #[test]
    fn pause_after_slow_failures_doubles_from_the_attempt_to_ten_minutes() {
        assert_eq!(slow_pauses(6, 0)[..13], [0, 0, 0, 0, 6, 12, 24, 48, 96, 192, 384, 600, 600]);
        assert_eq!(slow_pauses(60, 0)[..9], [0, 0, 0, 0, 60, 120, 240, 480, 600]);
        assert_eq!([slow_pauses(299, 0)[49], slow_pauses(6, 293)[49]], [600, 600]);
    }

    #[test]
    fn failures_five_minutes_apart_cause_no_pause() {
        for (seconds, gap) in [(300, 0), (6, 294), (3_600, 0), (6, 3_600)] {
            assert_eq!(slow_pauses(seconds, gap), [0; 50]);
        }
    }

    #[test]
    fn overlapping_slow_failures_count_once_and_keep_the_pause() {
        let mut pauses = Pauses::default();
        for round in 0..5 {
            assert!(!pauses.is_paused(&7));
            for worker in 0..10 {
                pauses.count_failure(7, Attempt::at(at(7_000 * round)), at(7_000 * round + 6_000 + worker));
            }
        }
        assert!(pauses.is_paused(&7));
    }

    #[test]
    fn steady_work_restarts_the_count() {
        assert!(after_ends(4).count_end(7, Attempt::at(at(0)), at(4_999)).is_some());
        assert!(after_ends(4).count_end(7, Attempt::at(at(0)), at(5_000)).is_none());
        for (requested_at, is_paused) in [(5_999, true), (6_000, false)] {
            let mut pauses = after_ends(5);
            pauses.handle_uncounted_end(&7, Attempt::at(at(1_000)), at(requested_at));
            assert_eq!(pauses.count_end(7, Attempt::at(at(7_000)), at(7_000)).is_some(), is_paused);
        }
    }

    #[test]
    fn time_before_the_start_is_neither_work_nor_a_gap() {
        let attempt = Attempt { started_at: at(60_000), ..Attempt::at(at(0)) };
        assert!(after_ends(4).count_end(7, attempt, at(64_999)).is_some());
        assert!(after_ends(4).count_end(7, attempt, at(65_000)).is_none());
    }

    #[test]
    fn gap_starts_after_the_hand_over() {
        for (offered_at, is_paused) in [(13_999, true), (14_000, false)] {
            let mut pauses = after_ends(4);
            pauses.handle_handed_over(&7, at(9_000));
            assert_eq!(pauses.count_end(7, Attempt::at(at(offered_at)), at(offered_at)).is_some(), is_paused);
        }
    }

    #[test]
    fn overlapping_attempts_count_once() {
        let mut pauses = Pauses::default();
        let mut fail_ten = |round: u64| {
            let ends = (0..10)
                .map(|it| pauses.count_end(7, Attempt::at(at(100 * round)), at(100 * round + 50 + it)));
            ends.flatten().count()
        };
        assert_eq!([0, 1, 2, 3, 4].map(&mut fail_ten), [0, 0, 0, 0, 1]);
    }

    #[test]
    fn count_expires_without_new_work() {
        for (ends, expiry) in [(4, 5_000), (5, 601_000)] {
            assert!(after_ends(ends).count_end(7, Attempt::at(at(expiry - 1)), at(expiry + 1)).is_some());
            assert!(after_ends(ends).count_end(7, Attempt::at(at(expiry)), at(expiry + 1)).is_none());
            let mut pauses = after_ends(ends);
            pauses.remove_expired(at(expiry + 4_999));
            assert_eq!(pauses.counts.len(), 1);
            pauses.remove_expired(at(expiry + 5_000));
            assert!(pauses.counts.is_empty());
        }
    }

    #[test]
    fn pauses_within_one_second_end_together() {
        let mut pauses = Pauses::default();
        for shard in 1..=1_000 {
            (0..5).for_each(|_| _ = pauses.count_end(shard, Attempt::at(at(shard)), at(shard)));
        }
        assert!(!pauses.poll(at(1_999)) && pauses.paused().len() == 1_000);
        assert!(pauses.poll(at(2_000)) && pauses.paused().len() == 0);
    }
}
