//! The connections of very many members break at once, as when a rack fails, and most seeds cannot probe.

use std::time::Duration;

use coterie_common::wire::message::{
    DeathProposal, ForwardedRequest, MeshMessage, SeedId, Subject, Vote, VoteReply,
};
use coterie_common::{Finding, HostEvidence, Instant, RejectReason};
use coterie_seed::core::{Effect, Input};

use super::{broken_link_report, leader, member, one_down};

const BROKEN: usize = 1_500;

/// Returns the death proposals that `effects` send to seed 1.
fn proposals_sent(effects: Vec<Effect>) -> Vec<DeathProposal> {
    let proposal = |effect| match effect {
        Effect::ToSeed { to: SeedId(1), message: MeshMessage::DeathProposal(proposal) } => Some(proposal),
        _ => None,
    };
    effects.into_iter().filter_map(proposal).collect()
}

/// All ballots end undecided and are retried in one step. Retrying them recursively would overflow the stack.
#[test]
fn mass_ballot_retry_does_not_recurse() {
    let mut seed = leader(one_down::registry(BROKEN + 1));
    let mut ballots = Vec::new();
    for number in 1..=BROKEN {
        let report = broken_link_report(number);
        let forwarded = ForwardedRequest::Report { report, reporter: member(0) };
        let message = MeshMessage::Request { number: number as u64, forwarded };
        ballots.extend(proposals_sent(seed.step(Instant::START, Input::Mesh { from: SeedId(1), message })));
    }
    assert_eq!(ballots.len(), BROKEN);
    for DeathProposal { ballot, dead, .. } in ballots {
        let target = seed.registry().member(dead).map(|member| (dead.address, member.life)).unwrap();
        let target = coterie_common::ProbeTarget { address: target.0, run_id: target.1 };
        let finding = Finding::Refused;
        let host = HostEvidence::Unknown;
        seed.step(Instant::START, Input::Probed { target, finding, host, connect_time: None });
        for other in [1, 2].map(SeedId) {
            let subject = Subject::Death(dead);
            let finding = Finding::CannotProbe;
            let vote = Vote { seed: other, ballot, subject, finding, host, signature: None };
            let reply = VoteReply { vote, rejection: Some(RejectReason::CannotProbe.into()), age_ms: 0 };
            seed.step(Instant::START, Input::Mesh { from: other, message: MeshMessage::Vote(reply) });
        }
    }
    let later = Instant::START + Duration::from_millis(151);
    assert_eq!(proposals_sent(seed.step(later, Input::Wake)).len(), BROKEN);
}
