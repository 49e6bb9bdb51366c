//! Construction of votes from probe results.

use std::time::Duration;

use coterie_common::wire::message::{
    BallotId, DeathProposal, RegisterProposal, SeedId, Subject, Vote, VoteReply,
};
use coterie_common::{Finding, Instant, RejectReason, Rejection};

use super::probes::ProbeResult;

/// A vote as this seed's observations suggest it. `routes` may still withhold it.
#[derive(Debug)]
pub(crate) struct DraftVote {
    pub(crate) reply: VoteReply,
    /// How long the member has been silent, if this is a new vote on its death and a pause can explain the finding.
    pub(crate) silent_for: Option<Duration>,
    /// Whether this is a vote on the join of an heir. The registry rejects that join unless it frees no work.
    pub(crate) is_on_heir: bool,
}

impl From<VoteReply> for DraftVote {
    fn from(reply: VoteReply) -> Self {
        DraftVote { reply, silent_for: None, is_on_heir: false }
    }
}

/// Returns the vote on a join. The joiner must answer with its own run ID, because an unreachable member would be
/// declared dead immediately.
pub(super) fn vote_on_joiner(
    now: Instant,
    me: SeedId,
    proposal: &RegisterProposal,
    found: ProbeResult,
    rejection: Option<Rejection>,
) -> DraftVote {
    let address = proposal.joiner.address;
    let rejection = rejection.or_else(|| match found.finding {
        Finding::Alive => None,
        Finding::OtherLife(_) => Some(RejectReason::AddressInUse.into()),
        // Do not reveal which, or a client could use the seeds to scan ports that it cannot reach itself.
        Finding::Refused | Finding::Silent => Some(Rejection::new(
            RejectReason::NotAnswering,
            format!(
                "no process with this run ID answers at {address}; check that the seeds can reach that \
                 address"
            ),
        )),
        Finding::CannotProbe => Some(RejectReason::CannotProbe.into()),
    });
    let subject = Subject::admission(&proposal.joiner, proposal.replaces);
    let reply = vote(now, me, proposal.ballot, subject, found, rejection);
    DraftVote { reply, silent_for: None, is_on_heir: proposal.joiner.heir.is_some() }
}

/// Returns the vote on a death. An inconclusive finding becomes an abstention.
pub(super) fn vote_on_death(
    now: Instant,
    me: SeedId,
    proposal: &DeathProposal,
    found: ProbeResult,
) -> VoteReply {
    let rejection = match found.finding.is_dead() {
        Some(true) => None,
        Some(false) => Some(RejectReason::Alive.into()),
        None => Some(RejectReason::CannotProbe.into()),
    };
    vote(now, me, proposal.ballot, Subject::Death(proposal.dead), found, rejection)
}

/// Builds a vote. It carries the age of the finding rather than a time, because clocks are never compared.
pub(super) fn vote(
    now: Instant,
    me: SeedId,
    ballot: BallotId,
    subject: Subject,
    found: ProbeResult,
    rejection: Option<Rejection>,
) -> VoteReply {
    assert!(
        rejection.is_some() || found.finding.is_dead().is_some(),
        "yes vote without a finding: {ballot:?}"
    );
    let vote = Vote { seed: me, ballot, subject, finding: found.finding, host: found.host, signature: None };
    VoteReply { vote, rejection, age_ms: now.since(found.ended).as_millis() as u64 }
}
