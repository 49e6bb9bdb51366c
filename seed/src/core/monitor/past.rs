//! Follows the history, to find what fails again and again. The history is replicated, so a restarted seed finds the same.

use std::collections::BTreeMap;

use coterie_common::history::{ClusterEvent, EventKind, MemberEvent, ShardsChange};
use coterie_common::state::rendezvous::NAME_TAG;
use coterie_common::{Epoch, MemberId, Timestamp};

use super::attempts::Attempts;
use super::backups::Backups;
use super::restarts::Restarts;
use crate::core::registry::Registry;

/// What the recent history shows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Past {
    /// The last entry whose events are counted.
    read_to: Epoch,
    pub(crate) elections: Attempts,
    pub(crate) groups: Attempts,
    pub(crate) restarts: Restarts,
    pub(crate) backups: Backups,
}

impl Past {
    /// Counts the new events, and forgets what has expired.
    pub(crate) fn poll(&mut self, now: Timestamp, registry: &Registry) {
        let after = std::mem::replace(&mut self.read_to, Epoch(registry.applied()));
        let mut deaths = Vec::new();
        for (moment, event) in registry.events_after(after) {
            match &event.kind {
                EventKind::Cluster(ClusterEvent::BackedUp) => self.backups.record(moment.at),
                EventKind::Member(member, end @ (MemberEvent::Died(..) | MemberEvent::Replaced)) => {
                    deaths.push((moment, *member, *end));
                }
                EventKind::Leader { election, leader, .. } => {
                    self.elections.record(election, &[0], leader.map(|(member, _)| member), moment, &event);
                }
                EventKind::Shards { group, change: ShardsChange::Granted(owner), shards } => {
                    self.groups.record(group, shards, Some(*owner), moment, &event);
                }
                EventKind::Shards { group, change: ShardsChange::Unowned, shards } => {
                    self.groups.record(group, shards, None, moment, &event);
                }
                EventKind::Cluster(_)
                | EventKind::Member(..)
                | EventKind::Instance(_)
                | EventKind::Shards { .. } => {}
            }
        }
        if !deaths.is_empty() {
            let names: BTreeMap<MemberId, &String> =
                registry.former_tags().filter_map(|(id, tags)| Some((id, tags.get(NAME_TAG)?))).collect();
            for (moment, member, end) in deaths {
                let name = names.get(&member).filter(|name| !name.is_empty());
                let name = name.map_or_else(|| member.address.to_string(), |name| (*name).clone());
                // Old deaths must not fill the record while a restarted seed reads the whole history.
                self.restarts.expire(moment.at);
                self.restarts.record(name, moment, member, end);
            }
        }
        self.restarts.expire(now);
        let is_stopped = |name: &str| registry.stopped_elections(now).any(|it| it == name);
        self.elections.expire(now, |name| registry.campaigns().contains_key(name) || is_stopped(name));
        self.groups.expire(now, |name| registry.records().shard_groups().contains(name));
    }
}
