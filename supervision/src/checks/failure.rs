//! The result of a check that has failed.

use std::fmt;

/// The reason why a run of a check failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckFailure {
    /// The kind of the failure.
    pub kind: FailureKind,
    /// The reason, on one line. It contains no path, header or body of the request, but may quote the service's output.
    pub reason: String,
}

/// The kind of a failure. Its text quotes nothing from the check or the service, so other teams may read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The check could not connect.
    NoConnection,
    /// The TLS handshake failed.
    Tls,
    /// The check exceeded its timeout.
    TimedOut,
    /// The HTTP response had this status.
    Status(u16),
    /// The answer was not a final HTTP response.
    InvalidAnswer,
    /// The gRPC server did not answer `SERVING`.
    NotServing,
    /// The command exited with this status.
    Exit(i32),
    /// The command did not start, or a signal ended it.
    NoExit,
}

impl FailureKind {
    /// Returns the failure of this kind with `reason`.
    pub(super) fn with(self, reason: impl Into<String>) -> CheckFailure {
        CheckFailure { kind: self, reason: reason.into() }
    }
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FailureKind::NoConnection => f.write_str("cannot connect"),
            FailureKind::Tls => f.write_str("TLS failed"),
            FailureKind::TimedOut => f.write_str("timed out"),
            FailureKind::Status(status) => write!(f, "status {status}"),
            FailureKind::InvalidAnswer => f.write_str("invalid answer"),
            FailureKind::NotServing => f.write_str("not serving"),
            FailureKind::Exit(status) => write!(f, "exit status {status}"),
            FailureKind::NoExit => f.write_str("command failed"),
        }
    }
}
