//! The property of the records that a peer owns: under any order of answers and pushes, each call ends with its own
//! outcome.
//!
//! A case drives a peer's core against `seeds`, in three phases:
//!
//! 1. Calls alternate with messages that are lost, repeated or reordered, and with removals, recoveries and an upgrade.
//! 2. Every record changes constantly, while answers and pushes trail and some messages are lost. Calls must still end.
//! 3. The changes stop. Every call must end, and the seeds must have the last state.
//!
//! `calls` checks each outcome when its call ends.

mod calls;
mod seeds;

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::wire::message::{OwnRequest, SessionMessage};
use coterie_common::{Instant, Message, Version};
use coterie_peer::core::{Config, Effect, Input, Peer, SeedSlot};
use proptest::prelude::*;
use proptest::sample::{Index, select};

use calls::Calls;
use seeds::{FORBIDDEN, Push, Seeds, TOO_LARGE};

const SEED: SeedSlot = SeedSlot(0);

/// The time between two changes of each record in the second phase. It is shorter than any wait of the peer.
const TICK: Duration = Duration::from_millis(90);

/// The longest time that an answer or a push takes in the second phase, in ticks.
const LAG_MAX: u32 = 12;

/// The time within which a call must end in the second phase. It allows for three round trips and some losses.
const CALL_TIME_MAX: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Services,
    Instances,
    Candidacies,
    Tolerance,
}

#[derive(Clone, Debug)]
enum Step {
    /// Adds or changes an item, or starts a candidacy.
    Set(Kind, &'static str),
    Remove(Kind, &'static str),
    Deliver(Index),
    /// Delivers a request or an answer, and keeps a copy for later.
    Repeat(Index),
    Lose(Index),
    /// Delivers one of the waiting pushes. It includes those before it.
    Push(Index),
    Wait(u64),
    /// A seed states the cluster version again, as after an upgrade. The peer then retries a rejected update.
    StateVersion,
    RemoveMember,
    /// The seeds lose the advertisement and the instances, as after `--force-new-cluster`.
    Recover,
}

/// The network of the second and third phase.
#[derive(Clone, Copy, Debug)]
struct Link {
    answer_lag: Duration,
    push_lag: Duration,
    /// Of this many requests and answers of one kind, one is lost.
    loses_one_in: usize,
}

/// A request or an answer on its way.
#[derive(Clone)]
enum Packet {
    Request(OwnRequest),
    Answer(SessionMessage),
}

struct World {
    now: Instant,
    peer: Peer,
    seeds: Seeds,
    calls: Calls,
    packets: Vec<(Instant, Kind, Packet)>,
    pushes: VecDeque<(Instant, Push)>,
    /// The number of packets of each kind that `run` has handled.
    counts: [usize; 4],
}

impl World {
    fn new() -> Self {
        let seeds = Seeds::new();
        let config = Config {
            seeds: vec!["127.0.0.1:5000".to_owned()],
            pause_tolerance: Some(Duration::from_secs(3)),
            lease: Some(Duration::from_secs(60)),
            ..Config::default()
        };
        let mut world = World {
            now: Instant::START,
            peer: Peer::new(seeds.address(), config, [1; 32]),
            seeds,
            calls: Calls::default(),
            packets: Vec::new(),
            pushes: VecDeque::new(),
            counts: [0; 4],
        };
        world.step(Input::Start);
        assert!(world.peer.member().is_some());
        world
    }

    /// Steps the peer, and checks the calls that have ended. The seeds answer at once, except about records.
    fn step(&mut self, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            for effect in self.peer.step(self.now, input) {
                match effect {
                    Effect::OpenSession { seed, .. } => inputs.push_back(Input::SessionUp { seed }),
                    Effect::SendToSeed {
                        message: Message::Session(SessionMessage::Own(request)), ..
                    } => {
                        let kind = self.calls.handle_sent(&request);
                        self.packets.push((self.now, kind, Packet::Request(request)));
                    }
                    Effect::SendToSeed { seed, message } => {
                        let answers = self.seeds.answer_at_once(message, self.peer.view().epoch);
                        inputs.extend(answers.into_iter().map(|message| Input::Session { seed, message }));
                    }
                    Effect::Candidacy(id, event) => self.calls.check_candidacy(id, &event, &self.seeds),
                    _ => {}
                }
            }
            self.peer.verify();
            self.calls.check_outcomes(&self.peer, &self.seeds);
        }
    }

    fn receive(&mut self, messages: impl IntoIterator<Item = SessionMessage>) {
        for message in messages {
            self.step(Input::Session { seed: SEED, message: Message::Session(message) });
        }
    }

    fn deliver(&mut self, kind: Kind, packet: Packet) {
        match packet {
            Packet::Request(request) => {
                let (answer, push) = self.seeds.handle_request(&request);
                self.packets.extend(answer.map(|answer| (self.now, kind, Packet::Answer(answer))));
                self.pushes.extend(push.map(|push| (self.now, push)));
            }
            Packet::Answer(answer) => self.receive([answer]),
        }
    }

    fn push(&mut self, count: usize) {
        let last = self.pushes.drain(..count).next_back();
        if let Some((_, push)) = last {
            self.receive(push.changes_since(self.peer.view().epoch));
        }
    }

    fn wait(&mut self, time: Duration) {
        let end = self.now + time;
        while self.peer.next_deadline() <= end {
            self.now = self.now.max(self.peer.next_deadline());
            self.step(Input::Wake);
            assert!(self.peer.next_deadline() > self.now, "the peer spins");
        }
        self.now = end;
    }

    fn call(&mut self, kind: Kind, item: &'static str, is_removal: bool) {
        if let Some(input) = self.calls.start(self.now, kind, item, is_removal) {
            self.step(input);
        }
    }

    fn play(&mut self, step: &Step) {
        match step {
            Step::Set(kind, item) => self.call(*kind, item, false),
            Step::Remove(kind, item) => self.call(*kind, item, true),
            Step::Deliver(_) | Step::Repeat(_) | Step::Lose(_) if self.packets.is_empty() => {}
            Step::Deliver(index) => {
                let (_, kind, packet) = self.packets.remove(index.index(self.packets.len()));
                self.deliver(kind, packet);
            }
            Step::Repeat(index) => {
                let (_, kind, packet) = index.get(&self.packets).clone();
                self.deliver(kind, packet);
            }
            Step::Lose(index) => drop(self.packets.remove(index.index(self.packets.len()))),
            Step::Push(index) => self.push(index.index(self.pushes.len() + 1)),
            Step::Wait(millis) => self.wait(Duration::from_millis(*millis)),
            Step::StateVersion => self.receive([SessionMessage::ClusterVersion(Version::LATEST)]),
            Step::RemoveMember | Step::Recover if self.peer.member().is_none() => {}
            Step::RemoveMember => {
                self.pushes.clear();
                let removal = self.seeds.remove_member(self.peer.view().epoch);
                self.receive([removal]);
            }
            Step::Recover => {
                // Nothing of the lost seeds arrives after the new view.
                self.pushes.clear();
                self.packets.clear();
                let view = self.seeds.recover();
                self.receive([view]);
            }
        }
    }

    /// Delivers what is due on `link`, and lets one tick pass.
    fn run(&mut self, link: Link) {
        let now = self.now;
        let is_due = |(sent_at, _, packet): &(Instant, Kind, Packet)| {
            matches!(packet, Packet::Request(_)) || now >= *sent_at + link.answer_lag
        };
        while let Some(position) = self.packets.iter().position(is_due) {
            let (_, kind, packet) = self.packets.remove(position);
            self.counts[kind as usize] += 1;
            if !self.counts[kind as usize].is_multiple_of(link.loses_one_in) {
                self.deliver(kind, packet);
            }
        }
        self.push(self.pushes.iter().take_while(|(sent_at, _)| now >= *sent_at + link.push_lag).count());
        self.wait(TICK);
    }
}

fn steps() -> impl Strategy<Value = Step> {
    let item = || {
        select(vec![
            (Kind::Services, "api"),
            (Kind::Services, "web"),
            (Kind::Services, FORBIDDEN),
            (Kind::Services, TOO_LARGE),
            (Kind::Instances, "api"),
            (Kind::Instances, "web"),
            (Kind::Instances, FORBIDDEN),
            (Kind::Instances, "x_y"),
            (Kind::Candidacies, "web"),
            (Kind::Candidacies, FORBIDDEN),
        ])
    };
    prop_oneof![
        20 => item().prop_map(|(kind, item)| Step::Set(kind, item)),
        12 => item().prop_map(|(kind, item)| Step::Remove(kind, item)),
        40 => any::<Index>().prop_map(Step::Deliver),
        8 => any::<Index>().prop_map(Step::Repeat),
        6 => any::<Index>().prop_map(Step::Lose),
        12 => any::<Index>().prop_map(Step::Push),
        12 => (0..300_u64).prop_map(Step::Wait),
        1 => Just(Step::StateVersion),
        1 => Just(Step::RemoveMember),
        1 => Just(Step::Recover),
    ]
}

fn links() -> impl Strategy<Value = Link> {
    (0..=LAG_MAX, 0..=LAG_MAX, 5..20_usize).prop_map(|(answer, push, loses_one_in)| Link {
        answer_lag: TICK * answer,
        push_lag: TICK * push,
        loses_one_in,
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_call_ends_with_its_own_outcome(
        steps in proptest::collection::vec(steps(), 0..200),
        // A later change would hide a record that is not sent again after a loss.
        last_loss in proptest::option::of(select(vec![Step::RemoveMember, Step::Recover])),
        link in links(),
        keeps_changing in proptest::bool::weighted(0.3),
    ) {
        let mut world = World::new();
        steps.iter().chain(&last_loss).for_each(|step| world.play(step));
        while world.peer.member().is_none() {
            world.wait(TICK);
        }
        // The answers to earlier requests now precede any answer to a later one.
        world.packets.retain(|(_, _, packet)| matches!(packet, Packet::Answer(_)));

        let started = world.now;
        let mut is_removal = false;
        while keeps_changing && world.now < started + CALL_TIME_MAX + Duration::from_secs(1) {
            world.call(Kind::Services, "other", false);
            world.call(Kind::Instances, "other", false);
            world.call(Kind::Candidacies, "other", is_removal);
            is_removal = !is_removal;
            world.run(link);
            let oldest = world.calls.oldest().filter(|call| world.now > call.at.max(started) + CALL_TIME_MAX);
            prop_assert!(oldest.is_none(), "{oldest:?} does not end under constant changes");
        }

        let stopped = world.now;
        while world.now < stopped + CALL_TIME_MAX {
            world.run(Link { loses_one_in: usize::MAX, ..link });
        }
        prop_assert!(world.calls.oldest().is_none(), "{:?} does not end", world.calls.oldest());
        prop_assert!(world.packets.is_empty(), "the peer keeps sending");
        world.calls.check_last_state(&world.seeds);
    }
}
