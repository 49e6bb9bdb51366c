//! The set of seeds, and the entries that change it.
//!
//! The registry applies these rules to committed entries. `bootstrap` applies them to the history that a seed reports
//! to others, which includes uncommitted entries. Both must use the same rules. Otherwise a new seed could take an ID
//! from an entry that the registry rejects, and wait forever.

use std::collections::BTreeMap;

use coterie_common::wire::message::{SeedId, SeedRecord};
use coterie_common::{KeyChange, PublicKey, RejectReason};

use super::rejected;
use crate::core::entry::{Applied, Body};

/// The base of the IDs of added seeds. An initial seed's ID is its rank in the seed list.
const ADDED_SEEDS_FROM: u64 = 1_000;

/// Returns the ID of the seed that the entry at `index` adds.
pub(super) fn added_seed(index: u64) -> SeedId {
    SeedId(ADDED_SEEDS_FROM + index)
}

/// A mutable view of the seed records of a registry or of a history.
pub(in crate::core) struct SeedSet<'a> {
    /// The current seeds.
    pub(in crate::core) current: &'a mut BTreeMap<SeedId, SeedRecord>,
    /// The directory IDs of the removed seeds. A removed seed receives the log for as long as it votes.
    pub(in crate::core) removed: &'a mut BTreeMap<SeedId, Option<u64>>,
}

impl SeedSet<'_> {
    /// Applies the entry at `index`. Returns `None` if the entry is not about seeds.
    pub(in crate::core) fn apply(&mut self, index: u64, body: &Body) -> Option<Applied> {
        match body {
            Body::SeedDirectory { seed, directory_id } => Some(self.record_directory(*seed, *directory_id)),
            Body::SeedAdd { address, key, replaces } => Some(self.add(index, address, *key, *replaces)),
            Body::SeedRemove(seed) | Body::SeedRemoveKeepingTokens(seed) => Some(self.remove(*seed)),
            Body::SeedKey { seed, change } => Some(self.rotate_key(*seed, change)),
            Body::Secure(keys) => Some(self.secure(keys)),
            Body::Bootstrap { .. }
            | Body::Join { .. }
            | Body::Own(_)
            | Body::Deaths(_)
            | Body::Revoke(_)
            | Body::Lease(_)
            | Body::Holder { .. }
            | Body::Exit(_)
            | Body::LargeViews
            | Body::Renewal { .. }
            | Body::Actor(_)
            | Body::Note(_)
            | Body::Lapse { .. }
            | Body::Reachability(_)
            | Body::Upgrade(_) => None,
        }
    }

    fn record_directory(&mut self, seed: SeedId, directory_id: u64) -> Applied {
        match self.current.get_mut(&seed) {
            // No seed has this ID, but a faulty leader could propose it.
            _ if directory_id == 0 => rejected(RejectReason::BadRequest, "data directory ID 0 is invalid"),
            Some(record) if record.directory_id.is_none() => {
                record.directory_id = Some(directory_id);
                Applied::DirectoryRecorded
            }
            Some(record) if record.directory_id == Some(directory_id) => Applied::DirectoryRecorded,
            // The first ID is final, because another directory lacks the entries that the first acknowledged.
            Some(_) => {
                rejected(RejectReason::Superseded, "the seed already has a different data directory ID")
            }
            None => rejected(RejectReason::NonMember, "no such seed"),
        }
    }

    fn add(
        &mut self,
        index: u64,
        address: &str,
        key: Option<PublicKey>,
        replaces: Option<SeedId>,
    ) -> Applied {
        let present = self.current.iter().find(|(_, record)| record.address == address).map(|(id, _)| *id);
        if present != replaces {
            return match present {
                Some(id) => {
                    rejected(RejectReason::Superseded, &format!("{address} already belongs to seed {id}"))
                }
                None => rejected(RejectReason::Superseded, "the seed to replace is no longer in the cluster"),
            };
        }
        if let Some(old) = replaces {
            self.retire(old);
        }
        let id = added_seed(index);
        let before =
            self.current.insert(id, SeedRecord { address: address.to_owned(), directory_id: None, key });
        assert!(before.is_none(), "the entry at {index} adds seed {id}, which already exists: {before:?}");
        Applied::SeedAdded(id)
    }

    fn remove(&mut self, seed: SeedId) -> Applied {
        if !self.current.contains_key(&seed) {
            return rejected(RejectReason::NonMember, "no such seed");
        }
        if self.current.len() == 1 {
            return rejected(RejectReason::BadRequest, "the last seed cannot be removed");
        }
        self.retire(seed);
        Applied::SeedRemoved
    }

    fn rotate_key(&mut self, seed: SeedId, change: &KeyChange) -> Applied {
        match self.current.get_mut(&seed) {
            Some(record) if record.key == Some(change.former) && change.has_valid_signature() => {
                record.key = Some(change.key);
                Applied::KeysRecorded
            }
            Some(_) => {
                rejected(RejectReason::NotAllowed, "the key change is not signed by the seed's current key")
            }
            None => rejected(RejectReason::NonMember, "no such seed"),
        }
    }

    /// Records the keys of all seeds at once, because a seed without a key cannot vote in a secure cluster.
    fn secure(&mut self, keys: &BTreeMap<SeedId, PublicKey>) -> Applied {
        if self.current.values().any(|record| record.key.is_some()) {
            return rejected(RejectReason::Superseded, "the cluster is already secure");
        }
        if !self.current.keys().eq(keys.keys()) {
            return rejected(RejectReason::Superseded, "the keys do not match the cluster's seeds");
        }
        self.current.iter_mut().for_each(|(seed, record)| record.key = keys.get(seed).copied());
        Applied::KeysRecorded
    }

    /// Moves `seed` from the current seeds to the removed ones.
    pub(super) fn retire(&mut self, seed: SeedId) {
        let Some(record) = self.current.remove(&seed) else { panic!("removing unknown seed {seed}") };
        self.removed.insert(seed, record.directory_id);
    }
}
