//! Presents the crate's view changes in the form of `coterie.Change`.
//!
//! Each Python change is about one member. Where the crate says only that changes were skipped or epochs were reset, the
//! reader therefore reports how the view differs from the members that it has reported so far.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use coterie::{Address, Certainty, Changes, LocalMember, Member, MemberId, ViewChange, ViewEvent};
use futures_util::{Stream, StreamExt};

use crate::view::{Id, View, export_id};

/// The fields `what`, `member`, `view`, `missed` and `certainty`.
type Change = (&'static str, Id, View, usize, Option<String>);

pub(crate) struct ChangeReader {
    member: LocalMember,
    changes: Changes,
    with_updates: bool,
    /// The members after the changes that were queued so far.
    known: BTreeMap<Address, Arc<Member>>,
    /// The view of the last change that was read, and its number of resets.
    view: Arc<coterie::View>,
    resets: u64,
    /// Whether the changes that lead to `view` are incomplete.
    has_gap: bool,
    /// The estimated number of skipped changes that no item has reported yet.
    missed: usize,
    queued: VecDeque<Change>,
}

impl ChangeReader {
    pub(crate) fn new(member: LocalMember, with_updates: bool) -> Self {
        let changes = member.changes();
        let (view, resets) = member.view_and_resets();
        let known = view.members().map(|it| (it.id.address, Arc::clone(it))).collect();
        let queued = VecDeque::new();
        ChangeReader { member, changes, with_updates, known, view, resets, has_gap: false, missed: 0, queued }
    }

    fn handle_change(&mut self, ViewChange { event, view, .. }: ViewChange) {
        if !Arc::ptr_eq(&view, &self.view) {
            self.close_gap();
        }
        self.view = view;
        // One event can stand for several resets. The member knows the exact count of its latest view.
        let (latest, resets) = self.member.view_and_resets();
        self.resets += u64::from(event == ViewEvent::EpochsReset && self.resets < resets);
        if Arc::ptr_eq(&latest, &self.view) {
            self.resets = resets;
        }
        match event {
            ViewEvent::Joined(new) | ViewEvent::Updated(new) | ViewEvent::Replaced { new, .. } => {
                self.put(new)
            }
            ViewEvent::Left(id) => self.remove(id, None),
            ViewEvent::Died(id, certainty) => self.remove(id, Some(certainty)),
            // `Missed` also follows each reset and each change of the cluster.
            ViewEvent::Missed if !self.has_gap => (self.has_gap, self.missed) = (true, self.missed + 1),
            _ => self.has_gap = true,
        }
    }

    /// Queues the differences that the changes of `view` have not explained.
    fn close_gap(&mut self) {
        if !std::mem::take(&mut self.has_gap) {
            return;
        }
        let (view, before) = (Arc::clone(&self.view), self.queued.len());
        let gone: Vec<_> =
            self.known.values().map(|it| it.id).filter(|id| view.at(id.address).is_none()).collect();
        gone.into_iter().for_each(|id| self.remove(id, Some(Certainty::Forgotten)));
        view.members().for_each(|member| self.put(Arc::clone(member)));
        if self.missed > 0 {
            self.missed = self.missed.max(self.queued.len() - before);
        }
    }

    fn put(&mut self, new: Arc<Member>) {
        let what = match self.known.insert(new.id.address, Arc::clone(&new)) {
            None => "joined",
            Some(old) if (old.id, old.life) != (new.id, new.life) => "replaced",
            Some(old) if self.with_updates && old.tags != new.tags => "updated",
            Some(_) => return,
        };
        self.queue(what, new.id, None);
    }

    /// The member's own removal is omitted, so that its rejoin appears as `replaced`.
    fn remove(&mut self, id: MemberId, death: Option<Certainty>) {
        if id.address != self.member.address() && self.known.get(&id.address).is_some_and(|it| it.id == id) {
            self.known.remove(&id.address);
            self.queue(if death.is_some() { "died" } else { "left" }, id, death);
        }
    }

    fn queue(&mut self, what: &'static str, id: MemberId, death: Option<Certainty>) {
        let view = View { view: Arc::clone(&self.view), resets: self.resets };
        self.queued.push_back((what, export_id(id), view, 0, death.map(|certainty| certainty.to_string())));
    }
}

impl Stream for ChangeReader {
    type Item = Change;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Change>> {
        loop {
            if let Some((what, id, view, _, certainty)) = self.queued.pop_front() {
                return Poll::Ready(Some((what, id, view, std::mem::take(&mut self.missed), certainty)));
            }
            match self.changes.poll_next_unpin(cx) {
                Poll::Ready(Some(change)) => self.handle_change(change),
                // The changes of one view arrive together, so no further one can explain the gap.
                _ if self.has_gap => self.close_gap(),
                end => return end.map(|_| None),
            }
        }
    }
}
