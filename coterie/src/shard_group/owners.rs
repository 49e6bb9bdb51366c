//! The owners of a group's shards, for members that route to them.

use std::sync::Arc;

use coterie_common::state::record::TopicState;
use coterie_common::state::rendezvous::Shards;
use coterie_common::state::shard_group::ShardTable;
use coterie_common::{Epoch, MemberId, Program};
use coterie_peer::tokio_shell::TopicWatch;

use super::to_error;
use crate::error::Error;

/// The owner of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardOwner {
    /// The member that owns the shard.
    pub id: MemberId,
    /// The owner's fencing token. See [`Shard::token`](crate::Shard::token).
    pub token: u64,
    /// Whether the seeds have asked the owner to release the shard.
    pub is_releasing: bool,
}

/// The owners of all shards of a group at one epoch. It may lag behind the seeds, and is cheap to clone.
///
/// No shard has an owner while the group has no candidate, or while its candidates use another number of shards.
#[derive(Clone, Debug)]
pub struct ShardOwners {
    hash: Shards,
    state: Option<Arc<TopicState>>,
}

impl ShardOwners {
    /// Returns the index of the log entry that last changed the group. Members with the same epoch name the same owners.
    pub fn epoch(&self) -> Epoch {
        self.state.as_ref().map_or(Epoch(0), |state| state.epoch)
    }

    /// Returns the shard that contains `key`. It equals the result of [`Shards::shard_of`] for the same number of shards.
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> u32 {
        self.hash.shard_of(key)
    }

    /// Returns the owner of the shard that contains `key`.
    pub fn owner(&self, key: impl AsRef<[u8]>) -> Option<ShardOwner> {
        self.shard_owner(self.shard_of(key))
    }

    /// Returns the owner of `shard`, or `None` if it has none or there is no such shard.
    pub fn shard_owner(&self, shard: u32) -> Option<ShardOwner> {
        let owner = self.table().filter(|table| table.count() == self.hash.count())?.owner(shard)?;
        Some(ShardOwner {
            id: owner.candidate.member,
            token: owner.token,
            is_releasing: owner.is_release_requested,
        })
    }

    /// Returns the name and the address of the program that owns `shard` through the socket of its peer.
    ///
    /// It is `None` if the shard has no owner, or if a member owns it by itself.
    pub fn program_of(&self, shard: u32) -> Option<&Program> {
        let table = self.table().filter(|table| table.count() == self.hash.count())?;
        table.program(table.owner(shard)?.candidate)
    }

    /// Returns the shards that `member` owns, in ascending order.
    pub fn shards_of(&self, member: MemberId) -> Vec<u32> {
        (0..self.hash.count())
            .filter(|shard| self.shard_owner(*shard).is_some_and(|it| it.id == member))
            .collect()
    }

    fn table(&self) -> Option<&ShardTable> {
        self.state.as_ref()?.shard_table()
    }
}

/// A subscription to the owners of a shard group, returned by [`ShardGroup::watch`](crate::ShardGroup::watch).
///
/// It keeps only the latest owners, so it can skip an epoch. It does not keep the member running.
#[derive(Debug)]
pub struct OwnerChanges {
    watch: TopicWatch,
    hash: Shards,
    /// Whether `next` has not been called yet.
    is_new: bool,
}

impl OwnerChanges {
    /// Waits for the first owners of the group `name`, and checks their number.
    pub(super) async fn start(mut watch: TopicWatch, name: &str, shards: u32) -> Result<Self, Error> {
        let hash = Shards::new(shards).map_err(|error| Error::Usage(error.to_string()))?;
        let first = watch.next().await.map_err(to_error)?;
        match first.shard_table().filter(|table| table.count() != shards && table.owners().next().is_some()) {
            Some(table) => Err(Error::Refused(format!(
                "shard group {name} has {} shards, but this member expects {shards}",
                table.count()
            ))),
            None => Ok(OwnerChanges { watch, hash, is_new: true }),
        }
    }

    /// Returns the owners that this member last learned of, without waiting. A member that has stopped knows none.
    pub fn current(&self) -> ShardOwners {
        ShardOwners { hash: self.hash.clone(), state: self.watch.current() }
    }

    /// Returns the current owners on the first call. Later calls wait for a change, without a time limit. Returns `None`
    /// once the member has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future loses no change, so the method is safe to use in `select!`.
    pub async fn next(&mut self) -> Option<ShardOwners> {
        let current = self.watch.current().filter(|_| self.is_new);
        self.is_new = false;
        let state = match current {
            Some(state) => state,
            None => self.watch.next().await.ok()?,
        };
        Some(ShardOwners { hash: self.hash.clone(), state: Some(state) })
    }
}
