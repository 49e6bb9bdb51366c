//! Decides which deaths a reader gets, from changes of the view and from the seeds' record of departures.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use coterie_common::net::departures::Departures;
use coterie_common::{Certainty, Ending, Epoch, MemberId, View};

use crate::changes::{ViewChange, ViewEvent};

/// An event that is queued for the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pending {
    Death(MemberId),
    Gap { after: Epoch },
}

/// A reader's position in the sequence of deaths.
#[derive(Debug)]
pub(crate) struct DeathCursor {
    /// Every death up to and including this epoch has been queued.
    through: Epoch,
    /// The deaths in the epoch after `through` that have been queued. One epoch can have several.
    queued: BTreeSet<MemberId>,
    /// The members of the previous view that the last `catch_up` found in the seeds' record of departures. The record
    /// shows whether they died or left. `handle_change` therefore does not count them as dead merely because they are
    /// missing from a full view (`Certainty::Forgotten`).
    recorded: BTreeSet<MemberId>,
    /// The view of the last change.
    view: Arc<View>,
    pending: VecDeque<Pending>,
}

impl DeathCursor {
    /// Creates a cursor that yields the deaths after the epoch of `view`.
    pub(crate) fn new(view: Arc<View>) -> Self {
        DeathCursor {
            through: view.epoch,
            queued: BTreeSet::new(),
            recorded: BTreeSet::new(),
            view,
            pending: VecDeque::new(),
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Pending> {
        self.pending.pop_front()
    }

    /// Returns whether `change` reports skipped changes or an epoch reset, and so must go to
    /// [`catch_up`](Self::catch_up).
    pub(crate) fn needs_record(&self, change: &ViewChange) -> bool {
        change.event == ViewEvent::EpochsReset
            || (change.event == ViewEvent::Missed && change.view.epoch > self.through)
    }

    /// Advances past an ordinary change, and queues it if it is a new death.
    pub(crate) fn handle_change(&mut self, change: &ViewChange) {
        if matches!(change.event, ViewEvent::ClusterChanged { .. }) {
            // The next change has the same view, and catches up.
            return;
        }
        self.view = Arc::clone(&change.view);
        let previous = Epoch(change.epoch.0.saturating_sub(1));
        if previous > self.through {
            self.through = previous;
            self.queued.clear();
        }
        // A member that is missing from a full view counts as dead, unless the record has its departure.
        if let ViewEvent::Died(member, certainty) = change.event
            && (change.epoch > self.through
                || (certainty == Certainty::Forgotten && !self.recorded.contains(&member)))
            && self.queued.insert(member)
        {
            self.pending.push_back(Pending::Death(member));
        }
    }

    /// Queues the deaths up to the view of `change` from the seeds' `record`.
    pub(crate) fn catch_up(&mut self, change: &ViewChange, record: &Departures) {
        let is_reset = change.event == ViewEvent::EpochsReset;
        if is_reset || record.has_gap_after(self.through) || record.epoch() < change.view.epoch {
            self.pending.push_back(Pending::Gap { after: self.through });
        }
        self.recorded.clear();
        for (tombstone, _) in record.past.iter().flat_map(|past| &past.ended) {
            if self.view.get(tombstone.id).is_some() && tombstone.epoch <= change.view.epoch {
                self.recorded.insert(tombstone.id);
            }
            // After a reset the old position is invalid. No member of the old view has been delivered as dead yet.
            let is_new = if is_reset {
                self.view.get(tombstone.id).is_some()
            } else {
                tombstone.epoch > self.through && !self.queued.contains(&tombstone.id)
            };
            if is_new && tombstone.epoch <= change.view.epoch && matches!(tombstone.how, Ending::Died(_)) {
                self.pending.push_back(Pending::Death(tombstone.id));
            }
        }
        self.through = change.view.epoch;
        self.view = Arc::clone(&change.view);
        self.queued.clear();
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::base::limits::TOMBSTONES_KEPT;
    use coterie_common::wire::message::ClusterId;
    use coterie_common::{Ended, Incarnation, Member, Past, RunId, Tags, Wire};

    use super::*;

    const DIED: Ending = Ending::Died(Certainty::Refused);

    fn id(number: u64) -> MemberId {
        MemberId { address: "10.0.0.1:6000".parse().unwrap(), incarnation: Incarnation(number) }
    }

    fn change(epoch: u64, event: ViewEvent) -> ViewChange {
        ViewChange { epoch: Epoch(epoch), event, view: Arc::new(View::new(Epoch(epoch), [])) }
    }

    /// Builds a record of departures, each given as its epoch, its incarnation and its kind.
    fn record(departures: impl IntoIterator<Item = (u64, u64, Ending)>) -> Departures {
        let past = |(epoch, number, how)| {
            let epoch = Epoch(epoch);
            Past { epoch, at: None, ended: vec![(Ended { id: id(number), epoch, how }, Tags::new())] }
        };
        Departures { cluster: ClusterId([1; 16]), past: departures.into_iter().map(past).collect() }
    }

    fn drain(cursor: &mut DeathCursor) -> Vec<Pending> {
        std::iter::from_fn(|| cursor.pop()).collect()
    }

    #[test]
    fn missed_deaths_are_recovered_once() {
        let mut cursor = DeathCursor::new(Arc::new(View::new(Epoch(10), [])));
        cursor.handle_change(&change(12, ViewEvent::Died(id(2), Certainty::Refused)));
        // 3 died in the same epoch as 2. 13 joined and died inside the gap. 6 dies after the view.
        let record = record([
            (9, 1, DIED),
            (12, 2, DIED),
            (12, 3, DIED),
            (14, 13, DIED),
            (15, 5, Ending::Left),
            (17, 6, DIED),
        ]);
        let missed = change(15, ViewEvent::Missed);
        assert!(cursor.needs_record(&missed));
        cursor.catch_up(&missed, &record);
        assert!(!cursor.needs_record(&missed));
        cursor.handle_change(&change(14, ViewEvent::Died(id(13), Certainty::Refused)));
        cursor.handle_change(&change(17, ViewEvent::Died(id(6), Certainty::Refused)));
        assert_eq!(drain(&mut cursor), [2, 3, 13, 6].map(|number| Pending::Death(id(number))));
    }

    #[test]
    fn truncated_departure_record_causes_gap() {
        let last = 20 + TOMBSTONES_KEPT as u64;
        let record = record((21..last).map(|epoch| (epoch, epoch, Ending::Left)).chain([(last, 7, DIED)]));
        for (start, gap) in [(10, Some(Pending::Gap { after: Epoch(10) })), (21, None)] {
            let mut cursor = DeathCursor::new(Arc::new(View::new(Epoch(start), [])));
            cursor.catch_up(&change(last, ViewEvent::Missed), &record);
            assert_eq!(
                drain(&mut cursor),
                gap.into_iter().chain([Pending::Death(id(7))]).collect::<Vec<_>>()
            );
        }
    }

    /// The full view that comes with an admission does not show how the missing members departed.
    #[test]
    fn missing_member_is_dead_unless_recorded_as_left() {
        let member = |number: u16| {
            let id = MemberId { address: format!("10.0.0.1:{number}").parse().unwrap(), ..id(number.into()) };
            Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(1) })
        };
        let members = [1, 2, 3].map(member);
        let [died, left, unknown] = [0, 1, 2].map(|index| members[index].id);
        let mut record = record([(11, 0, DIED), (12, 0, Ending::Left)]);
        record.past[0].ended[0].0.id = died;
        record.past[1].ended[0].0.id = left;
        let mut cursor = DeathCursor::new(Arc::new(View::new(Epoch(10), members)));
        cursor.catch_up(&change(12, ViewEvent::Missed), &record);
        for member in [died, left, unknown] {
            cursor.handle_change(&change(12, ViewEvent::Died(member, Certainty::Forgotten)));
        }
        assert_eq!(drain(&mut cursor), [Pending::Death(died), Pending::Death(unknown)]);
    }

    #[test]
    fn epoch_reset_reports_gap_and_continues() {
        let known =
            Member { id: id(4), life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(4) };
        let mut cursor = DeathCursor::new(Arc::new(View::new(Epoch(50), [Arc::new(known)])));
        cursor.catch_up(&change(8, ViewEvent::EpochsReset), &record([(3, 2, DIED), (8, 4, DIED)]));
        cursor.handle_change(&change(9, ViewEvent::Died(id(5), Certainty::Silent)));
        assert_eq!(
            drain(&mut cursor),
            [Pending::Gap { after: Epoch(50) }, Pending::Death(id(4)), Pending::Death(id(5))]
        );
    }
}
