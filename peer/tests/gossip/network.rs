//! Peer cores on a simulated clock, whose links and views the test chooses. Every frame passes through the codec.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::wire::message::{
    ClusterId, LinkMessage, OwnAction, Registration, Roster, SessionMessage, SyncMessage,
};
use coterie_common::{
    Address, Change, Epoch, Event, Incarnation, Instant, Member, MemberId, Message, Version, Wire,
    wire::codec,
};
use coterie_peer::core::{Config, ConnectionId, DialFailure, Effect, Input, MissCause, Peer, SeedSlot};

pub(super) struct Node {
    pub(super) core: Peer,
    pub(super) id: MemberId,
    /// The sequence numbers of the delivered broadcasts.
    pub(super) delivered: Vec<u64>,
    pub(super) missed: Vec<(MissCause, u64)>,
    pub(super) warnings: Vec<String>,
    /// The gossip messages that have arrived.
    pub(super) frames: Vec<Message>,
    /// Whether the seed withholds changes from this peer.
    pub(super) lags: bool,
    pub(super) has_exited: bool,
}

/// Decides by the sender, the receiver and the message whether a gossip message is lost.
type Filter = fn(usize, usize, &Message) -> bool;

pub(super) struct Network {
    pub(super) nodes: Vec<Node>,
    pub(super) drops: Filter,
    /// The configuration of the next peer.
    pub(super) config: Config,
    now: Instant,
    members: Vec<Arc<Member>>,
    log: Vec<Change>,
    /// The pairs of dialler and listener whose dials succeed. A connection's ID is the index of its other end.
    routes: BTreeSet<(usize, usize)>,
    queue: VecDeque<(usize, Input)>,
}

impl Network {
    /// Returns a secure cluster in which each peer is linked with the one before it.
    pub(super) fn chain(peers: usize) -> Self {
        let mut network = Network {
            nodes: Vec::new(),
            drops: |_, _, _| false,
            config: Config { seeds: vec!["127.0.0.1:5000".to_owned()], signs: true, ..Config::default() },
            now: Instant::START,
            members: Vec::new(),
            log: Vec::new(),
            routes: BTreeSet::new(),
            queue: VecDeque::new(),
        };
        for index in 0..peers {
            network.join(index.checked_sub(1).as_slice());
        }
        network
    }

    /// Adds a peer with these neighbours, and returns its index.
    pub(super) fn join(&mut self, neighbours: &[usize]) -> usize {
        let index = self.nodes.len();
        let address = Address::new([127, 0, 0, 1].into(), 6000 + index as u16);
        self.nodes.push(Node {
            core: Peer::new(address, self.config.clone(), [index as u8; 32]),
            id: MemberId { address, incarnation: Incarnation::NONE },
            delivered: Vec::new(),
            missed: Vec::new(),
            warnings: Vec::new(),
            frames: Vec::new(),
            lags: false,
            has_exited: false,
        });
        self.input(index, Input::Start);
        neighbours.iter().for_each(|neighbour| self.link(index, *neighbour));
        index
    }

    pub(super) fn link(&mut self, from: usize, to: usize) {
        self.routes.insert((from, to));
        self.input(from, from_seed(SessionMessage::Dial(self.nodes[to].id.address)));
        let is_linked = self.nodes[from].core.neighbours().any(|id| id == self.nodes[to].id);
        assert!(is_linked || self.nodes[to].has_exited, "no link from {from} to {to}");
    }

    /// Broadcasts `count` messages of `bytes` that are not UTF-8.
    pub(super) fn broadcast(&mut self, from: usize, count: usize, bytes: usize) {
        let content = Bytes::from(vec![0xff; bytes]);
        (0..count).for_each(|_| self.input(from, Input::Broadcast(content.clone())));
    }

    /// Passes `message` to a peer as if a neighbour had sent it.
    pub(super) fn inject(&mut self, from: usize, to: usize, message: SyncMessage) {
        self.input(to, frame(from, Message::Link(LinkMessage::Sync(message))));
    }

    /// Sends a lagging peer its missed changes, or the whole view in their place.
    pub(super) fn catch_up(&mut self, index: usize, is_whole: bool) {
        self.nodes[index].lags = false;
        let whole = from_seed(SessionMessage::Whole { roster: self.roster().into(), ended: Vec::new() });
        self.input(index, if is_whole { whole } else { self.changes_for(index) });
    }

    pub(super) fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        for _ in 0..1_000_000 {
            let deadlines = self.nodes.iter().zip(0..).filter(|(node, _)| !node.has_exited);
            let next = deadlines.map(|(node, index)| (node.core.next_deadline(), index)).min();
            let Some((at, index)) = next.filter(|(at, _)| *at <= end) else {
                self.now = end;
                return;
            };
            self.now = self.now.max(at);
            self.input(index, Input::Wake);
        }
        panic!("a core keeps requesting a wake-up");
    }

    /// Handles an input and everything that follows from it at once.
    pub(super) fn input(&mut self, index: usize, input: Input) {
        self.queue.push_back((index, input));
        while let Some((index, input)) = self.queue.pop_front() {
            if !self.nodes[index].has_exited {
                let mut effects = self.nodes[index].core.step(self.now, input);
                // A commit takes longer than a frame on a link.
                effects.sort_by_key(|effect| matches!(effect, Effect::SendToSeed { .. }));
                effects.into_iter().for_each(|effect| self.perform(index, effect));
            }
        }
    }

    fn perform(&mut self, index: usize, effect: Effect) {
        let node = &mut self.nodes[index];
        match effect {
            Effect::Deliver(rumor) => node.delivered.push(rumor.sequence),
            Effect::Missed(missed) => node.missed.push((missed.cause, missed.count)),
            Effect::Warn(text) if text.contains("broadcast") => node.warnings.push(text),
            Effect::Exit(_) => node.has_exited = true,
            Effect::Send { to, message } => self.send(index, to, &message),
            Effect::SendMany { to, message } => to.into_iter().for_each(|to| self.send(index, to, &message)),
            Effect::OpenSession { seed, .. } => self.queue.push_back((index, Input::SessionUp { seed })),
            Effect::SendToSeed { message, .. } => self.serve(index, message),
            Effect::Dial { address, .. } => {
                let to = usize::from(address.port() - 6000);
                let input = if self.routes.contains(&(index, to)) {
                    Input::Dialled { address, connection: ConnectionId(to as u64) }
                } else {
                    Input::DialFailed { address, failure: DialFailure::Other }
                };
                self.queue.push_back((index, input));
            }
            _ => {}
        }
    }

    fn send(&mut self, from: usize, ConnectionId(to): ConnectionId, message: &Message) {
        let to = to as usize;
        if message.is_gossip() {
            if (self.drops)(from, to, message) {
                return;
            }
            self.nodes[to].frames.push(message.clone());
        }
        let encoded = codec::encode(message, Wire::Native, self.nodes[from].id.address);
        self.queue.push_back((to, frame(from, codec::decode(&encoded[4..]).unwrap().message.unwrap())));
    }

    // ---- the seed ----

    fn serve(&mut self, index: usize, message: Message) {
        let answer = match message {
            Message::Ping { nonce } => {
                let address = "127.0.0.1:5000".parse().unwrap();
                let message = Message::Pong { nonce, address, run_id: None, incarnation: None, ready: true };
                Input::Session { seed: SeedSlot(0), message }
            }
            Message::Versions(_) => Input::Session { seed: SeedSlot(0), message },
            Message::Session(SessionMessage::Cluster(_)) => {
                self.queue.push_back((index, from_seed(SessionMessage::ClusterVersion(Version::LATEST))));
                from_seed(SessionMessage::Cluster(Some(ClusterId([1; 16]))))
            }
            Message::Session(SessionMessage::Register(joiner)) => {
                let incarnation = Incarnation(self.log.len() as u64 + 1);
                self.nodes[index].id.incarnation = incarnation;
                let member = Arc::new(Member {
                    id: self.nodes[index].id,
                    life: joiner.run_id,
                    wire: Wire::Native,
                    tags: joiner.tags,
                    updated: Epoch(incarnation.0),
                });
                self.members.push(Arc::clone(&member));
                self.commit(Event::Joined(member));
                from_seed(SessionMessage::Registered(Registration::Admitted {
                    incarnation,
                    roster: self.roster().into(),
                }))
            }
            Message::Session(SessionMessage::Own(request))
                if matches!(request.action, OwnAction::Leave(_)) =>
            {
                return self.remove(index);
            }
            _ => return,
        };
        self.queue.push_back((index, answer));
    }

    pub(super) fn remove(&mut self, index: usize) {
        let id = self.nodes[index].id;
        self.members.retain(|member| member.id != id);
        self.commit(Event::Left(id));
    }

    fn commit(&mut self, event: Event) {
        self.log.push(Change { epoch: Epoch(self.log.len() as u64 + 1), event });
        for index in 0..self.nodes.len() {
            if !self.nodes[index].lags && self.nodes[index].core.member().is_some() {
                self.queue.push_back((index, self.changes_for(index)));
            }
        }
    }

    fn changes_for(&self, index: usize) -> Input {
        let previous = self.nodes[index].core.view().epoch;
        let changes = self.log[previous.0 as usize..].to_vec();
        from_seed(SessionMessage::Changes { previous, epoch: Epoch(self.log.len() as u64), changes })
    }

    fn roster(&self) -> Roster {
        Roster {
            epoch: Epoch(self.log.len() as u64),
            members: self.members.iter().map(|it| (Arc::clone(it), 0)).collect(),
        }
    }
}

fn from_seed(message: SessionMessage) -> Input {
    Input::Session { seed: SeedSlot(0), message: Message::Session(message) }
}

fn frame(from: usize, message: Message) -> Input {
    Input::Frame { connection: ConnectionId(from as u64), wire: Wire::Native, message }
}
