//! The stream of view changes.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use coterie_common::wire::message::ClusterId;
use coterie_common::{Certainty, Epoch, Event, Member, MemberId, View, tag_bytes};
use futures_core::Stream;

use crate::feed::{FeedItem, FeedReader};

/// The limit on the memory of the changes queued for one reader. Beyond it, the oldest changes are dropped.
const QUEUED_BYTES_MAX: usize = 64 << 20;

/// The estimated memory of one member's entry in a view. The views share the members themselves.
const VIEW_ENTRY_BYTES: usize = 64;

/// The estimated memory of one tag, without its text.
const TAG_ENTRY_BYTES: usize = 160;

/// The limit on the number of changes queued for one reader, however small their views are.
const QUEUED_CHANGES_MAX: usize = 4_096;

/// One membership change, with the view that resulted from it.
#[derive(Clone, Debug)]
pub struct ViewChange {
    /// The epoch at which the change was committed. Several deaths can share one epoch.
    pub epoch: Epoch,
    /// The kind of change and the member that it affects.
    pub event: ViewEvent,
    /// The view after the change.
    ///
    /// Changes that arrive together, for example after a reconnect, share one view, which has the epoch of the last
    /// one. To fence writes that are based on this view, use the view's own epoch.
    pub view: Arc<View>,
}

/// The kind of a [`ViewChange`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ViewEvent {
    /// A member joined at an address that no member had.
    Joined(Arc<Member>),
    /// A member left gracefully.
    Left(MemberId),
    /// A quorum of the seeds declared a member dead. Its process may still be running, whatever the [`Certainty`].
    Died(MemberId, Certainty),
    /// A new member replaced the one at the same address, usually because the process restarted.
    Replaced {
        /// The member that was removed.
        old: MemberId,
        /// The member that has the address now.
        new: Arc<Member>,
    },
    /// A member's tags or services changed.
    Updated(Arc<Member>),
    /// Some changes were skipped. Rebuild any derived state from [`ViewChange::view`].
    ///
    /// Either the reader was too slow, or the member was disconnected for too long, or the previous event was
    /// [`EpochsReset`](Self::EpochsReset) or [`ClusterChanged`](Self::ClusterChanged).
    Missed,
    /// Epochs may have gone back, because the seeds were rolled back to older copies or bootstrapped again.
    ///
    /// This member has rejoined, and the view is the new one. Epochs and incarnations may repeat earlier values, so do
    /// not compare them with fencing tokens from before the reset. The next event is [`Missed`](Self::Missed).
    EpochsReset,
    /// The member has moved to a cluster with another ID. See [`View::cluster`].
    ///
    /// The next event is [`Missed`](Self::Missed) if an operator recovered or restored the former cluster, so that
    /// epochs still increase. Otherwise it is [`EpochsReset`](Self::EpochsReset).
    ClusterChanged {
        /// The ID of the former cluster.
        from: ClusterId,
        /// The ID of the present cluster.
        to: ClusterId,
    },
}

/// A stream of membership changes, returned by [`LocalMember::changes`](crate::LocalMember::changes).
///
/// Each stream buffers up to 4,096 changes, within 64 MiB with their views. Beyond that it drops the oldest changes
/// and yields [`ViewEvent::Missed`]. A slow reader never delays the member.
#[derive(Debug)]
pub struct Changes {
    feed: FeedReader<ViewChange>,
    /// The `Missed` that follows an `EpochsReset`. Programs that ignore `EpochsReset` resynchronize on `Missed`.
    missed: Option<ViewChange>,
    /// The change that follows a `ClusterChanged`.
    deferred: Option<ViewChange>,
    /// The cluster of the last view that the reader knows.
    cluster: Option<ClusterId>,
}

impl Changes {
    pub(crate) fn new(cluster: Option<ClusterId>, feed: FeedReader<ViewChange>) -> Self {
        Changes { feed, missed: None, deferred: None, cluster }
    }

    /// Waits for the next change, without a time limit. Returns `None` once the member has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future loses no change, so the method is safe to use in `select!`.
    pub async fn next(&mut self) -> Option<ViewChange> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &Context<'_>) -> Poll<Option<ViewChange>> {
        if self.missed.is_some() {
            return Poll::Ready(self.missed.take());
        }
        let next = match self.deferred.take() {
            Some(deferred) => Some(deferred),
            None => std::task::ready!(self.feed.poll_next(cx)),
        };
        // Each reader compares the IDs itself, so that a slow one cannot lose the event.
        if let Some(change) = &next
            && let Some(to) = change.view.cluster()
            && let Some(from) = self.cluster.replace(to).filter(|from| *from != to)
        {
            let moved = ViewChange { event: ViewEvent::ClusterChanged { from, to }, ..change.clone() };
            self.deferred = next;
            return Poll::Ready(Some(moved));
        }
        let reset = next.as_ref().filter(|change| change.event == ViewEvent::EpochsReset);
        self.missed = reset.map(|reset| ViewChange { event: ViewEvent::Missed, ..reset.clone() });
        Poll::Ready(next)
    }
}

impl Stream for Changes {
    type Item = ViewChange;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ViewChange>> {
        self.get_mut().poll(cx)
    }
}

impl FeedItem for ViewChange {
    const QUEUED_SIZE_MAX: usize = QUEUED_BYTES_MAX;

    /// Counts a view only once if adjacent changes share it.
    fn size(&self, adjacent: Option<&Self>) -> usize {
        let is_shared = adjacent.is_some_and(|adjacent| Arc::ptr_eq(&adjacent.view, &self.view));
        let view = if is_shared { 0 } else { self.view.len() * VIEW_ENTRY_BYTES };
        let tags = if let ViewEvent::Joined(member)
        | ViewEvent::Updated(member)
        | ViewEvent::Replaced { new: member, .. } = &self.event
        {
            tag_bytes(&member.tags) + member.tags.len() * TAG_ENTRY_BYTES
        } else {
            0
        };
        view + tags.max(QUEUED_BYTES_MAX / QUEUED_CHANGES_MAX)
    }

    /// Turns this change into `Missed`, or keeps a reset visible. Its view already includes the dropped change.
    fn absorb_dropped(&mut self, dropped: &Self) {
        let is_reset = [&self.event, &dropped.event].contains(&&ViewEvent::EpochsReset);
        self.event = if is_reset { ViewEvent::EpochsReset } else { ViewEvent::Missed };
    }
}

impl From<Event> for ViewEvent {
    fn from(event: Event) -> Self {
        match event {
            Event::Joined(member) => ViewEvent::Joined(member),
            Event::Replaced { old, new } => ViewEvent::Replaced { old, new },
            Event::Left(id) => ViewEvent::Left(id),
            Event::Died(id, certainty) => ViewEvent::Died(id, certainty),
            Event::Updated(member) => ViewEvent::Updated(member),
        }
    }
}

impl fmt::Display for ViewChange {
    /// Formats the change as `epoch 14: 10.0.0.7:6001 died (refused); 8 members`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {}: ", self.epoch)?;
        match &self.event {
            ViewEvent::Joined(member) => write!(f, "{} joined", member.id.address),
            ViewEvent::Left(id) => write!(f, "{} left", id.address),
            ViewEvent::Died(id, certainty) => write!(f, "{} died ({certainty})", id.address),
            ViewEvent::Replaced { new, .. } => {
                write!(f, "{} rejoined as incarnation {}", new.id.address, new.id.incarnation)
            }
            ViewEvent::Updated(member) => write!(f, "{} changed its tags or services", member.id.address),
            ViewEvent::Missed => f.write_str("changes were missed"),
            ViewEvent::EpochsReset => f.write_str("epochs were reset"),
            ViewEvent::ClusterChanged { from, to } => {
                write!(f, "cluster {from} was replaced by cluster {to}")
            }
        }?;
        let members = self.view.len();
        write!(f, "; {members} member{}", if members == 1 { "" } else { "s" })
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation, RunId, Tags, Wire};

    use super::*;
    use crate::feed::Feed;

    fn change(epoch: u64) -> ViewChange {
        let address = Address::new([127, 0, 0, 1].into(), 1);
        let event = ViewEvent::Left(MemberId { address, incarnation: Incarnation(1) });
        ViewChange { epoch: Epoch(epoch), event, view: Arc::new(View::new(Epoch(epoch), [])) }
    }

    /// Drains the stream. Returns each view's epoch and whether the event was `Missed`.
    fn read(changes: &mut Changes) -> Vec<(Epoch, bool)> {
        let cx = Context::from_waker(std::task::Waker::noop());
        let next = || match changes.poll(&cx) {
            Poll::Ready(change) => change.map(|c| (c.view.epoch, c.event == ViewEvent::Missed)),
            Poll::Pending => None,
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn slow_reader_gets_one_missed_event() {
        let feed = Feed::new();
        let mut changes = Changes::new(None, feed.subscribe());
        (1..=3).for_each(|epoch| feed.publish(&change(epoch)));
        assert_eq!(read(&mut changes), [1, 2, 3].map(|epoch| (Epoch(epoch), false)));
        let many = QUEUED_CHANGES_MAX as u64 + 7;
        (4..=many).for_each(|epoch| feed.publish(&change(epoch)));
        let left = read(&mut changes);
        assert_eq!(left[..2], [(Epoch(8), true), (Epoch(9), false)]);
        assert_eq!((left.len(), left.last()), (QUEUED_CHANGES_MAX, Some(&(Epoch(many), false))));
    }

    #[test]
    fn slow_reader_still_sees_a_cluster_change() {
        let [from, to] = [1, 2].map(|byte| ClusterId([byte; 16]));
        let feed = Feed::new();
        let mut changes = Changes::new(Some(from), feed.subscribe());
        let view = Arc::new(View::default().with_cluster(Some(to)));
        let change = |epoch| ViewChange { view: Arc::clone(&view), ..change(epoch) };
        feed.publish(&ViewChange { event: ViewEvent::EpochsReset, ..change(1) });
        (2..QUEUED_CHANGES_MAX as u64 + 9).for_each(|epoch| feed.publish(&change(epoch)));
        let cx = Context::from_waker(std::task::Waker::noop());
        let events = [(); 3].map(|()| changes.poll(&cx).map(|change| change.unwrap().event));
        let expected = [ViewEvent::ClusterChanged { from, to }, ViewEvent::EpochsReset, ViewEvent::Missed];
        assert_eq!(events, expected.map(Poll::Ready));
    }

    #[test]
    fn slow_reader_still_sees_a_reset_and_then_missed() {
        let feed = Feed::new();
        let mut changes = Changes::new(None, feed.subscribe());
        feed.publish(&ViewChange { event: ViewEvent::EpochsReset, ..change(1) });
        (2..QUEUED_CHANGES_MAX as u64 + 9).for_each(|epoch| feed.publish(&change(epoch)));
        let cx = Context::from_waker(std::task::Waker::noop());
        let events = [(); 2].map(|()| changes.poll(&cx).map(|change| change.unwrap().event));
        assert_eq!(events, [Poll::Ready(ViewEvent::EpochsReset), Poll::Ready(ViewEvent::Missed)]);
    }

    #[test]
    fn queue_limit_counts_tags() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let tags = (0..2_000).map(|key| (key.to_string(), String::new())).collect();
        let member = Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags, updated: Epoch(1) });
        let feed = Feed::new();
        let mut changes = Changes::new(None, feed.subscribe());
        for epoch in 1..=300 {
            feed.publish(&ViewChange { event: ViewEvent::Updated(Arc::clone(&member)), ..change(epoch) });
        }
        let left = read(&mut changes);
        assert!(left[0].1 && left.len() * 2_000 * TAG_ENTRY_BYTES <= QUEUED_BYTES_MAX, "{}", left.len());
        (0..QUEUED_CHANGES_MAX as u64).for_each(|epoch| feed.publish(&change(epoch)));
        assert_eq!(read(&mut changes).len(), QUEUED_CHANGES_MAX, "the whole capacity is free again");
    }

    /// Without a limit on members, 4,096 queued views of 10,000 members would take 2 GB.
    #[test]
    fn queue_limit_counts_shared_view_once() {
        let member = |port| {
            let id =
                MemberId { address: Address::new([127, 0, 0, 1].into(), port), incarnation: Incarnation(1) };
            Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(1) })
        };
        let members: Vec<Arc<Member>> = (1..=1_000).map(member).collect();
        let view = |epoch| Arc::new(View::new(Epoch(epoch), members.iter().cloned()));
        let feed = Feed::new();
        let mut changes = Changes::new(None, feed.subscribe());
        let shared = view(2_000);
        (1..=2_000)
            .for_each(|epoch| feed.publish(&ViewChange { view: Arc::clone(&shared), ..change(epoch) }));
        assert_eq!(read(&mut changes), [(Epoch(2_000), false); 2_000]);
        (2_001..=4_000).for_each(|epoch| feed.publish(&ViewChange { view: view(epoch), ..change(epoch) }));
        let left = read(&mut changes);
        assert!(left.len() * members.len() * VIEW_ENTRY_BYTES <= QUEUED_BYTES_MAX, "{} views", left.len());
        assert_eq!((left[0].1, left.last()), (true, Some(&(Epoch(4_000), false))));
    }
}
