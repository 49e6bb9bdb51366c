//! The settings that limit an operator's changes to this peer, and the stores that keep them.

use std::fmt::Debug;
use std::pin::Pin;

/// The hosts from which a member accepts `coterie drain` and `coterie tag` on its cluster port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[non_exhaustive]
pub enum ChangeSource {
    /// No client; use this if a proxy on the peer's host makes remote clients look local
    Nowhere,
    /// Clients on the peer's own host or on a seed's host
    #[default]
    Host,
    /// Clients on any host
    Anywhere,
}

impl ChangeSource {
    /// Returns the source of a member that sets none. In a secure cluster, the token or the key is the credential.
    pub(super) fn default_for(is_secure: bool) -> Self {
        if is_secure { ChangeSource::Anywhere } else { ChangeSource::Host }
    }
}

/// The changes that a peer accepts on its cluster port. By default, a member can be drained but keeps its tags.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ChangePolicy {
    pub(crate) source: ChangeSource,
    pub(crate) allows_tags: bool,
}

/// The end of a write. The error says why a restart would undo the change.
pub(crate) type Saving<'a> = Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>>;

/// Keeps a drain over a restart. Only the `peer` program has one.
pub(crate) trait DrainStore: Debug + Send + Sync {
    /// Saves the drain with its reason, or its end if that is `None`.
    fn save(&self, reason: Option<String>, resigns: bool) -> Saving<'_>;
}

/// Keeps changed tags over a restart. Only the `peer` program has one.
pub(crate) trait TagStore: Debug + Send + Sync {
    /// Saves the present values of the tags `keys`.
    fn save(&self, keys: Vec<String>) -> Saving<'_>;
}
