//! Finds a regular series of backups that has stopped. The seeds know no schedule, so they learn it from the history.

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::Timestamp;
use coterie_common::health::problems::{Problem, kinds};
use coterie_common::health::wording::rough_duration;

/// The number of backups in the record.
const KEPT_MAX: usize = 32;

/// The shortest period of a series. Manual backups can have equal shorter intervals by chance.
const PERIOD_MIN: Duration = Duration::from_secs(280);

/// Two intervals are equal if they differ by at most this part. A change of daylight saving time is a 24th of a day.
const TOLERANCE: u32 = 20;

/// The number of periods after which a series counts as retired.
const PERIODS_LISTED: u32 = 10;

/// The times of the last backups, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backups(VecDeque<Timestamp>);

impl Backups {
    pub(crate) fn record(&mut self, at: Timestamp) {
        if self.0.len() == KEPT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(at);
    }

    pub(crate) fn last(&self) -> Option<Timestamp> {
        self.0.back().copied()
    }

    /// Returns the end and the period of the latest three backups at equal intervals. Others may lie between them.
    fn series(&self) -> Option<(Timestamp, Duration)> {
        self.0.iter().rev().find_map(|&third| {
            self.0.iter().rev().find_map(|&second| {
                let period = third.since(second);
                let fits = |first: &Timestamp| second.since(*first).abs_diff(period) <= period / TOLERANCE;
                (period >= PERIOD_MIN && self.0.iter().any(fits)).then_some((third, period))
            })
        })
    }

    pub(crate) fn problem(&self, now: Timestamp) -> Option<Problem> {
        let (last, (end, period)) = (self.last()?, self.series()?);
        let gaps = self.0.iter().zip(self.0.iter().skip(1)).map(|(earlier, later)| later.since(*earlier));
        let mut gaps: Vec<_> = gaps.collect();
        gaps.sort_unstable();
        // A pause that has recurred belongs to the schedule, as when three hosts save one after the other each night.
        let period = gaps.iter().rev().nth(1).map_or(period, |gap| period.max(*gap));
        // A job that runs only on weekdays pauses for three periods.
        let usual = gaps.into_iter().filter(|gap| *gap <= period * 7 / 2).fold(period, Duration::max);
        let due = last.after(usual + period / 2);
        (now >= due && now.since(end) < period * PERIODS_LISTED).then(|| {
            let summary = format!("no backup has been saved since {last}");
            let detail = format!("{summary}, although one was saved every {}", rough_duration(period));
            Problem {
                since: Some(due),
                ..Problem::new(&kinds::BACKUPS_STOPPED, "", summary).with_detail(&detail)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first and the last hour in which the problem is listed, after backups at these minutes.
    fn listed(minutes: &[u64]) -> Option<(u64, u64)> {
        let at = |minute: u64| Timestamp::default().after(Duration::from_secs(60 * minute));
        let mut backups = Backups::default();
        minutes.iter().for_each(|minute| backups.record(at(*minute)));
        assert!(backups.0.len() <= KEPT_MAX);
        let mut hours = (0..2_000).filter(|hour| backups.problem(at(60 * hour)).is_some());
        Some((hours.next()?, hours.next_back()?))
    }

    fn at_hours(hours: &[u64]) -> Vec<u64> {
        hours.iter().map(|hour| 60 * hour).collect()
    }

    #[test]
    fn nightly_series_is_missed_after_half_a_day_and_retired_after_ten() {
        assert_eq!(listed(&at_hours(&[0, 24, 48])), Some((84, 287)));
        assert_eq!(listed(&at_hours(&[0, 24, 47])), Some((83, 276)));
        assert_eq!(listed(&Vec::from_iter((0..100).map(|hour| 60 * hour))), Some((101, 108)));
    }

    #[test]
    fn extra_backups_and_weekends_delay_the_problem() {
        assert_eq!(listed(&at_hours(&[0, 7, 24, 41, 48, 53])), Some((89, 287)));
        assert_eq!(listed(&at_hours(&[0, 72, 96, 120, 144, 168])), Some((252, 407)));
    }

    #[test]
    fn nightly_burst_is_a_nightly_series() {
        let minutes =
            Vec::from_iter((0..3).flat_map(|night| [0, 10, 20].map(|minute| 1_440 * night + minute)));
        assert_eq!(listed(&minutes), Some((84, 284)));
    }

    #[test]
    fn irregular_or_few_backups_are_no_series() {
        for minutes in [&[][..], &[0, 1_440], &[0, 1, 2, 3], &[0, 100, 300, 1_000]] {
            assert_eq!(listed(minutes), None, "{minutes:?}");
        }
    }
}
