//! Finds the services that have recently lost more than half of their instances, for any cause.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::{Epoch, Timestamp};

use crate::core::registry::{InstanceCounts, Registry};

/// The baseline is the highest number of available instances in the present period of this length and the one before.
const PERIOD: Duration = Duration::from_secs(300);

/// How long a loss must last. The restart of a service's only instance usually takes less.
const LISTED_AFTER: Duration = Duration::from_secs(10);

/// How long a loss is listed. A planned end and a failure look the same.
const KEPT_FOR: Duration = Duration::from_secs(3_600);

/// The number of losses in the record.
const LOSSES_MAX: usize = 256;

/// The recent numbers of instances.
#[derive(Clone, Debug, Default)]
pub(crate) struct Losses {
    counts: BTreeMap<String, InstanceCounts>,
    counted_at: Epoch,
    /// The highest numbers of available instances in the last period and in this one, for the services without a loss.
    peaks: BTreeMap<String, [usize; 2]>,
    period_start: Timestamp,
    /// The baseline and the time of each loss.
    lost: BTreeMap<String, (u64, Timestamp)>,
}

impl Losses {
    /// Counts the instances again if the catalog has changed.
    pub(crate) fn count(&mut self, registry: &Registry) {
        if std::mem::replace(&mut self.counted_at, registry.services_epoch()) != self.counted_at {
            self.counts = registry.instance_counts();
        }
    }

    pub(crate) fn counts(&self) -> &BTreeMap<String, InstanceCounts> {
        &self.counts
    }

    /// Compares the counts with the baselines. `reported` has the losses of the other seeds, which outlast this one's restart.
    pub(crate) fn poll<'a>(
        &mut self,
        now: Timestamp,
        reported: impl Iterator<Item = (&'a String, &'a (u64, Timestamp))>,
    ) {
        let Losses { counts, peaks, lost, .. } = self;
        if now.since(self.period_start) >= PERIOD || now < self.period_start {
            self.period_start = now;
            peaks.values_mut().for_each(|peak| *peak = [peak[1], 0]);
        }
        for (name, count) in counts.iter().filter(|(name, _)| !lost.contains_key(*name)) {
            match peaks.get_mut(name) {
                Some([_, peak]) => *peak = count.available.max(*peak),
                None => drop(peaks.insert(name.clone(), [0, count.available])),
            }
        }
        let is_lost = |name: &String, baseline: u64| {
            2 * counts.get(name).map_or(0, InstanceCounts::remaining) < baseline
        };
        let baseline = |peak: [usize; 2]| peak[0].max(peak[1]) as u64;
        let dropped =
            peaks.extract_if(.., |name, peak| is_lost(name, baseline(*peak)) || !counts.contains_key(name));
        let new = dropped.map(|(name, peak)| (name, (baseline(peak), now)));
        for (name, loss) in reported.map(|(name, loss)| (name.clone(), *loss)).chain(new) {
            if lost.len() < LOSSES_MAX {
                lost.entry(name).or_insert(loss);
            }
        }
        lost.retain(|_, (baseline, since)| *baseline > 0 && now.since(*since) < KEPT_FOR);
        // A partial recovery must not lower the baseline.
        for (name, (baseline, _)) in lost.extract_if(.., |name, (baseline, _)| !is_lost(name, *baseline)) {
            let [_, peak] = peaks.entry(name).or_default();
            *peak = usize::try_from(baseline).unwrap_or(usize::MAX).max(*peak);
        }
    }

    /// Returns the losses that have lasted.
    pub(crate) fn listed(&self, now: Timestamp) -> BTreeMap<String, (u64, Timestamp)> {
        let lasting = self.lost.iter().filter(|(_, (_, since))| now.since(*since) >= LISTED_AFTER);
        lasting.map(|(name, loss)| (name.clone(), *loss)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of seconds with a listed loss. Each phase has its available and draining instances, and its length.
    fn seconds_listed(phases: &[(usize, usize, u64)]) -> usize {
        let (mut losses, mut now, mut listed) = (Losses::default(), Timestamp::default(), 0);
        for &(available, draining, seconds) in phases {
            let counts = InstanceCounts { available, draining, total: available + draining };
            losses.counts = (counts.total > 0).then(|| ("web".to_owned(), counts)).into_iter().collect();
            for _ in 0..seconds {
                now = now.after(Duration::from_secs(1));
                losses.poll(now, [].into_iter());
                listed += losses.listed(now).len();
            }
        }
        listed
    }

    #[test]
    fn loss_of_most_instances_is_listed_until_it_ends() {
        assert_eq!(seconds_listed(&[(7, 0, 5), (2, 0, 30), (4, 0, 30)]), 20);
        assert_eq!(seconds_listed(&[(7, 0, 5), (5, 0, 100), (3, 0, 30)]), 20);
        assert_eq!(seconds_listed(&[(7, 0, 5), (3, 0, 3), (4, 0, 3), (2, 0, 30)]), 20);
        assert_eq!(seconds_listed(&[(3, 0, 5), (0, 3, 5), (0, 0, 9_000)]), 3_590);
    }

    #[test]
    fn updates_drains_and_slow_scaling_raise_nothing() {
        for phases in [
            &[(2, 0, 5), (1, 0, 60), (2, 0, 5)][..],
            &[(3, 0, 5), (6, 0, 60), (3, 0, 60)],
            &[(1, 0, 5), (0, 0, 9), (1, 0, 60)],
            &[(3, 0, 5), (0, 3, 600), (0, 0, 60)],
            &[(8, 0, 5), (4, 0, 600), (2, 0, 600), (1, 0, 60)],
        ] {
            assert_eq!(seconds_listed(phases), 0, "{phases:?}");
        }
    }
}
