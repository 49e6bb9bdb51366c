//! Tombstones of recently removed members. They record how each ended, and keep its run ID from being admitted again.

use std::collections::{BTreeSet, VecDeque};

use coterie_common::base::limits::{TOMBSTONE_TAGS_BYTES_MAX, TOMBSTONES_KEPT};
use coterie_common::{Address, Ended, Ending, Epoch, Member, RunId, Tags, tag_bytes};
use serde::{Deserialize, Serialize};

/// The most recent tombstones, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Tombstones {
    pub(super) entries: VecDeque<Tombstone>,
    pub(super) index: BTreeSet<(Address, RunId)>,
    /// The total size of the stored tags, in bytes.
    tag_bytes: usize,
    /// The number of oldest tombstones whose tags were dropped to stay within the size limit.
    without_tags: usize,
}

/// The record of one removed member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Tombstone {
    pub(super) ended: Ended,
    run_id: RunId,
    /// The member's last tags. Empty once they are evicted.
    pub(super) tags: Tags,
}

impl Tombstone {
    fn key(&self) -> (Address, RunId) {
        (self.ended.id.address, self.run_id)
    }
}

impl Tombstones {
    pub(super) fn add(&mut self, member: &Member, epoch: Epoch, ending: Ending) {
        let ended = Ended { id: member.id, epoch, how: ending };
        let tombstone = Tombstone { ended, run_id: member.life, tags: member.tags.clone() };
        self.index.insert(tombstone.key());
        self.tag_bytes += tag_bytes(&tombstone.tags);
        self.entries.push_back(tombstone);
        if self.entries.len() > TOMBSTONES_KEPT
            && let Some(oldest) = self.entries.pop_front()
        {
            // A ring touches all of its capacity over time.
            self.entries.shrink_to(TOMBSTONES_KEPT + 1);
            self.tag_bytes -= tag_bytes(&oldest.tags);
            self.without_tags = self.without_tags.saturating_sub(1);
            // A key may occur several times, because a JSON member's run ID is always 0. Remove it from the index only
            // with its last tombstone.
            if !self.entries.iter().any(|tombstone| tombstone.key() == oldest.key()) {
                self.index.remove(&oldest.key());
            }
        }
        while self.tag_bytes > TOMBSTONE_TAGS_BYTES_MAX {
            assert!(
                self.without_tags < self.entries.len(),
                "{} bytes of tags are counted, but no tombstone has any",
                self.tag_bytes
            );
            let oldest = &mut self.entries[self.without_tags];
            self.tag_bytes -= tag_bytes(&std::mem::take(&mut oldest.tags));
            self.without_tags += 1;
        }
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Ended> {
        self.entries.iter().map(|tombstone| &tombstone.ended)
    }

    /// Returns whether the process with `run_id` has a tombstone. Always `false` for a member without a run ID.
    pub(super) fn contains(&self, address: Address, run_id: RunId) -> bool {
        run_id != RunId::NONE && self.index.contains(&(address, run_id))
    }

    /// Checks that the index and the counters match the tombstones.
    pub(super) fn check(&self) -> Result<(), String> {
        let indexed: BTreeSet<(Address, RunId)> = self.entries.iter().map(Tombstone::key).collect();
        let tags: usize = self.entries.iter().map(|tombstone| tag_bytes(&tombstone.tags)).sum();
        if indexed != self.index {
            Err("the index of removed members does not match their records".to_owned())
        } else if self.without_tags > self.entries.len() {
            Err(format!(
                "{} removed members are counted as having no tags, but only {} exist",
                self.without_tags,
                self.entries.len()
            ))
        } else if tags != self.tag_bytes {
            Err(format!(
                "tag size mismatch for removed members: stored {} bytes, actual {tags}",
                self.tag_bytes
            ))
        } else {
            Ok(())
        }
    }
}
