//! The reasons why a change of the registrations fails.

use std::fmt;
use std::time::Duration;

use coterie_common::ServiceError;

/// How long a request waits for the commit and for the file. It is less than the usual timeouts of HTTP clients.
pub(super) const WAIT_TIME_MAX: Duration = Duration::from_secs(5);

/// The reason why a change is not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RegistrationError {
    /// The request is invalid. Nothing has changed.
    Invalid(String),
    /// No instance is registered under this ID.
    UnknownInstance(String),
    /// The check does not exist, or takes no reports.
    UnknownCheck(String),
    /// A limit or another instance prevents the change. Nothing has changed.
    Refused(String),
    /// The scope of the peer's token does not allow the service or the address. Nothing has changed.
    NotAllowed(String),
    /// The seeds have not decided yet. The peer keeps trying.
    NotCommitted,
    /// The change is in effect, but the file lacks it. The peer keeps trying.
    NotSaved(String),
    /// The peer is stopping.
    Stopping,
}

impl fmt::Display for RegistrationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(detail)
            | Self::UnknownCheck(detail)
            | Self::Refused(detail)
            | Self::NotAllowed(detail) => f.write_str(detail),
            Self::UnknownInstance(id) => {
                write!(f, "no instance is registered at this peer with the ID {id:?}")
            }
            Self::NotCommitted => write!(
                f,
                "the change was not committed within {WAIT_TIME_MAX:?}, and the peer keeps trying; check the seeds' \
                 quorum with `coterie status`"
            ),
            Self::NotSaved(cause) => {
                write!(
                    f,
                    "the change is in effect, but a restart would lose it: {cause}; the peer keeps trying"
                )
            }
            Self::Stopping => f.write_str("the peer is stopping"),
        }
    }
}

impl From<ServiceError> for RegistrationError {
    fn from(error: ServiceError) -> Self {
        match error {
            ServiceError::Invalid(_) => Self::Invalid(error.to_string()),
            ServiceError::Limit(_) | ServiceError::NeedsUpgrade(_) => Self::Refused(error.to_string()),
            ServiceError::NotAllowed(_) => Self::NotAllowed(error.to_string()),
            ServiceError::Stopped => Self::Stopping,
        }
    }
}
