//! The lives that ended lately: how, and that none of them is ever admitted again.

use std::collections::{BTreeSet, VecDeque};

use coterie_common::limits::{ENDED_KEPT, ENDED_TAGS_BYTES_MAX};
use coterie_common::{Address, Ended, Ending, Epoch, Life, Member, Tags, tag_bytes};
use serde::{Deserialize, Serialize};

/// The last of them, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct EndedLives {
    pub(super) lives: VecDeque<EndedLife>,
    pub(super) index: BTreeSet<(Address, Life)>,
    /// The bytes of all their tags.
    tag_bytes: usize,
    /// So many of the first have been made to forget theirs.
    without_tags: usize,
}

/// One of them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct EndedLife {
    pub(super) ended: Ended,
    life: Life,
    /// What it carried last. Those of long ago are forgotten.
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
            // One life may stand there several times, for that of a JSON program is always 0: the index forgets it
            // with its last copy only.
            if !self.lives.iter().any(|life| life.key() == oldest.key()) {
                self.index.remove(&oldest.key());
            }
        }
        assert!(
            self.lives.len() <= ENDED_KEPT,
            "{} ended lives, {ENDED_KEPT} are the most",
            self.lives.len()
        );
        while self.tag_bytes > ENDED_TAGS_BYTES_MAX {
            assert!(
                self.without_tags < self.lives.len(),
                "{} bytes of tags, and no life has any",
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

    /// Never true of programs without lives.
    pub(super) fn has(&self, address: Address, life: Life) -> bool {
        life != Life::NONE && self.index.contains(&(address, life))
    }

    /// Whether it can be; if not, why.
    pub(super) fn check(&self) -> Result<(), String> {
        let indexed: BTreeSet<(Address, Life)> = self.lives.iter().map(EndedLife::key).collect();
        let tags: usize = self.lives.iter().map(|life| tag_bytes(&life.tags)).sum();
        match () {
            () if indexed != self.index => {
                Err("the index of removed members does not match their records".to_owned())
            }
            () if self.without_tags > self.lives.len() => Err(format!(
                "{} removed members are counted as having no tags, but only {} exist",
                self.without_tags,
                self.lives.len()
            )),
            () if tags != self.tag_bytes => Err(format!(
                "tag size mismatch for removed members: stored {} bytes, actual {tags}",
                self.tag_bytes
            )),
            () => Ok(()),
        }
    }
}
