//! The cluster version never decreases, and all seeds have the same version at the same log index. A restore of all
//! seeds returns to the version of the backup. No entry needs a higher version than the log has, so a leader raises an
//! outdated log before it proposes anything else.

use std::collections::BTreeMap;

use coterie_common::{Instant, Version};
use coterie_seed::core::Payload;
use coterie_seed::core::entry::Body;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct ClusterVersion {
    /// Each version of the committed log, by the index of the entry that set it.
    raised_at: BTreeMap<u64, Version>,
}

impl ClusterVersion {
    fn version_at(&self, index: u64) -> Version {
        self.raised_at.range(..=index).next_back().map_or_default(|(_, version)| *version)
    }
}

impl Invariant for ClusterVersion {
    fn name(&self) -> &'static str {
        "cluster_version"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::Committing { payload: Payload::Entry(entry), .. } => {
                let has = truth.registry().version();
                if entry.version > has && !matches!(entry.body, Body::Bootstrap { .. } | Body::Upgrade(_)) {
                    return Err(format!("{entry} needs version {}, but the log is at {has}", entry.version));
                }
            }
            Observed::Committed { index, .. } => {
                let before = self.version_at(*index);
                let after = truth.registry().version();
                if after < before {
                    return Err(format!("entry {index} lowered the version from {before} to {after}"));
                }
                if after > before {
                    self.raised_at.insert(*index, after);
                }
            }
            Observed::Applied { seed, registry, .. } => {
                let index = registry.applied();
                let has = registry.version();
                let expected = self.version_at(index);
                if has != expected {
                    return Err(format!(
                        "seed {seed} is at version {has} after entry {index}, but the log is at {expected}"
                    ));
                }
            }
            Observed::SeedsRestored { entries } | Observed::EntriesLost { entries } => {
                self.raised_at.retain(|index, _| index < entries);
            }
            _ => {}
        }
        Ok(())
    }
}
