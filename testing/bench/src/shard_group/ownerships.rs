//! The workers' reports, and the check that they show one owner of a shard at a time with rising tokens.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::Timestamp;
use serde::{Deserialize, Serialize};

/// One line that a worker prints. Workers delay their reports, so only those of one worker are in order.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) worker: usize,
    pub(super) shard: u32,
    pub(super) event: Event,
    /// The fencing token. kazoo has none.
    pub(super) token: Option<u64>,
    pub(super) at: Timestamp,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Event {
    /// The shard's code runs.
    Started,
    /// The shard's code has stopped on request, and releases the shard next.
    Released,
    /// The worker has lost the shard.
    Lost,
}

/// One worker's time as the owner of a shard.
#[derive(Clone, Copy, Debug)]
struct Ownership {
    worker: usize,
    token: Option<u64>,
    start: Timestamp,
    end: Option<Timestamp>,
}

/// The ownerships of each shard according to the reports so far, in the order of their starts.
#[derive(Debug)]
pub(super) struct Ownerships(Vec<Vec<Ownership>>);

impl Ownerships {
    pub(super) fn new(shards: u32) -> Self {
        Ownerships(vec![Vec::new(); shards as usize])
    }

    /// Applies a report. A loss is an error, because the benchmark causes none.
    pub(super) fn apply(&mut self, Report { worker, shard, event, token, at }: Report) -> Result<(), String> {
        let all = self.0.get_mut(shard as usize).ok_or_else(|| format!("there is no shard {shard}"))?;
        match event {
            Event::Started => {
                let position = all.partition_point(|other| other.start <= at);
                all.insert(position, Ownership { worker, token, start: at, end: None });
            }
            Event::Released => {
                let own = all.iter_mut().find(|it| it.worker == worker && it.end.is_none());
                own.ok_or_else(|| format!("worker {worker} released shard {shard} without owning it"))?.end =
                    Some(at);
            }
            Event::Lost => return Err(format!("worker {worker} lost shard {shard} without a fault")),
        }
        Ok(())
    }

    /// Records that `worker` was killed at `time`, which it cannot report itself.
    pub(super) fn record_kill(&mut self, worker: usize, time: Timestamp) {
        for ownership in self.0.iter_mut().flatten().filter(|it| it.worker == worker) {
            ownership.end.get_or_insert(time);
        }
    }

    /// Returns the latest start, if each shard has one owner among `workers` and their counts differ by at most one.
    pub(super) fn balanced_since(&self, workers: &BTreeSet<usize>) -> Option<Timestamp> {
        let mut counts: BTreeMap<usize, usize> = workers.iter().map(|worker| (*worker, 0)).collect();
        let mut latest = Timestamp::default();
        for all in &self.0 {
            let mut current = all.iter().filter(|it| it.end.is_none());
            let (Some(owner), None) = (current.next(), current.next()) else { return None };
            *counts.get_mut(&owner.worker)? += 1;
            latest = latest.max(owner.start);
        }
        (counts.values().max()? - counts.values().min()? <= 1).then_some(latest)
    }

    /// Returns the first end of an ownership at or after `time`.
    pub(super) fn first_end_since(&self, time: Timestamp) -> Option<Timestamp> {
        self.0.iter().flatten().filter_map(|it| it.end).filter(|end| *end >= time).min()
    }

    /// Checks that each ownership began after the previous one had ended, and with a higher token.
    pub(super) fn check(&self) -> Result<(), String> {
        for (shard, all) in self.0.iter().enumerate() {
            for (old, new) in all.iter().zip(all.iter().skip(1)) {
                if old.end.is_none_or(|end| new.start < end) {
                    return Err(format!(
                        "two owners of shard {shard}: workers {} and {}",
                        old.worker, new.worker
                    ));
                }
                if let Some((old, new)) = old.token.zip(new.token).filter(|(old, new)| new <= old) {
                    return Err(format!("the token of shard {shard} did not rise: {new} follows {old}"));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Event::{Lost, Released, Started};
    use super::*;

    /// Applies reports of the form (worker, shard, event, token, microseconds) to a group of two shards.
    fn after(reports: &[(usize, u32, Event, u64, u64)]) -> Result<Ownerships, String> {
        let mut ownerships = Ownerships::new(2);
        for &(worker, shard, event, token, micros) in reports {
            let at = Timestamp::from_micros(micros);
            ownerships.apply(Report { worker, shard, event, token: Some(token), at })?;
        }
        ownerships.check().map(|()| ownerships)
    }

    #[test]
    fn overlap_loss_and_stale_token_fail_the_benchmark() {
        let moved = |token, start| {
            after(&[(1, 0, Started, token, start), (0, 0, Started, 5, 10), (0, 0, Released, 5, 30)])
        };
        moved(6, 40).unwrap();
        assert!(moved(6, 20).unwrap_err().starts_with("two owners of shard 0"));
        assert!(moved(5, 40).unwrap_err().starts_with("the token of shard 0 did not rise"));
        assert!(after(&[(0, 0, Started, 5, 10), (0, 0, Lost, 5, 20)]).unwrap_err().contains("lost shard 0"));
    }

    #[test]
    fn move_ends_with_the_last_start_of_an_even_balance() {
        let at = Timestamp::from_micros;
        let uneven = after(&[(0, 0, Started, 5, 10), (0, 1, Started, 5, 11)]).unwrap();
        assert_eq!(uneven.balanced_since(&[0].into()), Some(at(11)));
        assert_eq!(uneven.balanced_since(&[0, 1].into()), None);
        let mut even = after(&[(0, 0, Started, 5, 10), (1, 1, Started, 5, 11)]).unwrap();
        assert_eq!(even.balanced_since(&[0].into()), None);
        even.record_kill(1, at(20));
        assert_eq!(even.balanced_since(&[0].into()), None);
        even.apply(Report { worker: 0, shard: 1, event: Started, token: Some(6), at: at(25) }).unwrap();
        assert_eq!(even.balanced_since(&[0].into()), Some(at(25)));
        assert_eq!([15, 21].map(|time| even.first_end_since(at(time))), [Some(at(20)), None]);
    }
}
