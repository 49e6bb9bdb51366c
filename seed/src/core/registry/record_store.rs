//! The interface through which the registry drives each kind of record.

use coterie_common::state::record::TopicChanges;
use coterie_common::{Epoch, EventLine, MemberId, Timestamp, Version};

use super::marks::Marks;

/// The entry being applied, and the state outside the records on which its result depends.
#[derive(Clone, Copy)]
pub(super) struct EntryContext<'a> {
    pub(super) index: u64,
    /// When the entry was proposed.
    pub(super) at: Timestamp,
    pub(super) version: Version,
    pub(super) marks: &'a Marks,
}

/// The replicated state that results from one kind of record. `index` is always that of the entry being applied.
///
/// The defaults suit a kind without topics.
pub(super) trait RecordStore {
    /// Drops the record of a member that the entry has removed. `is_planned` is true only for the member's own leave.
    fn remove_member(&mut self, index: u64, member: MemberId, is_planned: bool);

    /// Ends whatever `member` may hold only with a lease.
    fn end_leased(&mut self, _index: u64, _member: MemberId) {}

    /// Returns the members that hold something which [`end_leased`](Self::end_leased) would end.
    fn lease_holders(&self) -> Vec<MemberId> {
        Vec::new()
    }

    /// Records that the entry has set or cleared the mark of `member`.
    fn handle_reachability(&mut self, _member: MemberId) {}

    /// Completes an entry. It runs once per entry, after all other calls.
    fn finish_entry(&mut self, _entry: EntryContext<'_>) {}

    /// Prepares the state for a successor cluster that starts at `index`.
    fn continue_at(&mut self, _index: u64) {}

    /// Returns the epoch of the topic `name`. It never falls, even if the topic ceases to exist.
    fn epoch(&self, _name: &str) -> Epoch {
        Epoch(0)
    }

    /// Returns the changes of the topic `name` after `since`, and the epoch from which they start. That is `None` if they
    /// start from an empty state.
    fn changes(&self, _name: &str, _since: Option<Epoch>) -> Option<(Option<Epoch>, TopicChanges)> {
        None
    }

    /// Returns a log event for each topic that has changed after `since`, with its epoch.
    fn events(&self, _since: Epoch) -> Vec<(Epoch, EventLine)> {
        Vec::new()
    }

    /// Checks that some log could have produced this state.
    fn check(&self, has_record: &dyn Fn(MemberId) -> bool) -> Result<(), String>;

    /// Returns the bytes of the snapshot's section.
    fn encode(&self) -> Vec<u8>;

    /// Replaces the state with that of a snapshot's section. It has no size limit, so a seed reads whatever it has written.
    fn decode(&mut self, bytes: &[u8]) -> Result<(), String>;
}
