//! Tests of the limits on a seed's concurrent probes, and on the proposals that wait for one.

use std::time::Duration;

use coterie_common::base::limits::{BALLOTS_MAX, JOINERS_PROBED_MAX, SEED_PROBES_MAX};
use coterie_common::wire::message::{
    BallotId, Cause, DeathProposal, MeshMessage, RegisterProposal, SeedId, Subject, Vote, VoteReply,
};
use coterie_common::{
    Effort, Finding, HostEvidence, Incarnation, Instant, ProbeTarget, RejectReason, Rejection, RunId,
};
use coterie_seed::core::{Counter, Effect, Input, Seed};

use super::{address, bootstrapped, joiner, leader, member, registry};

/// The leader of three seeds queues joiners that exceed the probe capacity. The test records its proposals to seed 1.
#[test]
fn joiners_queue_for_probe_capacity() {
    let mut registry = bootstrapped(3);
    registry.set_voter_sets(2, vec![(0..3).map(SeedId).collect()]);
    let mut seed = leader(registry);
    let mut proposed: Vec<RegisterProposal> = Vec::new();
    let mut step = |seed: &mut Seed, now: Instant, input: Input| {
        let effects = seed.step(now, input);
        seed.verify();
        for effect in &effects {
            if let Effect::ToSeed { to: SeedId(1), message: MeshMessage::RegisterProposal(proposal) } = effect
            {
                proposed.push(proposal.clone());
            }
        }
        (proposed.clone(), effects)
    };
    let max = JOINERS_PROBED_MAX.get();
    for number in 0..max + 3 {
        let input = Input::Register { request: number as u64, joiner: joiner(number, 0) };
        step(&mut seed, Instant::START, input);
    }
    let (first, _) = step(&mut seed, Instant::START, Input::Wake);
    let addresses =
        |proposed: &[RegisterProposal]| proposed.iter().map(|it| it.joiner.address).collect::<Vec<_>>();
    assert_eq!(addresses(&first), (0..max).map(address).collect::<Vec<_>>());
    // Two seeds vote for the fourth joiner. Its entry is proposed, which frees a slot for the next joiner.
    for voter in [1, 2] {
        let input = vote(voter, &first[3], None);
        step(&mut seed, Instant::START, input);
    }
    let (proposed, _) = step(&mut seed, Instant::START, Input::Wake);
    assert_eq!(addresses(&proposed)[max..], [address(max)]);
    // Two seeds vote against the fifth joiner. Its ballot is rejected, which frees another slot.
    for voter in [1, 2] {
        let input = vote(voter, &first[4], Some(RejectReason::NotAnswering.into()));
        step(&mut seed, Instant::START, input);
    }
    let (proposed, _) = step(&mut seed, Instant::START, Input::Wake);
    assert_eq!(addresses(&proposed)[max..], [address(max), address(max + 1)]);
    // The open ballots time out, but the joiner that waited still gets its ballot.
    let later = Instant::START + Duration::from_millis(2_001);
    let (proposed, _) = step(&mut seed, later, Input::Wake);
    assert_eq!(addresses(&proposed)[max..], [address(max), address(max + 1), address(max + 2)]);
}

fn vote(voter: u64, proposal: &RegisterProposal, rejection: Option<Rejection>) -> Input {
    let subject = Subject::admission(&proposal.joiner, Incarnation::NONE);
    let finding = if rejection.is_none() { Finding::Alive } else { Finding::Silent };
    let vote = Vote {
        seed: SeedId(voter),
        ballot: proposal.ballot,
        subject,
        finding,
        host: HostEvidence::Unknown,
        signature: None,
    };
    let message = MeshMessage::Vote(VoteReply { vote, rejection, age_ms: 0 });
    Input::Mesh { from: SeedId(voter), message }
}

/// The leader does not limit death ballots that follow a broken connection, because a first probe usually decides them.
/// A voter over its probe limit abstains at once, because another seed may have evidence and the leader retries. The
/// voter still probes a joiner.
#[test]
fn voter_abstains_over_probe_limit() {
    let max = SEED_PROBES_MAX.get();
    let mut seed = leader(registry(max + 1, 0));
    seed.step(Instant::START, Input::Leader { leader: Some(SeedId(1)), term: 2 });
    let mut propose = |number: usize| {
        let ballot = BallotId { term: 2, number: number as u64 };
        let dead = member(number);
        let commit = 0;
        let cause = Cause::ConnectionLost;
        let message = MeshMessage::DeathProposal(DeathProposal { ballot, dead, commit, cause });
        let effects = seed.step(Instant::START, Input::Mesh { from: SeedId(1), message });
        let finding_sent = effects.iter().find_map(|effect| match effect {
            Effect::ToSeed { message: MeshMessage::Vote(reply), .. } => Some(reply.vote.finding),
            _ => None,
        });
        (effects.iter().any(|effect| matches!(effect, Effect::Probe(_))), finding_sent)
    };
    for number in 0..max {
        assert_eq!(propose(number), (true, None), "{number}");
    }
    assert_eq!(propose(max), (false, Some(Finding::CannotProbe)));
    let ballot = BallotId { term: 2, number: 1 << 32 };
    let joiner = joiner(max + 1, 0);
    let proposal = RegisterProposal { ballot, joiner, replaces: Incarnation::NONE, commit: 0 };
    let message = MeshMessage::RegisterProposal(proposal);
    let effects = seed.step(Instant::START, Input::Mesh { from: SeedId(1), message });
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Probe(_))), "{effects:?}");
}

fn follower() -> Seed {
    let mut seed = leader(registry(0, 0));
    seed.step(Instant::START, Input::Leader { leader: Some(SeedId(1)), term: 2 });
    seed
}

fn propose_join(seed: &mut Seed, number: usize, commit: u64) {
    let ballot = BallotId { term: 2, number: number as u64 };
    let proposal =
        RegisterProposal { ballot, joiner: joiner(number, 0), replaces: Incarnation::NONE, commit };
    let message = MeshMessage::RegisterProposal(proposal);
    seed.step(Instant::START, Input::Mesh { from: SeedId(1), message });
}

#[test]
fn full_probe_queue_drops_oldest_joiner() {
    let mut seed = follower();
    let probed = JOINERS_PROBED_MAX.get();
    (0..=probed + BALLOTS_MAX.get()).for_each(|number| propose_join(&mut seed, number, 0));
    let target = ProbeTarget { address: address(0), run_id: RunId(1) };
    let result =
        Input::Probed { target, finding: Finding::Alive, host: HostEvidence::Unknown, connect_time: None };
    let next = seed.step(Instant::START, result).into_iter().find_map(|effect| match effect {
        Effect::Probe(order) => Some(order.address),
        _ => None,
    });
    assert_eq!(next, Some(address(probed + 1)));
}

#[test]
fn lagging_voter_drops_proposals_over_limit() {
    let mut seed = follower();
    let commit = seed.registry().applied() + 1;
    // The leader repeats the first proposal, which already waits.
    (0..=BALLOTS_MAX.get()).chain([0]).for_each(|number| propose_join(&mut seed, number, commit));
    seed.verify();
    assert_eq!(seed.counters()["proposals_waited"], BALLOTS_MAX.get() as u64);
    assert_eq!(seed.counters()["proposals_over_limit"], 1);
}

/// Silence on a single connection is no evidence. The seed probes again as soon as its budget allows, and votes only then.
#[test]
fn probe_over_budget_is_repeated_in_full() {
    let mut seed = leader(registry(100, 0));
    let efforts = |effects: Vec<Effect>| -> Vec<Effort> {
        let effort = |effect| match effect {
            Effect::Probe(order) => Some(order.effort),
            _ => None,
        };
        effects.into_iter().filter_map(effort).collect()
    };
    let mut propose = |number: usize| {
        let ballot = BallotId { term: 1, number: number as u64 };
        let proposal = DeathProposal { ballot, dead: member(number), commit: 0, cause: Cause::PingsMissed };
        let message = MeshMessage::DeathProposal(proposal);
        efforts(seed.step(Instant::START, Input::Mesh { from: SeedId(1), message }))
    };
    let limited = (0..100).find(|number| propose(*number) == [Effort::FirstOnly]).unwrap();
    assert_eq!(seed.counters().get(Counter::ProbesOfOneConnection.name()), Some(&1));
    let mut finish = |number, finding| {
        let target = ProbeTarget { address: address(number), run_id: RunId(1) };
        let input = Input::Probed { target, finding, host: HostEvidence::Unknown, connect_time: None };
        seed.step(Instant::START + Duration::from_millis(90), input)
    };
    finish(0, Finding::Refused);
    let effects = finish(limited, Finding::Silent);
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::ToSeed { .. })), "{effects:?}");
    assert_eq!(efforts(effects), [Effort::Whole]);
}
