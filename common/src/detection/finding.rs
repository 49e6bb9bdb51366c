//! The results of probes.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::RunId;

/// The result of probing one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Finding {
    /// The member answered with its own run ID.
    Alive,
    /// The TCP connection was refused: no process listens at the member's address, or a firewall rejected it.
    Refused,
    /// A process with a different run ID, given here, answered at the member's address.
    OtherLife(RunId),
    /// No answer arrived before the probe timed out.
    Silent,
    /// The probing node had no file descriptor, local port or route, so the probe shows nothing about the member.
    CannotProbe,
}

impl Finding {
    /// Returns whether this finding counts as a vote for death, or `None` if it is inconclusive.
    pub fn is_dead(self) -> Option<bool> {
        match self {
            Finding::Alive => Some(false),
            Finding::Refused | Finding::OtherLife(_) | Finding::Silent => Some(true),
            Finding::CannotProbe => None,
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Finding::Alive => "answered",
            Finding::Refused => "refused",
            Finding::OtherLife(_) => "other_life",
            Finding::Silent => "silent",
            Finding::CannotProbe => "cannot_probe",
        })
    }
}

/// The strength of the evidence for a death: the strongest finding among the seeds that voted for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Certainty {
    /// The member's host refused the TCP connection.
    ///
    /// The process has exited, unless a firewall or a proxy refused the connection in its place.
    Refused,
    /// A process with a different run ID answered at the member's address.
    ///
    /// The member's process has exited, unless its address now leads to another host or container.
    OtherLife,
    /// The member did not answer before the probes timed out. It may be paused or partitioned, and still running.
    Silent,
    /// The member was removed, but the seeds no longer have a record of how it departed.
    Forgotten,
}

impl Certainty {
    /// Returns the strongest certainty that `findings` support, or [`Silent`](Self::Silent) if there are none.
    pub fn of(findings: impl IntoIterator<Item = Finding>) -> Self {
        let certainty = |finding| match finding {
            Finding::Refused => Certainty::Refused,
            Finding::OtherLife(_) => Certainty::OtherLife,
            Finding::Alive | Finding::Silent | Finding::CannotProbe => Certainty::Silent,
        };
        findings.into_iter().map(certainty).min().unwrap_or(Certainty::Silent)
    }
}

impl fmt::Display for Certainty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Certainty::Refused => "refused",
            Certainty::OtherLife => "other_life",
            Certainty::Silent => "silent",
            Certainty::Forgotten => "forgotten",
        })
    }
}

/// The result of an ICMP ping to a member's host.
///
/// It is informational and does not affect votes, because a host also answers while the process is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HostEvidence {
    /// The host sent an echo reply.
    Answers,
    /// The host was reported unreachable, or no reply arrived in time.
    Silent,
    /// There is no result: no ping was sent, ICMP is not permitted, or the probe finished first.
    Unknown,
}

impl fmt::Display for HostEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HostEvidence::Answers => "answers",
            HostEvidence::Silent => "silent",
            HostEvidence::Unknown => "unknown",
        })
    }
}
