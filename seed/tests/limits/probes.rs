//! Tests of the limits on a seed's concurrent probes.

use std::time::Duration;

use coterie_common::limits::{JOINERS_PROBED_MAX, PROBES_OF_A_SEED_MAX};
use coterie_common::message::{
    BallotId, Candidate, Cause, DeathProposal, MeshMessage, RegisterProposal, SeedId, Subject, Vote,
    VoteReply,
};
use coterie_common::{Finding, HostEvidence, Incarnation, Instant, Refusal, Why};
use coterie_seed::core::{Effect, Input, Seed};

use super::{address, candidate, founded, leader, member, registry};

/// This seed leads three seeds. The test records the joins that it proposes to seed 1.
#[test]
fn joiners_are_asked_about_in_turn_as_many_as_the_seeds_can_probe() {
    let mut registry = founded(3);
    registry.set_seeds(2, vec![(0..3).map(SeedId).collect()]);
    let mut seed = leader(registry);
    let mut asked: Vec<(BallotId, Candidate)> = Vec::new();
    let mut step = |seed: &mut Seed, now: Instant, input: Input| {
        let effects = seed.step(now, input);
        seed.verify();
        for effect in &effects {
            if let Effect::ToSeed { to: SeedId(1), message: MeshMessage::RegisterProposal(proposal) } = effect
            {
                asked.push((proposal.ballot, proposal.candidate.clone()));
            }
        }
        (asked.clone(), effects)
    };
    let most = JOINERS_PROBED_MAX.get();
    for number in 0..most + 3 {
        let input = Input::Register { request: number as u64, candidate: candidate(number, 0) };
        step(&mut seed, Instant::START, input);
    }
    let (first, _) = step(&mut seed, Instant::START, Input::Wake);
    let addresses =
        |asked: &[(BallotId, Candidate)]| asked.iter().map(|(_, it)| it.address).collect::<Vec<_>>();
    assert_eq!(addresses(&first), (0..most).map(address).collect::<Vec<_>>());
    // Two seeds vote for the fourth joiner. Its entry is proposed, which frees a slot for the next joiner.
    for voter in [1, 2] {
        let input = vote(voter, &first[3], None);
        step(&mut seed, Instant::START, input);
    }
    let (asked, _) = step(&mut seed, Instant::START, Input::Wake);
    assert_eq!(addresses(&asked)[most..], [address(most)]);
    // Two seeds vote against the fifth joiner. Its ballot is rejected, which frees another slot.
    for voter in [1, 2] {
        let input = vote(voter, &first[4], Some(Why::NotAnswering.into()));
        step(&mut seed, Instant::START, input);
    }
    let (asked, _) = step(&mut seed, Instant::START, Input::Wake);
    assert_eq!(addresses(&asked)[most..], [address(most), address(most + 1)]);
    // The open ballots time out, but the joiner that waited still gets its ballot.
    let later = Instant::START + Duration::from_millis(2_001);
    let (asked, _) = step(&mut seed, later, Input::Wake);
    assert_eq!(addresses(&asked)[most..], [address(most), address(most + 1), address(most + 2)]);
}

fn vote(voter: u64, (ballot, joiner): &(BallotId, Candidate), refusal: Option<Refusal>) -> Input {
    let subject = Subject::admission(joiner, Incarnation::NONE);
    let finding = if refusal.is_none() { Finding::Alive } else { Finding::Silent };
    let vote = Vote {
        seed: SeedId(voter),
        ballot: *ballot,
        subject,
        finding,
        host: HostEvidence::Unknown,
        signature: None,
    };
    let message = MeshMessage::Vote(VoteReply { vote, refusal, age_ms: 0 });
    Input::Mesh { from: SeedId(voter), message }
}

/// The leader proposes deaths by broken connection without a budget, because a first probe usually proves them. A voter
/// over its probe limit abstains at once: another seed may know, and the leader retries. It still probes a joiner.
#[test]
fn a_seed_that_probes_as_many_as_it_can_says_of_one_more_that_it_cannot_tell() {
    let most = PROBES_OF_A_SEED_MAX.get();
    let mut seed = leader(registry(most + 1, 0));
    seed.step(Instant::START, Input::Leader { leader: Some(SeedId(1)), term: 2 });
    let mut ask = |number: usize| {
        let ballot = BallotId { term: 2, number: number as u64 };
        let dead = member(number);
        let commit = 0;
        let cause = Cause::ConnectionLost;
        let message = MeshMessage::DeathProposal(DeathProposal { ballot, dead, commit, cause });
        let effects = seed.step(Instant::START, Input::Mesh { from: SeedId(1), message });
        let told = effects.iter().find_map(|effect| match effect {
            Effect::ToSeed { message: MeshMessage::Vote(reply), .. } => Some(reply.vote.finding),
            _ => None,
        });
        (effects.iter().any(|effect| matches!(effect, Effect::Probe(_))), told)
    };
    for number in 0..most {
        assert_eq!(ask(number), (true, None), "{number}");
    }
    assert_eq!(ask(most), (false, Some(Finding::CannotProbe)));
    let ballot = BallotId { term: 2, number: 1 << 32 };
    let candidate = candidate(most + 1, 0);
    let proposal = RegisterProposal { ballot, candidate, replaces: Incarnation::NONE, commit: 0 };
    let message = MeshMessage::RegisterProposal(proposal);
    let effects = seed.step(Instant::START, Input::Mesh { from: SeedId(1), message });
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Probe(_))), "{effects:?}");
}
