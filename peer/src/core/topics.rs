//! The topics to which this peer subscribes, at every seed with which it has a session.
//!
//! Each session builds its own copy of a topic, so that no change is ever applied to the state of another history. The
//! peer uses the copy with the highest epoch, and keeps it while the sessions are down.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::Epoch;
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
    /// The epoch of `current` when the latest history check sent its read.
    epoch_at_read: Epoch,
    /// The open sessions on which this peer has subscribed.
    sessions: BTreeMap<SeedSlot, SessionCopy>,
}

#[derive(Clone, Debug, Default)]
struct SessionCopy {
    state: Option<Arc<TopicState>>,
    /// Whether the seed runs with leases.
    needs_lease: bool,
    /// The `epoch_at_read` of a read that the seed has answered, until `current` is compared with the copies.
    due_check: Option<Epoch>,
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

    /// Records that a history check has sent its linearizable read.
    pub(crate) fn handle_history_read_sent(&mut self) {
        for Subscription { current, epoch_at_read, .. } in self.0.values_mut() {
            *epoch_at_read = current.as_ref().map_or(Epoch(0), |state| state.epoch);
        }
    }

    /// Records that `seed` has answered a linearizable read. Its copies are at least as new as that read from now on.
    pub(crate) fn handle_history_read(&mut self, seed: SeedSlot) {
        for Subscription { sessions, epoch_at_read, .. } in self.0.values_mut() {
            if let Some(copy) = sessions.get_mut(&seed) {
                copy.due_check = Some(*epoch_at_read);
            }
        }
    }

    /// Returns whether a state arrived after the read was sent, and no open session has it. Only a later read shows
    /// whether the seeds still have that state.
    pub(crate) fn needs_another_read(&self) -> bool {
        self.0.values().any(|Subscription { current, epoch_at_read, sessions, .. }| {
            current.as_ref().is_some_and(|state| state.epoch > *epoch_at_read)
                && sessions.values().all(|copy| copy.state != *current)
        })
    }

    /// Discards all copies, because the seeds may have another history. The next poll subscribes again.
    pub(crate) fn forget_history(&mut self) {
        for subscription in self.0.values_mut() {
            *subscription = Subscription { users: subscription.users, ..Subscription::default() };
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

    /// Replaces each state that a history check has refuted, and returns whether there was one. The seeds were then
    /// restored from an older copy.
    #[must_use]
    pub(crate) fn poll_history(&mut self) -> bool {
        let mut has_diverged = false;
        for Subscription { current, sessions, .. } in self.0.values_mut() {
            let copies = sessions.values_mut().filter(|copy| copy.state.is_some());
            let Some(known) = copies.filter_map(|copy| copy.due_check.take()).max() else { continue };
            let newest = sessions.values().filter_map(|copy| copy.state.as_ref()).max_by_key(|it| it.epoch);
            let (Some(newest), Some(current)) = (newest, current) else { continue };
            // `current` may be newer than the read, if a seed pushed it later and that session has ended.
            if newest != current && (newest.epoch < known || newest.epoch == current.epoch) {
                *current = Arc::clone(newest);
                has_diverged = true;
            }
        }
        has_diverged
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::record::TopicChanges;
    use coterie_common::shard_group::ShardChanges;

    use super::*;

    const READER: SeedSlot = SeedSlot(0);
    const OTHER: SeedSlot = SeedSlot(1);

    fn topic() -> Topic {
        Topic::shard_group("jobs")
    }

    fn push(topics: &mut Topics, seed: SeedSlot, epoch: u64, shards: u32) {
        let changes = TopicChanges::ShardGroup(ShardChanges { shards, ..ShardChanges::default() });
        let update =
            TopicUpdate { topic: topic(), previous: None, epoch: Epoch(epoch), needs_lease: false, changes };
        topics.handle_update(seed, &update);
    }

    /// Returns a peer's topics that had four shards at epoch 5 when it sent the read.
    fn during_read() -> Topics {
        let mut topics = Topics::default();
        topics.acquire(topic());
        let _ = topics.poll_subscriptions(|_| true, |_| vec![READER, OTHER]);
        push(&mut topics, OTHER, 5, 4);
        topics.handle_history_read_sent();
        topics
    }

    /// Ends the other session, and answers the read. Returns whether the peer sees a restore, and the epoch that it keeps.
    fn answer(topics: &mut Topics, epoch: u64, shards: u32) -> (bool, u64) {
        let _ = topics.poll_subscriptions(|seed| seed == READER, |_| vec![READER]);
        push(topics, READER, epoch, shards);
        topics.handle_history_read(READER);
        (topics.poll_history(), topics.state(&topic()).unwrap().epoch.0)
    }

    #[test]
    fn push_after_the_read_is_no_restore() {
        let mut topics = during_read();
        push(&mut topics, OTHER, 7, 4);
        assert_eq!(answer(&mut topics, 5, 4), (false, 7));
    }

    #[test]
    fn second_read_decides_about_the_push_of_an_ended_session() {
        for (epoch, is_restore) in [(7, false), (5, true)] {
            let mut topics = during_read();
            push(&mut topics, OTHER, 7, 4);
            assert!(!topics.needs_another_read());
            answer(&mut topics, 5, 4);
            assert!(topics.needs_another_read());
            topics.handle_history_read_sent();
            assert_eq!(answer(&mut topics, epoch, 4), (is_restore, epoch));
            assert!(!topics.needs_another_read());
        }
    }

    #[test]
    fn check_waits_for_the_first_push_of_the_reader() {
        let mut topics = during_read();
        let _ = topics.poll_subscriptions(|seed| seed == READER, |_| vec![READER]);
        topics.handle_history_read(READER);
        assert!(!topics.poll_history());
        push(&mut topics, READER, 4, 4);
        assert!(topics.poll_history());
    }

    #[test]
    fn state_older_than_the_read_is_a_restore() {
        assert_eq!(answer(&mut during_read(), 4, 4), (true, 4));
    }

    #[test]
    fn same_epoch_is_a_restore_only_with_another_state() {
        assert_eq!(answer(&mut during_read(), 5, 4), (false, 5));
        assert_eq!(answer(&mut during_read(), 5, 8), (true, 5));
    }
}
