//! What can go wrong, by name.

use coterie_common::MemberId;

/// Why something was not done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An address, a list of seeds or a tag that cannot be meant.
    #[error("{0}")]
    Usage(String),
    /// The operating system does not give what is needed: a port that is taken, a file that cannot be written.
    #[error("{0}")]
    System(String),
    /// The seeds will never let this member in, or did not within the time that it was given.
    #[error("{0}")]
    NotAdmitted(String),
    /// Something is longer than it may be.
    #[error("{what} of {bytes} bytes, at most {most}")]
    TooLong {
        /// What.
        what: &'static str,
        /// How long it is.
        bytes: usize,
        /// How long it may be.
        most: usize,
    },
    /// The seeds have no room for it.
    #[error("refused by the seeds: {0}")]
    Refused(String),
    /// No seed answered in time, so the outcome is unknown. The call may be repeated.
    #[error("no seed could tell: {0}")]
    Unsure(String),
    /// This one is no member at the moment: it was taken for dead, and is coming back.
    #[error("this one is no member at the moment")]
    Away,
    /// That life is no member.
    #[error("{0} is no member")]
    NotMember(MemberId),
    /// This member has left, or its thread has ended.
    #[error("this member has ended")]
    Ended,
}
