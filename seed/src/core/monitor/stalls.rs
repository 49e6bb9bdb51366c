//! Finds the members that this seed's answers do not reach, as on a path that drops large packets. Such a member keeps asking
//! for its admission, or keeps opening sessions, and never shows a view.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::wire::message::Affected;
use coterie_common::{Epoch, Instant, MemberId};

/// A member has stalled if it repeats its request this long after the first.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The number of sessions that must have stalled. One can break for many reasons.
const SESSIONS_MIN: u32 = 3;

/// How long a member stays after its last request. It may ask the other seeds meanwhile, or may have started through them.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// The equal requests of one member since it has last shown a view.
#[derive(Clone, Copy, Debug)]
struct Requests {
    /// The epoch of the member's view, or `None` if it asks for its admission.
    epoch: Option<Epoch>,
    count: u32,
    first: Instant,
    last: Instant,
}

impl Requests {
    fn have_lasted(&self) -> bool {
        self.last.since(self.first) >= STALLED_AFTER
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Stalls(BTreeMap<MemberId, Requests>);

impl Stalls {
    /// Records that the seed has admitted `member`, or that the member has opened a session with a view at `epoch`.
    pub(crate) fn record_request(&mut self, now: Instant, member: MemberId, epoch: Option<Epoch>) {
        let new = Requests { epoch, count: 0, first: now, last: now };
        let requests = self.0.entry(member).or_insert(new);
        let earlier = if requests.epoch == epoch { *requests } else { new };
        *requests = Requests { count: earlier.count.saturating_add(1), last: now, ..earlier };
    }

    pub(crate) fn handle_view(&mut self, member: MemberId) {
        self.0.remove(&member);
    }

    /// Returns whether the sessions of `member` keep stalling, so that this seed's grants do not arrive either.
    pub(crate) fn is_stalled(&self, member: MemberId) -> bool {
        self.0
            .get(&member)
            .is_some_and(|it| it.epoch.is_some() && it.count >= SESSIONS_MIN && it.have_lasted())
    }

    /// Forgets those that have stopped asking or are no members. Returns the first few that keep asking for their admission.
    pub(crate) fn poll(&mut self, now: Instant, is_member: impl Fn(MemberId) -> bool) -> Vec<MemberId> {
        self.0.retain(|member, it| now.since(it.last) < KEPT_FOR && is_member(*member));
        let unstarted = self.0.iter().filter(|(_, it)| it.epoch.is_none() && it.have_lasted());
        unstarted.map(|(member, _)| *member).take(Affected::NAMES_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation};

    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::START + Duration::from_secs(seconds)
    }

    fn member() -> MemberId {
        MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(1) }
    }

    #[test]
    fn member_is_listed_while_it_asks_for_its_admission() {
        let mut stalls = Stalls::default();
        for second in [0, 4] {
            stalls.record_request(at(second), member(), None);
        }
        assert_eq!(stalls.poll(at(30), |_| true), []);
        stalls.record_request(at(30), member(), None);
        assert_eq!(stalls.poll(at(89), |_| true), [member()]);
        assert_eq!(stalls.clone().poll(at(90), |_| true), []);
        assert_eq!(stalls.clone().poll(at(31), |_| false), []);
        stalls.handle_view(member());
        assert_eq!(stalls.poll(at(31), |_| true), []);
    }

    #[test]
    fn third_session_without_progress_is_a_stall() {
        let mut stalls = Stalls::default();
        let states = [(0, 7), (9, 7), (18, 7), (27, 8)].map(|(second, epoch)| {
            stalls.record_request(at(second), member(), Some(Epoch(epoch)));
            assert_eq!(stalls.poll(at(second), |_| true), []);
            stalls.is_stalled(member())
        });
        assert_eq!(states, [false, false, true, false]);
    }
}
