//! Views of the membership, and the changes that lead from one view to the next.
//!
//! Every seed computes the same changes from the same log, so an epoch determines its view. A node may skip epochs.
//! [`View::apply`] ignores changes that are not newer than the view, so a change may arrive repeatedly and from any
//! seed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::binary::to_bytes;
use crate::base::limits::SUCCESSOR_INDEX_GAP;
use crate::base::log_event::hex;
use crate::identity::cluster_id::ClusterId;
use crate::{Address, Certainty, Epoch, EventLine, Member, MemberId, Tags, Timestamp};

/// A change to one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// A member joined at an address that no member had.
    Joined(Arc<Member>),
    /// A member joined and replaced the previous member at its address.
    Replaced {
        /// The member that was removed.
        old: MemberId,
        /// The member that has the address now.
        new: Arc<Member>,
    },
    /// A member left gracefully.
    Left(MemberId),
    /// The seeds declared a member dead, with the given certainty.
    Died(MemberId, Certainty),
    /// A member's tags or services changed.
    Updated(Arc<Member>),
}

/// A membership event and its epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The epoch at which the change was committed.
    pub epoch: Epoch,
    /// The event.
    pub event: Event,
}

/// The way in which a member departed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ending {
    /// The member left gracefully.
    Left,
    /// The seeds declared the member dead.
    Died(Certainty),
    /// A new member at the same address replaced it.
    Replaced,
}

/// The record of a departure, which seeds send to nodes that missed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    /// The member that departed.
    pub id: MemberId,
    /// The epoch at which the member was removed.
    pub epoch: Epoch,
    /// The way in which the member departed.
    pub how: Ending,
}

/// The seeds' record of one past epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// The epoch that this record describes.
    pub epoch: Epoch,
    /// When the log entry was created, on the leader's clock. `None` if the seeds no longer have the time.
    pub at: Option<Timestamp>,
    /// The members removed at this epoch, each with its last tags. The seeds discard the oldest tags first.
    pub ended: Vec<(Ended, Tags)>,
}

/// The number of changes of each kind between two views.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Members that joined at a free address.
    pub joined: usize,
    /// Members that left gracefully.
    pub left: usize,
    /// Members that were declared dead.
    pub died: usize,
    /// Members that a new member replaced at the same address.
    pub replaced: usize,
}

/// The list of a cluster's members at one epoch.
///
/// All nodes that have the same epoch have the same members and tags. Seeds are not members and do not appear.
#[derive(Clone, Debug, Default, Eq, Serialize, Deserialize)]
pub struct View {
    /// The version number of this view: the index of the Raft log entry that produced it.
    pub epoch: Epoch,
    members: BTreeMap<Address, Arc<Member>>,
    /// A label for applications, which the shells add. The cores leave it empty.
    #[serde(skip)]
    cluster: Option<ClusterId>,
}

impl PartialEq for View {
    /// Compares the epochs and the members, but not the cluster IDs.
    fn eq(&self, other: &Self) -> bool {
        self.epoch == other.epoch && self.members == other.members
    }
}

impl View {
    /// Creates a view of `members` at `epoch`.
    pub fn new(epoch: Epoch, members: impl IntoIterator<Item = Arc<Member>>) -> Self {
        View { epoch, members: members.into_iter().map(|m| (m.id.address, m)).collect(), cluster: None }
    }

    /// Returns the ID of the cluster that this view belongs to. Every view of a running member has one.
    ///
    /// The ID changes when the seeds bootstrap again, or when an operator recovers or restores the cluster. It is not
    /// serialized, and `==` ignores it.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Sets the ID that [`cluster`](Self::cluster) returns.
    #[must_use]
    pub fn with_cluster(self, cluster: Option<ClusterId>) -> Self {
        View { cluster, ..self }
    }

    /// Returns the member at `address`, whatever its incarnation.
    pub fn at(&self, address: Address) -> Option<&Member> {
        self.members.get(&address).map(AsRef::as_ref)
    }

    /// Returns the member with this address and incarnation, if it is in the view.
    pub fn get(&self, id: MemberId) -> Option<&Member> {
        self.at(id.address).filter(|m| m.id == id)
    }

    /// Returns an iterator over all members, ordered by address.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &Arc<Member>> {
        self.members.values()
    }

    /// Returns the number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns whether the view has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Applies the `changes` that are newer than the view, advances the view to `epoch`, and returns those changes.
    ///
    /// If a member joins at an address where this view has another member, the returned event is a replacement of that
    /// member, whatever the original event was. Every member that disappears from the view therefore has an event that
    /// removes it.
    pub fn apply(&mut self, epoch: Epoch, changes: Vec<Change>) -> Vec<Change> {
        let from = self.epoch;
        let mut applied: Vec<Change> = changes.into_iter().filter(|c| c.epoch > from).collect();
        for change in &mut applied {
            self.apply_event(&mut change.event);
        }
        self.epoch = self.epoch.max(epoch);
        applied
    }

    fn apply_event(&mut self, event: &mut Event) {
        match event {
            Event::Joined(new) | Event::Replaced { new, .. } => {
                let new = new.clone();
                let before = self.members.insert(new.id.address, new.clone());
                if let Some(old) = before.map(|m| m.id).filter(|old| *old != new.id) {
                    *event = Event::Replaced { old, new };
                }
            }
            Event::Left(id) | Event::Died(id, _) => {
                if self.get(*id).is_some() {
                    self.members.remove(&id.address);
                }
            }
            Event::Updated(member) => {
                // Ignore an unknown member. Either it has departed, or its join will include these tags.
                if let Some(known) = self.members.get_mut(&member.id.address).filter(|m| m.id == member.id) {
                    *known = Arc::clone(member);
                }
            }
        }
    }

    /// Returns whether one history of the Raft log can have produced both views.
    ///
    /// `ended` lists the departures that came with the newer view, if any. Two views of one cluster contradict each
    /// other only if its seeds were rolled back to older copies. Views from before and after `--force-new-cluster` or
    /// `backup restore` always count as consistent, because the lost seeds may have committed more entries.
    pub fn is_consistent_with(&self, other: &View, ended: &[Ended]) -> bool {
        let (older, newer) = if self.epoch <= other.epoch { (self, other) } else { (other, self) };
        if newer.may_be_of_successor(older) {
            return true;
        }
        // In one history every difference belongs to a later epoch, and `apply` ignores all others.
        let mut replayed = older.clone();
        replayed.apply(newer.epoch, older.difference(newer, ended));
        replayed == *newer
    }

    /// Returns whether this view is so far ahead of `older` that a recovery or a restore may lie between them.
    fn may_be_of_successor(&self, older: &View) -> bool {
        self.epoch.0.saturating_sub(older.epoch.0) >= SUCCESSOR_INDEX_GAP / 2
    }

    /// Returns a hash of the epoch and of every member with its run ID and tags, as 32 hexadecimal digits.
    pub fn digest(&self) -> String {
        hex(&Sha256::digest(to_bytes(self))[..16])
    }

    /// Returns the `VIEW` line for the event log. `since` counts the changes since the previous such line.
    pub fn line(&self, since: Tally) -> EventLine {
        let line = EventLine::new("VIEW").with("epoch", self.epoch).with("members", self.len());
        let line = line.with("joined", since.joined).with("left", since.left);
        line.with("died", since.died).with("replaced", since.replaced)
    }

    /// Returns the changes that lead from this view to `next`: departures, then joins, then tag updates.
    ///
    /// `ended` gives the epoch and the kind of each departure. A member that is in neither `next` nor `ended` is
    /// reported as dead with [`Certainty::Forgotten`], so that callers release its resources.
    ///
    /// A recovery from a seed that lags undoes changes. Such a difference gets the epoch of `next`, so that
    /// [`apply`](Self::apply) does not skip it.
    pub fn difference(&self, next: &View, ended: &[Ended]) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut gone = BTreeSet::new();
        let endings: BTreeMap<MemberId, &Ended> = ended.iter().map(|e| (e.id, e)).collect();
        for old in self.members.values().filter(|m| next.get(m.id).is_none()) {
            let end = endings.get(&old.id);
            let epoch = end.map_or(next.epoch, |e| e.epoch);
            let event =
                match (end.map_or(Ending::Died(Certainty::Forgotten), |e| e.how), next.at(old.id.address)) {
                    (Ending::Replaced, Some(_)) => continue,
                    (Ending::Replaced, None) => Event::Died(old.id, Certainty::Forgotten),
                    (Ending::Left, _) => Event::Left(old.id),
                    (Ending::Died(certainty), _) => Event::Died(old.id, certainty),
                };
            changes.push(Change { epoch, event });
            gone.insert(old.id);
        }
        changes.sort_by_key(|c| c.epoch);
        for new in next.members.values().filter(|m| self.get(m.id).is_none()) {
            let epoch = Epoch(new.id.incarnation.0);
            let event = match self.at(new.id.address) {
                Some(old) if !gone.contains(&old.id) => Event::Replaced { old: old.id, new: new.clone() },
                Some(_) | None => Event::Joined(new.clone()),
            };
            changes.push(Change { epoch, event });
        }
        let may_undo = next.may_be_of_successor(self);
        let is_updated = |new: &Member| {
            self.get(new.id).is_some_and(|old| old.updated < new.updated || may_undo && old != new)
        };
        let updated = next.members.values().filter(|m| is_updated(m));
        changes.extend(updated.map(|m| Change { epoch: m.updated, event: Event::Updated(m.clone()) }));
        for undone in changes.iter_mut().filter(|change| may_undo && change.epoch <= self.epoch) {
            undone.epoch = next.epoch;
        }
        changes
    }
}

impl Tally {
    /// Counts `changes` by kind.
    pub fn of(changes: &[Change]) -> Self {
        let mut tally = Tally::default();
        changes.iter().for_each(|change| tally.count(change));
        tally
    }

    /// Adds `change` to the counts.
    pub fn count(&mut self, change: &Change) {
        match change.event {
            Event::Joined(_) => self.joined += 1,
            Event::Replaced { .. } => self.replaced += 1,
            Event::Left(_) => self.left += 1,
            Event::Died(..) => self.died += 1,
            Event::Updated(_) => {}
        }
    }
}

impl fmt::Display for View {
    /// Formats the view as `epoch 9: 10.0.0.7:6001#4 role=cache, 10.0.0.8:6001#9`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {}:", self.epoch)?;
        for (index, member) in self.members().enumerate() {
            write!(f, "{} {member}", if index == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Incarnation, RunId, Tags, Wire};

    fn member(port: u16, incarnation: u64) -> Arc<Member> {
        let address = Address::new([127, 0, 0, 1].into(), port);
        let id = MemberId { address, incarnation: Incarnation(incarnation) };
        Arc::new(Member {
            id,
            life: RunId(incarnation),
            wire: Wire::Native,
            tags: Tags::new(),
            updated: Epoch(incarnation),
        })
    }

    #[test]
    fn repeated_change_is_applied_once() {
        let mut view = View::default();
        let joined = vec![Change { epoch: Epoch(4), event: Event::Joined(member(1, 4)) }];
        assert_eq!(view.apply(Epoch(4), joined.clone()), joined);
        assert_eq!(view.apply(Epoch(4), joined), vec![]);
        assert_eq!((view.epoch, view.len()), (Epoch(4), 1));
    }

    #[test]
    fn displaced_member_is_reported_as_replaced() {
        let events = [
            Event::Joined(member(1, 9)),
            Event::Replaced { old: member(2, 5).id, new: member(1, 9) },
            Event::Replaced { old: member(1, 3).id, new: member(1, 9) },
        ];
        for event in events {
            let mut view = View::new(Epoch(8), [member(1, 4), member(2, 5)]);
            let applied = view.apply(Epoch(9), vec![Change { epoch: Epoch(9), event }]);
            let expected_event = Event::Replaced { old: member(1, 4).id, new: member(1, 9) };
            assert_eq!(applied, [Change { epoch: Epoch(9), event: expected_event }]);
            assert_eq!(view, View::new(Epoch(9), [member(1, 9), member(2, 5)]));
        }
    }

    #[test]
    fn death_of_old_incarnation_keeps_new_member() {
        let mut view = View::new(Epoch(9), [member(1, 9)]);
        let old = Change { epoch: Epoch(10), event: Event::Died(member(1, 4).id, Certainty::Silent) };
        view.apply(Epoch(10), vec![old]);
        assert!(view.at(member(1, 9).id.address).is_some());
    }

    #[test]
    fn difference_lists_departures_before_joins() {
        let before = View::new(Epoch(9), [member(1, 4), member(2, 5), member(3, 6), member(4, 7)]);
        let after = View::new(Epoch(20), [member(1, 15), member(3, 6), member(4, 18), member(5, 12)]);
        let ended = [
            Ended { id: member(2, 5).id, epoch: Epoch(14), how: Ending::Left },
            Ended { id: member(1, 4).id, epoch: Epoch(13), how: Ending::Died(Certainty::Silent) },
            Ended { id: member(4, 7).id, epoch: Epoch(18), how: Ending::Replaced },
        ];
        let changes = before.difference(&after, &ended);
        let expected = vec![
            Change { epoch: Epoch(13), event: Event::Died(member(1, 4).id, Certainty::Silent) },
            Change { epoch: Epoch(14), event: Event::Left(member(2, 5).id) },
            Change { epoch: Epoch(15), event: Event::Joined(member(1, 15)) },
            Change { epoch: Epoch(18), event: Event::Replaced { old: member(4, 7).id, new: member(4, 18) } },
            Change { epoch: Epoch(12), event: Event::Joined(member(5, 12)) },
        ];
        assert_eq!(changes, expected);
        let mut replayed = before;
        replayed.apply(after.epoch, changes);
        assert_eq!(replayed, after);
    }

    /// The survivor has missed a change of tags, a death and a rejoin, and has an uncommitted departure.
    #[test]
    fn difference_undoes_the_changes_that_a_recovery_has_lost() {
        let retagged =
            Member { tags: [("a".into(), "b".into())].into(), updated: Epoch(9), ..(*member(1, 4)).clone() };
        let mut view = View::new(Epoch(11), [Arc::new(retagged), member(3, 11), member(4, 7)]);
        let next = View::new(Epoch(8 + SUCCESSOR_INDEX_GAP), [member(1, 4), member(2, 5), member(3, 6)]);
        let ended = [Ended { id: member(4, 7).id, epoch: Epoch(8), how: Ending::Left }];
        view.apply(next.epoch, view.difference(&next, &ended));
        assert_eq!(view, next);
    }

    #[test]
    fn views_of_one_history_are_consistent() {
        let older = View::new(Epoch(9), [member(1, 4), member(2, 5)]);
        let retagged =
            Member { tags: [("a".into(), "b".into())].into(), updated: Epoch(11), ..(*member(2, 5)).clone() };
        let newer = View::new(Epoch(14), [member(1, 12), Arc::new(retagged), member(3, 14)]);
        let ended = [Ended { id: member(1, 4).id, epoch: Epoch(10), how: Ending::Left }];
        assert!(older.is_consistent_with(&older, &[]));
        assert!(older.is_consistent_with(&newer, &ended) && newer.is_consistent_with(&older, &[]));
    }

    #[test]
    fn views_of_different_histories_are_inconsistent() {
        let view = View::new(Epoch(9), [member(1, 4), member(2, 5)]);
        let other_run = Arc::new(Member { life: RunId(77), ..(*member(2, 5)).clone() });
        let ended_early = [Ended { id: member(2, 5).id, epoch: Epoch(7), how: Ending::Left }];
        let others = [
            (View::new(Epoch(9), [member(1, 4)]), &[][..]),
            (View::new(Epoch(9), [member(1, 4), other_run]), &[]),
            (View::new(Epoch(12), [member(1, 4), member(2, 5), member(3, 8)]), &[]),
            (View::new(Epoch(12), [member(1, 4)]), &ended_early),
            (View::new(Epoch(6), [member(1, 4)]), &[]),
        ];
        for (other, ended) in others {
            assert!(!view.is_consistent_with(&other, ended), "{other}");
            assert_ne!(view.digest(), other.digest());
        }
        let successor = View::new(Epoch(6 + SUCCESSOR_INDEX_GAP), [member(1, 4), member(3, 6)]);
        assert!(view.is_consistent_with(&successor, &[]));
    }

    #[test]
    fn view_formats_as_one_line() {
        let zone =
            Member { tags: [("zone".to_owned(), "b".to_owned())].into(), ..Member::clone(&member(2, 5)) };
        let view = View::new(Epoch(9), [member(1, 4), Arc::new(zone)]);
        assert_eq!(view.to_string(), "epoch 9: 127.0.0.1:1#4, 127.0.0.1:2#5 zone=b");
    }
}
