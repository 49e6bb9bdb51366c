//! For how long this peer may take itself for a member: what the seeds have promised it.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::knob::Knob;
use coterie_common::limits::LEASES;
use coterie_common::message::{Lease, SeedId};
use coterie_common::{Incarnation, Instant, Line, majority};

use crate::core::context::Context;
use crate::core::effect::{Activity, Effect, SeedSlot};

/// By so much of a lease, in percent, it ends sooner here: so far apart two clocks may go meanwhile. Two of them that
/// are each off by 2 %, which is a hundred times what clocks are.
const CLOCKS_DIFFER: Knob<u32> = Knob::new("CLOCKS_DIFFER", 5).at_least(5);

/// What the seeds have promised this peer.
#[derive(Clone, Debug, Default)]
pub(super) struct HeldLeases {
    /// By the session on which it came.
    held: BTreeMap<SeedSlot, HeldLease>,
    /// Until when this peer may take itself for a member, as was said last.
    told: Option<Activity>,
}

#[derive(Clone, Debug)]
struct HeldLease {
    by: SeedId,
    activity: Activity,
    /// Whose votes count, as that seed says.
    voters: Vec<BTreeSet<SeedId>>,
}

impl HeldLeases {
    /// A seed has answered a ping. It counts from when that was sent: so it says itself, by its nonce.
    pub(super) fn take(&mut self, now: Instant, slot: SeedSlot, lease: Lease, own: Incarnation) {
        let asked = Instant::from_nanos(lease.nonce);
        // Nobody promises what is no lease; a seed may say anything.
        if lease.promised != Some(own) || asked > now || !LEASES.contains(&lease.time) {
            return;
        }
        let time = lease.time * (100 - CLOCKS_DIFFER.get()) / 100;
        assert!(time < lease.time, "a lease of {:?} is counted as {time:?}", lease.time);
        let activity = Activity { incarnation: own, asked, until: asked + time };
        self.held.insert(slot, HeldLease { by: lease.by, activity, voters: lease.voters });
    }

    /// That session is over, and what was promised on it.
    pub(super) fn end(&mut self, slot: SeedSlot) {
        self.held.remove(&slot);
    }

    /// This peer has another life.
    pub(super) fn clear(&mut self) {
        self.held.clear();
    }

    /// Until when a majority has promised, if it is not over. Of every set that a seed names which has promised: while
    /// the seeds are being changed some know of the new ones, and some do not yet.
    pub(super) fn activity(&self, now: Instant) -> Option<Activity> {
        let valid: Vec<&HeldLease> =
            self.held.values().filter(|promise| now < promise.activity.until).collect();
        let of_set = |set: &BTreeSet<SeedId>| {
            let mut by_seed: BTreeMap<SeedId, Activity> = BTreeMap::new();
            for promise in valid.iter().filter(|promise| set.contains(&promise.by)) {
                by_seed.insert(promise.by, promise.activity);
            }
            let mut promised: Vec<Activity> = by_seed.into_values().collect();
            promised.sort_unstable_by_key(|activity| std::cmp::Reverse(activity.until));
            promised.get(..majority(set.len())).and_then(|enough| enough.iter().copied().reduce(both))
        };
        let sets = valid.iter().flat_map(|promise| &promise.voters).map(of_set);
        sets.collect::<Option<Vec<_>>>()?.into_iter().reduce(both)
    }

    /// How many seeds have a promise that is not over.
    pub(super) fn count(&self, now: Instant) -> usize {
        self.held.values().filter(|promise| now < promise.activity.until).count()
    }

    /// Says until when this peer, which is this member, may take itself for one of a cluster with so many seeds;
    /// whenever that has changed.
    pub(super) fn settle(&mut self, cx: &mut Context, own: Option<Incarnation>, seeds: usize) {
        let activity = own.and_then(|_| self.activity(cx.now));
        if activity == self.told {
            return;
        }
        assert!(activity.is_none_or(|it| cx.now < it.until), "it is active, and {activity:?} is over");
        if activity.is_some() != self.told.is_some() {
            let event = if activity.is_some() { "ACTIVE" } else { "INACTIVE" };
            cx.log(Line::new(event).with("promised", self.count(cx.now)).with("seeds", seeds));
        }
        self.told = activity;
        cx.want(Effect::Active(activity));
    }

    /// Until when, as was said last.
    pub(super) fn told(&self) -> Option<Instant> {
        self.told.map(|activity| activity.until)
    }
}

/// What holds as long as either does.
fn both(one: Activity, other: Activity) -> Activity {
    assert_eq!(one.incarnation, other.incarnation, "promises to two lives are held against each other");
    Activity { asked: one.asked.min(other.asked), until: one.until.min(other.until), ..one }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const OWN: Incarnation = Incarnation(7);
    const MS: Duration = Duration::from_millis(1);

    fn at(millis: u32) -> Instant {
        Instant::START + millis * MS
    }

    fn set(seeds: &[u64]) -> BTreeSet<SeedId> {
        seeds.iter().copied().map(SeedId).collect()
    }

    fn promise(promises: &mut HeldLeases, seed: u64, asked: u32, voters: &[&[u64]]) {
        let lease = Lease {
            nonce: at(asked).as_nanos(),
            time: 500 * MS,
            promised: Some(OWN),
            by: SeedId(seed),
            voters: voters.iter().map(|seeds| set(seeds)).collect(),
        };
        promises.take(at(asked + 1), SeedSlot(seed as usize), lease, OWN);
    }

    fn until(promises: &HeldLeases, now: u32) -> Option<Instant> {
        promises.activity(at(now)).map(|activity| activity.until)
    }

    #[test]
    fn it_lasts_as_long_as_that_of_the_majority() {
        let mut promises = HeldLeases::default();
        promise(&mut promises, 0, 1_000, &[&[0, 1, 2]]);
        assert_eq!(until(&promises, 1_001), None);
        promise(&mut promises, 1, 1_100, &[&[0, 1, 2]]);
        assert_eq!(until(&promises, 1_101), Some(at(1_475)));
        promise(&mut promises, 2, 1_200, &[&[0, 1, 2]]);
        assert_eq!(until(&promises, 1_201), Some(at(1_575)), "the first is not needed any more");
        promises.end(SeedSlot(2));
        assert_eq!(until(&promises, 1_474), Some(at(1_475)));
        assert_eq!(until(&promises, 1_475), None);
    }

    #[test]
    fn while_the_seeds_change_a_majority_of_each_set_is_needed() {
        let mut promises = HeldLeases::default();
        promise(&mut promises, 0, 1_000, &[&[0, 1, 2]]);
        promise(&mut promises, 1, 1_000, &[&[0, 1, 2], &[0, 1, 2, 3, 4]]);
        assert_eq!(until(&promises, 1_001), None, "one of them knows of five seeds");
        promise(&mut promises, 3, 1_000, &[&[0, 1, 2, 3, 4]]);
        assert_eq!(until(&promises, 1_001), Some(at(1_475)));
    }

    #[test]
    fn what_was_promised_to_another_life_or_for_a_ping_to_come_is_nothing() {
        let mut promises = HeldLeases::default();
        let lease = |promised, nonce| Lease {
            nonce,
            time: 500 * MS,
            promised,
            by: SeedId(0),
            voters: vec![set(&[0])],
        };
        let early = at(1_000).as_nanos();
        promises.take(at(1_001), SeedSlot(0), lease(None, early), OWN);
        promises.take(at(1_001), SeedSlot(0), lease(Some(Incarnation(6)), early), OWN);
        promises.take(at(1_001), SeedSlot(0), lease(Some(OWN), at(9_000).as_nanos()), OWN);
        assert_eq!(until(&promises, 1_001), None);
        promises.take(at(1_001), SeedSlot(0), lease(Some(OWN), early), OWN);
        assert_eq!(until(&promises, 1_001), Some(at(1_475)));
    }
}
