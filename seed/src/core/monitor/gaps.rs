//! Measures the outages of all seeds.
//!
//! A seed that was not ready may only have been cut off. A leader that becomes ready therefore asks the others how long
//! their own gap has lasted. Any majority includes a seed of the last working one, so the shortest gap is the cluster's.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::wire::message::SeedId;

/// The shortest gap that counts as an outage. An ordinary election takes less.
const OUTAGE_MIN: Duration = Duration::from_millis(1_500);

/// How long a seed must be ready before its gap is over. A seed that resumes from a pause seems ready for 3 s at most.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// How long the leader waits for the seeds beyond a majority.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// The first pause before the leader repeats its question. A seed can vote before its own connection to the leader is back.
const REPEAT_AFTER: Duration = Duration::from_millis(250);

/// The least time from the last event to the start of an outage. It exceeds the rounding of timestamps.
const ROUNDING: Duration = Duration::from_millis(1);

/// The time since a seed stopped being ready.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) duration: Duration,
    pub(crate) has_restarted: bool,
    pub(crate) has_stalled: bool,
}

/// This seed's readiness over time, and its question as the leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gaps {
    /// How long before the start of the process this seed was last ready.
    pub(crate) downtime: Duration,
    last_ready: Option<Instant>,
    last_run: Option<Instant>,
    /// The end of the last stall that was long enough for an outage.
    last_stall: Option<Instant>,
    /// The last gap: when the seed was ready before it, if it was in this process, and when it ended.
    last_gap: Option<(Option<Instant>, Instant)>,
    /// When the leader asked, and the answers.
    survey: Option<(Instant, BTreeMap<SeedId, Gap>)>,
    /// When the leader next sends its question.
    ask_at: Instant,
    /// The last term in which this seed has recorded its leadership, or has seen the bootstrap.
    pub(crate) noted_term: u64,
}

impl Gaps {
    /// Records that the process runs.
    pub(crate) fn record_run(&mut self, now: Instant) {
        if self.last_run.replace(now).is_some_and(|at| now.since(at) >= OUTAGE_MIN) {
            self.last_stall = Some(now);
        }
    }

    /// Records that the seed is ready. Returns whether that ends a gap.
    pub(crate) fn record_ready(&mut self, now: Instant) -> bool {
        let ends_gap = self.is_open(now);
        if ends_gap {
            self.last_gap = self.start_of_gap(now).map(|start| (start, now));
        }
        self.last_ready = Some(now);
        ends_gap
    }

    /// Makes the downtime start after an event that was committed `age` before the start of the process. The shell records
    /// readiness only once per second, so the outage would otherwise explain the events of the second before it.
    pub(crate) fn limit_downtime(&mut self, age: Duration) {
        self.downtime = self.downtime.min(age.saturating_sub(ROUNDING));
    }

    fn is_open(&self, now: Instant) -> bool {
        self.last_ready.is_none_or(|at| now.since(at) >= OUTAGE_MIN)
    }

    #[expect(clippy::option_option, reason = "the inner value is that of `last_ready`")]
    fn start_of_gap(&self, now: Instant) -> Option<Option<Instant>> {
        let unsettled = self.last_gap.filter(|(_, end)| self.last_ready < Some(*end + SETTLE_TIME));
        unsettled.map(|(start, _)| start).or(self.is_open(now).then_some(self.last_ready))
    }

    /// Returns this seed's answer to the leader.
    pub(crate) fn own(&self, now: Instant) -> Gap {
        match self.start_of_gap(now) {
            None => Gap::default(),
            Some(Some(start)) => Gap {
                duration: now.since(start),
                has_restarted: false,
                has_stalled: self.last_stall > Some(start),
            },
            Some(None) => Gap {
                duration: self.downtime.saturating_add(now.since(Instant::START)),
                has_restarted: true,
                has_stalled: false,
            },
        }
    }

    /// Returns whether the seed has been ready for so long that no gap is open.
    pub(crate) fn is_settled(&self, now: Instant) -> bool {
        self.start_of_gap(now).is_none()
    }

    /// Ends the gap that this process has started with, because another seed has none. In a quick rolling restart, the next
    /// leader would otherwise find such a gap on each seed. A later gap stays, because the report may be older than that.
    pub(crate) fn handle_steady_seed(&mut self, now: Instant) {
        if self.own(now).has_restarted {
            self.close(now);
        }
    }

    /// Ends the gap, because this seed has applied a new entry that covers it.
    pub(crate) fn close(&mut self, now: Instant) {
        (self.last_ready, self.last_gap, self.survey) = (Some(now), None, None);
    }

    /// Starts a survey if this seed has a gap.
    pub(crate) fn begin_survey(&mut self, now: Instant, me: SeedId) {
        let own = self.own(now);
        if own != Gap::default() {
            (self.survey, self.ask_at) = (Some((now, [(me, own)].into())), now);
        }
    }

    /// Returns the number of the survey if its question is due.
    pub(crate) fn poll_question(&mut self, now: Instant) -> Option<u64> {
        let (start, _) = self.survey.as_ref().filter(|_| now >= self.ask_at)?;
        self.ask_at = now + REPEAT_AFTER.max(now.since(*start) / 2);
        Some(start.as_nanos())
    }

    pub(crate) fn handle_answer(&mut self, seed: SeedId, number: u64, gap: Gap) {
        if let Some((_, answers)) = self.survey.as_mut().filter(|(at, _)| at.as_nanos() == number) {
            answers.entry(seed).or_insert(gap);
        }
    }

    /// Ends the survey when `expected` seeds have answered, or a majority has and its time is over. Returns its start and
    /// its answers if each shows a gap.
    pub(crate) fn poll_survey(
        &mut self,
        now: Instant,
        expected: usize,
        is_majority: impl Fn(&BTreeSet<SeedId>) -> bool,
    ) -> Option<(Instant, BTreeMap<SeedId, Gap>)> {
        let ended = self.survey.take_if(|(at, answers)| {
            (answers.len() >= expected || now >= *at + ANSWER_TIME)
                && is_majority(&answers.keys().copied().collect())
        });
        ended.filter(|(_, answers)| answers.values().all(|gap| *gap != Gap::default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::START + Duration::from_secs(seconds)
    }

    fn gap(seconds: u64) -> Gap {
        Gap { duration: Duration::from_secs(seconds), ..Gap::default() }
    }

    #[test]
    fn gap_names_only_its_own_stall() {
        let mut gaps = Gaps::default();
        for second in (0..=9).chain(20..=29) {
            gaps.record_run(at(second));
            gaps.record_ready(at(second));
            if second == 20 {
                assert_eq!(gaps.own(at(20)), Gap { has_stalled: true, ..gap(11) });
            }
        }
        (30..=40).for_each(|second| gaps.record_run(at(second)));
        assert_eq!(gaps.own(at(40)), gap(11));
    }

    #[test]
    fn gap_spans_a_restart_and_a_moment_of_readiness() {
        let mut gaps = Gaps { downtime: Duration::from_secs(10), ..Gaps::default() };
        assert!(gaps.record_ready(at(1)));
        assert_eq!(gaps.own(at(2)), Gap { has_restarted: true, ..gap(12) });
        assert!((2..=9).all(|second| !gaps.record_ready(at(second))));
        assert_eq!(gaps.own(at(10)), Gap::default());
        assert!(gaps.record_ready(at(30)) && gaps.record_ready(at(33)));
        assert_eq!(gaps.own(at(33)), gap(24));
    }

    #[test]
    fn steady_seed_ends_only_the_gap_of_a_restart() {
        let mut gaps = Gaps { downtime: Duration::from_secs(10), ..Gaps::default() };
        gaps.record_ready(at(1));
        assert!(!gaps.is_settled(at(1)));
        gaps.handle_steady_seed(at(1));
        assert!(gaps.is_settled(at(2)));
        gaps.handle_steady_seed(at(9));
        assert_eq!(gaps.own(at(9)), gap(8));
    }

    #[test]
    fn one_seed_that_was_ready_disproves_an_outage() {
        for (seconds, is_outage) in [(0, false), (5, true)] {
            let mut gaps = Gaps::default();
            gaps.begin_survey(at(60), SeedId(0));
            let number = gaps.poll_question(at(60)).unwrap();
            // No other seed can be asked yet.
            assert_eq!(gaps.poll_survey(at(60), 1, |seeds| seeds.len() > 1), None);
            assert_eq!([60, 63].map(|second| gaps.poll_question(at(second))), [None, Some(number)]);
            gaps.handle_answer(SeedId(1), number, gap(seconds));
            assert_eq!(gaps.poll_survey(at(63), 2, |seeds| seeds.len() > 1).is_some(), is_outage);
        }
    }
}
