//! The table of origins: which have changed, which wait for a repair, and when they expire.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use coterie_common::base::limits::{ORIGINS_MAX, RUMOR_AGE_MAX};
use coterie_common::wire::message::{Expired, Head, OriginSummary, Rumor, Span};
use coterie_common::{Incarnation, Instant, MemberId};

use super::origin::{Origin, REPAIR_TIME};
use super::sent_at::SentAt;
use super::sequences::SequenceSet;
use crate::core::effect::{MissCause, Missed};
use crate::core::membership::Membership;

/// The time from a change to the summary that reports it. Without changes, neighbours exchange nothing.
const SUMMARY_DELAY: Duration = Duration::from_secs(1);

/// The percentage by which other members' clocks may overstate an age. It covers two clocks that are each off by 2%.
const AGE_ERROR_PERCENT: u32 = 5;

/// Returns how long after its last broadcast a departed origin stays in summaries.
fn departed_time() -> Duration {
    RUMOR_AGE_MAX.get() * 5
}

/// The origins of the numbered broadcasts that this peer knows of.
#[derive(Clone, Debug, Default)]
pub(super) struct Origins {
    all: BTreeMap<MemberId, Origin>,
    /// The keys of `all`, in the order of eviction.
    order: VecDeque<MemberId>,
    /// When this peer first joined the current history, and as which incarnation.
    joined: Option<(SentAt, Incarnation)>,
    /// The origins for the next summary, and its time.
    changed: BTreeSet<MemberId>,
    summary_at: Option<Instant>,
    /// The next check of each wait for a repair, in order of time.
    checks: VecDeque<(Instant, MemberId)>,
    /// The time and count of the next notice of an overflow. The delay merges many into one.
    overflow: Option<(Instant, u64)>,
}

impl Origins {
    pub(super) fn handle_admission(&mut self, now: Instant, incarnation: Incarnation) {
        self.joined.get_or_insert((SentAt::new(now, 0), incarnation));
    }

    /// Returns whether a rumor precedes this peer's join. That of a newer member never does, whatever age a neighbour claims.
    pub(super) fn is_before_join(&self, origin: MemberId, sent_at: SentAt) -> bool {
        self.joined.is_some_and(|(at, incarnation)| sent_at < at && origin.incarnation < incarnation)
    }

    /// Returns whether a rumor precedes the join even if fast clocks have measured its age. Only then is no notice due.
    fn is_certainly_before_join(&self, now: Instant, origin: MemberId, sent_at: SentAt) -> bool {
        self.is_before_join(origin, sent_at.later_by(sent_at.age(now) / 100 * AGE_ERROR_PERCENT))
    }

    pub(super) fn get(&self, id: MemberId) -> Option<&Origin> {
        self.all.get(&id)
    }

    /// Returns up to `most` parts of `span` that this peer has not received.
    pub(super) fn gaps(&self, id: MemberId, span: Span, most: usize) -> Vec<Span> {
        self.get(id).map_or(&SequenceSet::default(), |origin| &origin.seen).gaps(span).take(most).collect()
    }

    /// Returns the lowest number of an origin, from `number` on, that this peer has not received.
    pub(super) fn first_unseen(&self, id: MemberId, number: u64) -> u64 {
        self.get(id).map_or(number, |origin| origin.seen.first_missing(number))
    }

    /// Changes an origin, which is added if it is new, and schedules the consequences.
    fn update<T>(&mut self, now: Instant, id: MemberId, change: impl FnOnce(&mut Origin) -> T) -> T {
        let origin = self.all.entry(id).or_insert_with(|| {
            self.order.push_back(id);
            Origin::default()
        });
        let result = change(origin);
        if origin.start_wait(now) {
            self.checks.push_back((now + REPAIR_TIME, id));
        }
        self.mark_changed(now, id);
        result
    }

    fn mark_changed(&mut self, now: Instant, id: MemberId) {
        self.changed.insert(id);
        self.summary_at.get_or_insert(now + SUMMARY_DELAY);
    }

    fn record_overflow(&mut self, now: Instant, count: u64) {
        let (_, total) = self.overflow.get_or_insert((now + SUMMARY_DELAY, 0));
        *total = total.saturating_add(count);
    }

    /// Records a numbered rumor that enters the cache. Returns false if its number was seen before.
    pub(super) fn insert(&mut self, now: Instant, rumor: &Rumor, sent_at: SentAt) -> bool {
        let (id, number) = (rumor.origin_id(), rumor.sequence);
        if self.get(id).is_some_and(|origin| origin.seen.contains(number)) {
            return false;
        }
        let is_before_join = self.is_certainly_before_join(now, id, sent_at);
        let given_up = self.update(now, id, |origin| {
            let given_up = origin.make_space();
            origin.seen.insert(number);
            origin.hold(number, rumor.id, sent_at);
            origin.record_time(number, is_before_join);
            given_up
        });
        if given_up > 0 {
            self.record_overflow(now, given_up);
        }
        true
    }

    /// Records a number of this peer that has no rumor, so that neither this peer nor a later member reports it.
    pub(super) fn skip_own(&mut self, now: Instant, me: MemberId, number: u64) {
        self.update(now, me, |origin| {
            origin.seen.insert(number);
            origin.record_expired(number, SentAt::new(now, 0));
        });
    }

    /// Records that a rumor has left the cache. That causes no summary, so an idle cluster stays silent.
    pub(super) fn evict(&mut self, rumor: &Rumor) {
        if let Some(origin) = self.all.get_mut(&rumor.origin_id()) {
            origin.evict(rumor.sequence);
        }
    }

    /// Records an origin's verified statement.
    pub(super) fn set_head(&mut self, now: Instant, id: MemberId, head: Head) {
        // If a statement evicted an origin, two full peers would send each other their evicted origins forever.
        if self.all.len() >= ORIGINS_MAX.get() && self.get(id).is_none() {
            return self.record_overflow(now, 1);
        }
        self.update(now, id, |origin| origin.set_head(head));
    }

    /// Records a neighbour's newest expired rumor. The claim applies only to numbers that are known to exist.
    pub(super) fn record_expired(&mut self, now: Instant, id: MemberId, expired: Expired) {
        let sent_at = SentAt::new(now, expired.age_ms);
        let is_before_join = self.is_certainly_before_join(now, id, sent_at);
        let Some(origin) = self.all.get_mut(&id) else { return };
        let number = expired.sequence.min(origin.highest());
        origin.record_time(number, is_before_join);
        // A new member behind this peer needs the age of a rumor that it cannot get here.
        if origin.record_expired(number, sent_at) && !origin.seen.contains(number) {
            self.mark_changed(now, id);
        }
    }

    // ---- summaries ----

    /// Schedules a summary if rumors have expired since the last one, because a neighbour may be requesting those.
    pub(super) fn handle_request(&mut self, now: Instant, id: MemberId) {
        let Some(origin) = self.all.get_mut(&id) else { return };
        origin.expire(now);
        if origin.has_unsent_expiry {
            self.mark_changed(now, id);
        }
    }

    /// Makes a scheduled summary due at once.
    pub(super) fn hurry_summary(&mut self, now: Instant) {
        self.summary_at = self.summary_at.and(Some(now));
    }

    pub(super) fn summary_of(&mut self, now: Instant, id: MemberId) -> Option<OriginSummary> {
        self.all.get_mut(&id)?.summary(now, id)
    }

    /// Returns the summary for a new link. It keeps this peer's former IDs, because a partition can last any time.
    pub(super) fn whole_summary(&mut self, now: Instant, members: &Membership) -> Vec<OriginSummary> {
        let entry = |(id, origin): (&MemberId, &mut Origin)| {
            let summary = origin.summary(now, *id)?;
            let is_own = members.id().is_some_and(|me| me.address == id.address);
            (is_own || members.view().get(*id).is_some() || !origin.is_idle_for(now, departed_time()))
                .then_some(summary)
        };
        self.all.iter_mut().filter_map(entry).collect()
    }

    /// Returns the summary of the changed origins, which is empty until it is due.
    pub(super) fn poll_summary(&mut self, now: Instant) -> Vec<OriginSummary> {
        if self.summary_at.take_if(|at| now >= *at).is_none() {
            return Vec::new();
        }
        let entry = |id| {
            let origin = self.all.get_mut(&id)?;
            let summary = origin.summary(now, id);
            origin.has_unsent_expiry = false;
            summary
        };
        std::mem::take(&mut self.changed).into_iter().filter_map(entry).collect()
    }

    // ---- losses and expiry ----

    /// Returns the next notice that is due.
    pub(super) fn poll_missed(
        &mut self,
        now: Instant,
        is_offered: impl Fn(MemberId, u64) -> bool,
        is_arriving: impl Fn(MemberId) -> bool,
    ) -> Option<Missed> {
        while let Some(&(_, id)) = self.checks.front().filter(|(at, _)| now >= *at) {
            self.checks.pop_front();
            let Some(origin) = self.all.get_mut(&id) else { continue };
            let is_postponed = origin.may_await_transfer(now) && is_arriving(id);
            let missed =
                if is_postponed { None } else { origin.check_wait(now, |number| is_offered(id, number)) };
            if missed.is_none() || origin.start_wait(now) {
                self.checks.push_back((now + REPAIR_TIME, id));
            }
            if let Some(count @ 1..) = missed {
                return Some(Missed { origin: Some(id), count, cause: MissCause::Unrepaired });
            }
        }
        let (_, count) = self.overflow.take_if(|(at, _)| now >= *at)?;
        Some(Missed { origin: None, count, cause: MissCause::Overflow })
    }

    /// Evicts the oldest origins beyond the limit, sparing members. Only the cache then detects their duplicates.
    pub(super) fn enforce_limit(&mut self, now: Instant, is_member: impl Fn(MemberId) -> bool) {
        let mut spared = 0;
        while self.all.len() > ORIGINS_MAX.get()
            && let Some(id) = self.order.pop_front()
        {
            if is_member(id) && spared < self.all.len() {
                spared += 1;
                self.order.push_back(id);
            } else {
                self.all.remove(&id);
                self.changed.remove(&id);
                self.record_overflow(now, 1);
            }
        }
    }

    /// Removes the departed origins that no summary names any more. An origin stays while its key is known, because a
    /// replay of its rumors would pass as new.
    pub(super) fn remove_departed(&mut self, now: Instant, has_key: impl Fn(MemberId) -> bool) {
        self.all.retain(|id, origin| !origin.is_idle_for(now, departed_time() * 2) || has_key(*id));
        self.order.retain(|id| self.all.contains_key(id));
    }

    pub(super) fn deadline(&self) -> Instant {
        let times =
            [self.summary_at, self.checks.front().map(|(at, _)| *at), self.overflow.map(|(at, _)| at)];
        times.into_iter().flatten().min().unwrap_or(Instant::NEVER)
    }

    pub(super) fn verify(&self) {
        assert_eq!(self.order.len(), self.all.len(), "the eviction order must list each origin once");
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use coterie_common::wire::message::RumorId;

    use super::super::sequences::RANGES_MAX;
    use super::*;

    const NOW: Instant = Instant::START;

    fn rumor(incarnation: u64, sequence: u64) -> Rumor {
        let (id, origin) = (RumorId([0; 32]), "127.0.0.1:1".parse().unwrap());
        Rumor {
            id,
            origin,
            incarnation: Incarnation(incarnation),
            sequence,
            via: None,
            content: Bytes::new(),
            proof: None,
        }
    }

    fn notices(origins: &mut Origins, seconds: u64) -> Vec<(MissCause, u64)> {
        let next = || origins.poll_missed(NOW + Duration::from_secs(seconds), |_, _| false, |_| false);
        std::iter::from_fn(next).map(|missed| (missed.cause, missed.count)).collect()
    }

    #[test]
    fn eviction_spares_members_and_raises_one_notice() {
        let mut origins = Origins::default();
        for incarnation in 1..=ORIGINS_MAX.get() as u64 + 5 {
            assert!(origins.insert(NOW, &rumor(incarnation, 1), SentAt::new(NOW, 0)));
            origins.enforce_limit(NOW, |id| id.incarnation == Incarnation(1));
        }
        assert_eq!(origins.all.len(), ORIGINS_MAX.get());
        assert!(!origins.insert(NOW, &rumor(1, 1), SentAt::new(NOW, 0)));
        assert_eq!(notices(&mut origins, 1), [(MissCause::Overflow, 5)]);
    }

    #[test]
    fn fast_clock_does_not_hide_a_loss_just_after_the_join() {
        for (age_ms, expected) in [(104_000, vec![(MissCause::Unrepaired, 1)]), (106_000, vec![])] {
            let (mut origins, id) = (Origins::default(), rumor(1, 1).origin_id());
            origins.handle_admission(NOW, Incarnation(2));
            let now = NOW + Duration::from_secs(100);
            origins.set_head(now, id, Head::new(id, Span { low: 1, high: 1 }, None));
            origins.record_expired(now, id, Expired { sequence: 1, age_ms });
            assert_eq!(notices(&mut origins, 110), expected);
        }
    }

    #[test]
    fn too_many_gaps_are_each_reported_once() {
        let (mut origins, id) = (Origins::default(), rumor(1, 1).origin_id());
        let numbers = || (0..=2 * RANGES_MAX as u64).map(|index| 1 + index * 5_000);
        origins.set_head(NOW, id, Head::new(id, Span { low: 1, high: 1 }, None));
        assert!(numbers().all(|number| origins.insert(NOW, &rumor(1, number), SentAt::new(NOW, 0))));
        assert!(numbers().all(|number| !origins.insert(NOW, &rumor(1, number), SentAt::new(NOW, 0))));
        let missed: u64 =
            (1..60).flat_map(|second| notices(&mut origins, second)).map(|(_, count)| count).sum();
        assert_eq!(missed, 2 * RANGES_MAX as u64 * 4_999);
    }

    #[test]
    fn departed_origin_is_removed_after_twenty_minutes_without_its_key() {
        let mut origins = Origins::default();
        origins.insert(NOW, &rumor(1, 1), SentAt::new(NOW, 0));
        origins.evict(&rumor(1, 1));
        for (seconds, has_key, left) in [(1_200, false, 1), (1_201, true, 1), (1_201, false, 0)] {
            origins.remove_departed(NOW + Duration::from_secs(seconds), |_| has_key);
            assert_eq!((origins.all.len(), origins.order.len()), (left, left));
        }
    }
}

#[cfg(test)]
mod conformance;
