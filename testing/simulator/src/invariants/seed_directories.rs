//! A voter never forgets: each seed ID participates in Raft with only one data directory.

use std::collections::BTreeMap;

use coterie_common::Instant;
use coterie_common::wire::message::SeedId;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct SeedDirectories {
    directory_ids: BTreeMap<SeedId, u64>,
    /// `directory_ids` at the latest backup of all seeds. After a restore the later seed IDs are free again.
    backed_up: BTreeMap<SeedId, u64>,
}

impl Invariant for SeedDirectories {
    fn name(&self) -> &'static str {
        "seed_directories"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        let (seed, directory_id) = match observed {
            Observed::Participates { seed, directory_id } => (seed, directory_id),
            Observed::DirectoryLostBeforeBootstrap { seed } => {
                self.directory_ids.remove(seed);
                return Ok(());
            }
            Observed::SeedsBackedUp => {
                self.backed_up.clone_from(&self.directory_ids);
                return Ok(());
            }
            Observed::SeedsRestored { .. } => {
                self.directory_ids.clone_from(&self.backed_up);
                return Ok(());
            }
            _ => return Ok(()),
        };
        let known = *self.directory_ids.entry(*seed).or_insert(*directory_id);
        if known == *directory_id {
            Ok(())
        } else {
            Err(format!(
                "seed {seed} participates with data directory {directory_id:x}, but previously used \
                 {known:x}"
            ))
        }
    }
}
