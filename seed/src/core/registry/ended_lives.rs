//! Tombstones of recently removed members. They record how each ended, and keep its run ID from being admitted again.

use std::collections::{BTreeSet, VecDeque};

use coterie_common::limits::{ENDED_KEPT, ENDED_TAGS_BYTES_MAX};
use coterie_common::{Address, Ended, Ending, Epoch, Life, Member, Tags, tag_bytes};
use serde::{Deserialize, Serialize};

/// The most recent tombstones, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct EndedLives {
    pub(super) lives: VecDeque<EndedLife>,
    pub(super) index: BTreeSet<(Address, Life)>,
    /// The total size of the stored tags, in bytes.
    tag_bytes: usize,
    /// The number of oldest tombstones whose tags were dropped to stay within the size limit.
    without_tags: usize,
}

/// The record of one removed member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct EndedLife {
    pub(super) ended: Ended,
    life: Life,
    /// The member's last tags. Empty once they are evicted.
    pub(super) tags: Tags,
}

impl EndedLife {
    fn key(&self) -> (Address, Life) {
        (self.ended.id.address, self.life)
    }
}

impl EndedLives {
    pub(super) fn add(&mut self, member: &Member, epoch: Epoch, how: Ending) {
        let ended = Ended { id: member.id, epoch, how };
        let life = EndedLife { ended, life: member.life, tags: member.tags.clone() };
        self.index.insert(life.key());
        self.tag_bytes += tag_bytes(&life.tags);
        self.lives.push_back(life);
        if self.lives.len() > ENDED_KEPT
            && let Some(oldest) = self.lives.pop_front()
        {
            self.tag_bytes -= tag_bytes(&oldest.tags);
            self.without_tags = self.without_tags.saturating_sub(1);
            // A key may occur several times, because a JSON member's run ID is always 0. Remove it from the index only
            // with its last tombstone.
            if !self.lives.iter().any(|life| life.key() == oldest.key()) {
                self.index.remove(&oldest.key());
            }
        }
        assert!(self.lives.len() <= ENDED_KEPT, "{} tombstones, limit {ENDED_KEPT}", self.lives.len());
        while self.tag_bytes > ENDED_TAGS_BYTES_MAX {
            assert!(
                self.without_tags < self.lives.len(),
                "{} bytes of tags are counted, but no tombstone has any",
                self.tag_bytes
            );
            let oldest = &mut self.lives[self.without_tags];
            self.tag_bytes -= tag_bytes(&std::mem::take(&mut oldest.tags));
            self.without_tags += 1;
        }
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Ended> {
        self.lives.iter().map(|life| &life.ended)
    }

    /// Returns whether this run has a tombstone. Always `false` for a member without a run ID.
    pub(super) fn has(&self, address: Address, run_id: Life) -> bool {
        run_id != Life::NONE && self.index.contains(&(address, run_id))
    }

    /// Checks that the index and the counters match the tombstones.
    pub(super) fn check(&self) -> Result<(), String> {
        let indexed: BTreeSet<(Address, Life)> = self.lives.iter().map(EndedLife::key).collect();
        let tags: usize = self.lives.iter().map(|life| tag_bytes(&life.tags)).sum();
        if indexed != self.index {
            Err("the index of removed members does not match their records".to_owned())
        } else if self.without_tags > self.lives.len() {
            Err(format!(
                "{} removed members are counted as having no tags, but only {} exist",
                self.without_tags,
                self.lives.len()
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
