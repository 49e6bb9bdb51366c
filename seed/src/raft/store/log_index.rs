//! What the store keeps in memory about its log: the size of every entry, and the bytes of the newest ones.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

/// The number and the size of the written entries that stay cached, for followers that lag slightly.
const CACHED_MAX: (usize, u64) = (4_096, 1 << 20);

/// The sizes of all entries in the log, and a cache of the newest.
#[derive(Debug, Default)]
pub(super) struct LogIndex {
    /// The place of each entry in the concatenation of all encoded entries.
    offsets: BTreeMap<u64, Range<u64>>,
    /// A contiguous suffix of the log, which includes every entry that is not on disk yet. The entries are encoded,
    /// because a decoded one can take many times its size.
    cached: BTreeMap<u64, Bytes>,
}

impl LogIndex {
    /// Records the size of the next entry.
    pub(super) fn push_size(&mut self, index: u64, size: usize) {
        self.truncate(index);
        let start = self.end();
        self.offsets.insert(index, start..start + size as u64);
    }

    /// Records and caches the next entry.
    pub(super) fn push(&mut self, index: u64, encoded: Bytes) {
        self.push_size(index, encoded.len());
        self.cached.insert(index, encoded);
    }

    fn end(&self) -> u64 {
        self.offsets.last_key_value().map_or(0, |(_, last)| last.end)
    }

    /// Forgets the entries from `index` on.
    pub(super) fn truncate(&mut self, index: u64) {
        if self.offsets.range(index..).next().is_some() {
            self.offsets.split_off(&index);
            self.cached.split_off(&index);
        }
    }

    /// Forgets the entries before `index`.
    pub(super) fn purge(&mut self, index: u64) {
        self.offsets = self.offsets.split_off(&index);
        self.cached = self.cached.split_off(&index);
    }

    /// Shrinks the cache to its limits. The entries from `unwritten` on stay.
    pub(super) fn evict(&mut self, unwritten: u64) {
        while let Some(first) = self.first_cached().filter(|first| *first < unwritten)
            && (self.cached.len() > CACHED_MAX.0 || self.bytes(first..u64::MAX) > CACHED_MAX.1)
        {
            self.cached.pop_first();
        }
    }

    pub(super) fn first_cached(&self) -> Option<u64> {
        self.cached.keys().next().copied()
    }

    /// Returns the cached entries of `range`.
    pub(super) fn cached(&self, range: Range<u64>) -> Vec<Bytes> {
        self.cached.range(range).map(|(_, encoded)| encoded.clone()).collect()
    }

    /// Returns the offset of the first entry from `index` on.
    fn offset(&self, index: u64) -> u64 {
        self.offsets.range(index..).next().map_or_else(|| self.end(), |(_, place)| place.start)
    }

    /// Returns the size of the entries of `range`.
    pub(super) fn bytes(&self, range: Range<u64>) -> u64 {
        self.offset(range.end).saturating_sub(self.offset(range.start))
    }

    /// Returns the last entry to purge, so that at most `bytes` remain before the index `end`.
    pub(super) fn last_beyond(&self, end: u64, bytes: u64) -> Option<u64> {
        let kept_from = self.offset(end).saturating_sub(bytes);
        self.offsets.iter().take_while(|(_, place)| place.start < kept_from).map(|(index, _)| *index).last()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(entries: u64, size: usize) -> LogIndex {
        let (mut log, encoded) = (LogIndex::default(), Bytes::from(vec![0; size]));
        (0..entries).for_each(|index| log.push(index, encoded.clone()));
        log
    }

    #[test]
    fn cache_is_bounded_by_count_and_bytes_but_keeps_unwritten_entries() {
        for (size, unwritten, cached) in [(100, 5_000, 4_096), (64 << 10, 5_000, 16), (64 << 10, 4_900, 100)]
        {
            let mut log = log(5_000, size);
            log.evict(unwritten);
            assert_eq!(log.cached(0..5_000).len(), cached);
        }
    }

    #[test]
    fn sizes_follow_truncations_and_purges() {
        let mut log = log(10, 100);
        log.purge(2);
        log.truncate(8);
        log.push_size(8, 7);
        assert_eq!([log.bytes(0..u64::MAX), log.bytes(3..5), log.bytes(9..20)], [607, 200, 0]);
        assert_eq!([399, 400, 0].map(|bytes| log.last_beyond(6, bytes)), [Some(2), None, Some(5)]);
    }
}
