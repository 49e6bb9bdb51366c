//! The JSON members that keep answering probes while no seed has a session with them.
//!
//! One such finding proves little, because a member that resumes from a pause answers before it has reconnected.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::{Instant, MemberId};

/// The time that the findings must span. A member that an older seed serves reconnects within about a second.
const SPAN_MIN: Duration = Duration::from_secs(3);

/// How long the last finding counts. A refused member tries again at least once a second.
const FRESH_FOR: Duration = Duration::from_secs(3);

/// The longest time between two findings of one span. The leader repeats a ballot on an absence at least every 15 s.
const GAP_MAX: Duration = Duration::from_secs(20);

/// The times of the first and the last finding about each member.
#[derive(Clone, Debug, Default)]
pub(super) struct UnservedMembers(BTreeMap<MemberId, (Instant, Instant)>);

impl UnservedMembers {
    /// Records that a ballot on the absence of `member` has found it alive.
    pub(super) fn record(&mut self, now: Instant, member: MemberId) {
        let span = self.0.get(&member).filter(|(_, last)| now.since(*last) <= GAP_MAX);
        self.0.insert(member, (span.map_or(now, |(first, _)| *first), now));
    }

    /// Drops the findings about a member that has not answered a probe, or is removed.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.0.remove(&member);
    }

    /// Returns whether `member` has been unserved for several seconds and still is. If so, its span starts again.
    pub(super) fn take(&mut self, now: Instant, member: MemberId) -> bool {
        let has_lasted = |(first, last): &(Instant, Instant)| {
            last.since(*first) >= SPAN_MIN && now.since(*last) <= FRESH_FOR
        };
        self.0.get(&member).is_some_and(has_lasted) && self.0.remove(&member).is_some()
    }
}
