//! Pushes each topic to the sessions that subscribe to it.
//!
//! A subscription starts with the whole state. After that, all subscribers of a topic are at the same epoch, so the
//! changes are computed once for all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::base::limits::{
    NON_MEMBER_TOPICS_PER_SECOND, SUBSCRIPTIONS_MAX, WHOLE_TOPICS_PER_SECOND,
};
use coterie_common::state::record::{Topic, TopicChanges, TopicUpdate};
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Epoch, Message};

use super::Sessions;
use super::rate::RateLimiter;
use super::session::Session;
use crate::core::context::Context;
use crate::core::effect::{Effect, SessionId};
use crate::core::registry::Registry;

/// The subscriptions of all sessions.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscriptions {
    /// The sessions that have each topic, and the epoch that they have. No set is empty.
    started: BTreeMap<Topic, (Epoch, BTreeSet<SessionId>)>,
    /// The subscriptions that wait for the whole state.
    waiting: BTreeSet<(SessionId, Topic)>,
    /// The rate limit that all non-members share, because each request may use a new session.
    non_members: RateLimiter,
}

impl Subscriptions {
    pub(super) fn remove(&mut self, id: SessionId, topic: &Topic) {
        self.waiting.remove(&(id, topic.clone()));
        if let Some((_, sessions)) = self.started.get_mut(topic)
            && sessions.remove(&id)
            && sessions.is_empty()
        {
            self.started.remove(topic);
        }
    }
}

impl Sessions {
    /// Subscribes a session, which then waits for the whole state. Returns `false` if it has too many subscriptions.
    #[must_use]
    pub(crate) fn subscribe(&mut self, id: SessionId, topic: Topic) -> bool {
        self.unsubscribe(id, &topic);
        let topics = &mut self.session(id).topics;
        let has_room = topics.len() < SUBSCRIPTIONS_MAX;
        if has_room {
            topics.insert(topic.clone());
            self.subscriptions.waiting.insert((id, topic));
        }
        has_room
    }

    pub(crate) fn unsubscribe(&mut self, id: SessionId, topic: &Topic) {
        self.session(id).topics.remove(topic);
        self.subscriptions.remove(id, topic);
    }

    /// Sends the changes of each topic to its subscribers.
    pub(crate) fn push_topics(&mut self, cx: &mut Context, registry: &Registry) {
        for (topic, (sent, sessions)) in &mut self.subscriptions.started {
            let epoch = registry.records().epoch(topic);
            if epoch != *sent
                && let Some(update) = update(cx, registry, topic, Some(std::mem::replace(sent, epoch)))
            {
                let has_programs = !update.changes.shards().1.is_empty();
                let (old, to): (Vec<_>, Vec<_>) =
                    sessions.iter().copied().partition(|id| has_programs && is_old(cx, self.all.get(id)));
                if !old.is_empty() {
                    cx.emit(Effect::SendShared {
                        to: old,
                        message: message(without_programs(update.clone())),
                    });
                }
                if !to.is_empty() {
                    cx.emit(Effect::SendShared { to, message: message(update) });
                }
            }
        }
    }

    /// Sends the whole state to the waiting subscribers that are within their rate limits. Call `push_topics` first.
    pub(crate) fn start_subscriptions(&mut self, cx: &mut Context, registry: &Registry) {
        let Subscriptions { started, waiting, non_members } = &mut self.subscriptions;
        let is_due = |(id, _): &(SessionId, Topic)| {
            self.all.get_mut(id).is_some_and(|session| {
                session.rates.topics.try_acquire(cx.now, WHOLE_TOPICS_PER_SECOND)
                    && (session.member.is_some()
                        || non_members.try_acquire(cx.now, NON_MEMBER_TOPICS_PER_SECOND))
            })
        };
        for (to, topic) in waiting.extract_if(.., is_due).collect::<Vec<_>>() {
            let Some(update) = update(cx, registry, &topic, None) else { continue };
            let message =
                message(if is_old(cx, self.all.get(&to)) { without_programs(update) } else { update });
            cx.emit(Effect::Send { to, message });
            let epoch = registry.records().epoch(&topic);
            started.entry(topic).or_insert((epoch, BTreeSet::new())).1.insert(to);
        }
    }
}

fn update(cx: &Context, registry: &Registry, topic: &Topic, since: Option<Epoch>) -> Option<TopicUpdate> {
    let (previous, changes) = registry.topic_changes(topic, since)?;
    let epoch = registry.records().epoch(topic);
    let needs_lease = !registry.offered_lease(cx.config.lease).is_zero();
    Some(TopicUpdate { topic: topic.clone(), previous, epoch, needs_lease, changes })
}

/// Returns whether the client on `session` cannot read programs.
fn is_old(cx: &Context, session: Option<&Session>) -> bool {
    session.is_none_or(|it| !it.has_ninth_version(cx))
}

fn without_programs(update: TopicUpdate) -> TopicUpdate {
    let (TopicChanges::ShardGroup(shards) | TopicChanges::ShardGroupWithPrograms(shards, _)) = update.changes;
    TopicUpdate { changes: TopicChanges::ShardGroup(shards), ..update }
}

fn message(update: TopicUpdate) -> Message {
    Message::Session(SessionMessage::Topic(Arc::new(update)))
}
