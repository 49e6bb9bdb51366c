//! Passes the changes of the view from the peer's thread to that of the integrations, which may lag.
//!
//! A lagging subscriber of the peer would retain 1,024 events, each with a catalog or a broadcast. This task keeps up
//! with the peer, and collects only the events about the view, within limits in bytes.

use std::collections::VecDeque;
use std::sync::Arc;

use coterie_common::base::limits::INSTANCE_BYTES_PER_MEMBER_MAX;
use coterie_common::{Catalog, Change, Event};
use coterie_integrations::tags_memory;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio::task::coop::unconstrained;

use super::node::{PeerEvent, SUBSCRIBER_LAG_MAX};

/// The memory of a batch's changes above which the reader gets the whole view instead.
const CHANGES_BYTES_MAX: usize = 4 << 20;

/// The memory of a batch's catalogs above which its changes all get the newest one.
const CATALOGS_BYTES_MAX: usize = 4 << 20;

/// The estimated memory of a change without its tags, and of a member or a service in the indexes of a catalog.
const ENTRY_BYTES: usize = 256;

/// Events about the view, oldest first. A change may have the catalog of a later one, so the reader must publish the
/// changes up to the next `Reset` or `Complete` together.
pub(super) type ViewEvents = VecDeque<PeerEvent>;

/// The batch that waits for the reader.
#[derive(Debug, Default)]
struct Backlog {
    events: ViewEvents,
    changes_bytes: usize,
    catalogs_bytes: usize,
}

impl Backlog {
    fn push(&mut self, event: PeerEvent) {
        match &event {
            PeerEvent::Changed { members, changes, catalog, .. } => {
                self.changes_bytes += changes.iter().map(change_memory).sum::<usize>();
                if let Some(catalog) = catalog {
                    self.add_catalog(catalog, *members, changes.len());
                }
            }
            PeerEvent::Complete | PeerEvent::Reset | PeerEvent::Skipped => {}
            PeerEvent::Message(_)
            | PeerEvent::Sent(_)
            | PeerEvent::Missed(_)
            | PeerEvent::TagsRejected { .. } => return,
        }
        self.events.push_back(event);
        let count = self.events.len();
        if count > SUBSCRIBER_LAG_MAX || (self.changes_bytes > CHANGES_BYTES_MAX && count > 1) {
            *self = Backlog { events: [PeerEvent::Reset].into(), ..Backlog::default() };
        }
    }

    /// Counts what `newest` may not share with the catalog before it: its indexes, and a record for each change.
    fn add_catalog(&mut self, newest: &Arc<Catalog>, members: usize, changes: usize) {
        let (services, _) = newest.endpoint_names().size_hint();
        self.catalogs_bytes += (members + services) * ENTRY_BYTES + changes * INSTANCE_BYTES_PER_MEMBER_MAX;
        if self.catalogs_bytes <= CATALOGS_BYTES_MAX {
            return;
        }
        self.catalogs_bytes = 0;
        let newest_first = self.events.iter_mut().rev();
        for event in newest_first.take_while(|it| !matches!(it, PeerEvent::Reset | PeerEvent::Complete)) {
            if let PeerEvent::Changed { catalog: Some(catalog), changes, .. } = event
                && !changes
                    .iter()
                    .any(|change| has_services(catalog, change) && !has_services(newest, change))
            {
                *catalog = Arc::clone(newest);
            }
        }
    }
}

/// Returns whether `catalog` lists the member that `change` updates. The change keeps its catalog if the member has left
/// since then, because its drain would otherwise not show.
fn has_services(catalog: &Catalog, change: &Change) -> bool {
    let Event::Updated(member) = &change.event else { return false };
    catalog.advertised_by(member.id).is_some() || !catalog.registered_by(member.id).is_empty()
}

fn change_memory(change: &Change) -> usize {
    match &change.event {
        Event::Joined(member) | Event::Updated(member) | Event::Replaced { new: member, .. } => {
            ENTRY_BYTES + tags_memory(&member.tags)
        }
        Event::Left(_) | Event::Died(..) => size_of::<Change>(),
    }
}

/// Sends the events about the view to `reader`, with a `Reset` in place of lost ones. Run it on the peer's runtime.
pub(super) async fn forward_view_events(
    mut events: broadcast::Receiver<PeerEvent>,
    reader: mpsc::Sender<ViewEvents>,
) {
    let mut backlog = Backlog::default();
    loop {
        tokio::select! {
            biased;
            // The peer can send more events in one turn than Tokio's budget would let this task take.
            event = unconstrained(events.recv()) => match event {
                Ok(event) => backlog.push(event),
                Err(RecvError::Lagged(_)) => backlog.push(PeerEvent::Reset),
                Err(RecvError::Closed) => return,
            },
            slot = reader.reserve(), if !backlog.events.is_empty() => {
                let Ok(slot) = slot else { return };
                slot.send(std::mem::take(&mut backlog).events);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Advertisement, Epoch, Incarnation, Member, MemberId, RunId, Wire};

    use super::*;

    /// Appends a change of a member with a tag of `tag_bytes`, and returns its catalog.
    fn push_change(backlog: &mut Backlog, tag_bytes: usize) -> Arc<Catalog> {
        push_update(backlog, tag_bytes, false)
    }

    fn push_update(backlog: &mut Backlog, tag_bytes: usize, is_draining: bool) -> Arc<Catalog> {
        let id = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let mut catalog = Catalog::default();
        catalog.set(id, Some(Advertisement { is_draining, ..Advertisement::default() }));
        let (epoch, catalog) = (Epoch(2), Arc::new(catalog));
        let tags = [("tag".to_owned(), "a".repeat(tag_bytes))].into();
        let member = Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags, updated: epoch });
        let changes = [Change { epoch, event: Event::Updated(member) }].into();
        backlog.push(PeerEvent::Changed { epoch, members: 1, changes, catalog: Some(Arc::clone(&catalog)) });
        catalog
    }

    #[test]
    fn long_backlog_keeps_all_changes_and_few_catalogs() {
        let mut backlog = Backlog::default();
        let before_reset = push_change(&mut backlog, 1);
        backlog.push(PeerEvent::Reset);
        let catalogs: Vec<_> = (0..1_000).map(|_| push_change(&mut backlog, 1)).collect();
        let kept = catalogs.iter().filter(|it| Arc::strong_count(it) > 1).count();
        assert!(kept <= CATALOGS_BYTES_MAX / INSTANCE_BYTES_PER_MEMBER_MAX, "{kept}");
        assert_eq!((backlog.events.len(), Arc::strong_count(&before_reset)), (1_002, 2));
    }

    #[test]
    fn drain_keeps_its_catalog_if_the_newest_lacks_the_member() {
        let mut backlog = Backlog::default();
        let drained = push_update(&mut backlog, 1, true);
        (0..100).for_each(|_| drop(push_change(&mut backlog, 1)));
        assert_eq!(Arc::strong_count(&drained), 2);
    }

    #[test]
    fn too_many_or_too_large_changes_become_a_reset() {
        for (count, tag_bytes) in [(SUBSCRIBER_LAG_MAX + 1, 1), (CHANGES_BYTES_MAX / 16_000, 16_000)] {
            let mut backlog = Backlog::default();
            for _ in 0..count {
                push_change(&mut backlog, tag_bytes);
            }
            assert!(matches!(backlog.events[0], PeerEvent::Reset) && backlog.events.len() < count / 2);
        }
    }
}
