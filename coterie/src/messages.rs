//! What other members say.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use coterie_common::MemberId;
use coterie_common::message::Rumor;
use futures_core::Stream;

use crate::feed::{FeedReader, Item};

/// Bytes that wait for a slow reader, before it misses the oldest: sixteen of the longest messages.
const MESSAGE_BYTES_WAIT_MAX: usize = 16 << 20;

/// What a message takes beside its content, about: a million empty ones are no small thing either.
const ENVELOPE_BYTES: usize = 128;

/// A message of another member.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// Who said it: the address, and which of the lives there.
    pub origin: MemberId,
    /// Its number among what that life said, from 1. Messages may come in another order, and each comes once. A program
    /// that does not number what it says has 0 here.
    pub sequence: u64,
    /// What was said.
    pub content: Bytes,
    /// Messages missed before this one because this reader was slow; an upper limit if the whole program was.
    pub missed: u64,
}

/// The stream of messages.
#[derive(Debug)]
pub struct Messages(pub(crate) FeedReader<Delivery>);

impl Messages {
    /// Returns the next message, or `None` when this member has ended.
    ///
    /// Waits until there is a message. Cancelling the call loses nothing.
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

impl Item for Delivery {
    const WAITS_MAX: usize = MESSAGE_BYTES_WAIT_MAX;

    fn size(&self, _: Option<&Self>) -> usize {
        self.content.len() + ENVELOPE_BYTES
    }

    fn follows_lost(&mut self, lost: &Self) {
        self.missed += lost.missed + 1;
    }
}

impl From<Rumor> for Delivery {
    fn from(rumor: Rumor) -> Self {
        let origin = MemberId { address: rumor.origin, incarnation: rumor.incarnation };
        Delivery { origin, sequence: rumor.sequence, content: rumor.content, missed: 0 }
    }
}
