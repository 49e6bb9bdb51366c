//! Detects a leader whose log contradicts an entry that this seed has committed.
//!
//! Raft excludes that, unless a voter has lost data, as one does on an older copy of its directory. openraft accepts
//! every index up to the committed one without a comparison. The seed would apply the leader's later entries to a
//! different registry.

use std::time::Duration;

use coterie_common::wire::codec::digest;
use coterie_common::wire::message::{LogPosition, SeedId};
use coterie_common::{Backoff, Extensions};
use tokio::time::sleep;

use super::encoding::encode_row;
use super::encoding::rpc::{EntryDigest, Reply, Request};
use super::links::Links;
use super::store::Store;
use super::{LogId, Vote};

/// The timeout for a request for an entry's digest, and the longest pause before the next.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The evidence that this seed's committed log is not a prefix of its leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The leader.
    pub leader: SeedId,
    /// The leader's term.
    pub term: u64,
    /// An entry that this seed has committed and the leader lacks.
    pub committed: LogPosition,
}

/// Whether a log with the entry `other` cannot have the entry `committed`. Terms never fall within a log.
pub(super) fn contradicts(committed: LogId, other: LogId) -> bool {
    (other.index <= committed.index && other.leader_id.term > committed.leader_id.term)
        || (other.index >= committed.index && other.leader_id.term < committed.leader_id.term)
}

/// Returns the digest of the entry at `index` in `store`.
pub(super) fn entry_digest(store: &Store, index: u64) -> EntryDigest {
    if index > store.last_index() {
        return EntryDigest::Missing;
    }
    store.entry(index).map_or(EntryDigest::Unknown, |entry| EntryDigest::Hash(digest(&encode_row(&entry))))
}

/// Returns whether the `leader` has another entry in place of `committed`, or none. Asks until the leader answers.
/// Returns `None` if it no longer leads.
///
/// A voter that has lost its vote can elect a second leader in one term. Different entries then have the same ID.
pub(super) async fn has_other_entry(
    links: &Links,
    store: &Store,
    leader: Vote,
    committed: LogId,
) -> Option<bool> {
    let index = committed.index;
    let own =
        store.entry(index).filter(|entry| entry.log_id == committed).map(|entry| digest(&encode_row(&entry)));
    let request =
        Request::EntryDigest { term: leader.leader_id.term, index, extensions: Extensions::default() };
    let mut backoff = Backoff::new(links.options.heartbeat, DIGEST_TIMEOUT);
    loop {
        match links.call(SeedId(leader.leader_id.voted_for), &request, DIGEST_TIMEOUT).await {
            Ok(Reply::EntryDigest { digest, .. }) => {
                return Some(match (own, digest) {
                    (Some(own), EntryDigest::Hash(other)) => own != other,
                    (_, other) => other == EntryDigest::Missing,
                });
            }
            Ok(_) => return None,
            Err(_) => sleep(backoff.next_delay()).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_contradicts_if_terms_would_fall() {
        let committed = LogId::new_term_index(5, 20);
        let at_indexes =
            |term| [19, 20, 21].map(|index| contradicts(committed, LogId::new_term_index(term, index)));
        assert_eq!(at_indexes(4), [false, true, true]);
        assert_eq!(at_indexes(5), [false, false, false]);
        assert_eq!(at_indexes(6), [true, true, false]);
    }
}
