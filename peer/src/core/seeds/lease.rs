//! Tracks the seeds' lease grants, and derives from them until when this peer is active.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::knob::Knob;
use coterie_common::limits::LEASES;
use coterie_common::message::{Lease, SeedId};
use coterie_common::{Incarnation, Instant, Line, majority};

use crate::core::context::Context;
use crate::core::effect::{Activity, Effect, SeedSlot};

/// The percentage by which the peer shortens each lease, to allow for clock drift. It covers two clocks that are each
/// off by 2%, about 100 times the usual error.
const CLOCKS_DIFFER: Knob<u32> = Knob::new("CLOCKS_DIFFER", 5).at_least(5);

/// The lease grants that this peer holds.
#[derive(Clone, Debug, Default)]
pub(super) struct HeldLeases {
    /// The latest grant on each session.
    held: BTreeMap<SeedSlot, HeldLease>,
    /// The activity last passed to the shell.
    told: Option<Activity>,
}

#[derive(Clone, Debug)]
struct HeldLease {
    by: SeedId,
    activity: Activity,
    /// The voter sets that the granting seed knows.
    voters: Vec<BTreeSet<SeedId>>,
}

impl HeldLeases {
    /// Records a grant. The lease runs from the send time of the ping, which the nonce encodes.
    pub(super) fn take(&mut self, now: Instant, slot: SeedSlot, lease: Lease, own: Incarnation) {
        let asked = Instant::from_nanos(lease.nonce);
        // Remote input: check the incarnation, the time and the length.
        if lease.promised != Some(own) || asked > now || !LEASES.contains(&lease.time) {
            return;
        }
        let time = lease.time * (100 - CLOCKS_DIFFER.get()) / 100;
        assert!(time < lease.time, "the lease of {:?} was not shortened: {time:?}", lease.time);
        let activity = Activity { incarnation: own, asked, until: asked + time };
        self.held.insert(slot, HeldLease { by: lease.by, activity, voters: lease.voters });
    }

    /// Drops the grant of an ended session.
    pub(super) fn end(&mut self, slot: SeedSlot) {
        self.held.remove(&slot);
    }

    /// Drops all grants when this peer rejoins.
    pub(super) fn clear(&mut self) {
        self.held.clear();
    }

    /// Returns the period that a majority of grants covers, if it has not ended. It needs a majority of every voter set
    /// that a grant names, because seeds may know different sets during a seed change.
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

    /// Returns the number of unexpired grants.
    pub(super) fn count(&self, now: Instant) -> usize {
        self.held.values().filter(|promise| now < promise.activity.until).count()
    }

    /// Publishes the activity if it has changed, and logs `ACTIVE` or `INACTIVE` on a transition.
    pub(super) fn settle(&mut self, cx: &mut Context, own: Option<Incarnation>, seeds: usize) {
        let activity = own.and_then(|_| self.activity(cx.now));
        if activity == self.told {
            return;
        }
        assert!(activity.is_none_or(|it| cx.now < it.until), "publishing the expired {activity:?}");
        if activity.is_some() != self.told.is_some() {
            let event = if activity.is_some() { "ACTIVE" } else { "INACTIVE" };
            cx.log(Line::new(event).with("promised", self.count(cx.now)).with("seeds", seeds));
        }
        self.told = activity;
        cx.want(Effect::Active(activity));
    }

    /// Returns the expiry of the last published activity.
    pub(super) fn told(&self) -> Option<Instant> {
        self.told.map(|activity| activity.until)
    }
}

/// Returns the activity with the earlier ping and the earlier expiry of the two.
fn both(one: Activity, other: Activity) -> Activity {
    assert_eq!(one.incarnation, other.incarnation, "the grants are for different incarnations");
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
        assert_eq!(until(&promises, 1_201), Some(at(1_575)), "the oldest grant is no longer needed");
        promises.end(SeedSlot(2));
        assert_eq!(until(&promises, 1_474), Some(at(1_475)));
        assert_eq!(until(&promises, 1_475), None);
    }

    #[test]
    fn while_the_seeds_change_a_majority_of_each_set_is_needed() {
        let mut promises = HeldLeases::default();
        promise(&mut promises, 0, 1_000, &[&[0, 1, 2]]);
        promise(&mut promises, 1, 1_000, &[&[0, 1, 2], &[0, 1, 2, 3, 4]]);
        assert_eq!(until(&promises, 1_001), None, "one grant names a set of five seeds");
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
