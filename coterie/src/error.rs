//! The library's error type.

use coterie_common::MemberId;

/// An error from joining a cluster, starting a seed, or calling a member.
///
/// Match on the variant. The message text is for people and may change between versions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An address, seed list, token, key file, lease duration or name is invalid. Correct it before you retry.
    #[error("{0}")]
    Usage(String),
    /// An operating system call failed, for example because the port is in use or a file cannot be written.
    #[error("{0}")]
    System(String),
    /// The seeds rejected the join permanently, or did not admit the member within
    /// [`Join::timeout`](crate::Join::timeout).
    #[error("{0}")]
    NotAdmitted(String),
    /// A message or a set of tags exceeds its size limit.
    #[error("cannot send {what} of {bytes} bytes: the limit is {most} bytes")]
    TooLong {
        /// The oversized item: `"a message"` or `"tags"`.
        what: &'static str,
        /// The size of the item in bytes.
        bytes: usize,
        /// The limit in bytes.
        most: usize,
    },
    /// The seeds rejected the request, for example because the tags of all members together would exceed a limit.
    #[error("rejected by the seeds: {0}")]
    Refused(String),
    /// No seed answered in time, so the outcome is unknown. The call is safe to retry.
    #[error("no answer from a quorum of the seeds: {0}")]
    Unsure(String),
    /// The local member was removed from the cluster and is rejoining. Retry when
    /// [`LocalMember::id`](crate::LocalMember::id) returns `Some`.
    #[error("this member was removed from the cluster and is rejoining; retry later")]
    Away,
    /// The given ID is not another member of the current view.
    #[error("{0} is not another member of the current view")]
    NotMember(MemberId),
    /// The local member has left the cluster or stopped. Join again to get a new one.
    #[error("this member has left the cluster or stopped; join again")]
    Ended,
    /// The member has the maximum number of campaigns, candidacies or services, or the cluster has the maximum number of
    /// elections, shard groups or service instances. A quota of the member's token has the same effect.
    #[error("{0}")]
    Limit(String),
    /// The call needs a higher cluster version. Retry after an operator has run `coterie upgrade`.
    ///
    /// Every call of this release works in each cluster that a member can join.
    #[error("{0}")]
    NeedsUpgrade(String),
    /// The scope of the member's token does not allow the service, address, election, shard group or tag. The text says
    /// what the token allows. A retry fails until the member joins with another token.
    #[error("{0}")]
    NotAllowed(String),
}
