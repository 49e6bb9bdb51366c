//! Shard ownership by rendezvous hashing, as a pure function of a view.
//!
//! Each member has a score for each shard, and the highest score owns the shard. A score depends only on the member's
//! key and the shard's number, so a member that joins or departs moves no shard between two other members.
//!
//! The hash must never change, because members of different releases and languages must agree on every owner.
//! docs/reference/shard-hash.md specifies it, with test vectors.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use sha2::{Digest, Sha256};

use crate::base::limits::SHARDS_MAX;
use crate::{Epoch, Member, MemberId, Tags, View};

/// The tag whose value identifies a member across restarts.
pub const NAME_TAG: &str = "name";

/// A division of keys into numbered shards, and the tags that a member needs to own one.
///
/// All users of a set of shards must use equal values. Members that have the same epoch then compute the same owners.
/// Members at different epochs may not, so the old and the new owner of a shard can overlap in time.
///
/// A member is identified by its `name` tag, or by its address if that tag is absent or empty. Among the matching
/// members with one name, only the oldest owns shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shards {
    count: u32,
    filter: Tags,
}

/// The error for a number of shards that is zero or above the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the number of shards must be between 1 and {SHARDS_MAX}, but is {0}")]
pub struct InvalidShardCount(u32);

impl Shards {
    /// Creates `count` shards, numbered from 0, which any member may own.
    ///
    /// # Errors
    ///
    /// Fails unless `count` is between 1 and 65,536.
    pub fn new(count: u32) -> Result<Self, InvalidShardCount> {
        match count {
            1..=SHARDS_MAX => Ok(Shards { count, filter: Tags::new() }),
            _ => Err(InvalidShardCount(count)),
        }
    }

    /// Restricts the owners to members that have this tag. An owner must match every key that you give.
    #[must_use]
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.filter.insert(key.into(), value.into());
        self
    }

    /// Returns the number of shards.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the shard that contains `key`. The result depends only on the key and the number of shards.
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> u32 {
        (hash("key:", key.as_ref()) % u64::from(self.count)) as u32
    }

    /// Returns the owner of `key` in `view`, or `None` if no member matches the tags.
    ///
    /// Each call hashes every matching member. For many lookups, use [`assign`](Self::assign).
    pub fn owner<'a>(&self, view: &'a View, key: impl AsRef<[u8]>) -> Option<&'a Member> {
        let shard = ShardHash::of(self.shard_of(key));
        let contenders = view.members().filter_map(|member| Contender::of(self, member));
        view.get(contenders.max_by_key(|contender| contender.rank(shard))?.id)
    }

    /// Computes the owner of every shard in `view`.
    pub fn assign(&self, view: &View) -> Assignment {
        let slots = (0..self.count).map(|shard| Slot { shard: ShardHash::of(shard), winner: None });
        let mut assignment = Assignment {
            shards: self.clone(),
            epoch: view.epoch,
            hashed: Vec::new(),
            oldest: BTreeMap::new(),
            slots: slots.collect(),
        };
        assignment.update(view);
        assignment
    }
}

/// The owner of every shard in one view, returned by [`Shards::assign`].
#[derive(Clone, Debug)]
pub struct Assignment {
    shards: Shards,
    epoch: Epoch,
    /// The matching members with the hashes of their keys, ordered by address. An update reuses the hashes.
    hashed: Vec<(Arc<Member>, u64)>,
    /// The oldest matching member for each hash.
    oldest: BTreeMap<u64, Arc<Member>>,
    /// The shards, by number.
    slots: Vec<Slot>,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    shard: ShardHash,
    /// The key of `Assignment::oldest` with the highest score. `None` only if that map is empty.
    winner: Option<u64>,
}

impl Assignment {
    /// Returns the epoch of the view from which the owners were computed.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the owner of `key`, or `None` if no member matches the tags.
    pub fn owner(&self, key: impl AsRef<[u8]>) -> Option<&Member> {
        self.shard_owner(self.shards.shard_of(key))
    }

    /// Returns the owner of `shard`, or `None` if no member matches the tags or there is no such shard.
    pub fn shard_owner(&self, shard: u32) -> Option<&Member> {
        let winner = self.slots.get(shard as usize)?.winner?;
        self.oldest.get(&winner).map(AsRef::as_ref)
    }

    /// Returns the shards that `member` owns, in ascending order.
    pub fn shards_of(&self, member: MemberId) -> Vec<u32> {
        let Some((hash, _)) = self.oldest.iter().find(|(_, oldest)| oldest.id == member) else {
            return Vec::new();
        };
        (0..)
            .zip(&self.slots)
            .filter(|(_, slot)| slot.winner == Some(*hash))
            .map(|(shard, _)| shard)
            .collect()
    }

    /// Recomputes the owners for `view`, which may be any other view.
    ///
    /// The result equals that of [`Shards::assign`]. It is faster if the views are similar: only a shard whose owner
    /// departed is scored against all members.
    pub fn update(&mut self, view: &View) {
        self.epoch = view.epoch;
        self.hashed = view.members().filter_map(|m| Some((Arc::clone(m), self.hash_of(m)?))).collect();
        let mut oldest = BTreeMap::new();
        for (member, hash) in &self.hashed {
            let known = oldest.entry(*hash).or_insert_with(|| Arc::clone(member));
            if member.id.incarnation < known.id.incarnation {
                *known = Arc::clone(member);
            }
        }
        let all: Vec<u64> = oldest.keys().copied().collect();
        let added: Vec<u64> = all.iter().copied().filter(|hash| !self.oldest.contains_key(hash)).collect();
        let removed: Vec<u64> =
            self.oldest.keys().copied().filter(|hash| !oldest.contains_key(hash)).collect();
        for slot in &mut self.slots {
            slot.winner = match slot.winner.filter(|winner| removed.binary_search(winner).is_err()) {
                Some(winner) => Some(slot.shard.best(winner, &added)),
                None => all.split_first().map(|(first, rest)| slot.shard.best(*first, rest)),
            };
        }
        self.oldest = oldest;
    }

    /// Returns the hash of the member's key if it matches the tags. Successive views share their unchanged members.
    fn hash_of(&self, member: &Arc<Member>) -> Option<u64> {
        match self.hashed.binary_search_by_key(&member.id.address, |(known, _)| known.id.address) {
            Ok(index) if Arc::ptr_eq(&self.hashed[index].0, member) => Some(self.hashed[index].1),
            Ok(_) | Err(_) => Contender::of(&self.shards, member).map(|contender| contender.hash),
        }
    }
}

/// A member that matches the tags, with the hash of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contender {
    id: MemberId,
    hash: u64,
}

impl Contender {
    /// Returns `None` if `member` does not match the tags of `shards`.
    pub fn of(shards: &Shards, member: &Member) -> Option<Self> {
        if !shards.filter.iter().all(|(key, value)| member.tags.get(key) == Some(value)) {
            return None;
        }
        Some(Contender { id: member.id, hash: member_hash(member) })
    }

    /// Returns the member's ID.
    pub fn id(self) -> MemberId {
        self.id
    }

    /// Returns whether this member takes precedence over `other` for `shard`.
    pub fn outranks(self, other: Contender, shard: ShardHash) -> bool {
        self.rank(shard) > other.rank(shard)
    }

    fn rank(self, shard: ShardHash) -> impl Ord {
        (shard.score(self.hash), Reverse((self.id.incarnation, self.id.address)))
    }
}

/// Returns the hash of the key that identifies `member` across restarts: its name, or else its address.
pub fn member_hash(member: &Member) -> u64 {
    // The prefixes keep a name that looks like an address apart from that address.
    match member.tags.get(NAME_TAG).filter(|name| !name.is_empty()) {
        Some(name) => hash("name:", name.as_bytes()),
        None => hash("address:", member.id.address.to_string().as_bytes()),
    }
}

/// The hash of a shard's number, or of a group's name.
#[derive(Clone, Copy, Debug)]
pub struct ShardHash(u64);

impl ShardHash {
    /// Hashes the number of a shard.
    pub fn of(shard: u32) -> Self {
        ShardHash(hash("shard:", shard.to_string().as_bytes()))
    }

    /// Hashes the name of a shard group, for an order of its candidates that differs from that of other groups.
    pub fn of_group(name: &str) -> Self {
        ShardHash(hash("group:", name.as_bytes()))
    }

    /// Returns the score of the member whose key has the hash `member`.
    ///
    /// Every step is invertible, so only equal hashes have equal scores. The multipliers are those of SplitMix64.
    pub fn score(self, member: u64) -> u64 {
        let mixed = (member ^ self.0).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        (mixed ^ (mixed >> 32)).wrapping_mul(0x94D0_49BB_1331_11EB)
    }

    /// Returns the member hash with the highest score among `first` and `others`.
    fn best(self, first: u64, others: &[u64]) -> u64 {
        let mut best = (self.score(first), first);
        for &member in others {
            let score = self.score(member);
            if score > best.0 {
                best = (score, member);
            }
        }
        best.1
    }
}

/// Returns the first eight bytes of the SHA-256 of `prefix` and `data`, as a big-endian number.
fn hash(prefix: &str, data: &[u8]) -> u64 {
    let digest = Sha256::new().chain_update(prefix).chain_update(data).finalize();
    u64::from_be_bytes(std::array::from_fn(|index| digest[index]))
}
