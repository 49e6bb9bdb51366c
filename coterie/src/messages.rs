//! The stream of broadcast messages.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use coterie_common::MemberId;
use coterie_common::message::Rumor;
use futures_core::Stream;

use crate::feed::{FeedItem, FeedReader};

/// Bytes queued for one reader before the oldest messages are dropped: about 16 messages of the maximum size.
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// Approximate overhead of a queued message in bytes. Counting it also bounds a queue of empty messages.
const ENVELOPE_BYTES: usize = 128;

/// A message that another member broadcast.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The member that sent the message.
    pub origin: MemberId,
    /// The sender's sequence number, which rises by one with each message of an incarnation.
    ///
    /// Numbering starts at 1, or at a large value after [epochs were reset](crate::ViewEvent::EpochsReset). It skips
    /// the numbers that a process of a discarded history has used under the same ID. Messages may arrive out of order.
    /// The number is 0 if the sender is a JSON client that does not number its messages.
    pub sequence: u64,
    /// The payload.
    pub content: Bytes,
    /// The number of messages dropped before this one because the reader was too slow.
    ///
    /// If the member's own thread fell behind, the number is an upper bound.
    pub missed: u64,
}

/// A stream of broadcast messages, returned by [`LocalMember::messages`](crate::LocalMember::messages).
///
/// Each stream buffers up to 16 MiB. Beyond that it drops the oldest messages and counts them in [`Delivery::missed`].
#[derive(Debug)]
pub struct Messages(pub(crate) FeedReader<Delivery>);

impl Messages {
    /// Waits for the next message, without a time limit. Returns `None` once the member has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future loses no message, so the method is safe to use in `select!`.
    pub async fn next(&mut self) -> Option<Delivery> {
        std::future::poll_fn(|cx| self.0.poll_next(cx)).await
    }
}

impl Stream for Messages {
    type Item = Delivery;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Delivery>> {
        self.0.poll_next(cx)
    }
}

impl FeedItem for Delivery {
    const QUEUED_SIZE_MAX: usize = QUEUED_BYTES_MAX;

    fn size(&self, _: Option<&Self>) -> usize {
        self.content.len() + ENVELOPE_BYTES
    }

    fn absorb_dropped(&mut self, dropped: &Self) {
        self.missed += dropped.missed + 1;
    }
}

impl From<Rumor> for Delivery {
    fn from(rumor: Rumor) -> Self {
        let origin = MemberId { address: rumor.origin, incarnation: rumor.incarnation };
        Delivery { origin, sequence: rumor.sequence, content: rumor.content, missed: 0 }
    }
}
