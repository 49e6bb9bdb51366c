//! A cluster of `MEMBERS_MAX` members with one of three seeds down. Both other seeds have a session with every member.

use std::collections::{BTreeMap, VecDeque};

use coterie_common::base::limits::MEMBERS_MAX;
use coterie_common::wire::message::{
    BallotId, Cause, ClusterId, DeathReport, SeedId, SeedRecord, SessionMessage, Subject, Vote,
};
use coterie_common::{
    Build, Event, Finding, HostEvidence, Incarnation, Instant, Message, RunId, Timeouts, Timestamp, Version,
    Wire,
};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Commit, Config, Effect, Entry, Input, Keys, Payload, Registry, Seed, SessionId};

use super::{joiner, member};

const MEMBERS: usize = MEMBERS_MAX;

/// Two of three seeds, of which the first leads, and their pending inputs.
struct TwoSeeds {
    seeds: [Seed; 2],
    /// For each seed, the number of sessions to which it pushed a death.
    notified: [usize; 2],
    pending: VecDeque<(usize, Input)>,
}

fn address(seed: u64) -> String {
    format!("10.255.0.{}:5011", seed + 1)
}

/// Returns the registry of a three-seed cluster whose members were all admitted by the first two seeds.
pub(super) fn registry(members: usize) -> Registry {
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![(0..3).map(SeedId).collect()]);
    let record =
        |id| (SeedId(id), SeedRecord { address: address(id), directory_id: Some(id + 1), key: None });
    let bootstrap = Body::Bootstrap { cluster: ClusterId([1; 16]), seeds: (0..3).map(record).collect() };
    registry.apply(1, &Entry { version: Version::LATEST, ..Entry::new(bootstrap) });
    for number in 0..members {
        let joiner = joiner(number, 0);
        let ballot = BallotId { term: 1, number: number as u64 };
        let replaces = Incarnation::NONE;
        let subject = Subject::admission(&joiner, replaces);
        let finding = Finding::Alive;
        let host = HostEvidence::Unknown;
        let votes = (0..2)
            .map(|seed| Vote {
                seed: SeedId(seed),
                ballot,
                subject: subject.clone(),
                finding,
                host,
                signature: None,
            })
            .collect();
        registry.apply(number as u64 + 2, &Entry::new(Body::Join { ballot, joiner, replaces, votes }));
    }
    assert_eq!(registry.members().len(), members);
    registry
}

impl TwoSeeds {
    fn new(registry: &Registry) -> Self {
        let seed = |id: u64| {
            let config = Config {
                id: SeedId(id),
                address: address(id).parse().unwrap(),
                seeds: (0..3).map(|id| (SeedId(id), address(id))).collect::<BTreeMap<_, _>>(),
                directory_id: id + 1,
                cluster: None,
                requests_from: 0,
                patience: Timeouts::default(),
                lease: std::time::Duration::ZERO,
                pause_tolerance: Some(std::time::Duration::ZERO),
                printed: 0,
                max_version: Version::LATEST,
                started: Timestamp::default(),
                keys: Keys::default(),
            };
            Seed::new(config, registry.clone(), [id as u8; 32])
        };
        let mut two = TwoSeeds { seeds: [seed(0), seed(1)], notified: [0; 2], pending: VecDeque::new() };
        for (at, other) in [(0, 1), (1, 0)] {
            let up = Input::SeedUp {
                seed: SeedId(other),
                directory_id: other + 1,
                address: address(other),
                key_changes: Vec::new(),
            };
            two.step(at, up);
            two.step(at, Input::Leader { leader: Some(SeedId(0)), term: 1 });
        }
        two
    }

    /// Steps one seed with an input, and performs all resulting effects.
    fn step(&mut self, at: usize, input: Input) {
        self.pending.push_back((at, input));
        while let Some((at, input)) = self.pending.pop_front() {
            for effect in self.seeds[at].step(Instant::START, input) {
                self.perform(at, effect);
            }
        }
    }

    fn perform(&mut self, at: usize, effect: Effect) {
        match effect {
            Effect::ToSeed { to, message } if to != SeedId(2) => {
                self.pending.push_back((to.0 as usize, Input::Mesh { from: SeedId(at as u64), message }));
            }
            Effect::Probe(order) => {
                let finding = Finding::Refused;
                let host = HostEvidence::Unknown;
                self.pending.push_back((
                    at,
                    Input::Probed { target: order.target(), finding, host, connect_time: None },
                ));
            }
            Effect::Propose(entry) => {
                let index = self.seeds[at].registry().applied() + 1;
                let commit = || vec![Commit { index, payload: Payload::Entry(entry.clone()) }];
                self.pending.extend([(0, Input::Committed(commit())), (1, Input::Committed(commit()))]);
            }
            Effect::Push { to, message: Message::Session(SessionMessage::Changes { changes, .. }) } => {
                std::assert_matches!(changes[..], [ref change] if matches!(change.event, Event::Died(..)));
                self.notified[at] += to.len();
            }
            _ => {}
        }
    }

    fn send(&mut self, at: usize, session: usize, message: SessionMessage) {
        let session = SessionId(session as u64);
        for message in [Message::Versions(Build::own(Version::LATEST)), Message::Session(message)] {
            self.step(at, Input::Session { session, wire: Wire::Native, message });
        }
    }
}

#[test]
fn two_seeds_push_death_to_full_cluster() {
    let registry = registry(MEMBERS);
    let mut two = TwoSeeds::new(&registry);
    for at in 0..2 {
        for number in 0..MEMBERS {
            two.send(at, number, SessionMessage::Cluster(registry.cluster()));
            let member = member(number);
            let run_id = RunId(1);
            let epoch = registry.epoch();
            two.send(at, number, SessionMessage::Open { member, run_id, epoch });
        }
    }
    let dead = member(MEMBERS - 1);
    let report = DeathReport {
        dead,
        suspected: None,
        timestamp: Timestamp::default(),
        cause: Cause::ConnectionLost,
        votes: Vec::new(),
        undecided: true,
    };
    two.send(1, 7, SessionMessage::Report(report));
    for (seed, notified) in two.seeds.iter().zip(two.notified) {
        assert_eq!(seed.registry().members().len(), MEMBERS - 1);
        assert_eq!(notified, MEMBERS, "each session gets one push");
        seed.verify();
    }
}
