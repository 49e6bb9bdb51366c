//! This peer's current key and run ID.

use coterie_common::{Address, RunId, SecretKey};

/// A secret key and the run ID that derives from it. Probes use the run ID to distinguish runs at one address.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    run_id: RunId,
    key: SecretKey,
}

impl Identity {
    pub(super) fn new(key: SecretKey, me: Address) -> Self {
        Identity { run_id: key.public().run_id(me), key }
    }

    pub(super) fn run_id(&self) -> RunId {
        self.run_id
    }

    /// Returns the key that signs this peer's requests and authenticates its connections in a secure cluster.
    pub(super) fn key(&self) -> &SecretKey {
        &self.key
    }
}
