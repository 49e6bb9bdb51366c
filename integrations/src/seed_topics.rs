//! Follows topics of a seed for that seed's own HTTP server.
//!
//! All watchers share one observer session, which is open only while a topic has a watcher.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use coterie_common::base::limits::SUBSCRIPTIONS_MAX;
use coterie_common::net::observer::{Observer, PING_EVERY};
use coterie_common::net::{Authenticator, Failure};
use coterie_common::state::record::{Topic, TopicState};
use coterie_common::wire::message::SessionMessage;
use coterie_common::{RejectReason, Rejection};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use crate::follow::RECONNECT_INTERVAL;
use crate::node::KnownTopic;

/// The topics that a seed's HTTP server watches.
#[derive(Debug, Default)]
pub struct SeedTopics(OnceLock<Arc<Watched>>);

/// The state that the watchers share with the task that runs the session.
#[derive(Debug, Default)]
struct Watched {
    topics: Mutex<BTreeMap<Topic, Subscription>>,
    /// Wakes the task when `topics` has a new entry.
    added: Notify,
}

#[derive(Debug, Default)]
struct Subscription {
    known: watch::Sender<KnownTopic>,
    /// Whether the present session has subscribed.
    is_requested: bool,
    /// The state that the pushes of the present session have built.
    state: Option<Arc<TopicState>>,
}

impl SeedTopics {
    /// Follows `topic` until all its receivers are dropped. The first call starts the task that connects to `seed`.
    pub fn watch(&self, auth: &Authenticator, seed: SocketAddr, topic: Topic) -> watch::Receiver<KnownTopic> {
        let watched = self.0.get_or_init(|| {
            let watched = Arc::<Watched>::default();
            tokio::spawn(Arc::clone(&watched).follow(auth.clone(), seed.to_string()));
            watched
        });
        let mut topics = watched.lock();
        if !topics.contains_key(&topic) {
            if topics.len() >= SUBSCRIPTIONS_MAX {
                let detail =
                    format!("this seed already watches the maximum of {SUBSCRIPTIONS_MAX} shard groups");
                return watch::channel(Some(Err(Rejection::new(RejectReason::Limit, detail)))).1;
            }
            watched.added.notify_one();
        }
        topics.entry(topic).or_default().known.subscribe()
    }
}

impl Watched {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Topic, Subscription>> {
        self.topics.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a session whenever a topic has a watcher. Never returns.
    async fn follow(self: Arc<Self>, auth: Authenticator, seed: String) {
        loop {
            while self.lock().is_empty() {
                self.added.notified().await;
            }
            if let Err(failure) = self.follow_session(&auth, &seed).await {
                tracing::debug!("the session that follows topics ended; reconnecting: {failure}");
                self.lock().retain(|_, subscription| {
                    subscription.is_requested = false;
                    !subscription.known.is_closed()
                });
                sleep(RECONNECT_INTERVAL).await;
            }
        }
    }

    /// Publishes the seed's pushes until no topic has a watcher.
    async fn follow_session(&self, auth: &Authenticator, seed: &str) -> Result<(), Failure> {
        let mut session = Observer::open(auth, seed).await?;
        while self.update_subscriptions(&session) {
            tokio::select! {
                message = session.next() => self.handle_message(message?),
                () = self.added.notified() => {}
                () = sleep(PING_EVERY) => session.ping()?,
            }
        }
        Ok(())
    }

    /// Makes the session's subscriptions match the watched topics. Returns whether there are any.
    fn update_subscriptions(&self, session: &Observer) -> bool {
        let mut topics = self.lock();
        for (topic, unused) in topics.extract_if(.., |_, subscription| subscription.known.is_closed()) {
            if unused.is_requested {
                session.send(SessionMessage::Unsubscribe(topic));
            }
        }
        for (topic, subscription) in topics.iter_mut().filter(|(_, subscription)| !subscription.is_requested)
        {
            (subscription.is_requested, subscription.state) = (true, None);
            session.send(SessionMessage::Subscribe(topic.clone()));
        }
        !topics.is_empty()
    }

    fn handle_message(&self, message: SessionMessage) {
        if let SessionMessage::Topic(update) = message
            && let Some(Subscription { known, state, .. }) = self.lock().get_mut(&update.topic)
            && TopicState::apply(state, &update)
        {
            known.send_replace(state.clone().map(Ok));
        }
    }
}
