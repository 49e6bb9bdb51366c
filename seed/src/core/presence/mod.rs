//! Soft state that is never in the Raft log: the members' sessions and the overlay's links.
//!
//! Each seed sends the leader its changes in `SoftState` messages, and its whole state after an election. Losing this
//! state is harmless, because it is rebuilt (Clark, *The design philosophy of the DARPA internet protocols*, 1988). The
//! leader derives the absent members, the overlay's components and each member's degree from it.
//!
//! This module also remembers recently removed members. It reads only the context and the registry. It never removes a
//! member: an absence opens a ballot, in which every seed probes.

mod absence;
pub mod components;
mod repair;
mod topology;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{ABSENCE_TIME, FRAME_BYTES_MAX, SOFT_STATE_EVERY};
use coterie_common::wire::message::{Links, ProbeCapacity, SeedId, SoftState};
use coterie_common::{Address, Instant, MemberId, Timestamp};
use rand::RngExt;

pub(crate) use repair::DialOrder;

use absence::Absences;
use repair::Repair;
use topology::Topology;

use crate::core::context::Context;
use crate::core::registry::Registry;

/// The time for which the vote of a removed juror still counts.
const REMOVED_JUROR_GRACE: Knob<Duration> = Knob::new("REMOVED_JUROR_GRACE", Duration::from_secs(2));

/// The maximum size of one soft state message, which is half a frame.
const FRAGMENT_BYTES_MAX: usize = FRAME_BYTES_MAX / 2;

/// An upper bound on the encoded size of one member or one link.
const MEMBER_BYTES: usize = 32;

/// The maximum number of soft state messages buffered for a term that this seed has not seen yet. Each seed may send
/// several, of up to 1 MiB each.
const EARLY_MAX: Knob<usize> = Knob::new("EARLY_MAX", 256);

/// The maximum number of link reports kept for members that this registry does not contain yet.
const EARLY_LINKS_MAX: Knob<usize> = Knob::new("EARLY_LINKS_MAX", 1_024);

/// A seed's soft state, and the part of it that was sent to the leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Presence {
    topology: Topology,
    absences: Absences,
    repair: Repair,
    /// The members with sessions here, as last reported to the leader. The next report is a difference from this set.
    reported_held: BTreeSet<MemberId>,
    /// Whether the next report must be complete, because the leader's copy is unknown.
    whole_is_due: bool,
    /// The probe capacity that was last reported to the leader.
    reported_capacity: Option<ProbeCapacity>,
    /// At the leader, the probe capacity of each seed.
    capacities: BTreeMap<SeedId, ProbeCapacity>,
    /// At the leader, the timestamp of each seed's latest report, by the sender's clock. An older report can still
    /// arrive on a connection that the sender has abandoned.
    reported_at: BTreeMap<SeedId, Timestamp>,
    next_report: Instant,
    /// Soft state for a term that this seed has not seen yet.
    early: Vec<(SeedId, SoftState)>,
    /// Recently removed members and their removal times. Reports that name them as jurors are still valid.
    recently_removed: BTreeMap<MemberId, Instant>,
}

impl Presence {
    // ---- members ----

    /// Drops the links that another incarnation reported for the address of a newly admitted member.
    pub(crate) fn admit(&mut self, member: MemberId) {
        self.topology.admit(member);
    }

    /// Forgets the links and the absence of a removed member.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.topology.forget(member);
        self.absences.forget(member);
    }

    /// Records a member's removal, so that its jury votes count for a short time more.
    pub(crate) fn record_removal(&mut self, now: Instant, member: MemberId) {
        self.recently_removed.insert(member, now);
    }

    /// Whether `member` was removed recently.
    pub(crate) fn was_recently_removed(&self, member: MemberId) -> bool {
        self.recently_removed.contains_key(&member)
    }

    /// Forgets the removals that are older than `REMOVED_JUROR_GRACE`.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.recently_removed.retain(|_, at| now.since(*at) <= REMOVED_JUROR_GRACE.get());
    }

    // ---- links ----

    /// Stores a member's link report if it is allowed and within the capacity. Returns whether it was stored. A dropped
    /// report needs no reply, because a peer reports its links again when they change.
    #[must_use]
    pub(crate) fn handle_link_report(&mut self, registry: &Registry, member: MemberId, links: Links) -> bool {
        let has_capacity = self.topology.len() < registry.members().len() + EARLY_LINKS_MAX.get();
        let is_accepted =
            registry.may_report_links(member) && (has_capacity || registry.member(member).is_some());
        if is_accepted {
            self.topology.handle_link_report(member, links);
        }
        is_accepted
    }

    /// Returns the neighbours that each member has reported.
    pub(crate) fn links(&self) -> impl Iterator<Item = (Address, Vec<Address>)> + '_ {
        self.topology.links().map(|(member, links)| (*member, links.clone()))
    }

    /// Returns the known number of links of `member`.
    pub(crate) fn degree(&self, member: Address) -> u32 {
        self.topology.degree(member)
    }

    // ---- reporting to the leader ----

    /// Makes the next report complete, because the leader has changed or reconnected and differences may have been
    /// lost.
    pub(crate) fn schedule_full_report(&mut self) {
        self.whole_is_due = true;
    }

    /// Forgets the other seeds' reports at the start of a term. Within a term they must be kept, because no seed would
    /// repeat them.
    pub(crate) fn forget_reports(&mut self) {
        self.absences.clear();
        self.capacities.clear();
    }

    /// Handles an election: starts the grace period for absences and makes a report due.
    pub(crate) fn handle_new_leader(&mut self, now: Instant) {
        self.absences.start_grace_period(now);
        self.repair.reset();
        self.next_report = now;
    }

    /// Returns whether a report to the leader is due, and if so schedules the next one.
    #[must_use]
    pub(crate) fn poll_report_due(&mut self, now: Instant) -> bool {
        let is_time = now >= self.next_report;
        if is_time {
            self.next_report = now + SOFT_STATE_EVERY.get();
        }
        is_time
    }

    /// Returns the fragments of the next report to the leader, or none if nothing has changed. A complete report is
    /// sent even if it is empty, because it replaces the leader's copy.
    #[must_use]
    pub(crate) fn build_report(
        &mut self,
        held: BTreeSet<MemberId>,
        own_capacity: ProbeCapacity,
        term: u64,
        at: Timestamp,
    ) -> Vec<SoftState> {
        let whole = std::mem::take(&mut self.whole_is_due);
        let (new, lost): (Vec<_>, Vec<_>) = if whole {
            (held.iter().copied().collect(), Vec::new())
        } else {
            (
                held.difference(&self.reported_held).copied().collect(),
                self.reported_held.difference(&held).copied().collect(),
            )
        };
        let links = self.topology.take_reports(whole, &held);
        self.reported_held = held;
        let known = self.reported_capacity.replace(own_capacity).filter(|_| !whole);
        let capacity = Some(own_capacity).filter(|own| known != Some(*own));
        let has_changes =
            whole || !new.is_empty() || !lost.is_empty() || !links.is_empty() || capacity.is_some();
        if has_changes {
            split_into_fragments(SoftState { whole, held: new, lost, links, term, at, capacity })
        } else {
            Vec::new()
        }
    }

    // ---- at the leader ----

    /// Applies another seed's report, ignoring the links of members that have been removed since.
    pub(crate) fn apply_report(&mut self, registry: &Registry, from: SeedId, state: SoftState) {
        self.merge_report(from, state, |member| registry.may_report_links(member));
    }

    /// Applies the leader's own report. Its links were validated when the members reported them.
    pub(crate) fn apply_own_report(&mut self, me: SeedId, state: SoftState) {
        self.merge_report(me, state, |_| true);
    }

    fn merge_report(&mut self, from: SeedId, state: SoftState, is_accepted: impl Fn(MemberId) -> bool) {
        let SoftState { whole, held, lost, links, term: _, at, capacity } = state;
        let last = self.reported_at.entry(from).or_default();
        if at >= *last {
            *last = at;
            if whole {
                self.absences.forget_seed(from);
            }
            self.absences.apply_report(from, held, lost);
            self.capacities.extend(capacity.map(|capacity| (from, capacity)));
        }
        // Link reports have sequence numbers, so they need no timestamp check.
        for (member, links) in links.into_iter().filter(|(member, _)| is_accepted(*member)) {
            self.topology.put(member, links);
        }
    }

    /// Buffers a report for a term that this seed has not seen yet.
    pub(crate) fn buffer_early(&mut self, from: SeedId, state: SoftState) {
        if self.early.len() < EARLY_MAX.get() {
            self.early.push((from, state));
        }
    }

    /// Applies the buffered reports of `term`, and drops those of earlier terms.
    pub(crate) fn apply_early(&mut self, registry: &Registry, term: u64) {
        for (from, state) in std::mem::take(&mut self.early) {
            match state.term.cmp(&term) {
                Ordering::Less => {}
                Ordering::Equal => self.apply_report(registry, from, state),
                Ordering::Greater => self.early.push((from, state)),
            }
        }
    }

    /// Forgets the sessions and the probe capacity of a disconnected seed. Its link reports are kept, because links do
    /// not depend on seeds.
    pub(crate) fn handle_seed_down(&mut self, seed: SeedId) {
        self.absences.forget_seed(seed);
        self.capacities.remove(&seed);
        self.reported_at.remove(&seed);
        // Do the same in the seed's buffered reports.
        for (_, state) in self.early.iter_mut().filter(|(from, _)| *from == seed) {
            state.held.clear();
            state.capacity = None;
        }
    }

    /// Returns the probe capacities that `seeds` have reported.
    pub(crate) fn capacities_of(&self, seeds: &[SeedId]) -> Vec<ProbeCapacity> {
        seeds.iter().filter_map(|seed| self.capacities.get(seed).copied()).collect()
    }

    /// Returns the members that have been absent for too long, on which the caller opens ballots. A member is returned
    /// again until its ballot is rejected or it has a session. Only available seeds count, because a stalled seed's
    /// report is stale.
    #[must_use]
    pub(crate) fn poll_absent(
        &mut self,
        cx: &Context,
        registry: &Registry,
        is_available: impl Fn(SeedId) -> bool,
    ) -> Vec<MemberId> {
        let time = cx.config.timeouts().scale(ABSENCE_TIME.get());
        self.absences.forget_removed_seeds(|seed| registry.is_gone(seed));
        self.absences.poll_overdue(cx.now, registry.members().map(|member| member.id), time, is_available)
    }

    /// Whether `member` had no session with any seed at the last poll.
    pub(crate) fn is_absent(&self, member: MemberId) -> bool {
        self.absences.is_absent(member)
    }

    /// Backs off after a rejected ballot on an absent member.
    pub(crate) fn handle_absence_rejected(&mut self, cx: &mut Context, member: MemberId) {
        self.absences.schedule_retry(cx.now, member, cx.rng.random());
    }

    /// Returns the dials that would reconnect a split overlay. Orders are routed only through seeds that satisfy
    /// `is_reachable`.
    #[must_use]
    pub(crate) fn poll_dial_orders(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        is_reachable: impl Fn(SeedId) -> bool,
    ) -> Vec<DialOrder> {
        let holder = |member| self.absences.holders(member).find(|seed| is_reachable(*seed));
        self.repair.poll_orders(cx.now, registry, &self.topology, holder, &mut cx.rng)
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub(crate) fn verify(&self) {
        self.topology.verify();
        self.absences.verify();
        let early = self.early.len();
        assert!(
            early <= EARLY_MAX.get(),
            "{early} early soft state messages exceed the limit of {EARLY_MAX}"
        );
    }
}

/// Splits a report into fragments that each fit in a frame. If `whole` is set, the first fragment replaces the earlier
/// state and the others add to it. All are sent together, so a member in a later fragment does not time out as absent.
fn split_into_fragments(state: SoftState) -> Vec<SoftState> {
    let SoftState { whole, held, lost, links, term, at, capacity } = state;
    let mut fragments = Vec::new();
    let mut current = SoftState { whole, lost, term, at, capacity, ..SoftState::default() };
    let mut bytes = 0;
    let mut reserve = |current: &mut SoftState, more: usize| {
        bytes += more;
        if bytes > FRAGMENT_BYTES_MAX {
            bytes = more;
            fragments.push(std::mem::replace(current, SoftState { term, at, ..SoftState::default() }));
        }
    };
    for member in held {
        reserve(&mut current, MEMBER_BYTES);
        current.held.push(member);
    }
    for (member, to) in links {
        reserve(&mut current, MEMBER_BYTES + MEMBER_BYTES * to.to.len());
        current.links.push((member, to));
    }
    fragments.push(current);
    fragments
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::registry::tests::{bootstrapped, join};
    use coterie_common::Incarnation;
    use coterie_common::wire::codec::to_bytes;

    fn id(port: u16) -> MemberId {
        MemberId { address: Address::new([127, 0, 0, 1].into(), port), incarnation: Incarnation(1) }
    }

    fn links(number: u64, to: &[u16]) -> Links {
        Links { number, to: to.iter().map(|port| id(*port).address).collect() }
    }

    #[test]
    fn reports_are_deltas_until_leader_changes() {
        let mut presence = Presence::default();
        presence.topology.handle_link_report(id(1), links(1, &[2]));
        let healthy = ProbeCapacity { probes: 64, is_cut_off: false };
        let degraded = ProbeCapacity { probes: 8, is_cut_off: true };
        let next_report = |presence: &mut Presence, held: &[u16], capacity| {
            let held = held.iter().map(|port| id(*port)).collect();
            let mut fragments = presence.build_report(held, capacity, 1, Timestamp::default());
            assert!(fragments.len() <= 1, "{fragments:?}");
            fragments.pop()
        };
        let report = next_report(&mut presence, &[1, 2], healthy).unwrap();
        assert_eq!((report.held.len(), report.links.len(), report.whole), (2, 1, false));
        assert_eq!(next_report(&mut presence, &[1, 2], healthy), None);
        assert_eq!(next_report(&mut presence, &[1, 2], degraded).unwrap().capacity, Some(degraded));
        let report = next_report(&mut presence, &[1], degraded).unwrap();
        assert_eq!((report.held, report.lost, report.capacity), (vec![], vec![id(2)], None));
        presence.schedule_full_report();
        let report = next_report(&mut presence, &[1], degraded).unwrap();
        assert_eq!(report.capacity, Some(degraded));
        assert_eq!((report.whole, report.held, report.links.len()), (true, vec![id(1)], 1));
    }

    /// A report that exceeds a frame would not be sent, and all its members would count as absent.
    #[test]
    fn large_report_splits_into_frames() {
        const MEMBERS: u16 = 10_000;
        let mut presence = Presence::default();
        for port in 0..MEMBERS {
            let to: Vec<u16> = (1..=20).map(|step| (port + step) % MEMBERS).collect();
            presence.topology.handle_link_report(id(port), links(u64::MAX, &to));
        }
        presence.schedule_full_report();
        let capacity = ProbeCapacity { probes: 64, is_cut_off: false };
        let fragments =
            presence.build_report((0..MEMBERS).map(id).collect(), capacity, 3, Timestamp::default());
        assert!(fragments.len() > 1, "the report was not split");
        assert!(
            fragments
                .iter()
                .all(|fragment| to_bytes(fragment).len() <= FRAME_BYTES_MAX && fragment.term == 3)
        );
        let firsts: Vec<(bool, bool)> =
            fragments.iter().map(|fragment| (fragment.whole, fragment.capacity.is_some())).collect();
        assert!(firsts[0] == (true, true) && firsts[1..].iter().all(|other| *other == (false, false)));
        let mut leader = Presence::default();
        fragments.into_iter().for_each(|fragment| leader.apply_own_report(SeedId(1), fragment));
        let all: Vec<MemberId> = (0..MEMBERS).map(id).collect();
        let overdue = |leader: &mut Presence, seconds| {
            let now = Instant::START + Duration::from_secs(seconds);
            leader.absences.poll_overdue(now, all.iter().copied(), Duration::ZERO, |_| true)
        };
        assert_eq!(overdue(&mut leader, 100), []);
        assert!((0..MEMBERS).all(|port| leader.degree(id(port).address) == 20));
    }

    #[test]
    fn link_reports_of_possible_members_are_limited() {
        let mut registry = bootstrapped(1);
        for (index, port) in [(2, 1), (3, 2)] {
            registry.apply(index, &join(port, 1, 0, &[0]));
        }
        let mut presence = Presence::default();
        let mut report = |port, incarnation| {
            let member = MemberId { incarnation: Incarnation(incarnation), ..id(port) };
            presence.handle_link_report(&registry, member, links(1, &[9]))
        };
        assert!(!report(3, 3), "the log has passed this incarnation without admitting it");
        let capacity = 2 + EARLY_LINKS_MAX.get();
        assert_eq!((10..).take(capacity + 1).filter(|port| report(*port, 100)).count(), capacity);
        assert!(report(1, 2), "a member's report needs no capacity");
        assert_eq!(presence.degree(id(9).address) as usize, capacity + 1);
    }

    /// A seed that was partitioned reports old links. If the leader accepted them, a split overlay could look connected
    /// for ever.
    #[test]
    fn stale_link_report_is_ignored() {
        let mut presence = Presence::default();
        presence.topology.handle_link_report(id(1), links(2, &[2]));
        let late = SoftState { links: vec![(id(1), links(1, &[3]))], ..SoftState::default() };
        presence.apply_own_report(SeedId(1), late);
        assert_eq!([2, 3].map(|port| presence.degree(id(port).address)), [1, 0]);
        let next_incarnation = MemberId { incarnation: Incarnation(9), ..id(1) };
        presence.topology.handle_link_report(next_incarnation, links(1, &[3]));
        assert_eq!([2, 3].map(|port| presence.degree(id(port).address)), [0, 1]);
        presence.forget(id(1));
        assert_eq!(presence.degree(id(3).address), 1, "a removal drops only that incarnation's links");
    }

    /// An old report can arrive on an abandoned connection after a newer complete one. If the leader accepted it, a
    /// dead member would appear to have a session for ever.
    #[test]
    fn stale_session_report_is_ignored() {
        let mut leader = Presence::default();
        let send = |leader: &mut Presence, at, whole, held: &[u16]| {
            let at = Timestamp::from_micros(at);
            let held = held.iter().map(|port| id(*port)).collect();
            leader.apply_own_report(SeedId(1), SoftState { whole, held, at, ..SoftState::default() });
        };
        send(&mut leader, 5, true, &[1]);
        send(&mut leader, 4, false, &[2]);
        assert_eq!([1, 2].map(|port| leader.absences.holders(id(port)).count()), [1, 0]);
        leader.handle_seed_down(SeedId(1));
        send(&mut leader, 3, true, &[2]);
        assert_eq!(leader.absences.holders(id(2)).count(), 1, "a restarted seed may have an earlier clock");
    }

    #[test]
    fn json_member_degree_comes_from_neighbours() {
        let mut presence = Presence::default();
        presence.topology.handle_link_report(id(1), links(1, &[9]));
        presence.topology.handle_link_report(id(2), links(1, &[9, 1]));
        assert_eq!([1, 2, 9].map(|port| presence.degree(id(port).address)), [1, 2, 2]);
        presence.forget(id(2));
        assert_eq!([1, 2, 9].map(|port| presence.degree(id(port).address)), [1, 0, 1]);
    }
}
