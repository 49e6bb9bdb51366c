//! The set of sequence numbers received from one origin.
//!
//! An evicted rumor must not look new, and a late rumor must not look old. Rumors overtake each other in the overlay,
//! and a peer that was cut off receives the newest before those it missed. So all numbers are kept, as ranges, like
//! TCP's selective acknowledgements (RFC 2018).
//!
//! A sliding window as in IPsec would not work. A peer that missed more than its width would reject the repaired rumors
//! as old.

use std::collections::BTreeMap;

use coterie_common::wire::message::Span;

/// The maximum number of ranges per origin. Without losses there is one.
pub(super) const RANGES_MAX: usize = 1_024;

/// The widest gap, in sequence numbers, that is closed when there are too many ranges.
const MERGED_GAP_MAX: u64 = 1_024;

/// The sequence numbers received from one origin.
#[derive(Clone, Debug, Default)]
pub(super) struct SequenceSet {
    /// Maps the first number of each range to its last. Invariant: ranges are never adjacent.
    ranges: BTreeMap<u64, u64>,
}

impl SequenceSet {
    /// Inserts a number, and returns whether it is new.
    pub(super) fn insert(&mut self, number: u64) -> bool {
        let below = self.ranges.range(..=number).next_back().map(|(first, last)| (*first, *last));
        if below.is_some_and(|(_, last)| number <= last) {
            return false;
        }
        let first = below.filter(|(_, last)| last + 1 == number).map_or(number, |(first, _)| first);
        let above = number.checked_add(1).and_then(|next| self.ranges.remove(&next));
        self.ranges.insert(first, above.unwrap_or(number));
        if self.ranges.len() > RANGES_MAX {
            self.compact();
        }
        true
    }

    /// Returns the lowest number from `number` on that is not in the set.
    pub(super) fn first_missing(&self, number: u64) -> u64 {
        self.ranges
            .range(..=number)
            .next_back()
            .map_or(number, |(_, last)| number.max(last.saturating_add(1)))
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.ranges.range(..=number).next_back().is_some_and(|(_, last)| number <= *last)
    }

    /// Returns the highest number, or 0 for an empty set.
    pub(super) fn highest(&self) -> u64 {
        self.ranges.last_key_value().map_or(0, |(_, last)| *last)
    }

    /// Returns the parts of `span` that are not in the set, in ascending order.
    pub(super) fn gaps(&self, span: Span) -> impl Iterator<Item = Span> {
        let mut from = Some(span.low);
        std::iter::from_fn(move || {
            let low =
                Some(self.first_missing(from?)).filter(|low| *low <= span.high && !self.contains(*low))?;
            from = self.ranges.range(low..).next().map(|(first, _)| *first);
            Some(Span { low, high: from.map_or(span.high, |next| span.high.min(next - 1)) })
        })
    }

    /// If one more range would exceed the limit, adds the lowest gap to the set and returns it. The next insertion then
    /// changes no other number.
    pub(super) fn close_lowest_gap_if_full(&mut self) -> Option<Span> {
        if self.ranges.len() < RANGES_MAX {
            return None;
        }
        let ((first, below), (above, last)) = (self.ranges.pop_first()?, self.ranges.pop_first()?);
        self.ranges.insert(first, last);
        Some(Span { low: below + 1, high: above - 1 })
    }

    /// Removes one range.
    ///
    /// Merges the two closest ranges of the lower half, so their gap counts as received. The upper half stays, because
    /// recently missed rumors may still arrive. If all gaps are wide, the numbers are probably forged. The highest
    /// range is then dropped instead, so that the origin's real rumors do not look old.
    fn compact(&mut self) {
        let gaps = self.ranges.iter().zip(self.ranges.keys().skip(1));
        let closest =
            gaps.take(RANGES_MAX / 2).map(|((first, last), next)| (next - last, *first, *next)).min();
        match closest {
            Some((gap, first, next)) if gap <= MERGED_GAP_MAX => {
                if let Some(last) = self.ranges.remove(&next) {
                    self.ranges.insert(first, last);
                }
            }
            Some(_) | None => drop(self.ranges.pop_last()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_each_number_once_in_any_order() {
        let mut numbers = SequenceSet::default();
        for number in [5, 3, 512, 4, 1, 1020, 2, 1_000_000, u64::MAX, 6] {
            assert!(numbers.insert(number), "{number}");
            assert!(!numbers.insert(number), "{number} again");
        }
        assert_eq!(numbers.ranges.len(), 5, "{numbers:?}");
        assert!(!numbers.insert(3));
    }

    #[test]
    fn gaps_are_the_missing_numbers() {
        for base in [0, u64::MAX - 5] {
            for (bits, low, high) in (0..64 * 36).map(|case| (case / 36, case / 6 % 6, case % 6)) {
                let mut numbers = SequenceSet::default();
                let has = |offset: &u64| bits >> offset & 1 == 1;
                assert!((0..6).filter(has).all(|offset| numbers.insert(base + offset)));
                let gaps = numbers.gaps(Span { low: base + low, high: base + high });
                let missing = (low..=high).filter(|offset| !has(offset)).map(|offset| base + offset);
                assert!(gaps.flat_map(|gap| gap.low..=gap.high).eq(missing), "{numbers:?} {low} {high}");
            }
        }
    }

    /// A peer that was cut off receives the newest rumors first, and must still accept the repaired ones.
    #[test]
    fn accepts_arbitrarily_late_numbers() {
        let mut numbers = SequenceSet::default();
        assert!((1..=10).chain(50_001..=50_100).all(|number| numbers.insert(number)));
        assert!((11..=50_000).all(|number| numbers.insert(number)));
        assert!((1..=50_100).all(|number| !numbers.insert(number)));
    }

    /// In an insecure cluster any peer can forge sequence numbers, but that must not mute the origin.
    #[test]
    fn forged_numbers_do_not_mute_origin() {
        let mut numbers = SequenceSet::default();
        assert!((1..=10).all(|number| numbers.insert(number)));
        for forged in 0..2 * RANGES_MAX as u64 {
            assert!(numbers.insert((1 << 62) + forged * 1_000_000), "a forged number is accepted");
        }
        assert_eq!(numbers.ranges.len(), RANGES_MAX);
        assert!((11..2_000).all(|number| numbers.insert(number) && !numbers.insert(number)));
    }

    #[test]
    fn overflow_merges_smallest_old_gap() {
        let mut numbers = SequenceSet::default();
        let mut every_tenth = (1..=RANGES_MAX as u64).map(|number| number * 10);
        assert!(every_tenth.all(|number| numbers.insert(number)));
        assert!(numbers.insert(9_003), "a new number that adds one range too many");
        assert_eq!(numbers.ranges.len(), RANGES_MAX);
        assert!(!numbers.insert(15) && numbers.insert(9_002) && numbers.insert(9_001));
    }
}
