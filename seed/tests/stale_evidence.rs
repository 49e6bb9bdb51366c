//! The leader retries passed death ballots whose evidence has expired, after a pause. One retry may be decided before
//! the next starts.

use std::time::Duration;

use coterie_common::wire::message::{
    BallotId, Cause, ClusterId, DeathProposal, DeathReport, ForwardedRequest, Joiner, MeshMessage, SeedId,
    SeedRecord, SessionMessage, Subject, Vote, VoteReply,
};
use coterie_common::{
    Address, Epoch, Finding, HostEvidence, Incarnation, Instant, MemberId, Message, ProbeTarget, RunId,
    Timestamp, Version, Wire,
};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Config, Effect, Entry, Input, Keys, Registry, Seed, SessionId};

fn id(number: u64) -> MemberId {
    let address = Address::new([10, 0, 0, number as u8].into(), 7_000);
    MemberId { address, incarnation: Incarnation(number + 2) }
}

fn at(ms: u64) -> Instant {
    Instant::START + Duration::from_millis(ms)
}

fn vote(seed: u64, ballot: BallotId, subject: &Subject, finding: Finding) -> Vote {
    Vote::new(SeedId(seed), ballot, subject.clone(), finding)
}

/// Returns the leader of two seeds, with members 0, 1 and 2. Member 0 has a session with it.
fn leader() -> Seed {
    let name = |seed: u64| format!("10.255.0.{seed}:5011");
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![[SeedId(0), SeedId(1)].into()]);
    let record = |n: u64| (SeedId(n), SeedRecord { address: name(n), directory_id: Some(n + 1), key: None });
    let bootstrap = Body::Bootstrap { cluster: ClusterId([1; 16]), seeds: [record(0), record(1)].into() };
    registry.apply(1, &Entry { version: Version::LATEST, ..Entry::new(bootstrap) });
    for number in 0..3 {
        let address = id(number).address;
        let run_id = RunId(1);
        let replaces = Incarnation::NONE;
        let ballot = BallotId { term: 1, number };
        let joiner = Joiner::new(address, run_id);
        let subject = Subject::admission(&joiner, replaces);
        let votes = [0, 1].map(|seed| vote(seed, ballot, &subject, Finding::Alive)).to_vec();
        registry.apply(number + 2, &Entry::new(Body::Join { ballot, joiner, replaces, votes }));
    }
    let config = Config {
        id: SeedId(0),
        address: name(0).parse().unwrap(),
        seeds: [(SeedId(0), name(0)), (SeedId(1), name(1))].into(),
        directory_id: 1,
        cluster: None,
        requests_from: 0,
        patience: coterie_common::Timeouts::default(),
        lease: Duration::ZERO,
        pause_tolerance: Some(Duration::ZERO),
        printed: 0,
        max_version: Version::LATEST,
        started: Timestamp::default(),
        keys: Keys::default(),
    };
    let mut seed = Seed::new(config, registry, [7; 32]);
    seed.step(
        at(0),
        Input::SeedUp {
            seed: SeedId(1),
            directory_id: 2,
            address: "10.0.0.2:5012".to_owned(),
            key_changes: Vec::new(),
        },
    );
    seed.step(at(0), Input::Leader { leader: Some(SeedId(0)), term: 1 });
    let message = Message::Versions(coterie_common::Build::own(Version::LATEST));
    seed.step(at(0), Input::Session { session: SessionId(1), wire: Wire::Native, message });
    seed.step(at(0), from_session(SessionMessage::Cluster(Some(ClusterId([1; 16])))));
    seed.step(at(0), from_session(SessionMessage::Open { member: id(0), run_id: RunId(1), epoch: Epoch(4) }));
    seed
}

fn from_session(message: SessionMessage) -> Input {
    Input::Session { session: SessionId(1), wire: Wire::Native, message: Message::Session(message) }
}

fn hint(number: u64) -> Input {
    from_session(SessionMessage::Hint { suspect: id(number), cause: Cause::PingsMissed })
}

fn probed(number: u64, finding: Finding) -> Input {
    let target = ProbeTarget { address: id(number).address, run_id: RunId(1) };
    Input::Probed { target, finding, host: HostEvidence::Unknown, connect_time: None }
}

/// Forwards a report about a member from the other seed, and returns the resulting proposal.
fn report(seed: &mut Seed, now: Instant, number: u64) -> DeathProposal {
    let report = DeathReport {
        dead: id(number),
        suspected: None,
        timestamp: Timestamp::default(),
        cause: Cause::PingsMissed,
        votes: Vec::new(),
        undecided: true,
    };
    let forwarded = ForwardedRequest::Report { report, reporter: id(0) };
    let message = MeshMessage::Request { number, forwarded };
    let effects = seed.step(now, Input::Mesh { from: SeedId(1), message });
    let proposal = effects.into_iter().find_map(|effect| match effect {
        Effect::ToSeed { message: MeshMessage::DeathProposal(proposal), .. } => Some(proposal),
        _ => None,
    });
    proposal.unwrap()
}

/// Two members seem dead and recover. The leader votes from its first findings, and the other seed votes late, so both
/// ballots pass with expired evidence. On the retry the leader finds both members alive.
#[test]
fn stale_deaths_are_each_retried_once() {
    let mut seed = leader();
    for number in [1, 2] {
        seed.step(at(0), hint(number));
    }
    for number in [1, 2] {
        seed.step(at(100), probed(number, Finding::Refused));
    }
    let proposals = [1, 2].map(|number| report(&mut seed, at(400), number));
    for number in [1, 2] {
        seed.step(at(1_000), hint(number));
    }
    for number in [1, 2] {
        seed.step(at(1_700), probed(number, Finding::Alive));
    }
    for (ms, DeathProposal { ballot, dead, .. }) in [2_150, 2_155].into_iter().zip(proposals) {
        let vote = vote(1, ballot, &Subject::Death(dead), Finding::Refused);
        let reply = VoteReply { vote, rejection: None, age_ms: 0 };
        seed.step(at(ms), Input::Mesh { from: SeedId(1), message: MeshMessage::Vote(reply) });
    }
    let counted =
        |seed: &Seed| ["ballots_retried", "ballots_rejected"].map(|name| seed.counters().get(name).copied());
    assert_eq!(counted(&seed), [None, None], "an immediate retry would pass with the same findings");
    seed.step(at(2_400), Input::Wake);
    for number in [1, 2] {
        seed.step(at(2_401), probed(number, Finding::Alive));
    }
    assert_eq!(counted(&seed), [Some(2), Some(2)]);
}
