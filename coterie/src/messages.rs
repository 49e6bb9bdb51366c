//! The stream of broadcast messages.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coterie_common::MemberId;
use coterie_common::wire::message::Rumor;
use coterie_peer::core::{MissCause, Missed};
use futures_core::Stream;

use crate::feed::{FeedItem, FeedReader};

/// Bytes queued for one reader before the oldest messages are dropped: about 16 messages of the maximum size.
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// Approximate overhead of a queued message in bytes. Counting it also bounds a queue of empty messages.
const ENVELOPE_BYTES: usize = 128;

/// A message that another member broadcast.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The member that sent the message. A seed passes a message of `coterie send` or of its HTTP API to any member for
    /// sending, so the origin of such a message can be this member.
    pub origin: MemberId,
    /// The sender's sequence number, which rises by one with each message of an incarnation.
    ///
    /// Numbering starts at 1, or at a large value after [epochs were reset](crate::ViewEvent::EpochsReset). It skips
    /// the numbers that a process of a discarded history has used under the same ID. Messages may arrive out of order.
    /// The number is 0 if the sender is a JSON client that does not number its messages.
    pub sequence: u64,
    /// The payload.
    pub content: Bytes,
    /// The number of messages that this stream may have lost since its previous item, from any sender.
    ///
    /// It counts the messages that were dropped because the reader was too slow, and those that the member could not
    /// obtain. It is an estimate, except for the drops of a slow reader. [`Messages::next_or_missed`] reports losses
    /// separately, so there it is always 0.
    pub missed: u64,
}

/// A stream of broadcast messages, returned by [`LocalMember::messages`](crate::LocalMember::messages).
///
/// Each stream buffers up to 16 MiB. Beyond that it drops the oldest messages. It reports each loss once: in
/// [`Delivery::missed`], or as a notice from [`next_or_missed`](Self::next_or_missed).
#[derive(Debug)]
pub struct Messages {
    queue: FeedReader<Queued>,
    /// The losses that were taken from the queue but are not reported yet. They precede `delivery`.
    missed: Option<Missed>,
    /// The message that was taken from the queue but is not returned yet.
    delivery: Option<Delivery>,
}

impl Messages {
    pub(crate) fn new(queue: FeedReader<Queued>) -> Self {
        Messages { queue, missed: None, delivery: None }
    }

    /// Waits for the next message, without a time limit. Returns `None` once the member has stopped.
    ///
    /// This method reports a loss only with the message that follows it. To learn of a loss at once, use
    /// [`next_or_missed`](Self::next_or_missed).
    ///
    /// # Cancellation
    ///
    /// Dropping the future loses no message, so the method is safe to use in `select!`.
    pub async fn next(&mut self) -> Option<Delivery> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Waits for the next message or loss notice, without a time limit. Returns `None` once the member has stopped.
    ///
    /// `Err` is a notice that messages may have been lost. It does not wait for another message, and the stream
    /// continues after it. If the reader is too slow, the cause is [`MissCause::Overflow`]. A notice that combines several
    /// losses has the cause of the first.
    ///
    /// # Cancellation
    ///
    /// Dropping the future loses no message and no notice, so the method is safe to use in `select!`.
    pub async fn next_or_missed(&mut self) -> Option<Result<Delivery, Missed>> {
        if self.missed.is_none() && self.delivery.is_none() {
            let queued = std::future::poll_fn(|cx| self.queue.poll_next(cx)).await?;
            self.hold(queued);
        }
        self.missed.take().map(Err).or_else(|| self.delivery.take().map(Ok))
    }

    fn hold(&mut self, queued: Queued) {
        if queued.dropped > 0 {
            self.add_missed(overflow(queued.dropped));
        }
        match queued.item {
            Ok(delivery) => self.delivery = Some(delivery),
            Err(missed) => self.add_missed(missed),
        }
    }

    fn add_missed(&mut self, missed: Missed) {
        match &mut self.missed {
            Some(earlier) => {
                earlier.count = earlier.count.saturating_add(missed.count);
                earlier.origin = earlier.origin.filter(|origin| Some(*origin) == missed.origin);
            }
            None => self.missed = Some(missed),
        }
    }
}

impl Stream for Messages {
    type Item = Delivery;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Delivery>> {
        loop {
            if let Some(delivery) = self.delivery.take() {
                let missed = self.missed.take().map_or(0, |missed| missed.count);
                return Poll::Ready(Some(Delivery { missed, ..delivery }));
            }
            let Some(queued) = ready!(self.queue.poll_next(cx)) else { return Poll::Ready(None) };
            self.hold(queued);
        }
    }
}

/// Returns the notice for `count` items that a full queue has dropped.
pub(crate) fn overflow(count: u64) -> Missed {
    Missed { origin: None, count, cause: MissCause::Overflow }
}

/// A message or a loss notice in a reader's queue.
#[derive(Clone, Debug)]
pub(crate) struct Queued {
    /// The number of messages that were evicted just before this item, including the counts of evicted notices.
    dropped: u64,
    item: Result<Delivery, Missed>,
}

impl Queued {
    pub(crate) fn new(item: Result<Delivery, Missed>) -> Self {
        Queued { dropped: 0, item }
    }
}

impl FeedItem for Queued {
    const QUEUED_SIZE_MAX: usize = QUEUED_BYTES_MAX;

    fn size(&self, _: Option<&Self>) -> usize {
        self.item.as_ref().map_or(0, |delivery| delivery.content.len()) + ENVELOPE_BYTES
    }

    fn absorb_dropped(&mut self, dropped: &Self) {
        let count = dropped.item.as_ref().err().map_or(1, |missed| missed.count);
        self.dropped = self.dropped.saturating_add(dropped.dropped).saturating_add(count);
    }
}

impl From<Rumor> for Delivery {
    fn from(rumor: Rumor) -> Self {
        let origin = MemberId { address: rumor.origin, incarnation: rumor.incarnation };
        Delivery { origin, sequence: rumor.sequence, content: rumor.content, missed: 0 }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::Incarnation;
    use futures_util::FutureExt;

    use super::*;
    use crate::feed::Feed;

    fn message(sequence: u64, bytes: usize) -> Queued {
        let origin = MemberId { address: "127.0.0.1:6001".parse().unwrap(), incarnation: Incarnation(4) };
        Queued::new(Ok(Delivery { origin, sequence, content: vec![0; bytes].into(), missed: 0 }))
    }

    fn notice(count: u64) -> Queued {
        Queued::new(Err(Missed { origin: None, count, cause: MissCause::Unrepaired }))
    }

    /// Returns the sequence number and `missed` of the next message, if one is ready.
    fn next(messages: &mut Messages) -> Option<(u64, u64)> {
        messages.next().now_or_never()?.map(|delivery| (delivery.sequence, delivery.missed))
    }

    /// Returns the same as `next`, or the count of a notice.
    fn next_or_missed(messages: &mut Messages) -> Option<Result<(u64, u64), u64>> {
        let item = messages.next_or_missed().now_or_never()??;
        Some(item.map(|delivery| (delivery.sequence, delivery.missed)).map_err(|missed| missed.count))
    }

    #[test]
    fn each_reader_gets_each_loss_once() {
        let feed = Feed::new();
        let [mut plain, mut notified] = [(); 2].map(|()| Messages::new(feed.subscribe()));
        for count in [2, 3] {
            feed.publish(&notice(count));
            assert_eq!(next(&mut plain), None);
            assert_eq!([(); 2].map(|()| next_or_missed(&mut notified)), [Some(Err(count)), None]);
        }
        (1..=2).for_each(|sequence| feed.publish(&message(sequence, 1)));
        assert_eq!([(); 2].map(|()| next(&mut plain)), [Some((1, 5)), Some((2, 0))]);
        assert_eq!(next(&mut notified), Some((1, 0)));
    }

    #[test]
    fn notice_outlasts_a_cancelled_next_and_the_member() {
        let feed = Feed::new();
        let mut messages = Messages::new(feed.subscribe());
        feed.publish(&notice(u64::MAX));
        feed.publish(&notice(1));
        assert_eq!(next(&mut messages), None);
        feed.end();
        assert_eq!(next_or_missed(&mut messages), Some(Err(u64::MAX)));
        std::assert_matches!(messages.next_or_missed().now_or_never(), Some(None));
    }

    #[test]
    fn slow_reader_gets_evicted_messages_and_notices_as_one_loss() {
        let feed = Feed::new();
        let [mut plain, mut notified] = [(); 2].map(|()| Messages::new(feed.subscribe()));
        feed.publish(&notice(10));
        (1..=17).for_each(|sequence| feed.publish(&message(sequence, 1 << 20)));
        assert_eq!([(); 2].map(|()| next(&mut plain)), [Some((3, 12)), Some((4, 0))]);
        assert_eq!([(); 2].map(|()| next_or_missed(&mut notified)), [Some(Err(12)), Some(Ok((3, 0)))]);
    }
}
