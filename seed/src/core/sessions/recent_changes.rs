//! The latest changes of the view, to bring sessions up to date.
//!
//! A seed that keeps these can bring a session up to date in a few bytes; one that does not sends the whole view, which
//! is always right and may be large. So what is kept here is a saving, and may be cut at any time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use coterie_common::limits::{CHANGES_BYTES_MAX, CHANGES_KEPT, ENDED_KEPT, SUCCESSOR_INDEX_GAP};
use coterie_common::{
    Certainty, Change, Ended, Ending, Epoch, Event, Incarnation, Member, MemberId, tag_bytes,
};

use crate::core::registry::Registry;

/// Changes, oldest first, without a gap since `floor`.
#[derive(Clone, Debug)]
pub(super) struct RecentChanges {
    /// A session that was told less than this needs the whole view.
    floor: Epoch,
    changes: VecDeque<Change>,
    /// The epoch of the last one that nobody should wait for: any by which a life ends.
    urgent: Epoch,
    /// About what all of them take in one frame, in which they must fit.
    bytes: usize,
}

impl RecentChanges {
    /// Nothing has changed yet since `epoch`.
    fn new(epoch: Epoch) -> Self {
        RecentChanges { floor: epoch, changes: VecDeque::new(), urgent: epoch, bytes: 0 }
    }

    /// What the registry still tells of how its view came about: after a start, or a snapshot, sessions need not be
    /// sent the whole view because one change is missing.
    ///
    /// Each member joined with the entry that its incarnation names, and the lives that ended lately are kept. A life
    /// that came and went in between is told by its end alone.
    pub(super) fn of(registry: &Registry) -> Self {
        let mut joined: BTreeMap<MemberId, &Arc<Member>> =
            registry.members().map(|member| (member.id, member)).collect();
        let mut changes: Vec<Change> = registry.ended().map(|ended| end_of(ended, &mut joined)).collect();
        let joined = joined.into_values().map(|member| Change {
            epoch: Epoch(member.id.incarnation.0),
            event: Event::Joined(Arc::clone(member)),
        });
        changes.extend(joined);
        let updated = registry.members().filter(|member| member.updated.0 > member.id.incarnation.0);
        changes.extend(
            updated.map(|member| Change { epoch: member.updated, event: Event::Updated(Arc::clone(member)) }),
        );
        // Stable: of one entry the ends come first.
        changes.sort_by_key(|change| change.epoch);
        // Older endings are no longer known.
        let is_full = registry.ended().count() >= ENDED_KEPT;
        let floor = registry.ended().next().filter(|_| is_full).map_or(Epoch(0), |first| first.epoch);
        let floor = floor.max(succession(registry, &changes));
        changes.retain(|change| change.epoch > floor);
        let mut recent = RecentChanges::new(floor);
        recent.extend(&changes);
        recent
    }

    /// Changes were made.
    pub(super) fn extend(&mut self, changes: &[Change]) {
        let last = self.changes.back().map_or(self.floor, |change| change.epoch);
        let is_later = changes.iter().all(|change| change.epoch >= last);
        assert!(is_later, "changes of epochs before {last}: {changes:?}");
        let is_urgent = |change: &&Change| !matches!(change.event, Event::Joined(_) | Event::Updated(_));
        self.urgent = changes.iter().rev().find(is_urgent).map_or(self.urgent, |change| change.epoch);
        self.changes.extend(changes.iter().cloned());
        self.bytes += changes.iter().map(size).sum::<usize>();
        while self.changes.len() > CHANGES_KEPT.get() || self.bytes > CHANGES_BYTES_MAX {
            let Some(oldest) = self.changes.pop_front() else { panic!("{} bytes of no changes", self.bytes) };
            self.bytes -= size(&oldest);
            self.floor = oldest.epoch;
        }
    }

    /// Who was told less than this is not to wait.
    pub(super) fn urgent(&self) -> Epoch {
        self.urgent
    }

    /// Checks that it tells of all changes up to `epoch`, that of the view.
    ///
    /// # Panics
    /// If it does not.
    pub(super) fn verify(&self, epoch: Epoch) {
        let last = self.changes.back().map_or(self.floor, |change| change.epoch);
        assert_eq!(last, epoch, "the last change that is told, and the view");
        assert_eq!(
            self.bytes,
            self.changes.iter().map(size).sum::<usize>(),
            "bytes of changes, and their sum"
        );
    }

    /// What changed since `epoch`; none when that is too long ago to tell.
    pub(super) fn since(&self, epoch: Epoch) -> Option<Vec<Change>> {
        if epoch < self.floor {
            return None;
        }
        let start = self.changes.partition_point(|change| change.epoch <= epoch);
        Some(self.changes.range(start..).cloned().collect())
    }
}

/// The epoch from which on this seed knows of every change, where its cluster goes on for one that had lost its
/// majority: the lost seeds may have told more than this one knew. It stands far above all that they decided.
fn succession(registry: &Registry, changes: &[Change]) -> Epoch {
    if registry.predecessors().is_empty() {
        return Epoch(0);
    }
    let epochs = changes.iter().map(|change| change.epoch).chain([registry.epoch()]);
    let steps = [Epoch(0)].into_iter().chain(epochs.clone()).zip(epochs);
    let jumps = steps.filter(|(before, after)| after.0 - before.0 >= SUCCESSOR_INDEX_GAP);
    jumps.map(|(_, after)| after).last().unwrap_or_default()
}

/// The change by which a life ended. The life that replaced it is removed from `joined`. If that one has ended,
/// too, the old life is reported as dead, so that whoever still knows it drops it.
fn end_of(ended: &Ended, joined: &mut BTreeMap<MemberId, &Arc<Member>>) -> Change {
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

/// About what a change takes in a frame.
fn size(change: &Change) -> usize {
    // Bytes: addresses, numbers and their lengths, rounded up. A guess.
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
    use coterie_common::limits::TAG_BYTES_MAX;
    use coterie_common::{Address, Incarnation, Life, Member, MemberId, Wire};

    #[test]
    fn what_is_too_long_ago_is_not_told_in_part() {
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
    fn what_is_kept_fits_a_frame_whatever_the_members_carry() {
        let join = |epoch: u64| {
            let id =
                MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(epoch) };
            let tags = [("t".to_owned(), "x".repeat(TAG_BYTES_MAX - 3))].into();
            let member = Member { id, life: Life(epoch), wire: Wire::Native, tags, updated: Epoch(epoch) };
            Change { epoch: Epoch(epoch), event: Event::Joined(member.into()) }
        };
        let mut recent = RecentChanges::new(Epoch(0));
        (1..=200).for_each(|epoch| recent.extend(&[join(epoch)]));
        assert_eq!(recent.since(Epoch(0)), None);
        let kept = (0..200).find_map(|epoch| recent.since(Epoch(epoch))).map(|changes| changes.len());
        assert_eq!(kept, Some(CHANGES_BYTES_MAX / (TAG_BYTES_MAX + 64)));
    }

    /// Peers that had been told more than the seed that was left kept what it did not know of, for ever.
    #[test]
    fn nobody_is_brought_from_a_lost_majority_to_its_successor_by_changes() {
        use coterie_common::message::{ClusterId, Seat, SeedId};

        use crate::core::entry::{Body, Entry};
        use crate::core::registry::succeed;

        let seat = |number| Seat { address: format!("s{number}:1"), directory_id: Some(number), key: None };
        let mut registry = Registry::default();
        let seeds = (0..3).map(|number| (SeedId(number), seat(number + 1))).collect();
        registry.apply(1, &Entry::new(Body::Found { cluster: ClusterId([1; 16]), seeds }));
        let successor = succeed(registry, seat(9), 1 + SUCCESSOR_INDEX_GAP);
        let recent = RecentChanges::of(&successor);
        recent.verify(successor.epoch());
        assert_eq!(recent.since(Epoch(7)), None, "it is sent the whole view");
        assert_eq!(recent.since(successor.epoch()), Some(Vec::new()));
    }
}
