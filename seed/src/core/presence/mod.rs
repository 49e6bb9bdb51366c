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

use coterie_common::knob::Knob;
use coterie_common::limits::{ABSENCE_TIME, FRAME_BYTES_MAX, SOFT_STATE_EVERY};
use coterie_common::message::{Links, Means, SeedId, SoftState};
use coterie_common::{Address, Instant, MemberId, Timestamp};
use rand::RngExt;

pub(crate) use repair::DialOrder;

use absence::Absences;
use repair::Repair;
use topology::Topology;

use crate::core::context::Context;
use crate::core::registry::Registry;

/// The time for which the vote of a removed juror still counts.
const ENDED_LATELY: Knob<Duration> = Knob::new("ENDED_LATELY", Duration::from_secs(2));

/// The maximum size of one soft state message, which is half a frame.
const PIECE_BYTES_MAX: usize = FRAME_BYTES_MAX / 2;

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
    told_held: BTreeSet<MemberId>,
    /// Whether the next report must be complete, because the leader's copy is unknown.
    whole_is_due: bool,
    /// The probe capacity that was last reported to the leader.
    told_means: Option<Means>,
    /// At the leader, the probe capacity of each seed.
    means: BTreeMap<SeedId, Means>,
    /// At the leader, the timestamp of each seed's latest report, by the sender's clock. An older report can still
    /// arrive on a connection that the sender has abandoned.
    told_at: BTreeMap<SeedId, Timestamp>,
    tell_next: Instant,
    /// Soft state for a term that this seed has not seen yet.
    early: Vec<(SeedId, SoftState)>,
    /// Recently removed members and their removal times. Reports that name them as jurors are still valid.
    ended: BTreeMap<MemberId, Instant>,
}

impl Presence {
    // ---- members ----

    /// Handles a member's admission.
    pub(crate) fn admit(&mut self, member: MemberId) {
        self.topology.admit(member);
    }

    /// Forgets the links and the absence of a removed member.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.topology.forget(member);
        self.absences.forget(member);
    }

    /// Records a member's removal, so that its jury votes count for a short time more.
    pub(crate) fn life_ended(&mut self, now: Instant, member: MemberId) {
        self.ended.insert(member, now);
    }

    /// Whether `member` was removed recently.
    pub(crate) fn ended_lately(&self, member: MemberId) -> bool {
        self.ended.contains_key(&member)
    }

    /// Forgets the removals that are older than `REMOVED_JUROR_GRACE`.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.ended.retain(|_, at| now.since(*at) <= ENDED_LATELY.get());
    }

    // ---- links ----

    /// Stores a member's link report if it is allowed and within the capacity. Returns whether it was stored. A dropped
    /// report needs no reply, because a peer reports its links again when they change.
    #[must_use]
    pub(crate) fn told_of_links(&mut self, registry: &Registry, member: MemberId, links: Links) -> bool {
        let has_room = self.topology.len() < registry.members().len() + EARLY_LINKS_MAX.get();
        let is_welcome =
            registry.may_tell_of_links(member) && (has_room || registry.member(member).is_some());
        if is_welcome {
            self.topology.told(member, links);
        }
        is_welcome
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
    /// lost. In a new term, also forgets the other seeds' reports. Within a term they are kept, because no seed would
    /// repeat them.
    pub(crate) fn tell_anew(&mut self, is_new_term: bool) {
        self.whole_is_due = true;
        if is_new_term {
            self.absences.clear();
            self.means.clear();
        }
    }

    /// Handles an election: starts the grace period for absences and makes a report due.
    pub(crate) fn new_leader(&mut self, now: Instant) {
        self.absences.be_graceful(now);
        self.repair.begin_anew();
        self.tell_next = now;
    }

    /// Returns whether a report to the leader is due, and if so schedules the next one.
    #[must_use]
    pub(crate) fn is_time_to_tell(&mut self, now: Instant) -> bool {
        let is_time = now >= self.tell_next;
        if is_time {
            self.tell_next = now + SOFT_STATE_EVERY.get();
        }
        is_time
    }

    /// Returns the fragments of the next report to the leader, or none if nothing has changed. A complete report is
    /// sent even if it is empty, because it replaces the leader's copy.
    #[must_use]
    pub(crate) fn news(
        &mut self,
        held: BTreeSet<MemberId>,
        own_means: Means,
        (term, at): (u64, Timestamp),
    ) -> Vec<SoftState> {
        let whole = std::mem::take(&mut self.whole_is_due);
        let (new, lost): (Vec<_>, Vec<_>) = if whole {
            (held.iter().copied().collect(), Vec::new())
        } else {
            (
                held.difference(&self.told_held).copied().collect(),
                self.told_held.difference(&held).copied().collect(),
            )
        };
        let links = self.topology.news(whole, &held);
        self.told_held = held;
        let known = self.told_means.replace(own_means).filter(|_| !whole);
        let means = Some(own_means).filter(|own| known != Some(*own));
        let anything = whole || !new.is_empty() || !lost.is_empty() || !links.is_empty() || means.is_some();
        if anything {
            in_pieces(SoftState { whole, held: new, lost, links, term, at, means })
        } else {
            Vec::new()
        }
    }

    // ---- at the leader ----

    /// Applies another seed's report, ignoring the links of members that have been removed since.
    pub(crate) fn take(&mut self, registry: &Registry, from: SeedId, state: SoftState) {
        self.absorb(from, state, |member| registry.may_tell_of_links(member));
    }

    /// Applies the leader's own report. Its links were validated when the members reported them.
    pub(crate) fn take_own(&mut self, me: SeedId, state: SoftState) {
        self.absorb(me, state, |_| true);
    }

    fn absorb(&mut self, from: SeedId, state: SoftState, is_welcome: impl Fn(MemberId) -> bool) {
        let SoftState { whole, held, lost, links, term: _, at, means } = state;
        let last = self.told_at.entry(from).or_default();
        if at >= *last {
            *last = at;
            self.absences.take(from, whole, held, lost);
            self.means.extend(means.map(|means| (from, means)));
        }
        // Link reports have sequence numbers, so they need no timestamp check.
        for (member, links) in links.into_iter().filter(|(member, _)| is_welcome(*member)) {
            self.topology.put(member, links);
        }
    }

    /// Buffers a report for a term that this seed has not seen yet.
    pub(crate) fn keep_early(&mut self, from: SeedId, state: SoftState) {
        if self.early.len() < EARLY_MAX.get() {
            self.early.push((from, state));
        }
    }

    /// Applies the buffered reports of `term`, and drops those of earlier terms.
    pub(crate) fn take_early(&mut self, registry: &Registry, term: u64) {
        for (from, state) in std::mem::take(&mut self.early) {
            match state.term.cmp(&term) {
                Ordering::Less => {}
                Ordering::Equal => self.take(registry, from, state),
                Ordering::Greater => self.early.push((from, state)),
            }
        }
    }

    /// Forgets the sessions and the probe capacity of a disconnected seed. Its link reports are kept, because links do
    /// not depend on seeds.
    pub(crate) fn seed_down(&mut self, seed: SeedId) {
        self.absences.seed_down(seed);
        self.means.remove(&seed);
        self.told_at.remove(&seed);
        // Do the same in the seed's buffered reports.
        for (_, state) in self.early.iter_mut().filter(|(from, _)| *from == seed) {
            state.held.clear();
            state.means = None;
        }
    }

    /// Returns the probe capacities that `seeds` have reported.
    pub(crate) fn means_of(&self, seeds: &[SeedId]) -> Vec<Means> {
        seeds.iter().filter_map(|seed| self.means.get(seed).copied()).collect()
    }

    /// Returns the members that have been absent for too long, on which the caller opens ballots. A member is returned
    /// again until its ballot is rejected or it has a session. Only available seeds count, because a stalled seed's
    /// report is stale.
    #[must_use]
    pub(crate) fn absent(
        &mut self,
        cx: &Context,
        registry: &Registry,
        is_there: impl Fn(SeedId) -> bool,
    ) -> Vec<MemberId> {
        let time = cx.config.patience.scale(ABSENCE_TIME.get());
        self.absences.leave_out(|seed| registry.is_gone(seed));
        self.absences.over(cx.now, registry.members().map(|member| member.id), time, is_there)
    }

    /// Whether `member` had no session with any seed at the last poll.
    pub(crate) fn is_missed(&self, member: MemberId) -> bool {
        self.absences.is_missed(member)
    }

    /// Backs off after a rejected ballot on an absent member.
    pub(crate) fn absence_rejected(&mut self, cx: &mut Context, member: MemberId) {
        self.absences.rejected(cx.now, member, cx.rng.random());
    }

    /// Returns the dials that would reconnect a split overlay. Orders are routed only through seeds that satisfy
    /// `is_reachable`.
    #[must_use]
    pub(crate) fn dial_orders(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        can_tell: impl Fn(SeedId) -> bool,
    ) -> Vec<DialOrder> {
        let holder = |member| self.absences.holders(member).find(|seed| can_tell(*seed));
        self.repair.orders(cx.now, registry, &self.topology, holder, &mut cx.rng)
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
fn in_pieces(state: SoftState) -> Vec<SoftState> {
    let SoftState { whole, held, lost, links, term, at, means } = state;
    let piece = SoftState { whole: false, held: Vec::new(), lost, links: Vec::new(), term, at, means: None };
    let mut pieces = vec![SoftState { whole, means, ..piece }];
    let mut bytes = 0;
    let mut room_for = |pieces: &mut Vec<SoftState>, more: usize| {
        bytes += more;
        if bytes > PIECE_BYTES_MAX {
            bytes = more;
            pieces.push(SoftState { term, at, ..SoftState::default() });
        }
    };
    for member in held {
        room_for(&mut pieces, MEMBER_BYTES);
        pieces
            .last_mut()
            .unwrap_or_else(|| unreachable!("the list starts with one fragment"))
            .held
            .push(member);
    }
    for (member, to) in links {
        room_for(&mut pieces, MEMBER_BYTES + MEMBER_BYTES * to.to.len());
        pieces
            .last_mut()
            .unwrap_or_else(|| unreachable!("the list starts with one fragment"))
            .links
            .push((member, to));
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::Incarnation;
    use coterie_common::codec::to_bytes;

    fn id(port: u16) -> MemberId {
        MemberId { address: Address::new([127, 0, 0, 1].into(), port), incarnation: Incarnation(1) }
    }

    fn links(number: u64, to: &[u16]) -> Links {
        Links { number, to: to.iter().map(|port| id(*port).address).collect() }
    }

    #[test]
    fn only_changes_are_told_and_everything_to_a_new_leader() {
        let mut presence = Presence::default();
        presence.topology.told(id(1), links(1, &[2]));
        let well = Means { probes: 64, is_cut_off: false };
        let ill = Means { probes: 8, is_cut_off: true };
        let told = |presence: &mut Presence, held: &[u16], means| {
            let held = held.iter().map(|port| id(*port)).collect();
            let mut pieces = presence.news(held, means, (1, Timestamp::default()));
            assert!(pieces.len() <= 1, "{pieces:?}");
            pieces.pop()
        };
        let news = told(&mut presence, &[1, 2], well).unwrap();
        assert_eq!((news.held.len(), news.links.len(), news.whole), (2, 1, false));
        assert_eq!(told(&mut presence, &[1, 2], well), None);
        assert_eq!(told(&mut presence, &[1, 2], ill).unwrap().means, Some(ill));
        let news = told(&mut presence, &[1], ill).unwrap();
        assert_eq!((news.held, news.lost, news.means), (vec![], vec![id(2)], None));
        presence.tell_anew(true);
        let news = told(&mut presence, &[1], ill).unwrap();
        assert_eq!(news.means, Some(ill));
        assert_eq!((news.whole, news.held, news.links.len()), (true, vec![id(1)], 1));
    }

    /// A report that exceeds a frame would not be sent, and all its members would count as absent.
    #[test]
    fn what_ten_thousand_sessions_tell_is_told_in_pieces_that_fit_a_frame() {
        const MEMBERS: u16 = 10_000;
        let mut presence = Presence::default();
        for port in 0..MEMBERS {
            let to: Vec<u16> = (1..=20).map(|step| (port + step) % MEMBERS).collect();
            presence.topology.told(id(port), links(u64::MAX, &to));
        }
        presence.tell_anew(true);
        let means = Means { probes: 64, is_cut_off: false };
        let pieces = presence.news((0..MEMBERS).map(id).collect(), means, (3, Timestamp::default()));
        assert!(pieces.len() > 1, "the report was not split");
        assert!(pieces.iter().all(|piece| to_bytes(piece).len() <= FRAME_BYTES_MAX && piece.term == 3));
        let firsts: Vec<(bool, bool)> =
            pieces.iter().map(|piece| (piece.whole, piece.means.is_some())).collect();
        assert!(firsts[0] == (true, true) && firsts[1..].iter().all(|other| *other == (false, false)));
        let mut leader = Presence::default();
        pieces.into_iter().for_each(|piece| leader.take_own(SeedId(1), piece));
        let all: Vec<MemberId> = (0..MEMBERS).map(id).collect();
        let over = |leader: &mut Presence, seconds| {
            let now = Instant::START + Duration::from_secs(seconds);
            leader.absences.over(now, all.iter().copied(), Duration::ZERO, |_| true)
        };
        assert_eq!(over(&mut leader, 100), []);
        assert!((0..MEMBERS).all(|port| leader.degree(id(port).address) == 20));
    }

    /// A seed that was partitioned reports old links. If the leader accepted them, a split overlay could look connected
    /// for ever.
    #[test]
    fn what_a_seed_tells_late_does_not_undo_what_is_newer() {
        let mut presence = Presence::default();
        presence.topology.told(id(1), links(2, &[2]));
        let late = SoftState { links: vec![(id(1), links(1, &[3]))], ..SoftState::default() };
        presence.take_own(SeedId(1), late);
        assert_eq!([2, 3].map(|port| presence.degree(id(port).address)), [1, 0]);
        let next_life = MemberId { incarnation: Incarnation(9), ..id(1) };
        presence.topology.told(next_life, links(1, &[3]));
        assert_eq!([2, 3].map(|port| presence.degree(id(port).address)), [0, 1]);
        presence.forget(id(1));
        assert_eq!(presence.degree(id(3).address), 1, "a removal drops only that incarnation's links");
    }

    /// An old report can arrive on an abandoned connection after a newer complete one. If the leader accepted it, a
    /// dead member would appear to have a session for ever.
    #[test]
    fn old_news_of_a_seed_that_comes_late_undoes_nothing() {
        let mut leader = Presence::default();
        let tell = |leader: &mut Presence, at, whole, held: &[u16]| {
            let at = Timestamp::from_micros(at);
            let held = held.iter().map(|port| id(*port)).collect();
            leader.take_own(SeedId(1), SoftState { whole, held, at, ..SoftState::default() });
        };
        tell(&mut leader, 5, true, &[1]);
        tell(&mut leader, 4, false, &[2]);
        assert_eq!([1, 2].map(|port| leader.absences.holders(id(port)).count()), [1, 0]);
        leader.seed_down(SeedId(1));
        tell(&mut leader, 3, true, &[2]);
        assert_eq!(leader.absences.holders(id(2)).count(), 1, "a restarted seed may have an earlier clock");
    }

    #[test]
    fn a_program_that_tells_of_no_links_has_those_that_others_tell_of() {
        let mut presence = Presence::default();
        presence.topology.told(id(1), links(1, &[9]));
        presence.topology.told(id(2), links(1, &[9, 1]));
        assert_eq!([1, 2, 9].map(|port| presence.degree(id(port).address)), [1, 2, 2]);
        presence.forget(id(2));
        assert_eq!([1, 2, 9].map(|port| presence.degree(id(port).address)), [1, 0, 1]);
    }
}
