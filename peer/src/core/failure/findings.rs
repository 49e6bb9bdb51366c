//! A short-lived cache of this peer's probe results.
//!
//! Many peers may request a vote about the same suspect, and one probe answers them all. A cached "alive" does not
//! answer a requester whose connection broke, because the break may be newer. A cached "dead" answers every requester.

use std::collections::BTreeMap;

use coterie_common::limits::PROBE_REUSE_TIME;
use coterie_common::{Finding, Instant, MemberId};

/// The latest finding and its time, per member. Silence is not cached, because it may have ended.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    found: BTreeMap<MemberId, (Instant, Finding)>,
}

impl Findings {
    /// Caches a conclusive finding made at `at`, unless a newer one exists.
    pub(super) fn record(&mut self, at: Instant, member: MemberId, finding: Finding) {
        match finding {
            Finding::Alive | Finding::Refused | Finding::OtherLife(_) => {
                let found = self.found.entry(member).or_insert((at, finding));
                if at >= found.0 {
                    *found = (at, finding);
                }
            }
            Finding::Silent | Finding::CannotProbe => {}
        }
    }

    /// Returns the member's finding if it has not expired.
    pub(super) fn get(&self, now: Instant, member: MemberId) -> Option<Finding> {
        let found = self.found.get(&member).filter(|(at, _)| now.since(*at) <= PROBE_REUSE_TIME.get());
        found.map(|(_, finding)| *finding)
    }

    /// Drops a cached "alive", which is stale once the member's connection has broken.
    pub(super) fn handle_break(&mut self, member: MemberId) {
        self.found.retain(|id, (_, finding)| *id != member || *finding != Finding::Alive);
    }

    /// Drops the finding of a member that reconnected or ended.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.found.remove(&member);
    }

    /// Drops the expired findings.
    pub(super) fn expire(&mut self, now: Instant) {
        self.found.retain(|_, (at, _)| now.since(*at) <= PROBE_REUSE_TIME.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::Incarnation;
    use std::time::Duration;

    #[test]
    fn alive_finding_ends_on_expiry_or_break() {
        let member = MemberId { address: "127.0.0.1:1".parse().unwrap(), incarnation: Incarnation(4) };
        let mut findings = Findings::default();
        findings.record(Instant::START, member, Finding::Alive);
        let later = Instant::START + PROBE_REUSE_TIME.get();
        findings.record(later, member, Finding::Silent);
        findings.expire(later);
        assert_eq!(findings.get(later, member), Some(Finding::Alive), "silence is not cached");
        assert_eq!(findings.get(later + Duration::from_nanos(1), member), None);
        findings.record(later, member, Finding::Refused);
        findings.record(Instant::START, member, Finding::Alive);
        assert_eq!(
            findings.get(later, member),
            Some(Finding::Refused),
            "the newest finding wins, whatever the insertion order"
        );
        findings.handle_break(member);
        assert_eq!(findings.get(later, member), Some(Finding::Refused), "a break keeps a dead finding");
        findings.record(later, member, Finding::Alive);
        findings.handle_break(member);
        assert_eq!(findings.get(later, member), None);
    }
}
