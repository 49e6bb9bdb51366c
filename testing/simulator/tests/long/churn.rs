//! The degree distribution while every peer is replaced.
//!
//! The peers are real cores with default options. The test acts as their seed and as a network without delay. Time
//! stands still, so no peer pings. A peer receives its pending view changes just before any other input.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use coterie_common::wire::message::{ClusterId, Registration, Roster, SessionMessage};
use coterie_common::{
    Address, Change, Epoch, Event, Incarnation, Instant, Member, MemberId, Message, Tags, Version, Wire,
};
use coterie_peer::core::{Config, ConnectionId, Effect, Input, Peer, SeedSlot};
use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

const PEERS: usize = 1_000;

/// The lowest degree of a hub.
const HUB_DEGREE: usize = 8;

const SEED: SeedSlot = SeedSlot(0);

fn from_seed(message: SessionMessage) -> Input {
    Input::Session { seed: SEED, message: Message::Session(message) }
}

struct Cluster {
    /// The members. Their addresses rise in the order of their joins.
    peers: BTreeMap<Address, (Arc<Member>, Peer)>,
    /// The change of each epoch, from 1.
    log: Vec<Change>,
    /// The two ends of each connection, by ID.
    connections: Vec<[Address; 2]>,
    inputs: VecDeque<(Address, Input)>,
    rng: ChaCha8Rng,
}

impl Cluster {
    fn grown_to(size: usize) -> Self {
        let mut cluster = Cluster {
            peers: BTreeMap::new(),
            log: Vec::new(),
            connections: Vec::new(),
            inputs: VecDeque::new(),
            rng: ChaCha8Rng::seed_from_u64(1),
        };
        (0..size).for_each(|_| cluster.join());
        cluster
    }

    fn next_epoch(&self) -> Epoch {
        Epoch(self.log.len() as u64 + 1)
    }

    fn join(&mut self) {
        let epoch = self.next_epoch();
        let address = Address::new([127, 0, 0, 1].into(), u16::try_from(epoch.0).unwrap());
        let id = MemberId { address, incarnation: Incarnation(epoch.0) };
        let config = Config { seeds: vec!["seed".to_owned()], ..Config::default() };
        let peer = Peer::new(address, config, self.rng.random());
        let member = Arc::new(Member {
            id,
            life: peer.run_id(),
            wire: Wire::Native,
            tags: Tags::new(),
            updated: epoch,
        });
        self.log.push(Change { epoch, event: Event::Joined(Arc::clone(&member)) });
        self.peers.insert(address, (member, peer));
        let members =
            self.peers.values().map(|(member, peer)| (Arc::clone(member), peer.neighbours().len() as u32));
        let roster = Roster { epoch, members: members.collect() }.into();
        for input in [
            Input::Start,
            Input::SessionUp { seed: SEED },
            from_seed(SessionMessage::Cluster(Some(ClusterId([1; 16])))),
            from_seed(SessionMessage::ClusterVersion(Version::LATEST)),
            from_seed(SessionMessage::Registered(Registration::Admitted {
                incarnation: id.incarnation,
                roster,
            })),
        ] {
            self.step(address, input);
        }
        self.settle();
    }

    fn remove(&mut self, address: Address) {
        let (member, peer) = self.peers.remove(&address).unwrap();
        self.log.push(Change { epoch: self.next_epoch(), event: Event::Left(member.id) });
        self.inputs.extend(peer.neighbours().map(|id| (id.address, Input::Wake)));
        self.settle();
    }

    /// Delivers inputs until none is left.
    fn settle(&mut self) {
        while let Some((address, input)) = self.inputs.pop_front() {
            let Some((_, peer)) = self.peers.get(&address) else { continue };
            let previous = peer.view().epoch;
            let changes = self.log[previous.0 as usize..].to_vec();
            if let Some(epoch) = changes.last().map(|change| change.epoch) {
                self.step(address, from_seed(SessionMessage::Changes { previous, epoch, changes }));
            }
            self.step(address, input);
        }
    }

    fn step(&mut self, me: Address, input: Input) {
        let (_, peer) = self.peers.get_mut(&me).unwrap();
        for effect in peer.step(Instant::START, input) {
            if let Effect::Dial { address, .. } = effect {
                let connection = ConnectionId(self.connections.len() as u64);
                self.connections.push([me, address]);
                self.inputs.push_back((me, Input::Dialled { address, connection }));
            } else if let Effect::Send { to: connection, message } = effect {
                let other =
                    self.connections[connection.0 as usize].into_iter().find(|end| *end != me).unwrap();
                self.inputs.push_back((other, Input::Frame { connection, wire: Wire::Native, message }));
            }
        }
    }

    /// Prints the distribution, and returns the mean degree and the number of hubs.
    fn measure(&self) -> (f64, usize) {
        let degrees: Vec<usize> = self.peers.values().map(|(_, peer)| peer.neighbours().len()).collect();
        let mean = degrees.iter().sum::<usize>() as f64 / degrees.len() as f64;
        let at_least = |low| degrees.iter().filter(|degree| **degree >= low).count();
        let (hubs, limit) = (at_least(HUB_DEGREE), Config::default().max_neighbours);
        println!("mean degree {mean:.2}, {hubs} hubs, {} peers at the limit", at_least(limit));
        assert_eq!((at_least(2), at_least(limit + 1)), (degrees.len(), 0), "a degree is out of range");
        (mean, hubs)
    }
}

/// Replaces all peers three times. `reorder` gets each round's peers, oldest first.
fn assert_distribution_is_kept(reorder: impl Fn(&mut [Address], &mut ChaCha8Rng)) {
    let mut cluster = Cluster::grown_to(PEERS);
    let (grown_mean, grown_hubs) = cluster.measure();
    assert!(grown_hubs >= PEERS / 10, "the grown overlay has only {grown_hubs} hubs");
    let rounds = [(); 3].map(|()| {
        let mut old: Vec<Address> = cluster.peers.keys().copied().collect();
        reorder(&mut old, &mut cluster.rng);
        for address in old {
            cluster.remove(address);
            cluster.join();
        }
        cluster.measure()
    });
    for (mean, hubs) in rounds {
        assert!((mean / grown_mean - 1.0).abs() <= 0.15, "the mean degree went from {grown_mean} to {mean}");
        assert!(2 * hubs >= grown_hubs, "the number of hubs went from {grown_hubs} to {hubs}");
    }
}

#[test]
fn hubs_survive_rolling_replacements() {
    assert_distribution_is_kept(|_, _| {});
}

#[test]
fn hubs_survive_replacements_in_random_order() {
    assert_distribution_is_kept(SliceRandom::shuffle);
}
