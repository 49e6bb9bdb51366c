//! A leader proposes an upgrade only if every seed and every voter last stated that it supports the new version.
//!
//! A seed may have been rolled back since its last statement, which the leader cannot know.

use coterie_common::{Instant, Version};
use coterie_seed::core::entry::Body;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;
use crate::check::versions::KnownVersions;

#[derive(Default)]
pub(super) struct Upgrades {
    versions: KnownVersions,
}

impl Invariant for Upgrades {
    fn name(&self) -> &'static str {
        "upgrades"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        self.versions.observe(observed);
        let Observed::VersionProposed { by, id, registry, entry } = observed else { return Ok(()) };
        let Body::Upgrade(target) = entry.body else { return Ok(()) };
        // Every seed that runs supports it.
        if target == Version::OLDEST {
            return Ok(());
        }
        for seed in registry.seeds().keys().copied().chain(registry.voters()) {
            let stated = self.versions.stated_to(*by, *id, seed);
            if !stated.is_some_and(|versions| versions.contains(target)) {
                return Err(format!(
                    "{by} proposed version {target}, but seed {seed} last stated {stated:?}"
                ));
            }
        }
        Ok(())
    }
}
