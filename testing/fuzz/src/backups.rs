//! Fuzzes backup files and snapshots. A registry that passes the verification must survive a round trip.

use coterie_common::Version;
use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_seed::core::Registry;
use coterie_seed::core::entry::{Body, Entry};

pub(crate) fn target(input: &[u8]) {
    for mut registry in coterie_cli::backup::fuzz::parse(input) {
        // Only a raised registry has an encoding.
        if registry.is_outdated() {
            registry.apply(registry.applied() + 1, &Entry::new(Body::Upgrade(Version::OLDEST)));
        }
        let bytes = to_bytes(&registry);
        let again: Registry = from_bytes(&bytes).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(again.check(), Ok(()));
        assert_eq!(to_bytes(&again), bytes);
    }
}
