//! Messages between neighbours in the overlay.
//!
//! ```text
//! dialler                           listener
//!   | Hello(run ID, incarnation) ---> |   if the dialler is in the view, the link is up
//!   | <--- Hello(run ID, incarnation) |   (a JSON client does not reply; its link is up at once)
//!   | <---- Recent --- Recent ----->  |   both list the rumors that they received recently
//!   | <---- Want   --- Want   ----->  |   and request those that they missed
//!   | Gossip ...  Ping ... Pong       |
//!   | SuspectRequest ---------------> |   the juror probes the suspect
//!   | <------------- SuspectResponse  |
//!   | Close(reason) ----------------> |
//! ```

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ClusterId, MemberChange, Rumor, RumorId, SyncMessage};
use crate::{Address, Incarnation, MemberId, Rejection, RunId};

/// A message between neighbours.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum LinkMessage {
    /// The handshake, which is the first frame of a link in both directions.
    Hello {
        /// The sender's address.
        address: Address,
        /// The sender's run ID, or [`RunId::NONE`] from a JSON client.
        run_id: RunId,
        /// The sender's incarnation, or 0 from a JSON client.
        incarnation: Incarnation,
        /// Whether the seeds ordered this link to repair the overlay. The receiver then accepts it even if it has
        /// enough neighbours.
        is_repair: bool,
        /// The sender's cluster, or `None` from a JSON client.
        cluster: Option<ClusterId>,
    },
    /// A broadcast, which the receiver forwards to its other neighbours.
    Gossip(Rumor),
    /// The IDs of the rumors that the sender received recently.
    Recent(Vec<RumorId>),
    /// A request for the rumors in a `Recent` list that the sender missed.
    Want(Vec<RumorId>),
    /// A vote request: the receiver probes the suspect as a juror, and votes.
    SuspectRequest {
        /// The member to probe. Incarnation 0 means the current member at the address.
        suspect: MemberId,
        /// The cause of the suspicion.
        cause: Cause,
        /// The suspecting peer.
        requester: Address,
        /// The requester's cluster, in which the incarnation is valid. `None` from a JSON client.
        cluster: Option<ClusterId>,
    },
    /// A juror's vote.
    SuspectResponse {
        /// The member that was probed.
        suspect: MemberId,
        /// Whether the juror found the suspect alive.
        alive: bool,
        /// The juror.
        responder: Address,
    },
    /// A juror's abstention. The requester should ask another peer.
    SuspectUndecided {
        /// The member that was to be probed.
        suspect: MemberId,
        /// The abstaining juror.
        responder: Address,
    },
    /// An observer's request for the round-trip time from the receiver to the given member.
    RoundTripRequest(Address),
    /// The round-trip time. `None` if the target is not a member, did not answer, or cannot be measured now.
    RoundTrip(Option<Duration>),

    // ---- version 4 ----
    /// An operator's request that the receiver change its own state. It is never sent on a link, but as the only frame
    /// of a connection, which an older member closes.
    ChangeRequest(MemberChange),
    /// The answer to `ChangeRequest`, after the change is committed or has failed.
    ChangeResult(Result<(), Rejection>),

    // ---- version 5 ----
    /// The elections in which the member campaigned when it received [`MemberChange::Drain`], each with whether it led.
    Campaigns(std::collections::BTreeMap<String, bool>),

    // ---- version 6 ----
    /// The comparison and repair of numbered broadcasts. On a link that has it, `Recent` lists only unnumbered ones.
    Sync(SyncMessage),

    // ---- version 7 ----
    /// An operator's request with a permit or with options. Like `ChangeRequest`, it is never sent on a link.
    Change(super::ChangeMessage),
}

/// The event that started a suspicion of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Cause {
    /// A connection to the member broke without a graceful close.
    ConnectionLost,
    /// The member did not answer several consecutive pings.
    PingsMissed,
    /// A TCP connection to the member was refused.
    ConnectRefused,
    /// A JSON client reported the member or requested a probe, and gave no cause.
    Asked,
    /// No seed has a session with the member.
    Absent,
    /// The member sends data but does not answer pings.
    Deaf,
    /// An application reported the member through `LocalMember::report`.
    Complaint,
    /// The leader no longer receives the member's pings, and the member's lease is about to expire. Only seeds up to 0.5.0 use it.
    Lapsing,
}

impl Cause {
    /// Returns whether the cause is a broken or refused connection.
    ///
    /// For these causes, a probe uses a shorter timeout to open its connection.
    pub fn is_break(self) -> bool {
        match self {
            Cause::ConnectionLost | Cause::ConnectRefused => true,
            Cause::PingsMissed
            | Cause::Asked
            | Cause::Absent
            | Cause::Deaf
            | Cause::Complaint
            | Cause::Lapsing => false,
        }
    }

    /// Returns whether the only sign of failure is that nothing arrived from the member.
    ///
    /// For these causes, any frame from the member shows that it is alive.
    pub fn is_silence(self) -> bool {
        match self {
            Cause::PingsMissed | Cause::Absent | Cause::Lapsing => true,
            Cause::ConnectionLost | Cause::ConnectRefused | Cause::Asked | Cause::Deaf | Cause::Complaint => {
                false
            }
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Cause::ConnectionLost => "connection_lost",
            Cause::PingsMissed => "pings_missed",
            Cause::ConnectRefused => "connect_refused",
            Cause::Asked => "asked",
            Cause::Absent => "absent",
            Cause::Deaf => "deaf",
            Cause::Complaint => "complaint",
            Cause::Lapsing => "lapsing",
        })
    }
}
