//! Records when this node learned of each death, so that operators can see how the news spread.
//!
//! No protocol decision depends on these times.

use std::collections::VecDeque;

use crate::base::limits::DEATHS_KEPT;
use crate::{MemberId, Timestamp};

/// The deaths that this node learned of most recently, oldest first.
#[derive(Clone, Debug, Default)]
pub struct ConfirmedDeaths {
    latest: VecDeque<(MemberId, Timestamp)>,
}

impl ConfirmedDeaths {
    /// Records that this node learned of the death of `dead` at `now`.
    pub fn record(&mut self, dead: MemberId, now: Timestamp) {
        if self.latest.len() == DEATHS_KEPT {
            self.latest.pop_front();
        }
        self.latest.push_back((dead, now));
    }

    /// Returns when this node learned of the death of `dead`, if the record is still kept.
    pub fn confirmed_at(&self, dead: MemberId) -> Option<Timestamp> {
        self.latest.iter().rev().find(|(id, _)| *id == dead).map(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, Incarnation};

    #[test]
    fn oldest_death_is_evicted_at_limit() {
        let dead = |number| MemberId {
            address: Address::new([127, 0, 0, 1].into(), 1),
            incarnation: Incarnation(number),
        };
        let mut confirmed = ConfirmedDeaths::default();
        let last = DEATHS_KEPT as u64;
        (0..=last).for_each(|number| confirmed.record(dead(number), Timestamp::from_micros(number)));
        let when = [0, 1, last].map(|number| confirmed.confirmed_at(dead(number)));
        assert_eq!(when, [None, Some(Timestamp::from_micros(1)), Some(Timestamp::from_micros(last))]);
    }
}
