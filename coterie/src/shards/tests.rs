//! The shard stream, on changes that the tests publish themselves.

use std::task::Waker;

use coterie_common::wire::message::ClusterId;
use coterie_common::{Certainty, Change, Event, Incarnation, RunId, Wire};

use super::*;
use crate::feed::Feed;

const COUNT: u32 = 32;

/// The port of the local member.
const OWN: u16 = 1;

/// Returns a member that joined at epoch `joined`. It matches the filter unless `name` is `-`.
fn member(port: u16, joined: u64, name: &str) -> Arc<Member> {
    let id =
        MemberId { address: Address::new([127, 0, 0, 1].into(), port), incarnation: Incarnation(joined) };
    let tags = [("name", name), ("role", if name == "-" { "none" } else { "cache" })];
    let tags = tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    Arc::new(Member { id, life: RunId(joined), wire: Wire::Native, tags, updated: Epoch(joined) })
}

fn renamed(old: &Member, epoch: u64, name: &str) -> Arc<Member> {
    Arc::new(Member { tags: member(0, 0, name).tags.clone(), updated: Epoch(epoch), ..old.clone() })
}

fn died(member: &Member) -> Event {
    Event::Died(member.id, Certainty::Refused)
}

/// A stream, the feed behind it, and the tokens that its reader holds.
struct Reader {
    feed: Feed<ViewChange>,
    view: View,
    events: ShardEvents,
    tokens: BTreeMap<u32, u64>,
}

impl Reader {
    /// Starts as the only member, named `a`, and gains every shard at epoch 1.
    fn new() -> Self {
        let own = member(OWN, 1, "a");
        let view = View::new(Epoch(1), [Arc::clone(&own)]).with_cluster(Some(ClusterId([1; 16])));
        let feed = Feed::new();
        let shards = Shards::new(COUNT).unwrap().tag("role", "cache");
        let changes = Changes::new(view.cluster(), feed.subscribe());
        let events = ShardEvents::new(shards, own.id.address, changes, Arc::new(view.clone()));
        let mut reader = Reader { feed, view, events, tokens: BTreeMap::new() };
        assert_eq!(reader.read(), (vec![], all()));
        reader
    }

    /// Publishes changes that share one view.
    fn publish(&mut self, changes: impl IntoIterator<Item = (u64, Event)>) {
        let changes = changes.into_iter().map(|(epoch, event)| Change { epoch: Epoch(epoch), event });
        let changes: Vec<Change> = changes.collect();
        let applied = self.view.apply(changes.last().unwrap().epoch, changes);
        let view = Arc::new(self.view.clone());
        for Change { epoch, event } in applied {
            self.feed.publish(&ViewChange { epoch, event: event.into(), view: Arc::clone(&view) });
        }
    }

    /// Publishes `event` with the same members at `epoch`.
    fn skip_to(&mut self, epoch: u64, event: ViewEvent) {
        self.view.epoch = Epoch(epoch);
        self.feed.publish(&ViewChange { epoch: Epoch(epoch), event, view: Arc::new(self.view.clone()) });
    }

    fn poll(&mut self) -> Poll<Option<ShardEvent>> {
        self.events.poll(&mut Context::from_waker(Waker::noop()))
    }

    /// Drains the stream, checks the order and the tokens of its events, and returns the lost and the gained shards.
    fn read(&mut self) -> (Vec<u32>, Vec<u32>) {
        let (mut lost, mut gained) = (Vec::new(), Vec::new());
        while let Poll::Ready(Some(event)) = self.poll() {
            match event {
                ShardEvent::Lost { shard, token } => {
                    assert_eq!((self.tokens.remove(&shard), gained.len()), (Some(token), 0));
                    lost.push(shard);
                }
                ShardEvent::Gained { shard, token } => {
                    assert_eq!((self.tokens.insert(shard, token), token), (None, self.view.epoch.0));
                    gained.push(shard);
                }
            }
        }
        (lost, gained)
    }

    /// Returns the shards of the member at `port`, from a full assignment.
    fn assigned(&self, port: u16) -> Vec<u32> {
        let owner = self.view.at(member(port, 0, "").id.address);
        owner.map_or_default(|owner| self.events.shards.assign(&self.view).shards_of(owner.id))
    }
}

fn all() -> Vec<u32> {
    (0..COUNT).collect()
}

#[test]
fn shard_that_moved_away_and_back_gets_a_new_token() {
    let mut reader = Reader::new();
    let other = member(2, 2, "b");
    reader.publish([(2, Event::Joined(Arc::clone(&other)))]);
    let moved = reader.assigned(2);
    assert!(!moved.is_empty() && moved != all());
    reader.publish([(3, died(&other))]);
    assert_eq!(reader.read(), (moved.clone(), moved.clone()));
    // No view shows this member.
    let other = member(2, 4, "b");
    reader.publish([(4, Event::Joined(Arc::clone(&other))), (5, died(&other))]);
    assert_eq!(reader.read(), (moved.clone(), moved));
}

#[test]
fn members_that_cannot_own_shards_cause_no_event() {
    let mut reader = Reader::new();
    let (unmatched, namesake) = (member(2, 2, "-"), member(3, 3, "a"));
    reader.publish([(2, Event::Joined(Arc::clone(&unmatched))), (3, Event::Joined(Arc::clone(&namesake)))]);
    reader.publish([(4, died(&unmatched)), (4, died(&namesake))]);
    reader.publish([(5, Event::Updated(renamed(&member(OWN, 1, "a"), 5, "a")))]);
    assert_eq!(reader.read(), (vec![], vec![]));
}

#[test]
fn missed_changes_renew_every_older_token() {
    let mut reader = Reader::new();
    reader.skip_to(9, ViewEvent::Missed);
    assert_eq!(reader.read(), (all(), all()));
    reader.skip_to(9, ViewEvent::Missed);
    assert_eq!(reader.read(), (vec![], vec![]));
}

#[test]
fn incomplete_history_renews_every_token() {
    let mut reader = Reader::new();
    reader.publish([(3, died(&member(2, 2, "b")))]);
    assert_eq!(reader.read(), (all(), all()), "a departure without a join");
    let later = renamed(&member(3, 6, "b"), 7, "-");
    reader.publish([(6, Event::Joined(Arc::clone(&later))), (7, Event::Updated(later))]);
    assert_eq!(reader.read(), (all(), all()), "a join with later tags");
}

#[test]
fn rejected_token_is_renewed_once_the_view_is_newer() {
    let mut reader = Reader::new();
    reader.events.renew(3);
    reader.events.renew(COUNT);
    assert_eq!(reader.read(), (vec![], vec![]));
    reader.publish([(2, Event::Joined(member(2, 2, "-")))]);
    assert_eq!(reader.read(), (vec![3], vec![3]));
    reader.events.renew(4);
    assert_eq!(reader.read(), (vec![4], vec![4]));
}

#[test]
fn own_removal_loses_every_shard_and_a_rejoin_gains_them() {
    let mut reader = Reader::new();
    reader.publish([(2, died(&member(OWN, 1, "a")))]);
    assert_eq!(reader.read(), (all(), vec![]));
    reader.publish([(3, Event::Joined(member(OWN, 3, "a")))]);
    assert_eq!(reader.read(), (vec![], all()));
    reader.publish([(4, died(&member(OWN, 3, "a"))), (5, Event::Joined(member(OWN, 5, "a")))]);
    assert_eq!(reader.read(), (all(), all()));
}

#[test]
fn epoch_reset_and_cluster_change_renew_every_token() {
    let mut reader = Reader::new();
    reader.skip_to(9, ViewEvent::Missed);
    reader.read();
    reader.skip_to(4, ViewEvent::EpochsReset);
    assert_eq!(reader.read(), (all(), all()));
    reader.view = reader.view.clone().with_cluster(Some(ClusterId([2; 16])));
    reader.skip_to(4, ViewEvent::Missed);
    assert_eq!(reader.read(), (all(), all()));
}

#[test]
fn own_name_change_renews_every_token() {
    let mut reader = Reader::new();
    let own = member(OWN, 1, "a");
    reader.publish([(2, Event::Updated(renamed(&own, 2, "b")))]);
    assert_eq!(reader.read(), (all(), all()));
    reader.publish([(3, Event::Updated(renamed(&own, 3, "-"))), (4, Event::Updated(renamed(&own, 4, "b")))]);
    assert_eq!(reader.read(), (all(), all()));
}

#[test]
fn stopped_member_loses_its_shards_and_gains_none() {
    let mut reader = Reader::new();
    let other = member(2, 2, "b");
    reader.publish([(2, Event::Joined(Arc::clone(&other)))]);
    reader.read();
    let held = reader.assigned(OWN);
    reader.publish([(3, died(&other))]);
    reader.feed.end();
    assert_eq!(reader.read(), (held, vec![]));
    assert_eq!(reader.poll(), Poll::Ready(None));
}

/// The model is a fenced store at which every other owner presents its epoch at once.
#[test]
fn random_histories_leave_the_reader_with_accepted_tokens() {
    let mut reader = Reader::new();
    let mut highest = [0; COUNT as usize];
    let mut state = 1_u64;
    let mut random = |bound: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % bound
    };
    for epoch in 2..1_500 {
        let name = ["a", "b", "c", "", "-"][random(5) as usize];
        let new = member(1 + random(4) as u16, epoch, name);
        let event = match (reader.view.at(new.id.address), random(3)) {
            (Some(old), 0) => died(old),
            (Some(old), 1) => Event::Updated(renamed(old, epoch, name)),
            _ => Event::Joined(new),
        };
        reader.publish([(epoch, event)]);
        let owned = reader.assigned(OWN);
        (0..COUNT).filter(|shard| !owned.contains(shard)).for_each(|shard| highest[shard as usize] = epoch);
        if random(3) == 0 {
            reader.read();
            assert_eq!(reader.tokens.keys().copied().collect::<Vec<_>>(), owned, "epoch {epoch}");
            assert!(
                reader.tokens.iter().all(|(shard, token)| *token > highest[*shard as usize]),
                "epoch {epoch}"
            );
        }
    }
}
