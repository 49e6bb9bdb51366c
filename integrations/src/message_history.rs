//! The recent broadcasts and loss notices of a peer, which all clients of `/v1/messages` share.
//!
//! A client has only a position in this history, so it never delays the peer. If the entries at its position have been
//! evicted, it receives a loss notice in their place.

use std::collections::VecDeque;

use bytes::Bytes;
use coterie_common::MemberId;
use coterie_common::base::clock::entropy;
use coterie_common::wire::message::Rumor;

/// The size at which the oldest entries are evicted. It equals the queue of a reader in the library.
const HISTORY_BYTES_MAX: usize = 16 << 20;

/// The approximate overhead of an entry in bytes. Counting it also bounds a history of notices or empty messages.
const ENTRY_BYTES: usize = 128;

/// A broadcast, or the estimated number of broadcasts that may have been lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    Message { origin: MemberId, sequence: u64, content: Bytes },
    Missed(u64),
}

impl Entry {
    fn bytes(&self) -> usize {
        match self {
            Entry::Message { content, .. } => ENTRY_BYTES + content.len(),
            Entry::Missed(_) => ENTRY_BYTES,
        }
    }
}

/// The latest broadcasts and loss notices of a peer. A *position* is the number of entries that precede it.
#[derive(Debug)]
pub struct MessageHistory {
    /// A random number that distinguishes these positions from those of other processes.
    id: u64,
    /// The position of the oldest entry.
    start: u64,
    entries: VecDeque<Entry>,
    /// The total size of `entries`, at most `HISTORY_BYTES_MAX`.
    bytes: usize,
}

impl Default for MessageHistory {
    fn default() -> Self {
        let random_bytes = entropy();
        let id = u64::from_le_bytes(std::array::from_fn(|index| random_bytes[index]));
        MessageHistory { id, start: 0, entries: VecDeque::new(), bytes: 0 }
    }
}

impl MessageHistory {
    /// Appends a broadcast.
    pub fn push_message(&mut self, rumor: Rumor) {
        let origin = MemberId { address: rumor.origin, incarnation: rumor.incarnation };
        self.push(Entry::Message { origin, sequence: rumor.sequence, content: rumor.content });
    }

    /// Appends a notice that about `count` broadcasts may have been lost.
    pub fn push_missed(&mut self, count: u64) {
        self.push(Entry::Missed(count));
    }

    fn push(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
        while self.bytes > HISTORY_BYTES_MAX
            && let Some(evicted) = self.entries.pop_front()
        {
            self.bytes -= evicted.bytes();
            self.start += 1;
        }
    }

    /// Returns the position after the newest entry.
    pub(crate) fn end(&self) -> u64 {
        self.start + self.entries.len() as u64
    }

    /// Returns the entry at `position` and the position after it, or `None` at the end.
    pub(crate) fn read(&self, position: u64) -> Option<(Entry, u64)> {
        let Some(index) = position.checked_sub(self.start) else {
            return Some((Entry::Missed(self.start - position), self.start));
        };
        Some((self.entries.get(usize::try_from(index).ok()?)?.clone(), position + 1))
    }

    /// Returns the event ID with which a client resumes at `position`.
    pub(crate) fn event_id(&self, position: u64) -> String {
        format!("{position}-{:x}", self.id)
    }

    /// Returns the position of `event_id`, or `None` if this history cannot have issued that ID.
    pub(crate) fn position_of(&self, event_id: &str) -> Option<u64> {
        let position = event_id.split_once('-')?.0.parse().ok()?;
        (position <= self.end() && event_id == self.event_id(position)).then_some(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicted_entries_become_one_notice() {
        let mut history = MessageHistory::default();
        (0..HISTORY_BYTES_MAX / ENTRY_BYTES + 3).for_each(|_| history.push_missed(7));
        assert_eq!(history.bytes, HISTORY_BYTES_MAX);
        assert_eq!(history.read(1), Some((Entry::Missed(2), 3)));
        assert_eq!(history.read(3), Some((Entry::Missed(7), 4)));
        assert_eq!(history.read(history.end()), None);
    }

    #[test]
    fn only_issued_ids_have_a_position() {
        let mut history = MessageHistory::default();
        history.push_missed(1);
        assert_eq!([0, 1, 2].map(|at| history.position_of(&history.event_id(at))), [Some(0), Some(1), None]);
        for foreign in [&MessageHistory::default().event_id(0), "0", "-", "x-1"] {
            assert_eq!(history.position_of(foreign), None, "{foreign}");
        }
    }
}
