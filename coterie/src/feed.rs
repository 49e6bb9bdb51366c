//! A broadcast channel with one bounded queue per reader. A full queue drops its oldest items, so the writer never
//! waits.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

/// An item that a [`Feed`] can queue.
pub(crate) trait FeedItem: Clone {
    /// The capacity of one reader's queue, in the unit of [`size`](Self::size).
    const QUEUED_SIZE_MAX: usize;

    /// Returns this item's share of the capacity. Data shared with the `adjacent` item is not counted again.
    fn size(&self, adjacent: Option<&Self>) -> usize;

    /// Records in this item that the preceding item, `dropped`, was evicted from a full queue.
    fn absorb_dropped(&mut self, dropped: &Self);
}

/// One reader's queue.
#[derive(Debug)]
struct Backlog<T> {
    items: VecDeque<T>,
    /// The total size of the queued items.
    size: usize,
    waker: Option<Waker>,
    has_ended: bool,
}

/// The receiving end of a [`Feed`].
#[derive(Debug)]
pub(crate) struct FeedReader<T>(Arc<Mutex<Backlog<T>>>);

/// The sending end, which holds a weak reference to every reader's queue.
#[derive(Debug)]
pub(crate) struct Feed<T>(Mutex<Readers<T>>);

#[derive(Debug)]
struct Readers<T> {
    all: Vec<Weak<Mutex<Backlog<T>>>>,
    /// Whether the feed is closed. A reader that subscribes afterwards gets `None` at once.
    have_ended: bool,
}

/// Locks `mutex` and ignores poisoning, because a reader that panics leaves its queue consistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T: FeedItem> Feed<T> {
    pub(crate) fn new() -> Self {
        Feed(Mutex::new(Readers { all: Vec::new(), have_ended: false }))
    }

    /// Returns a reader that receives every item from now on.
    pub(crate) fn subscribe(&self) -> FeedReader<T> {
        let mut readers = lock(&self.0);
        let has_ended = readers.have_ended;
        let queue = Backlog { items: VecDeque::new(), size: 0, waker: None, has_ended };
        let queue = Arc::new(Mutex::new(queue));
        // Prune here too. Otherwise dropped readers would accumulate while nothing is sent.
        readers.all.retain(|reader| reader.strong_count() > 0);
        readers.all.push(Arc::downgrade(&queue));
        FeedReader(queue)
    }

    /// Queues `item` for every reader.
    pub(crate) fn publish(&self, item: &T) {
        self.publish_all(std::slice::from_ref(item));
    }

    /// Queues `items` for every reader. A reader that finds the first also finds the others.
    pub(crate) fn publish_all(&self, items: &[T]) {
        self.update_backlogs(|queue| items.iter().for_each(|item| queue.push(item.clone())));
    }

    /// Closes the feed. Readers get their queued items and then `None`.
    pub(crate) fn end(&self) {
        lock(&self.0).have_ended = true;
        self.update_backlogs(|queue| queue.has_ended = true);
    }

    fn update_backlogs(&self, change: impl Fn(&mut Backlog<T>)) {
        lock(&self.0).all.retain(|reader| {
            let Some(queue) = reader.upgrade() else { return false };
            let mut queue = lock(&queue);
            change(&mut queue);
            if let Some(reader) = queue.waker.take() {
                reader.wake();
            }
            true
        });
    }
}

impl<T: FeedItem> Backlog<T> {
    /// Appends `item`, and evicts the oldest items while the queue is over capacity.
    fn push(&mut self, item: T) {
        self.size += item.size(self.items.back());
        self.items.push_back(item);
        while self.size > T::QUEUED_SIZE_MAX
            && let Some(dropped) = self.pop()
            && let Some(next) = self.items.front_mut()
        {
            // The item may lose its content. What it shares with its neighbour stays.
            let before = next.size(None);
            next.absorb_dropped(&dropped);
            self.size = self.size + next.size(None) - before;
        }
    }

    fn pop(&mut self) -> Option<T> {
        let item = self.items.pop_front()?;
        self.size -= item.size(self.items.front());
        Some(item)
    }
}

impl<T: FeedItem> FeedReader<T> {
    /// Polls for the next item. Yields `None` when the feed is closed and the queue is empty.
    pub(crate) fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<T>> {
        let mut queue = lock(&self.0);
        match queue.pop() {
            Some(item) => Poll::Ready(Some(item)),
            None if queue.has_ended => Poll::Ready(None),
            None => {
                queue.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::Queued;

    #[test]
    fn subscribe_prunes_dropped_readers() {
        let feed = Feed::<Queued>::new();
        (0..100).for_each(|_| drop(feed.subscribe()));
        assert_eq!(lock(&feed.0).all.len(), 1, "only the last dropped reader awaits pruning");
    }
}
