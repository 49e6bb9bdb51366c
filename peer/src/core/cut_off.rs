//! Detects that the seeds have lost this peer together with most of its view.
//!
//! This peer is alive, so the others probably are too, and the next catalog lacks instances that still work.

use std::collections::BTreeSet;

use coterie_common::base::limits::REJOIN_TIME;
use coterie_common::wire::message::MarkCount;
use coterie_common::{Address, Instant, View};

/// The recent removals and marks. One outage can reach a peer in several pushes.
#[derive(Clone, Debug, Default)]
pub(crate) struct CutOff {
    /// The other members that the earlier pushes have removed, and until when they count.
    removed: BTreeSet<Address>,
    until: Instant,
    /// Whether this peer was removed and has not rejoined.
    is_removed: bool,
    marks: MarkCount,
}

impl CutOff {
    /// Keeps a seed's count for the changes that follow it.
    pub(crate) fn handle_marks(&mut self, marks: MarkCount) {
        if marks.epoch >= self.marks.epoch {
            self.marks = marks;
        }
    }

    pub(crate) fn set_removed(&mut self, is_removed: bool) {
        self.is_removed = is_removed;
    }

    /// Records a push that is about to remove the members of `view` at the addresses `removed`. Returns whether this
    /// peer and most other members of its last view are then removed or marked.
    #[must_use]
    pub(crate) fn record_push(
        &mut self,
        now: Instant,
        me: Address,
        view: &View,
        removed: &[Address],
    ) -> bool {
        if self.removed.is_empty() || now >= self.until {
            (self.removed, self.until) = (BTreeSet::new(), now + REJOIN_TIME);
        }
        self.removed.extend(removed.iter().filter(|address| **address != me));
        let marks = Some(&self.marks).filter(|marks| marks.epoch > view.epoch);
        let is_marked = marks.is_some_and(|marks| marks.includes_receiver);
        if !(is_marked || self.is_removed || removed.contains(&me)) {
            return false;
        }
        let marked = marks.map_or(0, |marks| marks.members.saturating_sub(is_marked.into()));
        let missing = self.removed.iter().filter(|address| view.at(**address).is_none()).count();
        let others = view.len() + missing - usize::from(view.at(me).is_some());
        let is_cut_off = marked.saturating_add(self.removed.len() as u64) > others as u64 / 2;
        if is_cut_off {
            self.removed.clear();
        }
        is_cut_off
    }
}
