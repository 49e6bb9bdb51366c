//! The failure of a request to one seed.

use crate::net::Failure;

/// Why a request to a seed has failed. A [`Failure`] carries it, and [`SeedFailure::of`] gets it back.
#[derive(Debug, thiserror::Error)]
#[error("{seed}: {reason}")]
pub struct SeedFailure {
    /// The name under which the seed was dialled.
    pub seed: String,
    /// The cause, for code that depends on it.
    pub kind: SeedFailureKind,
    /// The cause, for people.
    pub reason: String,
}

/// The causes that callers distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeedFailureKind {
    /// The seed has accepted the connection, and has not answered in time.
    NoAnswer,
    /// The seed has closed the session, because the client has neither a token nor the key of a seed.
    NoCredential,
    /// Any other cause.
    Other,
}

impl SeedFailureKind {
    /// Returns the failure of this kind at `seed`.
    pub(super) fn at(self, seed: &str, reason: &str) -> Failure {
        SeedFailure { seed: seed.to_owned(), kind: self, reason: reason.to_owned() }.into()
    }
}

impl SeedFailure {
    /// Returns the seed's failure in `failure`, if it is one.
    pub fn of(failure: &Failure) -> Option<&Self> {
        let (Failure::Usage(error) | Failure::Running(error)) = failure;
        error.downcast_ref()
    }
}
