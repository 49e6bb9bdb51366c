//! Keeps the node subscribed to the topics of recent requests.
//!
//! Without this, a client's next request would make a seed send the whole topic again.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coterie_common::state::record::Topic;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::node::KnownTopic;

/// How long a subscription outlasts the start of its last request. It exceeds the longest wait of a long poll.
const KEPT_FOR: Duration = Duration::from_secs(70);

/// The maximum number of kept subscriptions. With one more for each long poll, a peer stays within its limit.
const KEPT_MAX: usize = 24;

/// The kept subscriptions, oldest first. Each has a task that holds its receiver.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentTopics(Arc<Mutex<VecDeque<(Topic, AbortHandle)>>>);

impl RecentTopics {
    /// Holds `receiver` for `KEPT_FOR`, in place of an earlier receiver of `topic`.
    pub(crate) fn keep(&self, topic: Topic, receiver: watch::Receiver<KnownTopic>) {
        let holder = tokio::spawn(async move {
            sleep(KEPT_FOR).await;
            drop(receiver);
        });
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier = kept.iter().position(|(other, _)| *other == topic);
        let evicted = earlier.or_else(|| (kept.len() >= KEPT_MAX).then_some(0));
        if let Some((_, holder)) = evicted.and_then(|index| kept.remove(index)) {
            holder.abort();
        }
        kept.push_back((topic, holder.abort_handle()));
    }
}
