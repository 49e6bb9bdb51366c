//! A cache of the latest view changes, which bring a session up to date in a few bytes.
//!
//! Without it a seed sends the whole view, which is always correct but may be large. Old changes can therefore be
//! evicted at any time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use coterie_common::base::limits::{CHANGES_BYTES_MAX, CHANGES_KEPT, SUCCESSOR_INDEX_GAP, TOMBSTONES_KEPT};
use coterie_common::wire::message::CompactChange;
use coterie_common::{
    Certainty, Change, Ended, Ending, Epoch, Event, Incarnation, Member, MemberId, tag_bytes,
};

use crate::core::registry::Registry;

/// The changes since `floor`, oldest first and without gaps.
#[derive(Clone, Debug)]
pub(super) struct RecentChanges {
    /// A session at an older epoch needs the whole view.
    floor: Epoch,
    changes: VecDeque<Change>,
    /// The epochs of the kept updates that changed no tags.
    same_tags: BTreeSet<Epoch>,
    /// The copy of each member that those updates share. It belongs to one of them, and is evicted with it.
    shared: BTreeMap<MemberId, Arc<Member>>,
    /// The epoch of the last change that removed a member.
    urgent: Epoch,
    /// The estimated encoded size of all changes, which must fit in one frame.
    bytes: usize,
    /// The number and the size of the newest changes that fit into half of the limits.
    newer_half: (usize, usize),
}

impl RecentChanges {
    /// Creates an empty cache that starts at `epoch`.
    fn new(epoch: Epoch) -> Self {
        RecentChanges {
            floor: epoch,
            changes: VecDeque::new(),
            same_tags: BTreeSet::new(),
            shared: BTreeMap::new(),
            urgent: epoch,
            bytes: 0,
            newer_half: (0, 0),
        }
    }

    /// Reconstructs the recent changes from a registry. After a start or a snapshot, a session that lags slightly then
    /// does not need the whole view.
    ///
    /// A member's incarnation gives the epoch of its join, and the tombstones give the recent removals. A member that
    /// joined and was removed again appears only as a removal.
    pub(super) fn from_registry(registry: &Registry) -> Self {
        let mut joined: BTreeMap<MemberId, &Arc<Member>> =
            registry.members().map(|member| (member.id, member)).collect();
        let mut changes: Vec<Change> =
            registry.ended().map(|ended| removal_change(ended, &mut joined)).collect();
        let joined = joined.into_values().map(|member| Change {
            epoch: Epoch(member.id.incarnation.0),
            event: Event::Joined(Arc::clone(member)),
        });
        changes.extend(joined);
        let updated = registry.members().filter(|member| member.updated.0 > member.id.incarnation.0);
        changes.extend(
            updated.map(|member| Change { epoch: member.updated, event: Event::Updated(Arc::clone(member)) }),
        );
        // The sort is stable, so removals come first within an epoch.
        changes.sort_by_key(|change| change.epoch);
        // If the tombstones are at capacity, older removals may have been evicted.
        let is_full = registry.ended().count() >= TOMBSTONES_KEPT;
        let floor = registry.ended().next().filter(|_| is_full).map_or(Epoch(0), |first| first.epoch);
        let floor = floor.max(recovery_epoch(registry, &changes));
        changes.retain(|change| change.epoch > floor);
        let mut recent = RecentChanges::new(floor);
        recent.extend(&changes);
        recent
    }

    /// Appends changes, and evicts the oldest ones beyond the limits on count and size.
    pub(super) fn extend(&mut self, changes: &[Change]) {
        let last = self.changes.back().map_or(self.floor, |change| change.epoch);
        let is_later = changes.iter().all(|change| change.epoch >= last);
        assert!(is_later, "changes are older than epoch {last}: {changes:?}");
        let is_urgent = |change: &&Change| !matches!(change.event, Event::Joined(_) | Event::Updated(_));
        self.urgent = changes.iter().rev().find(is_urgent).map_or(self.urgent, |change| change.epoch);
        for change in changes {
            let change = self.share_member(change);
            self.changes.push_back(change);
        }
        let added: usize = changes.iter().map(size).sum();
        self.bytes += added;
        let (mut count, mut bytes) = (self.newer_half.0 + changes.len(), self.newer_half.1 + added);
        while count > CHANGES_KEPT.get() / 2 || bytes > CHANGES_BYTES_MAX / 2 {
            bytes -= size(&self.changes[self.changes.len() - count]);
            count -= 1;
        }
        self.newer_half = (count, bytes);
        while self.changes.len() > CHANGES_KEPT.get() || self.bytes > CHANGES_BYTES_MAX {
            let Some(oldest) = self.changes.pop_front() else {
                panic!("no changes are left, but {} bytes are counted", self.bytes)
            };
            self.bytes -= size(&oldest);
            self.same_tags.remove(&oldest.epoch);
            self.floor = oldest.epoch;
            if let Event::Updated(member) = &oldest.event
                && self.shared.get(&member.id).is_some_and(|shared| shared.updated <= oldest.epoch)
            {
                self.shared.remove(&member.id);
            }
        }
    }

    /// Returns `change` for storage. A change of health gets no copy of the tags, which would take ten times its size.
    fn share_member(&mut self, change: &Change) -> Change {
        let mut change = change.clone();
        if let Event::Updated(member) = &mut change.event
            && self.same_tags.contains(&change.epoch)
        {
            match self.shared.get(&member.id).filter(|shared| shared.tags == member.tags) {
                Some(shared) => *member = Arc::clone(shared),
                None => drop(self.shared.insert(member.id, Arc::clone(member))),
            }
        }
        change
    }

    /// Records that the updates among `changes` keep their members' tags. Call it before `extend`.
    pub(super) fn mark_same_tags(&mut self, changes: &[Change]) {
        let has_tags = |change: &&Change| matches!(&change.event, Event::Updated(it) if !it.tags.is_empty());
        self.same_tags.extend(changes.iter().filter(has_tags).map(|change| change.epoch));
    }

    /// Returns the epoch of the last removal. A session at an older epoch needs an urgent push.
    pub(super) fn urgent(&self) -> Epoch {
        self.urgent
    }

    /// Returns the epoch below which a session lacks more than half of what this cache can hold.
    pub(super) fn halfway(&self) -> Epoch {
        self.changes.iter().nth_back(self.newer_half.0).map_or(self.floor, |change| change.epoch)
    }

    /// Returns the stored `changes` without the tags that they repeat, or `None` if they repeat none.
    pub(super) fn compact(&self, changes: &[Change]) -> Option<Vec<CompactChange>> {
        self.same_tags.range(changes.first()?.epoch..).next()?;
        let compact = |change: &Change| {
            if let Event::Updated(member) = &change.event
                && self.same_tags.contains(&change.epoch)
            {
                CompactChange::SameTags { epoch: change.epoch, member: member.id }
            } else {
                CompactChange::Full(unshare_member(change))
            }
        };
        Some(changes.iter().map(compact).collect())
    }

    /// Checks that the cache ends at the view's `epoch` and that its size is correct.
    ///
    /// # Panics
    /// If either check fails.
    pub(super) fn verify(&self, epoch: Epoch) {
        let last = self.changes.back().map_or(self.floor, |change| change.epoch);
        assert_eq!(last, epoch, "the last change does not match the view's epoch");
        assert_eq!(
            self.bytes,
            self.changes.iter().map(size).sum::<usize>(),
            "the byte count does not match the changes"
        );
    }

    /// Returns the changes after `epoch`, or `None` if some of them have been evicted.
    pub(super) fn since(&self, epoch: Epoch) -> Option<Vec<Change>> {
        Some(self.stored_since(epoch)?.iter().map(unshare_member).collect())
    }

    /// Like [`Self::since`], but copies no tags. An updated member may therefore have the epoch of an earlier update.
    pub(super) fn stored_since(&self, epoch: Epoch) -> Option<Vec<Change>> {
        if epoch < self.floor {
            return None;
        }
        let start = self.changes.partition_point(|change| change.epoch <= epoch);
        Some(self.changes.range(start..).cloned().collect())
    }
}

/// Restores a change that [`RecentChanges::share_member`] has stored.
pub(super) fn unshare_member(change: &Change) -> Change {
    let mut change = change.clone();
    if let Event::Updated(member) = &mut change.event
        && member.updated != change.epoch
    {
        Arc::make_mut(member).updated = change.epoch;
    }
    change
}

/// Returns the first epoch after the last `--force-new-cluster`, or 0 if there was none. Changes cannot bridge that
/// point, because the lost seeds may have sent changes that this seed never had. The recovery shows as a gap of at
/// least `SUCCESSOR_INDEX_GAP` in the epochs.
fn recovery_epoch(registry: &Registry, changes: &[Change]) -> Epoch {
    if registry.predecessors().is_empty() {
        return Epoch(0);
    }
    let epochs = changes.iter().map(|change| change.epoch).chain([registry.epoch()]);
    let steps = [Epoch(0)].into_iter().chain(epochs.clone()).zip(epochs);
    let jumps = steps.filter(|(before, after)| after.0 - before.0 >= SUCCESSOR_INDEX_GAP);
    jumps.map(|(_, after)| after).last().unwrap_or_default()
}

/// Converts a tombstone to the change that removed the member, and takes any replacement out of `joined`. If the
/// replacement has been removed too, the old member is reported as dead, so that peers still drop it.
fn removal_change(ended: &Ended, joined: &mut BTreeMap<MemberId, &Arc<Member>>) -> Change {
    let old = ended.id;
    let epoch = ended.epoch;
    let new = MemberId { address: old.address, incarnation: Incarnation(epoch.0) };
    let event = match (ended.how, joined.remove(&new)) {
        (Ending::Replaced, Some(new)) => Event::Replaced { old, new: Arc::clone(new) },
        (Ending::Replaced, None) => Event::Died(old, Certainty::Forgotten),
        (Ending::Died(certainty), _) => Event::Died(old, certainty),
        (Ending::Left, _) => Event::Left(old),
    };
    Change { epoch, event }
}

/// Estimates the encoded size of a change.
fn size(change: &Change) -> usize {
    // A generous estimate for addresses, numbers and length prefixes.
    const WITHOUT_TAGS: usize = 64;
    match &change.event {
        Event::Joined(member) | Event::Replaced { new: member, .. } | Event::Updated(member) => {
            WITHOUT_TAGS + tag_bytes(&member.tags)
        }
        Event::Left(_) | Event::Died(..) => WITHOUT_TAGS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::base::limits::TAG_BYTES_MAX;
    use coterie_common::{Address, Incarnation, Member, MemberId, RunId, Wire};

    #[test]
    fn evicted_range_yields_no_changes() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let change = |epoch| Change { epoch: Epoch(epoch), event: Event::Left(id) };
        let mut recent = RecentChanges::new(Epoch(5));
        assert_eq!(recent.since(Epoch(4)), None);
        assert_eq!(recent.since(Epoch(5)), Some(vec![]));
        recent.extend(&[change(6), change(9)]);
        assert_eq!(recent.since(Epoch(6)), Some(vec![change(9)]));
        let many: Vec<Change> = (10..10 + CHANGES_KEPT.get() as u64).map(change).collect();
        recent.extend(&many);
        assert_eq!(recent.since(Epoch(8)), None);
        assert_eq!(recent.since(Epoch(9)).map(|c| c.len()), Some(CHANGES_KEPT.get()));
    }

    #[test]
    fn changes_of_health_share_their_tags_and_read_back_unchanged() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let update = |epoch: u64| {
            let tags = [("zone".to_owned(), (epoch / 50).to_string())].into();
            let member = Member { id, life: RunId(1), wire: Wire::Native, tags, updated: Epoch(epoch) };
            Change { epoch: Epoch(epoch), event: Event::Updated(member.into()) }
        };
        let changes: Vec<Change> = (2..100).map(update).collect();
        let mut recent = RecentChanges::new(Epoch(1));
        recent.mark_same_tags(&changes);
        recent.extend(&changes);
        let is_kept =
            |it: &&Change| matches!(&it.event, Event::Updated(member) if Arc::strong_count(member) > 1);
        assert_eq!(changes.iter().filter(is_kept).count(), 2);
        assert_eq!(recent.since(Epoch(1)), Some(changes));

        let left = |epoch| Change { epoch: Epoch(epoch), event: Event::Left(id) };
        recent.extend(&(100..).map(left).take(CHANGES_KEPT.get()).collect::<Vec<_>>());
        assert!(recent.shared.is_empty());
    }

    #[test]
    fn cached_changes_fit_a_frame() {
        let join = |epoch: u64| {
            let id =
                MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(epoch) };
            let tags = [("t".to_owned(), "x".repeat(TAG_BYTES_MAX - 3))].into();
            let member = Member { id, life: RunId(epoch), wire: Wire::Native, tags, updated: Epoch(epoch) };
            Change { epoch: Epoch(epoch), event: Event::Joined(member.into()) }
        };
        let mut recent = RecentChanges::new(Epoch(0));
        (1..=200).for_each(|epoch| recent.extend(&[join(epoch)]));
        assert_eq!(recent.since(Epoch(0)), None);
        let kept = (0..200).find_map(|epoch| recent.since(Epoch(epoch))).map(|changes| changes.len());
        assert_eq!(kept, Some(CHANGES_BYTES_MAX / (TAG_BYTES_MAX + 64)));
    }

    /// A peer that was ahead of the surviving seed would otherwise keep its extra changes for ever.
    #[test]
    fn changes_do_not_bridge_forced_recovery() {
        use coterie_common::wire::message::{ClusterId, SeedId, SeedRecord};

        use crate::core::entry::{Body, Entry};
        use crate::core::registry::successor_of;

        let record =
            |number| SeedRecord { address: format!("s{number}:1"), directory_id: Some(number), key: None };
        let mut registry = Registry::default();
        let seeds = (0..3).map(|number| (SeedId(number), record(number + 1))).collect();
        registry.apply(1, &Entry::new(Body::Bootstrap { cluster: ClusterId([1; 16]), seeds }));
        let successor =
            successor_of(registry, record(9), 1 + SUCCESSOR_INDEX_GAP, coterie_common::Timestamp::default());
        let recent = RecentChanges::from_registry(&successor);
        recent.verify(successor.epoch());
        assert_eq!(recent.since(Epoch(7)), None, "the peer needs the whole view");
        assert_eq!(recent.since(successor.epoch()), Some(Vec::new()));
    }
}
