//! The shard group in the log of a case. Only the case's entries grant its shards.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::state::record::{Topic, TopicChanges, TopicUpdate};
use coterie_common::state::shard_group::{Candidacy, CandidateId, Grant, ShardChanges};
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Epoch, MemberId};

pub(super) const GROUP: &str = "jobs";
pub(super) const SHARDS: u32 = 3;

#[derive(Clone, Default)]
pub(super) struct Group {
    epoch: u64,
    /// The number of each member's last candidacy.
    numbers: BTreeMap<MemberId, u64>,
    /// The owner and the token of each shard.
    pub(super) owners: BTreeMap<u32, (CandidateId, u64)>,
    /// The member that gets the declined shards.
    pub(super) standby: Option<MemberId>,
    /// The shards that the last update declines.
    pub(super) declined: Vec<u32>,
}

impl Group {
    pub(super) fn grant(&mut self, member: MemberId, shard: u32) {
        self.epoch += 1;
        let number = self.numbers.get(&member).copied().unwrap_or(1);
        self.owners.insert(shard, (CandidateId { member, number }, self.epoch));
    }

    /// Frees the shards of `member` that its `candidacy` does not keep.
    pub(super) fn update(&mut self, member: MemberId, candidacy: Option<&Candidacy>) {
        self.numbers.extend(candidacy.map(|it| (member, it.number)));
        let freed = self.owners.extract_if(.., |shard, (owner, token)| {
            owner.member == member
                && candidacy
                    .is_none_or(|it| it.number != owner.number || it.released.contains(&(*shard, *token)))
        });
        self.epoch += u64::from(freed.count() > 0);
    }

    /// Records the shards that an update declines, and lends those that are free to the standby.
    pub(super) fn decline(&mut self, shards: Vec<u32>) {
        for shard in &shards {
            if let Some(standby) = self.standby.filter(|_| !self.owners.contains_key(shard)) {
                self.grant(standby, *shard);
            }
        }
        self.declined = shards;
    }

    pub(super) fn push(&self) -> SessionMessage {
        let owned = self.owners.iter().map(|(&shard, &(owner, token))| {
            (owner, vec![Grant { shard, token, is_release_requested: false }])
        });
        SessionMessage::Topic(Arc::new(TopicUpdate {
            topic: Topic::shard_group(GROUP),
            previous: None,
            epoch: Epoch(self.epoch),
            needs_lease: true,
            changes: TopicChanges::ShardGroup(ShardChanges {
                shards: SHARDS,
                owned: owned.collect(),
                unowned: Vec::new(),
            }),
        }))
    }
}
