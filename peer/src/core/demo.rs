//! Periodic demo broadcasts that show gossip at work.
//!
//! Only a member sends them. The total applies to the process, so a rejoin does not reset it.

use bytes::Bytes;
use coterie_common::Instant;

use crate::core::context::Context;

/// The schedule of the demo messages.
#[derive(Clone, Debug)]
pub(crate) struct Demo {
    total: u64,
    sent: u64,
    /// When the next message is due. `None` until the first poll as a member.
    next: Option<Instant>,
}

impl Demo {
    /// Creates a schedule of `total` messages.
    pub(crate) fn new(total: u64) -> Self {
        Demo { total, sent: 0, next: None }
    }

    fn is_finished(&self) -> bool {
        self.sent >= self.total
    }

    /// Returns the next message if it is due, and counts it as sent. The first is due one interval after the first
    /// call.
    pub(crate) fn poll_message(&mut self, cx: &Context) -> Option<Bytes> {
        if self.is_finished() {
            return None;
        }
        let interval = cx.config.message_interval;
        let next = *self.next.get_or_insert(cx.now + interval);
        if cx.now < next {
            return None;
        }
        self.sent += 1;
        // Schedule from now, so that a stalled peer does not catch up in a burst.
        self.next = Some(next.max(cx.now) + interval);
        // The content identifies the send time, the sender and the message in the event log.
        let time = cx.wall_time(cx.now).as_secs_f64();
        Some(Bytes::from(format!("{time:.6}:{}:{}", cx.me.ip(), self.sent)))
    }

    /// Returns when the next message is due. `Instant::NEVER` before the first poll, which happens in the step that
    /// admits this peer.
    pub(crate) fn deadline(&self) -> Instant {
        self.next.filter(|_| !self.is_finished()).unwrap_or(Instant::NEVER)
    }
}
