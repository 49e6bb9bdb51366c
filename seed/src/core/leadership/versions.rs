//! The versions that the seeds support, and the decisions that depend on them.

use coterie_common::wire::message::SeedId;
use coterie_common::{RejectReason, Rejection, Version, VersionRange};

use super::Leadership;
use crate::core::context::Context;
use crate::core::registry::Registry;

impl Leadership {
    /// Records the versions that another seed has stated.
    pub(crate) fn record_versions(&mut self, seed: SeedId, versions: VersionRange) {
        self.versions.insert(seed, versions);
    }

    /// Returns the versions that `seed` supports. A seed that has not connected counts as supporting only the oldest.
    pub(crate) fn versions_of(&self, cx: &Context, seed: SeedId) -> VersionRange {
        if seed == self.me {
            VersionRange::up_to(cx.config.max_version)
        } else {
            self.versions.get(&seed).copied().unwrap_or(VersionRange::up_to(Version::OLDEST))
        }
    }

    /// Returns the highest version that this seed and all of `seeds` support.
    pub(super) fn highest_shared_version(
        &self,
        cx: &Context,
        seeds: impl Iterator<Item = SeedId>,
    ) -> Version {
        seeds.map(|seed| self.versions_of(cx, seed).max).fold(cx.config.max_version, Version::min)
    }

    /// Checks that every seed is connected and supports `target`. The rejection names those that are not.
    ///
    /// A removed seed counts for as long as it votes, because it receives the log until then.
    pub(crate) fn check_upgrade(
        &self,
        cx: &Context,
        registry: &Registry,
        target: Version,
    ) -> Result<(), Rejection> {
        let leaving = registry.voters().into_iter().filter(|seed| !registry.seeds().contains_key(seed));
        let obstacle = |seed: SeedId| {
            let name = self.name(registry, seed);
            let versions = self.versions_of(cx, seed);
            if !self.is_available(cx.now, registry, seed) {
                Some(format!("{name} is unreachable"))
            } else if !versions.contains(target) {
                Some(format!("{name} supports only {versions}"))
            } else {
                None
            }
        };
        let obstacles: Vec<String> =
            registry.seeds().keys().copied().chain(leaving).filter_map(obstacle).collect();
        if obstacles.is_empty() {
            return Ok(());
        }
        let detail = format!("version {target} needs every seed, but {}", obstacles.join(", and "));
        Err(Rejection::new(RejectReason::BadRequest, detail))
    }
}
