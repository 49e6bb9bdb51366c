//! The application's handles to the topics that it watches, and the node's table of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::base::limits::{CANDIDACIES_PER_MEMBER_MAX, SUBSCRIPTIONS_MAX};
use coterie_common::state::record::{Topic, TopicState};
use coterie_common::{RejectReason, Rejection};
use tokio::sync::{mpsc, oneshot, watch};

use crate::core::{Input, Peer};

/// The maximum number of topics that an application watches. The other subscriptions are kept for its candidacies.
pub const WATCHED_TOPICS_MAX: usize = SUBSCRIPTIONS_MAX - CANDIDACIES_PER_MEMBER_MAX;

/// The state of a topic, or `None` until the peer knows it.
type Known = Option<Arc<TopicState>>;

/// A request from a handle. The queue has no bound, because `drop` cannot wait. Each handle sends two.
#[derive(Debug)]
enum Request {
    Watch(Topic, oneshot::Sender<Result<TopicWatch, Rejection>>, mpsc::UnboundedSender<Request>),
    Unwatch(Topic),
}

/// The application's end: it starts to watch topics.
#[derive(Clone, Debug)]
pub struct Topics(mpsc::UnboundedSender<Request>);

impl Topics {
    /// Subscribes to `topic`, whose name must be valid. Fails if the peer has stopped or watches too many topics.
    pub async fn watch(&self, topic: Topic) -> Result<TopicWatch, Rejection> {
        let (reply, answer) = oneshot::channel();
        let _ = self.0.send(Request::Watch(topic, reply, self.0.clone()));
        answer.await.unwrap_or_else(|_| Err(RejectReason::Ended.into()))
    }
}

/// A subscription to one topic. Dropping it unsubscribes.
#[derive(Debug)]
pub struct TopicWatch {
    topic: Topic,
    known: watch::Receiver<Known>,
    requests: mpsc::UnboundedSender<Request>,
}

impl TopicWatch {
    /// Returns the newest state. It is `None` before the first push, after the seeds' history has changed, and once the
    /// peer has stopped.
    pub fn current(&self) -> Option<Arc<TopicState>> {
        self.known.has_changed().ok()?;
        self.known.borrow().clone()
    }

    /// Waits for a state that this method has not returned yet. Fails with the reason `Ended` if the peer has stopped.
    /// Dropping the future loses no change.
    pub async fn next(&mut self) -> Result<Arc<TopicState>, Rejection> {
        while self.known.has_changed().is_ok() && self.known.changed().await.is_ok() {
            if let Some(known) = self.known.borrow_and_update().clone() {
                return Ok(known);
            }
        }
        Err(RejectReason::Ended.into())
    }
}

impl Drop for TopicWatch {
    fn drop(&mut self) {
        let _ = self.requests.send(Request::Unwatch(self.topic.clone()));
    }
}

/// The node's end: it turns the handles' requests into inputs, and publishes the core's topics.
#[derive(Debug)]
pub(super) struct TopicTable {
    requests: mpsc::UnboundedReceiver<Request>,
    /// Each watched topic, with the number of its handles.
    watched: BTreeMap<Topic, (usize, watch::Sender<Known>)>,
}

impl TopicTable {
    /// Creates both ends.
    pub(super) fn new() -> (Self, Topics) {
        let (sender, requests) = mpsc::unbounded_channel();
        (TopicTable { requests, watched: BTreeMap::new() }, Topics(sender))
    }

    /// Waits for the next request of a handle.
    pub(super) async fn next(&mut self) -> Option<Input> {
        loop {
            match self.requests.recv().await? {
                Request::Watch(topic, reply, _)
                    if self.watched.len() >= WATCHED_TOPICS_MAX && !self.watched.contains_key(&topic) =>
                {
                    let detail = format!(
                        "this member already watches the maximum of {WATCHED_TOPICS_MAX} shard groups"
                    );
                    let _ = reply.send(Err(Rejection::new(RejectReason::Limit, detail)));
                }
                Request::Watch(topic, reply, requests) => {
                    let (handles, sender) = self.watched.entry(topic.clone()).or_default();
                    *handles += 1;
                    let mut known = sender.subscribe();
                    known.mark_changed();
                    // If the caller has gone, the dropped handle unsubscribes.
                    let _ = reply.send(Ok(TopicWatch { topic: topic.clone(), known, requests }));
                    return Some(Input::Subscribe(topic));
                }
                Request::Unwatch(topic) => {
                    self.watched.entry(topic.clone()).and_modify(|(handles, _)| *handles -= 1);
                    self.watched.retain(|_, (handles, _)| *handles > 0);
                    return Some(Input::Unsubscribe(topic));
                }
            }
        }
    }

    /// Publishes the topics of `core` that have changed.
    pub(super) fn publish(&self, core: &Peer) {
        for (topic, (_, sender)) in &self.watched {
            let known = core.topic(topic);
            // `Arc` compares the pointers first, so an unchanged state costs nothing.
            if sender.borrow().as_ref() != known {
                sender.send_replace(known.cloned());
            }
        }
    }
}
