//! The set of seeds, and the entries that change it.
//!
//! The registry applies these rules to committed entries. `bootstrap` applies them to the history that a seed reports
//! to others, which includes uncommitted entries. Both must use the same rules. Otherwise a new seed could take an ID
//! from an entry that the registry rejects, and wait forever.

use std::collections::BTreeMap;

use coterie_common::message::{Seat, SeedId};
use coterie_common::{KeyChange, PublicKey, Why};

use super::refused;
use crate::core::entry::{Applied, Body};

/// The base of the IDs of added seeds. An initial seed's ID is its rank in the seed list.
const ADDED_SEEDS_FROM: u64 = 1_000;

/// Returns the ID of the seed that the entry at `index` adds.
pub(super) fn added_seed(index: u64) -> SeedId {
    SeedId(ADDED_SEEDS_FROM + index)
}

/// A mutable view of the seed records of a registry or of a history.
pub(in crate::core) struct Seats<'a> {
    /// The current seeds.
    pub(in crate::core) taken: &'a mut BTreeMap<SeedId, Seat>,
    /// The directory IDs of the removed seeds. A removed seed receives the log for as long as it votes.
    pub(in crate::core) left: &'a mut BTreeMap<SeedId, Option<u64>>,
}

impl Seats<'_> {
    /// Applies the entry at `index`. Returns `None` if the entry is not about seeds.
    pub(in crate::core) fn apply(&mut self, index: u64, body: &Body) -> Option<Applied> {
        match body {
            Body::SeedDirectory { seed, directory_id } => Some(self.record(*seed, *directory_id)),
            Body::SeedAdd { address, key, replaces } => Some(self.add(index, (address, *key), *replaces)),
            Body::SeedRemove(seed) => Some(self.remove(*seed)),
            Body::SeedKey { seed, change } => Some(self.exchange_key(*seed, change)),
            Body::Close(keys) => Some(self.close(keys)),
            Body::Found { .. }
            | Body::Join { .. }
            | Body::Own(_)
            | Body::Deaths(_)
            | Body::Revoke(_)
            | Body::Lease(_) => None,
        }
    }

    fn record(&mut self, seed: SeedId, directory_id: u64) -> Applied {
        match self.taken.get_mut(&seed) {
            // No seed has this ID, but a faulty leader could propose it.
            _ if directory_id == 0 => refused(Why::BadRequest, "data directory ID 0 is invalid"),
            Some(seat) if seat.directory_id.is_none() => {
                seat.directory_id = Some(directory_id);
                Applied::DirectoryRecorded
            }
            Some(seat) if seat.directory_id == Some(directory_id) => Applied::DirectoryRecorded,
            // The first ID is final, because another directory lacks the entries that the first acknowledged.
            Some(_) => refused(Why::Superseded, "the seed already has a different data directory ID"),
            None => refused(Why::Stranger, "no such seed"),
        }
    }

    fn add(
        &mut self,
        index: u64,
        (address, key): (&str, Option<PublicKey>),
        replaces: Option<SeedId>,
    ) -> Applied {
        let present = self.taken.iter().find(|(_, seat)| seat.address == address).map(|(id, _)| *id);
        if present != replaces {
            return match present {
                Some(id) => refused(Why::Superseded, &format!("{address} already belongs to seed {id}")),
                None => refused(Why::Superseded, "the seed to replace is no longer in the cluster"),
            };
        }
        if let Some(old) = replaces {
            self.leave(old);
        }
        let id = added_seed(index);
        let before = self.taken.insert(id, Seat { address: address.to_owned(), directory_id: None, key });
        assert!(before.is_none(), "the entry at {index} adds seed {id}, which already exists: {before:?}");
        Applied::SeedAdded(id)
    }

    fn remove(&mut self, seed: SeedId) -> Applied {
        if !self.taken.contains_key(&seed) {
            return refused(Why::Stranger, "no such seed");
        }
        if self.taken.len() == 1 {
            return refused(Why::BadRequest, "the last seed cannot be removed");
        }
        self.leave(seed);
        Applied::SeedRemoved
    }

    fn exchange_key(&mut self, seed: SeedId, change: &KeyChange) -> Applied {
        match self.taken.get_mut(&seed) {
            Some(seat) if seat.key == Some(change.former) && change.is_genuine() => {
                seat.key = Some(change.key);
                Applied::KeysRecorded
            }
            Some(_) => refused(Why::NotAllowed, "the key change is not signed by the seed's current key"),
            None => refused(Why::Stranger, "no such seed"),
        }
    }

    /// Records the keys of all seeds at once, because a seed without a key cannot vote in a secure cluster.
    fn close(&mut self, keys: &BTreeMap<SeedId, PublicKey>) -> Applied {
        if self.taken.values().any(|seat| seat.key.is_some()) {
            return refused(Why::Superseded, "the cluster is already secure");
        }
        if !self.taken.keys().eq(keys.keys()) {
            return refused(Why::Superseded, "the keys do not match the cluster's seeds");
        }
        self.taken.iter_mut().for_each(|(seed, seat)| seat.key = keys.get(seed).copied());
        Applied::KeysRecorded
    }

    pub(super) fn leave(&mut self, seed: SeedId) {
        let seat = self.taken.remove(&seed);
        let Some(seat) = seat else { panic!("removing unknown seed {seed}") };
        self.left.insert(seed, seat.directory_id);
    }
}
