//! Finds the members that this seed has admitted and that keep asking for their admission, because its answer does not arrive.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::wire::message::Affected;
use coterie_common::{Instant, MemberId};

/// A member is listed if it gets another answer this long after the first.
const LISTED_AFTER: Duration = Duration::from_secs(5);

/// How long a member stays after the last answer. It may ask the other seeds meanwhile, or may have started through them.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// The times of the first and the last answer to each member that has not shown a view since.
#[derive(Clone, Debug, Default)]
pub(crate) struct Admissions(BTreeMap<MemberId, (Instant, Instant)>);

impl Admissions {
    pub(crate) fn record_answer(&mut self, now: Instant, member: MemberId) {
        self.0.entry(member).or_insert((now, now)).1 = now;
    }

    pub(crate) fn handle_started(&mut self, member: MemberId) {
        self.0.remove(&member);
    }

    /// Forgets those that have stopped asking or are no members, and returns the first few that are listed.
    pub(crate) fn poll(&mut self, now: Instant, is_member: impl Fn(MemberId) -> bool) -> Vec<MemberId> {
        self.0.retain(|member, (_, last)| now.since(*last) < KEPT_FOR && is_member(*member));
        let listed = self.0.iter().filter(|(_, (first, last))| last.since(*first) >= LISTED_AFTER);
        listed.map(|(member, _)| *member).take(Affected::NAMES_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation};

    use super::*;

    #[test]
    fn member_is_listed_while_it_repeats_its_request() {
        let at = |seconds| Instant::START + Duration::from_secs(seconds);
        let member = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let mut admissions = Admissions::default();
        [0, 4].into_iter().for_each(|second| admissions.record_answer(at(second), member));
        assert_eq!(admissions.poll(at(30), |_| true), []);
        admissions.record_answer(at(30), member);
        assert_eq!(admissions.poll(at(89), |_| true), [member]);
        assert_eq!(admissions.clone().poll(at(90), |_| true), []);
        assert_eq!(admissions.clone().poll(at(31), |_| false), []);
        admissions.handle_started(member);
        assert_eq!(admissions.poll(at(31), |_| true), []);
    }
}
