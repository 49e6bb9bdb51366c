//! The reasons for which seeds reject a request, as they appear on the wire and in the event log.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The reason for a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Why {
    /// The request is invalid, whoever sends it.
    BadRequest,
    /// A live member with another run ID has the address.
    AddressInUse,
    /// The candidate did not answer a seed's probe with its run ID.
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
    Stranger,
    /// A member cannot report itself.
    Oneself,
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
    Promised,
}

impl Why {
    /// Returns the reason's name on the wire and in the event log.
    pub fn as_str(self) -> &'static str {
        match self {
            Why::BadRequest => "bad_request",
            Why::AddressInUse => "address_in_use",
            Why::NotAnswering => "not_answering",
            Why::TooOften => "too_often",
            Why::Limit => "limit",
            Why::Ended => "ended",
            Why::NoQuorum => "no_quorum",
            Why::NotMember => "not_member",
            Why::Stranger => "stranger",
            Why::Oneself => "oneself",
            Why::BadVotes => "bad_votes",
            Why::Alive => "alive",
            Why::CannotProbe => "cannot_probe",
            Why::Superseded => "superseded",
            Why::NotAllowed => "not_allowed",
            Why::Promised => "promised",
        }
    }

    /// Returns whether a retry by the same candidate can succeed.
    pub fn may_retry(self) -> bool {
        match self {
            Why::BadRequest | Why::AddressInUse | Why::NotAllowed => false,
            Why::NotAnswering
            | Why::TooOften
            | Why::Limit
            | Why::Ended
            | Why::NoQuorum
            | Why::NotMember
            | Why::Stranger
            | Why::Oneself
            | Why::BadVotes
            | Why::Alive
            | Why::CannotProbe
            | Why::Superseded
            | Why::Promised => true,
        }
    }
}

/// A rejection of a request, with its reason and optional details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The reason.
    pub why: Why,
    /// A description of the specific cause. It may be empty.
    pub detail: String,
}

impl Refusal {
    /// Creates a rejection with `detail`.
    pub fn new(why: Why, detail: impl Into<String>) -> Self {
        Refusal { why, detail: detail.into() }
    }
}

impl From<Why> for Refusal {
    fn from(why: Why) -> Self {
        Refusal { why, detail: String::new() }
    }
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.detail.is_empty() { self.why.fmt(f) } else { write!(f, "{}: {}", self.why, self.detail) }
    }
}
