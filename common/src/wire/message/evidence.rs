//! The record of how a death was detected, which the seeds store and send to clients.

use serde::{Deserialize, Serialize};

use super::{BallotId, Cause};
use crate::{Address, Epoch, Finding, HostEvidence, MemberId, Timestamp};

/// The vote of one juror, a peer that probed a suspected member for the reporter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JurorVote {
    /// The member that voted.
    pub juror: MemberId,
    /// Whether the juror voted that the member is dead.
    pub dead: bool,
    /// When the reporter received the vote, on the reporter's clock.
    pub at: Timestamp,
}

/// The time of each stage in the detection of a death.
///
/// `suspected` and `reported` come from the reporter's clock, and the other times from the leader's. A difference
/// between the two groups includes clock skew.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stages {
    /// When the reporter began to suspect the member. `None` if there was no report or it did not include this time.
    pub suspected: Option<Timestamp>,
    /// When the jury had voted and the reporter sent its report. `None` if that time is not known.
    pub reported: Option<Timestamp>,
    /// When the leader opened the ballot.
    pub opened: Timestamp,
    /// When the ballot passed, because a quorum of the seeds had voted yes.
    pub carried: Timestamp,
    /// When the leader proposed the removal to the Raft log.
    pub proposed: Timestamp,
}

/// The result of one seed's own probe of a dead member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedFinding {
    /// The seed's `host:port`, as it appears in the seed list.
    pub seed: String,
    /// The result of the probe.
    pub finding: Finding,
    /// The result of an ICMP ping to the member's host during the probe.
    pub host: HostEvidence,
    /// The time of the finding, on the leader's clock.
    pub at: Timestamp,
}

/// The record of how a death was detected: its cause, the votes of peers and seeds, and the time of each stage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Evidence {
    /// The member that died.
    pub dead: MemberId,
    /// The epoch at which the member was removed.
    pub epoch: Epoch,
    /// The event that started the suspicion.
    pub cause: Cause,
    /// The first peer that reported the death. `None` if the seeds detected it without a report.
    pub reporter: Option<Address>,
    /// The votes of the jury, the peers that probed the member for the reporter.
    pub jurors: Vec<JurorVote>,
    /// The ballot in which the seeds confirmed the death.
    pub ballot: BallotId,
    /// The findings of the seeds that voted yes.
    pub seeds: Vec<SeedFinding>,
    /// The time of each stage.
    pub stages: Stages,
}
