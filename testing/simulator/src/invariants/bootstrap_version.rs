//! A new cluster starts at the highest version that all its seeds have stated.

use coterie_common::{Instant, Version};
use coterie_seed::core::entry::Body;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;
use crate::check::versions::KnownVersions;

#[derive(Default)]
pub(super) struct BootstrapVersion {
    versions: KnownVersions,
}

impl Invariant for BootstrapVersion {
    fn name(&self) -> &'static str {
        "bootstrap_version"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        self.versions.observe(observed);
        let Observed::VersionProposed { by, id, entry, .. } = observed else { return Ok(()) };
        let Body::Bootstrap { seeds, .. } = &entry.body else { return Ok(()) };
        let mut shared = Version::LATEST;
        for seed in seeds.keys() {
            let Some(stated) = self.versions.stated_to(*by, *id, *seed) else {
                return Err(format!("{by} bootstraps a cluster before seed {seed} has stated its versions"));
            };
            shared = shared.min(stated.max);
        }
        if entry.version != shared {
            let version = entry.version;
            return Err(format!(
                "{by} bootstraps at version {version}, but the seeds share version {shared}"
            ));
        }
        Ok(())
    }
}
