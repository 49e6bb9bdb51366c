//! The node's view and its recent changes, which the HTTP server and the hooks read.
//!
//! Each reader keeps a cursor and reads at its own pace. If the changes after its cursor are no longer kept, it gets
//! the whole view.

use std::sync::Arc;

use coterie_common::base::clock::entropy;
use coterie_common::{Catalog, Change, Epoch, Event, Timestamp, View};

use crate::cursor::Cursor;
use crate::steps::{Step, Steps};

/// The next update for a reader.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Update {
    /// The whole view, for a reader that is new or too far behind.
    View(Arc<View>, Arc<Catalog>),
    /// The step that follows the reader's cursor.
    Step(Arc<Step>),
}

/// The current view and the most recent steps that led to it.
#[derive(Clone, Debug, Default)]
pub struct KnownMembers {
    view: Arc<View>,
    /// The services at the epoch of `view`.
    catalog: Arc<Catalog>,
    /// The epoch of the node's newest view, while that is withheld because members are rejoining.
    withheld: Option<Epoch>,
    steps: Steps,
    /// The epoch just before the oldest kept step. A reader at an earlier epoch needs the whole view.
    floor: Epoch,
    /// A random ID, generated at each reset. A reader whose cursor has another ID needs the whole view.
    history_id: u64,
    /// Whether `view` came from the node. A cluster that has never had a member has an empty view at epoch 0.
    is_loaded: bool,
    /// When `view` was last current, if an earlier process has saved it. The node then knows no leaders.
    saved_current_at: Option<Timestamp>,
    /// The last epoch after which the steps omit members that joined and ended in between.
    skipped_after: Option<Epoch>,
}

impl KnownMembers {
    /// Replaces the view and discards the steps, because the changes that led to `view` are unknown.
    pub fn reset(&mut self, view: View, catalog: Arc<Catalog>) {
        self.is_loaded = true;
        self.saved_current_at = None;
        self.withheld = None;
        self.catalog = catalog;
        // If the view is unchanged, keep the readers' cursors valid.
        if *self.view == view && self.view.cluster() == view.cluster() {
            return;
        }
        let random_bytes = entropy();
        let history_id = u64::from_le_bytes(std::array::from_fn(|index| random_bytes[index]));
        *self = KnownMembers {
            floor: view.epoch,
            history_id,
            view: Arc::new(view),
            catalog: Arc::clone(&self.catalog),
            is_loaded: true,
            ..KnownMembers::default()
        };
    }

    /// Supplies the view that an earlier process has saved, unless the node has its own. The next `reset` replaces it.
    pub fn load_saved(&mut self, view: View, catalog: Arc<Catalog>, current_at: Timestamp) {
        if !self.is_loaded {
            let withheld = self.withheld;
            self.reset(view, catalog);
            (self.saved_current_at, self.withheld) = (Some(current_at), withheld);
        }
    }

    /// Returns whether the view is one that an earlier process has saved.
    pub fn is_saved(&self) -> bool {
        self.saved_current_at.is_some()
    }

    /// Returns when such a view was last current.
    #[cfg(feature = "consul")]
    pub(crate) fn saved_current_at(&self) -> Option<Timestamp> {
        self.saved_current_at
    }

    /// Returns whether the node has supplied a view from the seeds.
    pub(crate) fn has_own_view(&self) -> bool {
        self.is_loaded && !self.is_saved()
    }

    /// Returns a copy that has no view in place of a saved one. Hooks and generated files may have seen a later view.
    #[must_use]
    pub fn without_saved(&self) -> Self {
        if self.is_saved() {
            KnownMembers { withheld: self.withheld, ..KnownMembers::default() }
        } else {
            self.clone()
        }
    }

    /// Applies the changes up to `epoch` and records them as one step. `catalog` has the services at that epoch.
    pub fn apply(&mut self, epoch: Epoch, changes: &[Change], catalog: Arc<Catalog>) {
        if self.view.epoch == Epoch(0) {
            // This is the first view. Reset, so that a reader with an earlier process's cursor gets the whole view.
            let mut view = View::default().with_cluster(self.view.cluster());
            view.apply(epoch, changes.to_vec());
            return self.reset(view, catalog);
        }
        if epoch <= self.view.epoch {
            return;
        }
        self.catalog = catalog;
        let view = Arc::make_mut(&mut self.view);
        let applied = view.apply(epoch, changes.to_vec());
        if applied.is_empty() {
            return;
        }
        if let Some(evicted) = self.steps.push(view.epoch, applied, view.len(), &self.catalog) {
            self.floor = evicted;
        }
    }

    /// Records that the next change omits members that joined and ended since the present view.
    pub fn mark_gap(&mut self) {
        self.skipped_after = Some(self.view.epoch);
    }

    /// Records that the node has reached `epoch`, but withholds that view until the members have rejoined. Readers keep
    /// the present view until the next [`reset`](Self::reset).
    pub fn withhold(&mut self, epoch: Epoch) {
        self.withheld = Some(epoch);
    }

    /// Returns the epoch of the view that the node withholds, if any.
    pub(crate) fn withheld(&self) -> Option<Epoch> {
        self.withheld
    }

    /// Whether the node has supplied a view.
    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    /// Returns the current view.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Returns the services of the view's members.
    pub(crate) fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Returns the cursor of a reader that is up to date.
    pub(crate) fn cursor(&self) -> Cursor {
        Cursor { epoch: self.view.epoch, history_id: self.history_id }
    }

    fn has_steps_since(&self, cursor: &Cursor) -> bool {
        cursor.history_id == self.history_id && (self.floor..=self.view.epoch).contains(&cursor.epoch)
    }

    /// Whether a member has died since `cursor`. Also returns `true` if steps are missing or withheld.
    pub(crate) fn may_have_died_since(&self, cursor: Option<Cursor>) -> bool {
        let Some(cursor) = cursor.filter(|cursor| self.has_steps_since(cursor)) else { return true };
        if self.withheld.is_some() || self.skipped_after >= Some(cursor.epoch) {
            return true;
        }
        let later = self.steps.after(cursor.epoch);
        later.flat_map(|step| step.changes.iter()).any(|change| matches!(change.event, Event::Died(..)))
    }

    /// Returns the next update after `cursor`, with the new cursor. Returns `None` if the reader is up to date.
    pub(crate) fn next_update(&self, cursor: Option<Cursor>) -> Option<(Cursor, Update)> {
        match cursor.filter(|cursor| self.has_steps_since(cursor)) {
            None if self.view.epoch == Epoch(0) => None,
            None => Some((self.cursor(), Update::View(Arc::clone(&self.view), Arc::clone(&self.catalog)))),
            Some(cursor) => {
                let step = Arc::clone(self.steps.after(cursor.epoch).next()?);
                Some((Cursor { epoch: step.epoch, ..cursor }, Update::Step(step)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Certainty, Incarnation, MemberId};

    use super::*;
    use crate::steps::STEPS_KEPT;

    fn left(epoch: u64) -> [Change; 1] {
        let address = Address::new([127, 0, 0, 1].into(), 1);
        let id = MemberId { address, incarnation: Incarnation(epoch) };
        [Change { epoch: Epoch(epoch), event: Event::Left(id) }]
    }

    #[test]
    fn reader_gets_next_step_or_whole_view() {
        let mut known = KnownMembers::default();
        assert_eq!(known.next_update(None), None, "there is no view yet");
        known.reset(View::new(Epoch(4), []), Arc::default());
        std::assert_matches!(
            known.next_update(None),
            Some((_, Update::View(view, _))) if view.epoch == Epoch(4)
        );
        (5..=7).for_each(|epoch| known.apply(Epoch(epoch), &left(epoch), Arc::default()));
        let next = |cursor| match known.next_update(Some(Cursor { epoch: Epoch(cursor), ..known.cursor() })) {
            Some((_, Update::Step(step))) => Some(step.epoch.0),
            Some((_, Update::View(..))) => Some(0),
            None => None,
        };
        assert_eq!([3, 4, 5, 6, 7, 8].map(next), [Some(0), Some(5), Some(6), Some(7), None, Some(0)]);
    }

    /// A reader of the node's events may get the changes that led to a view after that view.
    #[test]
    fn view_keeps_the_catalog_of_its_epoch() {
        let catalog = |epoch| {
            let mut catalog = Catalog::default();
            catalog.epoch = Epoch(epoch);
            Arc::new(catalog)
        };
        let mut known = KnownMembers::default();
        known.reset(View::new(Epoch(6), []), catalog(6));
        known.apply(Epoch(5), &left(5), catalog(5));
        assert_eq!(*known.catalog(), catalog(6));
        known.apply(Epoch(7), &left(7), catalog(7));
        assert_eq!(*known.catalog(), catalog(7));
    }

    #[test]
    fn may_have_died_is_true_after_death_or_gap() {
        let mut known = KnownMembers::default();
        known.reset(View::new(Epoch(4), []), Arc::default());
        let before = Some(known.cursor());
        known.apply(Epoch(5), &left(5), Arc::default());
        assert!(!known.may_have_died_since(before));
        let [Change { event: Event::Left(id), .. }] = left(6) else { panic!("expected a Left event") };
        known.apply(
            Epoch(6),
            &[Change { epoch: Epoch(6), event: Event::Died(id, Certainty::Refused) }],
            Arc::default(),
        );
        assert!(known.may_have_died_since(before) && known.may_have_died_since(None));
        let before = Some(known.cursor());
        assert!(!known.may_have_died_since(before));
        known.mark_gap();
        known.apply(Epoch(9), &left(9), Arc::default());
        assert!(known.may_have_died_since(before) && !known.may_have_died_since(Some(known.cursor())));
    }

    /// The new cluster passes the cursor's epoch. With only the later steps, the reader would keep the old members.
    #[test]
    fn cursor_from_old_cluster_gets_whole_view() {
        let mut known = KnownMembers::default();
        known.reset(View::new(Epoch(500), []), Arc::default());
        let cursor = known.cursor();
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
        assert_eq!("500".parse::<Cursor>(), Err(()), "an older node's cursor has no history ID");
        known.reset(View::new(Epoch(500), []), Arc::default());
        assert_eq!(known.next_update(Some(cursor)), None, "an identical view keeps the cursor valid");
        known.reset(View::new(Epoch(40), []), Arc::default());
        (41..=700).for_each(|epoch| known.apply(Epoch(epoch), &left(epoch), Arc::default()));
        assert_eq!(
            known.next_update(Some(cursor)),
            Some((known.cursor(), Update::View(Arc::clone(known.view()), Arc::default())))
        );
    }

    #[test]
    fn oldest_steps_are_evicted_at_the_limit() {
        let mut known = KnownMembers::default();
        let last = STEPS_KEPT as u64 + 3;
        (1..=last).for_each(|epoch| known.apply(Epoch(epoch), &left(epoch), Arc::default()));
        let next =
            |cursor| known.next_update(Some(Cursor { epoch: Epoch(cursor), ..known.cursor() })).unwrap().1;
        std::assert_matches!(next(2), Update::View(..));
        std::assert_matches!(next(3), Update::Step(step) if step.epoch == Epoch(4));
    }
}
