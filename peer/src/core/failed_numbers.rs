//! The campaigns or candidacies that have ended by a failure, until the seeds have committed that.

use std::collections::BTreeMap;

/// The numbers to report, each with the sequence number of the first update that omits it. An update has at most `MAX`.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailedNumbers<const MAX: usize>(BTreeMap<u64, u64>);

impl<const MAX: usize> FailedNumbers<MAX> {
    /// Adds a number. A full list keeps the oldest, because without a commit the seeds know only those.
    pub(crate) fn insert(&mut self, number: u64, omitted_from: u64) {
        if self.0.len() < MAX {
            self.0.insert(number, omitted_from);
        }
    }

    /// Forgets the numbers that the committed update with `sequence` has reported.
    pub(crate) fn confirm(&mut self, sequence: u64) {
        self.0.retain(|_, omitted_from| *omitted_from > sequence);
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        self.0.contains_key(&number)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the oldest numbers, up to `limit`.
    pub(crate) fn to_vec(&self, limit: usize) -> Vec<u64> {
        self.0.keys().take(limit).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_numbers_stay_until_their_commit() {
        let mut failed = FailedNumbers::<2>::default();
        (1..=3).for_each(|number| failed.insert(number, number + 10));
        failed.confirm(10);
        assert_eq!(failed.to_vec(2), [1, 2]);
        failed.confirm(11);
        assert_eq!(failed.to_vec(2), [2]);
    }
}
