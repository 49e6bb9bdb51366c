//! A peer's separate queue for received gossip, so that pings, probes and sessions never wait behind it.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::base::limits::INBOX_GOSSIP_BYTES_MAX;
use crate::{Message, Wire};

/// The bytes that a queued message counts beside its payload. They stand for its memory and the time to handle it.
const OVERHEAD_BYTES: usize = 1 << 10;

/// A received gossip message. It occupies a part of its connection's allowance until it is dropped.
#[derive(Debug)]
pub struct QueuedGossip<K> {
    /// The connection.
    pub key: K,
    /// The message's encoding.
    pub wire: Wire,
    /// The message.
    pub message: Message,
    permit: OwnedSemaphorePermit,
}

impl<K> QueuedGossip<K> {
    /// Returns the message's part of [`INBOX_GOSSIP_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        self.permit.num_permits()
    }
}

/// One connection's access to the queue. The allowances of the connections bound the queue.
#[derive(Debug)]
pub(super) struct GossipQueue<K> {
    queue: mpsc::UnboundedSender<QueuedGossip<K>>,
    allowance: Arc<Semaphore>,
}

impl<K> GossipQueue<K> {
    pub(super) fn new(queue: mpsc::UnboundedSender<QueuedGossip<K>>) -> Self {
        GossipQueue { queue, allowance: Arc::new(Semaphore::new(INBOX_GOSSIP_BYTES_MAX as usize)) }
    }

    /// Queues a message of `bytes` as soon as the allowance permits.
    pub(super) async fn send(&self, key: K, wire: Wire, message: Message, bytes: usize) {
        let bytes = (bytes + OVERHEAD_BYTES).min(INBOX_GOSSIP_BYTES_MAX as usize) as u32;
        if let Ok(permit) = Arc::clone(&self.allowance).acquire_many_owned(bytes).await {
            // A node that has stopped discards gossip.
            let _ = self.queue.send(QueuedGossip { key, wire, message, permit });
        }
    }

    /// Waits until the node has handled this connection's gossip.
    pub(super) async fn handled(&self) {
        let _ = self.allowance.acquire_many(INBOX_GOSSIP_BYTES_MAX).await;
    }
}
