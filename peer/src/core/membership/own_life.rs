//! This peer's current key and run ID.

use coterie_common::{Address, Life, SecretKey};

/// A secret key and the run ID that derives from it. Probes use the run ID to distinguish runs at one address.
#[derive(Clone, Debug)]
pub(super) struct OwnLife {
    life: Life,
    key: SecretKey,
}

impl OwnLife {
    pub(super) fn new(key: SecretKey, me: Address) -> Self {
        OwnLife { life: key.public().life(me), key }
    }

    pub(super) fn life(&self) -> Life {
        self.life
    }

    /// Returns the key that signs this peer's requests and authenticates its connections in a secure cluster.
    pub(super) fn key(&self) -> &SecretKey {
        &self.key
    }
}
