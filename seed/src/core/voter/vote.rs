//! Construction of votes from probe results.

use coterie_common::message::{BallotId, DeathProposal, RegisterProposal, SeedId, Subject, Vote, VoteReply};
use coterie_common::{Finding, HostEvidence, Instant, Refusal, Why};

use super::probes::ProbeResult;

/// Returns the placeholder result for a target that was not probed. It must accompany a rejection, because a yes vote
/// needs a finding.
pub(super) fn nothing_found(now: Instant) -> ProbeResult {
    ProbeResult {
        finding: Finding::CannotProbe,
        host: HostEvidence::Unknown,
        began: now,
        ended: now,
        follows_a_break: false,
    }
}

/// Returns the vote on a join. The joiner must answer with its own run ID, because an unreachable member would be
/// declared dead immediately.
pub(super) fn vote_on_joiner(
    now: Instant,
    me: SeedId,
    proposal: &RegisterProposal,
    found: ProbeResult,
    refusal: Option<Refusal>,
) -> VoteReply {
    let address = proposal.candidate.address;
    let refusal = refusal.or_else(|| match found.finding {
        Finding::Alive => None,
        Finding::OtherLife(_) => Some(Why::AddressInUse.into()),
        // Do not reveal which, or a client could use the seeds to scan ports that it cannot reach itself.
        Finding::Refused | Finding::Silent => Some(Refusal::new(
            Why::NotAnswering,
            format!(
                "no process with this run ID answers at {address}; check that the seeds can reach that \
                 address"
            ),
        )),
        Finding::CannotProbe => Some(Why::CannotProbe.into()),
    });
    let subject = Subject::admission(&proposal.candidate, proposal.replaces);
    vote(now, me, (proposal.ballot, subject), found, refusal)
}

/// Returns an abstention on a death, for when no probe could be made.
pub(super) fn cannot_tell(now: Instant, me: SeedId, proposal: &DeathProposal) -> VoteReply {
    vote_on_death(now, me, proposal, nothing_found(now))
}

/// Returns the vote on a death. An inconclusive finding becomes an abstention.
pub(super) fn vote_on_death(
    now: Instant,
    me: SeedId,
    proposal: &DeathProposal,
    found: ProbeResult,
) -> VoteReply {
    let refusal = match found.finding.is_dead() {
        Some(true) => None,
        Some(false) => Some(Why::Alive.into()),
        None => Some(Why::CannotProbe.into()),
    };
    vote(now, me, (proposal.ballot, Subject::Death(proposal.dead)), found, refusal)
}

/// Builds a vote. It carries the age of the finding rather than a time, because clocks are never compared.
pub(super) fn vote(
    now: Instant,
    me: SeedId,
    (ballot, subject): (BallotId, Subject),
    found: ProbeResult,
    refusal: Option<Refusal>,
) -> VoteReply {
    assert!(refusal.is_some() || found.finding.is_dead().is_some(), "yes vote without a finding: {ballot:?}");
    let vote = Vote { seed: me, ballot, subject, finding: found.finding, host: found.host, signature: None };
    VoteReply { vote, refusal, age_ms: now.since(found.ended).as_millis() as u64 }
}
