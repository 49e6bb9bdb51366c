//! The topics to which this peer subscribes, at every seed with which it has a session.
//!
//! Each session builds its own copy of a topic, so that no change is ever applied to the state of another history. The
//! peer uses the copy with the highest epoch, and keeps it while the sessions are down.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::message::SessionMessage;
use coterie_common::record::{Topic, TopicState, TopicUpdate};

use crate::core::effect::SeedSlot;

/// This peer's subscriptions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Topics(BTreeMap<Topic, Subscription>);

#[derive(Clone, Debug, Default)]
struct Subscription {
    /// The number of watchers and candidacies that need the topic.
    users: usize,
    /// The newest copy so far.
    current: Option<Arc<TopicState>>,
    /// The open sessions on which this peer has subscribed.
    sessions: BTreeMap<SeedSlot, SessionCopy>,
}

#[derive(Clone, Debug, Default)]
struct SessionCopy {
    state: Option<Arc<TopicState>>,
    /// Whether the seed runs with leases.
    needs_lease: bool,
    /// Whether the seed has answered a history check, with which `current` has not been compared yet.
    is_check_due: bool,
}

impl Topics {
    /// Adds a user of `topic`.
    pub(crate) fn acquire(&mut self, topic: Topic) {
        self.0.entry(topic).or_default().users += 1;
    }

    /// Removes a user of `topic`.
    pub(crate) fn release(&mut self, topic: &Topic) {
        if let Some(subscription) = self.0.get_mut(topic) {
            subscription.users = subscription.users.saturating_sub(1);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the newest known state of `topic`.
    pub(crate) fn state(&self, topic: &Topic) -> Option<&Arc<TopicState>> {
        self.0.get(topic)?.current.as_ref()
    }

    /// Returns whether a connected seed runs with leases, or `None` if none has pushed `topic` yet.
    pub(crate) fn needs_lease(&self, topic: &Topic) -> Option<bool> {
        let copies = self.0.get(topic)?.sessions.values();
        copies.filter(|copy| copy.state.is_some()).map(|copy| copy.needs_lease).max()
    }

    /// Forgets what the earlier session with `seed` has sent.
    pub(crate) fn handle_session_opened(&mut self, seed: SeedSlot) {
        self.0.values_mut().for_each(|subscription| drop(subscription.sessions.remove(&seed)));
    }

    pub(crate) fn handle_update(&mut self, seed: SeedSlot, update: &TopicUpdate) {
        let Some(Subscription { current, sessions, .. }) = self.0.get_mut(&update.topic) else { return };
        let Some(copy) = sessions.get_mut(&seed) else { return };
        copy.needs_lease = update.needs_lease;
        if TopicState::apply(&mut copy.state, update)
            && current.as_ref().is_none_or(|it| it.epoch < update.epoch)
        {
            current.clone_from(&copy.state);
        }
    }

    /// Records that `seed` has answered a linearizable read. Its copies are at least as new as that read from now on.
    pub(crate) fn handle_history_read(&mut self, seed: SeedSlot) {
        for copy in self.0.values_mut().filter_map(|subscription| subscription.sessions.get_mut(&seed)) {
            copy.is_check_due = true;
        }
    }

    /// Discards all copies, because the seeds may have another history. The next poll subscribes again.
    pub(crate) fn forget_history(&mut self) {
        for subscription in self.0.values_mut() {
            subscription.current = None;
            subscription.sessions.clear();
        }
    }

    /// Returns the messages that make the subscriptions at the seeds match the topics in use. `seeds_for` lists the seeds
    /// that can serve a topic.
    #[must_use]
    pub(crate) fn poll_subscriptions(
        &mut self,
        is_open: impl Fn(SeedSlot) -> bool,
        seeds_for: impl Fn(&Topic) -> Vec<SeedSlot>,
    ) -> Vec<(SeedSlot, SessionMessage)> {
        let mut messages = Vec::new();
        self.0.values_mut().for_each(|subscription| subscription.sessions.retain(|seed, _| is_open(*seed)));
        for (topic, unused) in self.0.extract_if(.., |_, subscription| subscription.users == 0) {
            messages.extend(
                unused.sessions.keys().map(|seed| (*seed, SessionMessage::Unsubscribe(topic.clone()))),
            );
        }
        for (topic, subscription) in &mut self.0 {
            for seed in seeds_for(topic) {
                subscription.sessions.entry(seed).or_insert_with(|| {
                    messages.push((seed, SessionMessage::Subscribe(topic.clone())));
                    SessionCopy::default()
                });
            }
        }
        messages
    }

    /// Replaces each state that no seed has after a history check, and returns whether there was one. The seeds were then
    /// restored from an older copy.
    #[must_use]
    pub(crate) fn poll_history(&mut self) -> bool {
        let mut has_diverged = false;
        for Subscription { current, sessions, .. } in self.0.values_mut() {
            let copies = sessions.values_mut().filter(|copy| copy.state.is_some());
            if copies.map(|copy| std::mem::take(&mut copy.is_check_due)).max() == Some(true) {
                let newest =
                    sessions.values().filter_map(|copy| copy.state.clone()).max_by_key(|it| it.epoch);
                has_diverged |= std::mem::replace(current, newest) != *current;
            }
        }
        has_diverged
    }
}
