//! A short-lived cache of this peer's probe results.
//!
//! Many peers may request a vote about the same suspect, and one probe answers them all. A cached "alive" does not
//! answer a requester whose connection broke, because the break may be newer. A cached "dead" answers every requester.

use std::collections::BTreeMap;

use coterie_common::limits::PROBE_SERVES_FOR;
use coterie_common::{Finding, Instant, MemberId};

/// The latest finding and its time, per member. Silence is not cached, because it may have ended.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    found: BTreeMap<MemberId, (Instant, Finding)>,
}

impl Findings {
    /// Caches a conclusive finding made at `at`, unless a newer one exists.
    pub(super) fn note(&mut self, at: Instant, life: MemberId, finding: Finding) {
        match finding {
            Finding::Alive | Finding::Refused | Finding::OtherLife(_) => {
                let found = self.found.entry(life).or_insert((at, finding));
                if at >= found.0 {
                    *found = (at, finding);
                }
            }
            Finding::Silent | Finding::CannotProbe => {}
        }
    }

    /// Returns the member's finding if it has not expired.
    pub(super) fn of(&self, now: Instant, life: MemberId) -> Option<Finding> {
        let found = self.found.get(&life).filter(|(at, _)| now.since(*at) <= PROBE_SERVES_FOR.get());
        found.map(|(_, finding)| *finding)
    }

    /// Drops a cached "alive", which is stale once the member's connection has broken.
    pub(super) fn broke(&mut self, life: MemberId) {
        self.found.retain(|of, (_, finding)| *of != life || *finding != Finding::Alive);
    }

    /// Drops the finding of a member that reconnected or ended.
    pub(super) fn forget(&mut self, life: MemberId) {
        self.found.remove(&life);
    }

    /// Drops the expired findings.
    pub(super) fn expire(&mut self, now: Instant) {
        self.found.retain(|_, (at, _)| now.since(*at) <= PROBE_SERVES_FOR.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::Incarnation;
    use std::time::Duration;

    #[test]
    fn what_was_found_serves_for_half_a_second_and_not_after_a_break() {
        let life = MemberId { address: "127.0.0.1:1".parse().unwrap(), incarnation: Incarnation(4) };
        let mut findings = Findings::default();
        findings.note(Instant::START, life, Finding::Alive);
        let later = Instant::START + PROBE_SERVES_FOR.get();
        findings.note(later, life, Finding::Silent);
        findings.expire(later);
        assert_eq!(findings.of(later, life), Some(Finding::Alive), "silence is not cached");
        assert_eq!(findings.of(later + Duration::from_nanos(1), life), None);
        findings.note(later, life, Finding::Refused);
        findings.note(Instant::START, life, Finding::Alive);
        assert_eq!(
            findings.of(later, life),
            Some(Finding::Refused),
            "the newest finding wins, whatever the insertion order"
        );
        findings.broke(life);
        assert_eq!(findings.of(later, life), Some(Finding::Refused), "a break keeps a dead finding");
        findings.note(later, life, Finding::Alive);
        findings.broke(life);
        assert_eq!(findings.of(later, life), None);
    }
}
