//! Tracks the seeds' lease grants, and derives from them until when this peer is active.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::detection::lease::usable_part;
use coterie_common::wire::message::{Lease, SeedId};
use coterie_common::{EventLine, Incarnation, Instant, majority};

use crate::core::context::Context;
use crate::core::effect::{Activity, Effect, SeedSlot};

/// The lease grants that this peer holds. A grant outlasts the session that it came on.
#[derive(Clone, Debug, Default)]
pub(super) struct LeaseGrants {
    /// The latest grant from each slot, so that one seed cannot supply a majority.
    held: BTreeMap<SeedSlot, Grant>,
    /// The period of this peer's lease, as last passed to the shell.
    published: Option<Activity>,
    /// Whether a grant was dropped since then, which may end that period early.
    has_dropped: bool,
    has_been_active: bool,
}

#[derive(Clone, Debug)]
struct Grant {
    by: SeedId,
    activity: Activity,
    /// The voter sets that the granting seed knows.
    voters: Vec<BTreeSet<SeedId>>,
}

impl LeaseGrants {
    /// Records a grant. The lease runs from the send time of the ping, which the nonce encodes.
    pub(super) fn record(&mut self, now: Instant, slot: SeedSlot, lease: Lease, own: Incarnation) {
        let ping_sent_at = Instant::from_nanos(lease.nonce);
        // Remote input: check the incarnation, the time and the length.
        if lease.granted != Some(own) || ping_sent_at > now || !LEASE_RANGE.contains(&lease.time) {
            return;
        }
        let time = usable_part(lease.time);
        assert!(time < lease.time, "the lease of {:?} was not shortened: {time:?}", lease.time);
        let activity = Activity { incarnation: own, ping_sent_at, until: ping_sent_at + time };
        // A seed that has moved to another address may have left a grant in its former slot.
        self.held.retain(|_, grant| grant.by != lease.by);
        self.held.insert(slot, Grant { by: lease.by, activity, voters: lease.voters });
    }

    /// Drops the grant from a slot whose seed was removed or now belongs to another cluster.
    pub(super) fn discard(&mut self, slot: SeedSlot) {
        self.has_dropped |= self.held.remove(&slot).is_some();
    }

    /// Drops all grants when this peer rejoins, changes its cluster or discards its view.
    pub(super) fn clear(&mut self) {
        self.held.clear();
        self.has_dropped = true;
    }

    /// Returns the period that a majority of grants covers, if it has not ended. It needs a majority of every voter set
    /// that a grant names, because seeds may know different sets during a seed change.
    pub(super) fn activity(&self, now: Instant) -> Option<Activity> {
        let valid: Vec<&Grant> = self.held.values().filter(|grant| now < grant.activity.until).collect();
        let of_set = |set: &BTreeSet<SeedId>| {
            let mut by_seed: BTreeMap<SeedId, Activity> = BTreeMap::new();
            for grant in valid.iter().filter(|grant| set.contains(&grant.by)) {
                by_seed.insert(grant.by, grant.activity);
            }
            let mut granted: Vec<Activity> = by_seed.into_values().collect();
            granted.sort_unstable_by_key(|activity| std::cmp::Reverse(activity.until));
            granted.get(..majority(set.len())).and_then(|enough| enough.iter().copied().reduce(intersect))
        };
        let sets = valid.iter().flat_map(|grant| &grant.voters).map(of_set);
        sets.collect::<Option<Vec<_>>>()?.into_iter().reduce(intersect)
    }

    /// Returns the number of unexpired grants.
    pub(super) fn count(&self, now: Instant) -> usize {
        self.held.values().filter(|grant| now < grant.activity.until).count()
    }

    /// Publishes the activity if it has changed, and logs `ACTIVE` or `INACTIVE` on a transition.
    pub(super) fn poll(&mut self, cx: &mut Context, own: Option<Incarnation>, seeds: usize) {
        // A later grant does not withdraw the earlier ones. It may name an added seed that has granted nothing yet.
        let is_intact = !std::mem::take(&mut self.has_dropped);
        let running =
            self.published.filter(|it| is_intact && cx.now < it.until && Some(it.incarnation) == own);
        let activity =
            running.into_iter().chain(own.and_then(|_| self.activity(cx.now))).max_by_key(|it| it.until);
        if activity == self.published {
            return;
        }
        assert!(activity.is_none_or(|it| cx.now < it.until), "publishing the expired {activity:?}");
        if activity.is_some() != self.published.is_some() {
            let event = if activity.is_some() { "ACTIVE" } else { "INACTIVE" };
            cx.log(EventLine::new(event).with("promised", self.count(cx.now)).with("seeds", seeds));
        }
        self.published = activity;
        self.has_been_active |= activity.is_some();
        cx.emit(Effect::Active(activity));
    }

    /// Returns whether this process has ever had a lease.
    pub(super) fn has_been_active(&self) -> bool {
        self.has_been_active
    }

    /// Returns the expiry of the last published activity.
    pub(super) fn published(&self) -> Option<Instant> {
        self.published.map(|activity| activity.until)
    }
}

/// Returns the activity with the earlier ping and the earlier expiry of the two.
fn intersect(one: Activity, other: Activity) -> Activity {
    assert_eq!(one.incarnation, other.incarnation, "the grants are for different incarnations");
    Activity {
        ping_sent_at: one.ping_sent_at.min(other.ping_sent_at),
        until: one.until.min(other.until),
        ..one
    }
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

    fn grant(grants: &mut LeaseGrants, seed: u64, ping_sent_at: u32, voters: &[&[u64]]) {
        let lease = lease(seed, ping_sent_at, voters);
        grants.record(at(ping_sent_at + 1), SeedSlot(seed as usize), lease, OWN);
    }

    fn lease(seed: u64, ping_sent_at: u32, voters: &[&[u64]]) -> Lease {
        Lease {
            nonce: at(ping_sent_at).as_nanos(),
            time: 500 * MS,
            granted: Some(OWN),
            by: SeedId(seed),
            voters: voters.iter().map(|seeds| set(seeds)).collect(),
        }
    }

    /// Records a grant from one of three seeds in `slot`.
    fn grant_in_slot(grants: &mut LeaseGrants, slot: usize, seed: u64, ping_sent_at: u32) {
        let lease = lease(seed, ping_sent_at, &[&[0, 1, 2]]);
        grants.record(at(ping_sent_at + 1), SeedSlot(slot), lease, OWN);
    }

    fn until(grants: &LeaseGrants, now: u32) -> Option<Instant> {
        grants.activity(at(now)).map(|activity| activity.until)
    }

    #[test]
    fn activity_lasts_while_majority_grants() {
        let mut grants = LeaseGrants::default();
        grant(&mut grants, 0, 1_000, &[&[0, 1, 2]]);
        assert_eq!(until(&grants, 1_001), None);
        grant(&mut grants, 1, 1_100, &[&[0, 1, 2]]);
        assert_eq!(until(&grants, 1_101), Some(at(1_475)));
        grant(&mut grants, 2, 1_200, &[&[0, 1, 2]]);
        assert_eq!(until(&grants, 1_201), Some(at(1_575)), "the oldest grant is no longer needed");
        grants.discard(SeedSlot(2));
        assert_eq!(until(&grants, 1_474), Some(at(1_475)));
        assert_eq!(until(&grants, 1_475), None);
    }

    #[test]
    fn seed_that_moves_to_another_slot_counts_once() {
        let mut grants = LeaseGrants::default();
        grant_in_slot(&mut grants, 0, 0, 1_000);
        grant_in_slot(&mut grants, 3, 0, 1_100);
        assert_eq!((until(&grants, 1_101), grants.count(at(1_101))), (None, 1));
        grant_in_slot(&mut grants, 1, 1, 1_200);
        assert_eq!(until(&grants, 1_201), Some(at(1_575)));
    }

    #[test]
    fn reused_slot_holds_one_grant() {
        let mut grants = LeaseGrants::default();
        grant_in_slot(&mut grants, 0, 0, 1_000);
        grant_in_slot(&mut grants, 0, 1, 1_100);
        assert_eq!((until(&grants, 1_101), grants.count(at(1_101))), (None, 1));
    }

    #[test]
    fn joint_consensus_needs_both_majorities() {
        let mut grants = LeaseGrants::default();
        grant(&mut grants, 0, 1_000, &[&[0, 1, 2]]);
        grant(&mut grants, 1, 1_000, &[&[0, 1, 2], &[0, 1, 2, 3, 4]]);
        assert_eq!(until(&grants, 1_001), None, "one grant names a set of five seeds");
        grant(&mut grants, 3, 1_000, &[&[0, 1, 2, 3, 4]]);
        assert_eq!(until(&grants, 1_001), Some(at(1_475)));
    }

    #[test]
    fn added_voter_does_not_shorten_a_running_lease() {
        let mut cx = Context::new("10.0.0.1:1".parse().unwrap(), crate::core::Config::default(), [0; 32]);
        let mut published = |grants: &mut LeaseGrants, now| {
            cx.begin_step(at(now));
            grants.poll(&mut cx, Some(OWN), 2);
            cx.take_effects();
            grants.published()
        };
        let mut grants = LeaseGrants::default();
        grant(&mut grants, 0, 1_000, &[&[0]]);
        assert_eq!(published(&mut grants, 1_001), Some(at(1_475)));
        grant(&mut grants, 0, 1_100, &[&[0, 1]]);
        assert_eq!(published(&mut grants, 1_101), Some(at(1_475)));
        grants.discard(SeedSlot(0));
        assert_eq!(published(&mut grants, 1_102), None, "the seed belongs to another cluster");
    }

    #[test]
    fn invalid_grants_are_ignored() {
        let mut grants = LeaseGrants::default();
        let lease =
            |granted, nonce| Lease { nonce, time: 500 * MS, granted, by: SeedId(0), voters: vec![set(&[0])] };
        let early = at(1_000).as_nanos();
        grants.record(at(1_001), SeedSlot(0), lease(None, early), OWN);
        grants.record(at(1_001), SeedSlot(0), lease(Some(Incarnation(6)), early), OWN);
        grants.record(at(1_001), SeedSlot(0), lease(Some(OWN), at(9_000).as_nanos()), OWN);
        assert_eq!(until(&grants, 1_001), None);
        grants.record(at(1_001), SeedSlot(0), lease(Some(OWN), early), OWN);
        assert_eq!(until(&grants, 1_001), Some(at(1_475)));
    }
}
