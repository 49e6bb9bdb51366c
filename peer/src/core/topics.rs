//! The topics to which this peer subscribes, at every seed with which it has a session.
//!
//! Each session builds its own copy of a topic, so that no change is ever applied to the state of another history. The
//! peer uses the copy with the highest epoch, and keeps it while the sessions are down.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::Epoch;
use coterie_common::state::record::{Topic, TopicState, TopicUpdate};
use coterie_common::state::rollback::contradicts;
use coterie_common::wire::message::SessionMessage;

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
    /// The open sessions on which this peer has subscribed, each with its own copy.
    sessions: BTreeMap<SeedSlot, Option<Arc<TopicState>>>,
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

    /// Returns the newest known state of `topic`.
    pub(crate) fn state(&self, topic: &Topic) -> Option<&Arc<TopicState>> {
        self.0.get(topic)?.current.as_ref()
    }

    /// Forgets what the earlier session with `seed` has sent.
    pub(crate) fn handle_session_opened(&mut self, seed: SeedSlot) {
        self.0.values_mut().for_each(|subscription| drop(subscription.sessions.remove(&seed)));
    }

    /// Applies a push. If the result contradicts the known state, keeps that state and returns its epoch as the error.
    pub(crate) fn handle_update(&mut self, seed: SeedSlot, update: &TopicUpdate) -> Result<(), Epoch> {
        let Some(Subscription { current, sessions, .. }) = self.0.get_mut(&update.topic) else {
            return Ok(());
        };
        let Some(copy) = sessions.get_mut(&seed) else { return Ok(()) };
        if !TopicState::apply(copy, update) {
            return Ok(());
        }
        match current.as_deref().zip(copy.as_deref()) {
            Some((known, pushed)) if contradicts(known, pushed) => return Err(known.epoch),
            Some((known, pushed)) if pushed.epoch <= known.epoch => {}
            Some(_) | None => current.clone_from(copy),
        }
        Ok(())
    }

    /// Returns the newest known state of each topic.
    pub(crate) fn states(&self) -> impl Iterator<Item = (&Topic, &TopicState)> {
        self.0.iter().filter_map(|(topic, it)| Some((topic, it.current.as_deref()?)))
    }

    /// Returns the epoch of `topic` on the session with `seed`, or `None` before its first push.
    pub(crate) fn epoch_at(&self, seed: SeedSlot, topic: &Topic) -> Option<Epoch> {
        Some(self.0.get(topic)?.sessions.get(&seed)?.as_ref()?.epoch)
    }

    /// Subscribes again where the copy of `seed` is behind after its answer to a read. That copy may be left from an
    /// earlier subscription, which the seed no longer updates, so it proves no rollback.
    pub(crate) fn handle_history_read(&mut self, seed: SeedSlot) {
        for Subscription { current, sessions, .. } in self.0.values_mut() {
            let copy = sessions.get(&seed).and_then(Option::as_ref);
            if copy.zip(current.as_ref()).is_some_and(|(copy, known)| copy.epoch < known.epoch) {
                sessions.remove(&seed);
            }
        }
    }

    /// Makes the next poll subscribe again. The known states stay, for the history check.
    pub(crate) fn resubscribe(&mut self) {
        self.0.values_mut().for_each(|subscription| subscription.sessions.clear());
    }

    /// Discards all copies, because the seeds have another history. The next poll subscribes again.
    pub(crate) fn forget_history(&mut self) {
        for subscription in self.0.values_mut() {
            *subscription = Subscription { users: subscription.users, ..Subscription::default() };
        }
    }

    /// Returns the messages that make the subscriptions at the seeds match the topics in use. `seeds` lists the seeds
    /// that can serve them.
    #[must_use]
    pub(crate) fn poll_subscriptions(
        &mut self,
        is_open: impl Fn(SeedSlot) -> bool,
        seeds: impl Fn() -> Vec<SeedSlot>,
    ) -> Vec<(SeedSlot, SessionMessage)> {
        let mut messages = Vec::new();
        self.0.values_mut().for_each(|subscription| subscription.sessions.retain(|seed, _| is_open(*seed)));
        for (topic, unused) in self.0.extract_if(.., |_, subscription| subscription.users == 0) {
            messages.extend(
                unused.sessions.keys().map(|seed| (*seed, SessionMessage::Unsubscribe(topic.clone()))),
            );
        }
        for (topic, subscription) in &mut self.0 {
            for seed in seeds() {
                subscription.sessions.entry(seed).or_insert_with(|| {
                    messages.push((seed, SessionMessage::Subscribe(topic.clone())));
                    None
                });
            }
        }
        messages
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::state::record::TopicChanges;
    use coterie_common::state::shard_group::ShardChanges;

    use super::*;

    const SEEDS: [SeedSlot; 2] = [SeedSlot(0), SeedSlot(1)];

    fn topic() -> Topic {
        Topic::shard_group("jobs")
    }

    fn push(previous: Option<u64>, epoch: u64, shards: u32) -> TopicUpdate {
        let changes =
            TopicChanges::ShardGroup(ShardChanges { shards, owned: Vec::new(), unowned: Vec::new() });
        TopicUpdate {
            topic: topic(),
            previous: previous.map(Epoch),
            epoch: Epoch(epoch),
            needs_lease: false,
            changes,
        }
    }

    /// Returns the seeds at which a poll subscribes.
    fn subscribe(topics: &mut Topics) -> Vec<SeedSlot> {
        topics.poll_subscriptions(|_| true, || SEEDS.to_vec()).into_iter().map(|(seed, _)| seed).collect()
    }

    /// Returns a subscription at two seeds, of which the first has pushed epoch 7.
    fn at_epoch_7() -> Topics {
        let mut topics = Topics::default();
        topics.acquire(topic());
        assert_eq!(subscribe(&mut topics), SEEDS);
        topics.handle_update(SEEDS[0], &push(None, 7, 2)).unwrap();
        topics
    }

    fn epoch(topics: &Topics) -> Option<u64> {
        topics.state(&topic()).map(|state| state.epoch.0)
    }

    #[test]
    fn push_of_an_earlier_subscription_keeps_the_state() {
        let mut topics = at_epoch_7();
        assert_eq!(topics.handle_update(SEEDS[1], &push(Some(7), 8, 2)), Ok(()));
        assert_eq!(epoch(&topics), Some(7));
    }

    #[test]
    fn other_state_at_the_same_epoch_proves_a_rollback() {
        assert_eq!(at_epoch_7().handle_update(SEEDS[1], &push(None, 7, 3)), Err(Epoch(7)));
    }

    #[test]
    fn older_copy_is_not_used_and_is_replaced_after_a_read() {
        let mut topics = at_epoch_7();
        assert_eq!(topics.handle_update(SEEDS[1], &push(None, 6, 2)), Ok(()));
        assert_eq!(epoch(&topics), Some(7));
        SEEDS.into_iter().for_each(|seed| topics.handle_history_read(seed));
        assert_eq!(subscribe(&mut topics), [SEEDS[1]]);
    }
}
