//! Tests of the cost of a change for many sessions: when each session gets it, and how often it is encoded.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::base::limits::{CHANGES_BYTES_MAX, TAG_BYTES_MAX};
use coterie_common::wire::message::{
    CompactChange, OwnAction, OwnRequest, Registration, SessionMessage, TagUpdate, TransferMessage,
};
use coterie_common::{
    Advertisement, Build, Instant, Message, SecretKey, Service, ServiceUpdate, Version, Wire,
};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Commit, Effect, Entry, Input, Payload, Seed, SessionId};

use super::{admission, joiner, leader, leave, member, registry, report};

const MS: Duration = Duration::from_millis(1);

/// A seed whose members have tags. Member `n` has session `n`, which writes each push at once.
struct Fleet {
    seed: Seed,
    /// Each message that the seed has encoded since the last `take`, with its recipients.
    sent: Vec<(Vec<SessionId>, SessionMessage)>,
    /// The sessions that never finish a write.
    stalled: BTreeSet<SessionId>,
}

impl Fleet {
    /// The first `readers` members read services.
    fn new(members: usize, readers: usize) -> Self {
        let registry = registry(members, 20);
        let mut fleet = Fleet { seed: leader(registry), sent: Vec::new(), stalled: BTreeSet::new() };
        fleet.set_health(true);
        fleet.advance(1_000 * MS);
        for number in 0..members {
            fleet.open(number);
            report(&mut fleet.seed, number as u64, number, 0..0);
            fleet.send(number, Message::Session(SessionMessage::ReadsServices(number < readers)));
        }
        fleet.take();
        fleet
    }

    fn open(&mut self, session: usize) {
        self.send(session, Message::Versions(Build::own(Version::LATEST)));
    }

    fn send(&mut self, session: usize, message: Message) {
        self.step(
            self.seed.now(),
            Input::Session { session: SessionId(session as u64), wire: Wire::Native, message },
        );
    }

    fn step(&mut self, now: Instant, input: Input) {
        for effect in self.seed.step(now, input) {
            match effect {
                Effect::Send { to, message: Message::Session(message) } => {
                    self.sent.push((vec![to], message));
                }
                Effect::SendShared { to, message: Message::Session(message) } => {
                    self.sent.push((to, message));
                }
                Effect::Push { mut to, message: Message::Session(message) } => {
                    self.sent.push((to.clone(), message));
                    to.retain(|id| !self.stalled.contains(id));
                    to.into_iter().for_each(|id| self.step(now, Input::SessionDrained(id)));
                }
                _ => {}
            }
        }
    }

    /// Lets `time` pass. The seed wakes only at its own deadlines, and at the end.
    fn advance(&mut self, time: Duration) {
        let end = self.seed.now() + time;
        while self.seed.now() < end {
            self.step(self.seed.next_deadline().clamp(self.seed.now(), end), Input::Wake);
        }
    }

    fn commit(&mut self, body: Body) {
        let commit =
            Commit { index: self.seed.registry().applied() + 1, payload: Payload::Entry(Entry::new(body)) };
        self.step(self.seed.now(), Input::Committed(vec![commit]));
    }

    fn commit_own(&mut self, action: OwnAction) {
        self.commit(Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), action)));
    }

    fn set_health(&mut self, is_healthy: bool) {
        let services = [("web".to_owned(), Service { port: 80, is_healthy })].into();
        let advertisement = Advertisement { services, is_draining: false };
        let sequence = self.seed.registry().applied();
        self.commit_own(OwnAction::Services(ServiceUpdate::new(member(0), sequence, advertisement)));
    }

    fn set_tag(&mut self, value: String) {
        let after = self.seed.registry().member(member(0)).unwrap().updated;
        self.commit_own(OwnAction::Update(TagUpdate {
            member: member(0),
            after,
            tags: [("t".into(), value)].into(),
        }));
    }

    fn take(&mut self) -> Vec<(Vec<SessionId>, SessionMessage)> {
        self.seed.verify();
        std::mem::take(&mut self.sent)
    }

    /// Returns the number of recipients of each push of changes.
    fn take_pushes(&mut self) -> Vec<usize> {
        let is_push =
            |it: &_| matches!(it, SessionMessage::Changes { .. } | SessionMessage::CompactChanges { .. });
        self.take().iter().filter(|(_, message)| is_push(message)).map(|(to, _)| to.len()).collect()
    }
}

#[test]
fn death_is_encoded_once_per_slice_and_reaches_readers_first() {
    let mut fleet = Fleet::new(2_000, 20);
    fleet.commit(Body::Own(leave(member(0))));
    let recipients: Vec<usize> = fleet.take().iter().map(|(to, _)| to.len()).collect();
    assert_eq!(
        recipients,
        [&[20; 2][..], &[100; 38], &[80; 2]].concat(),
        "each gets a catalog and the changes"
    );
}

#[test]
fn withdrawal_overtakes_a_removal_for_many_sessions() {
    let mut fleet = Fleet::new(2_100, 20);
    fleet.stalled = [150, 250].map(SessionId).into();
    fleet.commit(Body::Own(leave(member(1))));
    assert_eq!(fleet.take_pushes(), [20, 100, 100], "the third slice waits for the second");
    fleet.set_health(false);
    assert_eq!(fleet.take()[0].0, (0..20).map(SessionId).collect::<Vec<_>>());
    fleet.step(fleet.seed.now(), Input::SessionClosed(SessionId(1_999)));
    fleet.step(fleet.seed.now(), Input::SessionClosed(SessionId(150)));
    assert_eq!(fleet.take_pushes(), [100], "a closed session delays nothing");
    fleet.advance(21 * MS);
    assert_eq!(
        fleet.take_pushes(),
        [&[100; 17][..], &[79]].concat(),
        "a stalled session delays the rest briefly"
    );
}

#[test]
fn steady_removals_reach_the_last_slice() {
    let mut fleet = Fleet::new(2_000, 0);
    let mut served = BTreeSet::new();
    fleet.stalled = (0..2_000).step_by(10).map(SessionId).collect();
    for number in 0..20 {
        fleet.commit(Body::Own(leave(member(number))));
        fleet.advance(20 * MS);
        let pushes = fleet.take().into_iter().filter(|(_, it)| matches!(it, SessionMessage::Changes { .. }));
        served.extend(pushes.flat_map(|(to, _)| to));
    }
    assert_eq!(served.len(), 2_000);
}

#[test]
fn withdrawal_is_urgent_only_for_readers() {
    let mut fleet = Fleet::new(100, 3);
    fleet.commit(admission(100, 0));
    assert_eq!(fleet.take_pushes(), [100]);
    fleet.set_health(false);
    assert_eq!(fleet.take_pushes(), [3]);
    fleet.send(50, Message::Session(SessionMessage::ReadsServices(true)));
    assert_eq!(fleet.take_pushes(), [1], "a new reader catches up at once");
    fleet.set_health(true);
    fleet.set_health(false);
    assert_eq!(fleet.take_pushes(), [4]);
    fleet.advance(25 * MS);
    assert_eq!(fleet.take_pushes(), [96], "the others get all three changes together");
}

#[test]
fn groups_take_turns_within_one_ping_interval() {
    let mut fleet = Fleet::new(4_000, 0);
    fleet.commit(admission(4_000, 0));
    fleet.send(9, Message::Ping { nonce: 1 });
    let mut sent = fleet.take();
    assert_eq!(sent.pop().unwrap().1, SessionMessage::PingEvery(2_000 * MS));
    assert_eq!(sent.pop().unwrap().1, SessionMessage::Leads(true));
    assert_eq!(sent.pop().unwrap().1, SessionMessage::ClusterVersion(Version::LATEST));
    assert_eq!(sent.len(), 1, "only one group gets the join at once");
    fleet.advance(2_000 * MS);
    sent.extend(fleet.take().into_iter().filter(|(_, message)| !matches!(message, SessionMessage::Dial(_))));
    assert_eq!(sent.iter().map(|(to, _)| to.len()).collect::<Vec<_>>(), [125; 32]);
    assert_eq!(sent.iter().flat_map(|(to, _)| to).collect::<BTreeSet<_>>().len(), 4_000);
}

#[test]
fn steady_removals_are_paced_only_for_many_recipients() {
    let mut fleet = Fleet::new(1_100, 100);
    for number in 0..10 {
        fleet.commit(Body::Own(leave(member(number))));
        let expected: &[usize] = if number == 0 { &[100, 1_000] } else { &[100] };
        assert_eq!(fleet.take_pushes(), expected);
        fleet.advance(2 * MS);
    }
    assert_eq!(fleet.seed.next_deadline(), fleet.seed.now() + 30 * MS);
    fleet.advance(30 * MS);
    assert_eq!(fleet.take_pushes(), [1_000]);
}

#[test]
fn waiting_sessions_get_their_changes_before_the_seed_drops_them() {
    let mut fleet = Fleet::new(2_000, 0);
    for round in 0..300 {
        fleet.set_tag(round.to_string());
    }
    for round in 0..2 * CHANGES_BYTES_MAX / TAG_BYTES_MAX {
        fleet.set_tag(format!("{round:0width$}", width = TAG_BYTES_MAX - 3));
    }
    fleet.advance(1_000 * MS);
    let sent = fleet.take();
    assert!(sent.iter().all(|(_, message)| matches!(message, SessionMessage::Changes { .. })));
    let last = fleet.seed.registry().epoch();
    let complete =
        sent.iter().filter(|(_, it)| matches!(it, SessionMessage::Changes { epoch, .. } if *epoch == last));
    assert_eq!(complete.map(|(to, _)| to.len()).sum::<usize>(), 2_000);
}

#[test]
fn only_members_get_changes_without_tags() {
    let mut fleet = Fleet::new(1, 1);
    fleet.open(2);
    fleet.send(2, Message::Session(SessionMessage::Observe { linearizable: false }));
    let view = fleet.seed.registry().view();
    fleet.set_health(false);
    let sent = fleet.take();
    let [
        ..,
        (current, SessionMessage::CompactChanges { changes: compact, .. }),
        (others, SessionMessage::Changes { changes, .. }),
    ] = &sent[..]
    else {
        panic!("{sent:?}")
    };
    assert_eq!((&current[..], &others[..]), (&[SessionId(0)][..], &[SessionId(2)][..]));
    std::assert_matches!(compact[..], [CompactChange::SameTags { .. }]);
    assert_eq!(CompactChange::expand(compact.clone(), &view).unwrap(), *changes);
    fleet.set_tag("new".to_owned());
    assert_eq!(fleet.take_pushes(), [2], "new tags go to all in full");
}

#[test]
fn admissions_share_a_catalog_in_a_large_cluster() {
    let mut fleet = Fleet::new(2_000, 0);
    // A repeated registration needs no ballot.
    for number in 1..=6 {
        fleet.register(number);
    }
    let answers = |fleet: &mut Fleet| -> Vec<String> {
        let describe = |(to, message): (Vec<SessionId>, _)| match message {
            SessionMessage::Catalog(_) => Some(format!("catalog for {}", to.len())),
            SessionMessage::Registered(Registration::Admitted { .. }) => {
                Some(format!("{} admitted", to[0].0))
            }
            SessionMessage::Registered(Registration::Rejected(it)) => {
                Some(format!("{} {:?}", to[0].0, it.reason))
            }
            _ => None,
        };
        fleet.take().into_iter().filter_map(describe).collect()
    };
    assert_eq!(answers(&mut fleet), ["catalog for 1", "5001 admitted"], "the first does not wait");
    fleet.step(fleet.seed.now(), Input::SessionClosed(SessionId(5_002)));
    fleet.commit(Body::Own(leave(member(3))));
    fleet.advance(51 * MS);
    assert_eq!(
        answers(&mut fleet),
        ["5003 Ended", "catalog for 3", "5004 admitted", "5005 admitted", "5006 admitted"]
    );
}

impl Fleet {
    /// Returns ten members with sessions, in a view of about `bytes`.
    fn with_view_of(bytes: usize) -> Self {
        let mut fleet = Fleet::new(10, 0);
        (0..bytes / 10_000).for_each(|number| fleet.commit(admission(100 + number, 10_000)));
        fleet.advance(100 * MS);
        fleet.take();
        fleet
    }

    /// Repeats the registration of member `number` on the new session `5_000 + number`.
    fn register(&mut self, number: usize) {
        self.open(5_000 + number);
        self.send(5_000 + number, Message::Session(SessionMessage::Register(joiner(number, 20))));
    }

    /// Returns the number of recipients of each catalog since the last `take`.
    fn take_catalogs(&mut self) -> Vec<usize> {
        let catalogs = self.take().into_iter().filter(|(_, it)| matches!(it, SessionMessage::Catalog(_)));
        catalogs.map(|(to, _)| to.len()).collect()
    }
}

#[test]
fn admissions_share_the_compression_of_a_long_view() {
    for (bytes, expected) in [(200_000, &[1, 4][..]), (70_000, &[1; 5])] {
        let mut fleet = Fleet::with_view_of(bytes);
        (1..=5).for_each(|number| fleet.register(number));
        fleet.advance(15 * MS);
        assert_eq!(fleet.take_catalogs(), expected, "{bytes}");
    }
}

#[test]
fn rejoiner_waits_for_no_compression() {
    let mut fleet = Fleet::with_view_of(200_000);
    (1..=3).for_each(|number| fleet.register(number));
    assert_eq!(fleet.take_catalogs(), [1]);

    fleet.open(5_005);
    let fetch = TransferMessage::Fetch(Some(fleet.seed.registry().epoch()));
    for message in [
        SessionMessage::Transfer(TransferMessage::Hold),
        SessionMessage::Register(joiner(5, 20)),
        SessionMessage::Transfer(fetch),
    ] {
        fleet.send(5_005, Message::Session(message));
    }
    assert!(
        fleet
            .take()
            .iter()
            .any(|(_, it)| matches!(it, SessionMessage::Transfer(TransferMessage::Resumed(..))))
    );

    fleet.advance(15 * MS);
    assert_eq!(fleet.take_catalogs(), [2]);
}

#[test]
fn pause_between_single_joiners_does_not_grow() {
    let mut fleet = Fleet::with_view_of(200_000);
    for number in 1..=8 {
        fleet.register(number);
        fleet.advance(15 * MS);
        assert_eq!(fleet.take_catalogs(), [1], "{number}");
    }
}

#[test]
fn full_batch_of_admissions_does_not_wait() {
    let mut fleet = Fleet::new(2_000, 0);
    let mut admissions_after = |number| {
        fleet.register(number);
        let sent = fleet.take();
        sent.iter()
            .filter(|(_, it)| matches!(it, SessionMessage::Registered(Registration::Admitted { .. })))
            .count()
    };
    assert_eq!(admissions_after(0), 1);
    assert!((1..32).all(|number| admissions_after(number) == 0));
    assert_eq!(admissions_after(32), 32);
}

#[test]
fn awaited_changes_follow_the_push_in_flight_without_a_pause() {
    let mut fleet = Fleet::new(100, 0);
    let now = fleet.seed.now();
    assert_eq!(super::apply(&mut fleet.seed, now, admission(100, 0)), [1], "these pushes stay in flight");
    fleet.commit(admission(101, 0));
    fleet.send(7, Message::Session(SessionMessage::ReadsServices(true)));
    fleet.step(now, Input::SessionDrained(SessionId(8)));
    assert!(fleet.take_pushes().is_empty());
    fleet.step(now, Input::SessionDrained(SessionId(7)));
    assert_eq!(fleet.take_pushes(), [1]);
}

#[test]
fn withdrawal_waits_at_most_half_a_second_for_any_number_of_readers() {
    let mut fleet = Fleet::new(4_000, 4_000);
    let mut pushed_at = Vec::new();
    for step in 0..80 {
        fleet.set_health(false);
        fleet.set_health(true);
        fleet.advance(25 * MS);
        pushed_at.extend((!std::mem::take(&mut fleet.sent).is_empty()).then_some(step * 25));
    }
    assert_eq!(pushed_at.windows(2).map(|pair| pair[1] - pair[0]).max(), Some(500), "{pushed_at:?}");
}
