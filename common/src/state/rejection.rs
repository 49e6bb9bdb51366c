//! The reasons for which seeds reject a request, as they appear on the wire and in the event log.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::base::log_event::escape_controls;

/// The reason for a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RejectReason {
    /// The request itself is invalid, regardless of its sender.
    BadRequest,
    /// A live member with another run ID has the address.
    AddressInUse,
    /// The joiner did not answer a seed's probe with its run ID.
    NotAnswering,
    /// The sender exceeded a rate limit.
    TooOften,
    /// A limit is reached. The detail names it.
    Limit,
    /// The run ID's membership has ended. The peer must register with a new run ID.
    Ended,
    /// Too few seeds answered in time.
    NoQuorum,
    /// The named member is not in the view, or has another incarnation.
    NotMember,
    /// The reporter is not a member, or the named address is not a seed.
    NonMember,
    /// A member cannot report itself.
    SelfReport,
    /// The votes contain duplicates or ineligible voters.
    BadVotes,
    /// The suspect answered a probe.
    Alive,
    /// The seed lacked the resources to probe.
    CannotProbe,
    /// An earlier log entry changed the subject of the ballot.
    Superseded,
    /// The sender is not authorized to make the request.
    NotAllowed,
    /// The seed has granted the member a lease, which may still be valid.
    LeaseGranted,
    /// The member is silent, but its pause tolerance has not passed.
    PauseTolerance,
}

impl RejectReason {
    /// Returns the reason's name on the wire and in the event log.
    pub fn as_str(self) -> &'static str {
        match self {
            RejectReason::BadRequest => "bad_request",
            RejectReason::AddressInUse => "address_in_use",
            RejectReason::NotAnswering => "not_answering",
            RejectReason::TooOften => "too_often",
            RejectReason::Limit => "limit",
            RejectReason::Ended => "ended",
            RejectReason::NoQuorum => "no_quorum",
            RejectReason::NotMember => "not_member",
            RejectReason::NonMember => "stranger",
            RejectReason::SelfReport => "oneself",
            RejectReason::BadVotes => "bad_votes",
            RejectReason::Alive => "alive",
            RejectReason::CannotProbe => "cannot_probe",
            RejectReason::Superseded => "superseded",
            RejectReason::NotAllowed => "not_allowed",
            RejectReason::LeaseGranted => "promised",
            RejectReason::PauseTolerance => "pause_tolerance",
        }
    }

    /// Returns whether a retry by the same joiner can succeed.
    pub fn may_retry(self) -> bool {
        match self {
            RejectReason::BadRequest | RejectReason::AddressInUse | RejectReason::NotAllowed => false,
            RejectReason::NotAnswering
            | RejectReason::TooOften
            | RejectReason::Limit
            | RejectReason::Ended
            | RejectReason::NoQuorum
            | RejectReason::NotMember
            | RejectReason::NonMember
            | RejectReason::SelfReport
            | RejectReason::BadVotes
            | RejectReason::Alive
            | RejectReason::CannotProbe
            | RejectReason::Superseded
            | RejectReason::PauseTolerance
            | RejectReason::LeaseGranted => true,
        }
    }
}

/// A rejection of a request, with its reason and optional details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// The reason.
    pub reason: RejectReason,
    /// A description of the specific cause. It may be empty.
    pub detail: String,
}

impl Rejection {
    /// Creates a rejection with `detail`.
    pub fn new(reason: RejectReason, detail: impl Into<String>) -> Self {
        Rejection { reason, detail: detail.into() }
    }

    /// Returns the answer to a correct report about a member that has since returned. The reporter recognises it by
    /// its detail.
    pub fn returned_from_pause() -> Self {
        Rejection::new(RejectReason::Alive, super::pinned::RETURNED_FROM_PAUSE)
    }

    /// Returns the text for a user: the detail, or the reason if there is no detail.
    pub fn message(&self) -> &str {
        if self.detail.is_empty() { self.reason.as_str() } else { &self.detail }
    }
}

impl From<RejectReason> for Rejection {
    fn from(reason: RejectReason) -> Self {
        Rejection { reason, detail: String::new() }
    }
}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.detail.is_empty() {
            self.reason.fmt(f)
        } else {
            // The detail comes from another node, and may quote a third.
            write!(f, "{}: {}", self.reason, escape_controls(&self.detail))
        }
    }
}
