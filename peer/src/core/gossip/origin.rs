//! What this peer knows of one origin's broadcasts, and the rule for when it has missed some.
//!
//! A number exists if it lies between the first number of the origin's [`Head`] and the highest number that the origin has
//! stated or this peer has received. A neighbour's claims prove nothing. An existing number that stays absent is missed,
//! unless it was used before this peer joined.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::limits::{CONTENT_BYTES_MAX, RUMOR_AGE_MAX, TRANSFER_RATE_MIN};
use coterie_common::wire::message::{Expired, Head, OriginSummary, RumorId, Span};
use coterie_common::{Instant, MemberId};

use super::sent_at::SentAt;
use super::sequences::SequenceSet;

/// How long a gap may stay without progress before it is reported. It covers a few summaries and a request that times out.
pub(super) const REPAIR_TIME: Duration = Duration::from_secs(5);

/// How long a gap may stay without a transfer, so that false offers cannot postpone the notice.
const REPAIR_TIME_MAX: Duration = Duration::from_secs(30);

/// How long a transfer can postpone the notice: the time of the largest broadcast at the minimum rate.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(CONTENT_BYTES_MAX as u64 / TRANSFER_RATE_MIN as u64);

/// The state of one origin.
#[derive(Clone, Debug, Default)]
pub(super) struct Origin {
    /// The numbers received. Only this set decides whether a message is new or is requested.
    pub(super) seen: SequenceSet,
    /// The cached rumors by number.
    held: BTreeMap<u64, (RumorId, SentAt)>,
    head: Option<Head>,
    /// The highest number that has left a cache or was reported as missed.
    expired: Option<(u64, SentAt)>,
    /// Whether `expired` has changed since the last summary to all neighbours.
    pub(super) has_unsent_expiry: bool,
    /// Every number up to this one was received, was reported as missed, or was used before this peer joined.
    settled: u64,
    /// The highest number whose age places it before this peer's join.
    before_join: u64,
    /// The lowest number whose age places it after the join. It overrides `before_join`, because ages are not signed.
    after_join: Option<u64>,
    wait: Option<RepairWait>,
}

/// The wait for the numbers that were absent at one time.
#[derive(Clone, Copy, Debug)]
struct RepairWait {
    since: Instant,
    /// From the lowest number that was absent at the last check, to the highest that existed at the start.
    span: Span,
}

impl Origin {
    /// Makes space for another range of numbers. Returns how many unreported numbers that gives up.
    pub(super) fn make_space(&mut self) -> u64 {
        // Without a head, a gap is not known to hold messages.
        let Some(unsettled) = self.unsettled() else { return 0 };
        let gap = self.seen.close_lowest_gap_if_full();
        gap.map_or(0, |gap| length(Span { low: gap.low.max(unsettled.low), ..gap }))
    }

    /// Records whether `number` was used before or after this peer joined.
    pub(super) fn record_time(&mut self, number: u64, is_before_join: bool) {
        if is_before_join {
            self.before_join = self.before_join.max(number);
        } else {
            self.after_join = Some(self.after_join.map_or(number, |lowest| lowest.min(number)));
        }
    }

    /// Returns the highest number that the origin is known to have used.
    pub(super) fn highest(&self) -> u64 {
        self.stated().max(self.seen.highest())
    }

    /// Returns the highest number that the origin has stated, or 0.
    pub(super) fn stated(&self) -> u64 {
        self.head.as_ref().map_or(0, |head| head.sent.high)
    }

    pub(super) fn set_head(&mut self, head: Head) {
        self.head = Some(head);
    }

    // ---- the cache ----

    pub(super) fn hold(&mut self, number: u64, id: RumorId, sent_at: SentAt) {
        self.held.insert(number, (id, sent_at));
    }

    pub(super) fn evict(&mut self, number: u64) {
        if let Some((_, sent_at)) = self.held.remove(&number) {
            self.record_expired(number, sent_at);
        }
    }

    /// Stops offering the rumors that are too old. A repaired rumor reaches that age while it is still cached.
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some((&number, (_, sent_at))) = self.held.first_key_value()
            && sent_at.age(now) > RUMOR_AGE_MAX.get()
        {
            self.evict(number);
        }
    }

    /// Returns whether `number` is the highest expired one so far.
    pub(super) fn record_expired(&mut self, number: u64, sent_at: SentAt) -> bool {
        let is_highest = number > self.expired.map_or(0, |(highest, _)| highest);
        if is_highest {
            self.expired = Some((number, sent_at));
            self.has_unsent_expiry = true;
        }
        is_highest
    }

    /// Returns the cached rumors within `span`, with their numbers.
    pub(super) fn held_within(&self, span: Span) -> impl Iterator<Item = (u64, RumorId)> {
        self.held
            .range(span.low..)
            .map(|(number, (id, _))| (*number, *id))
            .take_while(move |(number, _)| *number <= span.high)
    }

    /// Returns whether no rumor is cached or awaited, and the last one is older than `time`.
    pub(super) fn is_idle_for(&self, now: Instant, time: Duration) -> bool {
        self.held.is_empty() && self.wait.is_none() && self.expired.is_none_or(|(_, at)| at.age(now) > time)
    }

    /// Returns the entry for a summary, or `None` if it would be of no use.
    pub(super) fn summary(&mut self, now: Instant, origin: MemberId) -> Option<OriginSummary> {
        self.expire(now);
        let ends = self.held.keys().next().zip(self.held.keys().next_back());
        let held = ends.map(|(&low, &high)| Span { low, high });
        let expired = self.expired.map(|(sequence, at)| Expired { sequence, age_ms: at.age_ms(now) });
        (held.is_some() || self.head.is_some()).then(|| OriginSummary {
            origin,
            head: self.head.clone(),
            held,
            expired,
        })
    }

    // ---- losses ----

    /// Returns the existing numbers above `settled`, or `None` without a head.
    fn unsettled(&self) -> Option<Span> {
        Some(Span {
            low: self.head.as_ref()?.sent.low.max(self.settled.checked_add(1)?),
            high: self.highest(),
        })
    }

    /// Starts a wait if a number is absent and no wait is running. Returns whether it did.
    #[must_use]
    pub(super) fn start_wait(&mut self, now: Instant) -> bool {
        let Some(span) = self.unsettled().filter(|_| self.wait.is_none()) else { return false };
        self.wait = self
            .seen
            .gaps(span)
            .next()
            .map(|gap| RepairWait { since: now, span: Span { low: gap.low, ..span } });
        self.wait.is_some()
    }

    /// Returns whether a transfer may still postpone the check of the wait.
    pub(super) fn may_await_transfer(&self, now: Instant) -> bool {
        self.wait.is_some_and(|wait| now.since(wait.since) < TRANSFER_TIME_MAX)
    }

    /// Checks the wait, [`REPAIR_TIME`] after its start or its last check. Returns the number of missed messages, or `None`
    /// if the wait continues. That requires progress, or a neighbour that offers the lowest absent number.
    pub(super) fn check_wait(&mut self, now: Instant, is_offered: impl Fn(u64) -> bool) -> Option<u64> {
        let Some(RepairWait { since, span }) = self.wait.take() else { return Some(0) };
        let first_owed = self.before_join.saturating_add(1).min(self.after_join.unwrap_or(u64::MAX));
        let owed = Span { low: span.low.max(first_owed), ..span };
        if let Some(Span { low, .. }) = self.seen.gaps(owed).next()
            && (low > owed.low || is_offered(low))
            && now.since(since) < REPAIR_TIME_MAX
        {
            self.wait = Some(RepairWait { since, span: Span { low, ..span } });
            return None;
        }
        let missed = self.seen.gaps(owed).map(length).sum();
        self.settled = span.high;
        if missed > 0 {
            // The later numbers are owed too, even if a faster clock dates them before the join.
            self.record_time(span.high, false);
            // A member that joins later must not report these numbers.
            self.record_expired(span.high, SentAt::new(since, 0));
        }
        Some(missed)
    }
}

/// Returns the count of numbers in a span that starts above 0.
fn length(span: Span) -> u64 {
    span.high.saturating_sub(span.low - 1)
}
