//! The versions that each node supports, and those that nodes have announced to each seed.

use std::collections::BTreeMap;

use coterie_common::wire::message::SeedId;
use coterie_common::{Version, VersionRange};

use super::observed::Observed;
use crate::model::host::Host;

/// A record of the observations about versions, for the invariants that need it.
#[derive(Debug, Default)]
pub(crate) struct KnownVersions {
    installed: BTreeMap<Host, Version>,
    /// The last statement of each other seed that the current process on a host has handled.
    stated: BTreeMap<Host, BTreeMap<SeedId, VersionRange>>,
}

impl KnownVersions {
    /// Records an observation if it is about versions.
    pub(crate) fn observe(&mut self, observed: &Observed<'_>) {
        match observed {
            Observed::Installed { host, max_version } => {
                self.installed.insert(*host, *max_version);
            }
            Observed::Started { host } => {
                self.stated.remove(host);
            }
            Observed::VersionsStated { by, seed, versions } => {
                self.stated.entry(*by).or_default().insert(*seed, *versions);
            }
            _ => {}
        }
    }

    /// Returns the highest version that the program on `host` supports.
    pub(crate) fn max_version(&self, host: Host) -> Version {
        self.installed.get(&host).copied().unwrap_or(Version::LATEST)
    }

    /// Returns the versions that `seed` last stated to the seed on `host`, whose own ID is `own`.
    pub(crate) fn stated_to(&self, host: Host, own: SeedId, seed: SeedId) -> Option<VersionRange> {
        if seed == own {
            return Some(VersionRange::up_to(self.max_version(host)));
        }
        self.stated.get(&host)?.get(&seed).copied()
    }
}
