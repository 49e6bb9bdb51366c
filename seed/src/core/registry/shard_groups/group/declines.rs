//! The shards of a group whose work has failed on some candidates.
//!
//! Such a shard keeps a *home*: the candidate toward whose share it counts, even while another owns it. It can therefore move between
//! candidates without disturbing the balance of the other shards.

use std::collections::BTreeMap;

use coterie_common::state::shard_group::CandidateId;
use serde::{Deserialize, Serialize};

/// A shard that this many candidates decline is lent to no further one. When all work fails, each shard would otherwise
/// visit every candidate.
const DECLINERS_BEFORE_WAITING: usize = 3;

/// The maximum number of candidates that are recorded for one shard. The home can decline it after the others.
const DECLINERS_MAX: usize = DECLINERS_BEFORE_WAITING + 1;

/// The shards that a candidate declines, or that have not returned to their home yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::core::registry) struct Declines(pub(super) BTreeMap<u32, Declined>);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Declined {
    /// `None` until the planner has chosen one.
    pub(super) home: Option<CandidateId>,
    /// The candidates that decline the shard now.
    pub(super) by: Vec<CandidateId>,
}

impl Declined {
    /// Returns whether a candidate other than the home may get the shard.
    pub(super) fn may_be_lent(&self) -> bool {
        self.by.len() < DECLINERS_BEFORE_WAITING
    }
}

impl Declines {
    /// Sets the ascending `shards` that `candidate` declines, and returns whether that changed anything. It can add only a
    /// shard that it `owns`, so a faulty member cannot take shards from others.
    pub(super) fn replace(
        &mut self,
        candidate: CandidateId,
        shards: &[u32],
        owns: impl Fn(u32) -> bool,
    ) -> bool {
        let mut is_changed = false;
        for (_, declined) in self.0.iter_mut().filter(|(shard, _)| shards.binary_search(shard).is_err()) {
            is_changed |= declined.by.extract_if(.., |other| *other == candidate).count() > 0;
        }
        for shard in shards.iter().filter(|shard| owns(**shard)) {
            let Declined { by, .. } = self.0.entry(*shard).or_default();
            if by.len() < DECLINERS_MAX && !by.contains(&candidate) {
                by.push(candidate);
                is_changed = true;
            }
        }
        is_changed
    }

    /// Makes `candidate` the home of a declined `shard` that has none.
    pub(super) fn adopt(&mut self, shard: u32, candidate: CandidateId) {
        if let Some(declined) = self.0.get_mut(&shard) {
            declined.home.get_or_insert(candidate);
        }
    }

    pub(in crate::core::registry) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::core::registry) fn decliners(&self, shard: u32) -> &[CandidateId] {
        self.0.get(&shard).map_or(&[], |declined| &declined.by)
    }

    /// Returns the number of shards that each candidate declines, if it declines any.
    pub(super) fn counts(&self) -> BTreeMap<CandidateId, u32> {
        let mut counts = BTreeMap::new();
        self.0.values().flat_map(|it| &it.by).for_each(|id| *counts.entry(*id).or_default() += 1);
        counts
    }

    pub(super) fn is_consistent(&self, shards: u32, is_candidate: impl Fn(CandidateId) -> bool) -> bool {
        self.0.iter().all(|(shard, Declined { home, by })| {
            *shard < shards && by.len() <= DECLINERS_MAX && by.iter().chain(home).all(|id| is_candidate(*id))
        })
    }
}
