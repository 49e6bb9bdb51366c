//! Finds the members that die again and again. A member is known by its `name` tag, or else by its address.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::health::problems::{Problem, kinds};
use coterie_common::health::wording::rough_duration;
use coterie_common::history::{MemberEvent, Moment};
use coterie_common::{MemberId, Timestamp};

/// This many deaths, each within the given time of the last, are a crash loop. Kubernetes waits up to 5 minutes.
const DEATHS_MIN: u32 = 3;
const DEATHS_WITHIN: Duration = Duration::from_secs(600);

/// A loop is listed for twice the time between its last two deaths, within these bounds.
const LISTED_FOR: (Duration, Duration) = (Duration::from_secs(60), DEATHS_WITHIN);

/// The number of members in the record. Further ones are not counted.
const MEMBERS_MAX: usize = 1_024;

/// The deaths of one member in a row.
#[derive(Clone, Debug)]
pub(crate) struct Deaths {
    count: u32,
    first: Moment,
    last_at: Timestamp,
    /// The time between the last two.
    interval: Duration,
    /// The last process, and how it has ended.
    pub(crate) last: (MemberId, MemberEvent),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Restarts(BTreeMap<String, Deaths>);

impl Restarts {
    pub(crate) fn record(&mut self, name: String, moment: Moment, member: MemberId, event: MemberEvent) {
        let has_room = self.0.len() < MEMBERS_MAX;
        let last = (member, event);
        let first = Deaths { count: 1, first: moment, last_at: moment.at, interval: Duration::ZERO, last };
        match self.0.get_mut(&name) {
            Some(deaths) if moment.at.since(deaths.last_at) >= DEATHS_WITHIN => *deaths = first,
            // Several running members may share a name. Only one that has joined after the first death is a restart.
            Some(deaths) if member.incarnation.0 >= deaths.first.epoch.0 => {
                let (count, interval) = (deaths.count.saturating_add(1), moment.at.since(deaths.last_at));
                *deaths = Deaths { count, first: deaths.first, interval, ..first };
            }
            None if has_room => drop(self.0.insert(name, first)),
            Some(_) | None => {}
        }
    }

    pub(crate) fn expire(&mut self, now: Timestamp) {
        self.0.retain(|_, deaths| now.since(deaths.last_at) < DEATHS_WITHIN);
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Deaths> {
        self.0.get(name)
    }

    pub(crate) fn problems(&self, now: Timestamp) -> impl Iterator<Item = Problem> {
        let is_listed = move |it: &Deaths| {
            it.count >= DEATHS_MIN
                && now.since(it.last_at) < (2 * it.interval).clamp(LISTED_FOR.0, LISTED_FOR.1)
        };
        self.0.iter().filter(move |(_, it)| is_listed(it)).map(|(name, it)| {
            let (summary, address) = (format!("member {name} keeps dying"), it.last.0.address);
            let span = rough_duration(it.last_at.since(it.first.at));
            let detail = format!("{summary}: {} times in {span}, last at {address}", it.count);
            let problem = Problem::new(&kinds::MEMBER_RESTARTING, name, summary);
            Problem { since: Some(it.first.at), ..problem.with_detail(&detail).affecting(&[address]) }
        })
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Epoch, Incarnation};

    use super::*;

    /// Returns for how many seconds the problem outlasts the `deaths`. Each has the seconds of its join and of its end.
    fn seconds_listed(deaths: &[(u64, u64)]) -> usize {
        let at = |second| Timestamp::default().after(Duration::from_secs(second));
        let mut restarts = Restarts::default();
        for (port, &(joined, died)) in (1..).zip(deaths) {
            let member = MemberId {
                address: Address::new([10, 0, 0, 1].into(), port),
                incarnation: Incarnation(joined),
            };
            restarts.record(
                "web".to_owned(),
                Moment { epoch: Epoch(died), at: at(died) },
                member,
                MemberEvent::Replaced,
            );
        }
        let end = deaths[deaths.len() - 1].1;
        let listed = (end..end + 1_000).filter(|second| restarts.problems(at(*second)).count() > 0).count();
        restarts.expire(at(end + 600));
        assert!(restarts.0.is_empty());
        listed
    }

    #[test]
    fn third_death_is_listed_until_two_more_are_overdue() {
        assert_eq!(seconds_listed(&[(1, 5), (5, 10), (10, 15)]), 60);
        assert_eq!(seconds_listed(&[(1, 5), (50, 55), (150, 155)]), 200);
        assert_eq!(seconds_listed(&[(1, 5), (305, 310), (610, 615)]), 600);
    }

    #[test]
    fn rare_deaths_and_members_that_share_a_name_are_no_loop() {
        assert_eq!(seconds_listed(&[(1, 5), (5, 10)]), 0);
        assert_eq!(seconds_listed(&[(1, 5), (5, 10), (10, 610), (610, 611)]), 0);
        assert_eq!(seconds_listed(&[(1, 10), (2, 11), (3, 12), (4, 13)]), 0);
    }
}
