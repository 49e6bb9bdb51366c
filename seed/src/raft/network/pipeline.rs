//! Several requests in flight to one seed, with a timeout on the lack of progress.

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::limits::TRANSFER_RATE_MIN;
use coterie_common::wire::message::SeedId;

use crate::raft::encoding::rpc::{Reply, Request};
use crate::raft::links::{Call, Links, NoReply};

/// The size into which appends and snapshots are split, in bytes. One piece takes half a second at 256 kbit/s.
pub(super) const PIECE_BYTES: usize = 16 << 10;

/// The maximum number of requests in flight.
pub const PIPELINE_CALLS_MAX: usize = 64;

/// The smallest window that keeps a link busy.
const WINDOW_BYTES_MIN: usize = 2 * PIECE_BYTES;

/// The window shrinks if a reply takes this much longer than two requests take alone. Heartbeats wait in the same queue.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(250);

/// A request that awaits its reply.
struct Sent<T> {
    call: Call,
    label: T,
    at: Instant,
    /// Whether no other request was in flight.
    was_alone: bool,
}

/// The requests that await a reply, oldest first. Each has a label of type `T`.
pub(super) struct Pipeline<'a, T> {
    links: &'a Links,
    to: SeedId,
    calls: VecDeque<Sent<T>>,
    /// The size of those requests at which no further one is sent. It is zero until the first reply, so that a retry adds
    /// little to a full link.
    window: usize,
    window_max: usize,
    /// The time that the seed has for one request, in addition to its transfer at the minimum rate.
    timeout: Duration,
    /// The time that the last lone request took. It includes the distance and the disk.
    time_alone: Duration,
    replied_at: Instant,
}

impl<'a, T> Pipeline<'a, T> {
    pub(super) fn new(links: &'a Links, to: SeedId, window_max: usize, timeout: Duration) -> Self {
        let (time_alone, replied_at) = (Duration::ZERO, Instant::START);
        Pipeline { links, to, calls: VecDeque::new(), window: 0, window_max, timeout, time_alone, replied_at }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.calls.len()
    }

    fn bytes(&self) -> usize {
        self.calls.iter().map(|sent| sent.call.bytes).sum()
    }

    /// Whether another request may be sent.
    pub(super) fn has_capacity(&self) -> bool {
        self.calls.is_empty() || (self.bytes() < self.window && self.calls.len() < PIPELINE_CALLS_MAX)
    }

    pub(super) fn send(&mut self, request: &Request, label: T) {
        let call = self.links.send(self.to, request);
        self.calls.push_back(Sent {
            call,
            label,
            at: self.links.clock.now(),
            was_alone: self.calls.is_empty(),
        });
    }

    /// Waits for the reply to the oldest request. Returns `None` if there is none. A cancelled call loses nothing.
    pub(super) async fn next_reply(&mut self) -> Option<(Result<Reply, NoReply>, T)> {
        let Sent { call, at, .. } = self.calls.front_mut()?;
        let transfer = Duration::from_secs_f64(call.bytes as f64 / f64::from(TRANSFER_RATE_MIN));
        let reply = self.links.reply(call, self.replied_at.max(*at) + self.timeout + transfer).await;
        self.replied_at = self.links.clock.now();
        let was_full = self.bytes() >= self.window;
        let Sent { call, label, at, was_alone } = self.calls.pop_front()?;
        let took = self.replied_at.since(at);
        if was_alone {
            self.time_alone = took;
        }
        if took > 2 * self.time_alone + QUEUE_TIME_MAX {
            self.window = self.window.saturating_sub(call.bytes);
        } else if was_full {
            self.window += call.bytes;
        }
        self.window = self.window.clamp(WINDOW_BYTES_MIN, self.window_max);
        Some((reply, label))
    }
}
