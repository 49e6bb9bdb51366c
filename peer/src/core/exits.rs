//! The exits that this peer has witnessed. It reports each to every seed, until its view shows the member's removal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::wire::message::{ClusterId, ExitReport};
use coterie_common::{Backoff, Instant, MemberId, View};

use crate::core::effect::SeedSlot;

/// The first and the longest pause before a report is repeated. A seed that lags behind the member's join drops it.
const REPEAT_PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(4));

/// The reports in progress. Each lasts at most for the longest lease, because it can save no time after that.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exits(BTreeMap<(ClusterId, MemberId), PendingReport>);

#[derive(Clone, Debug)]
struct PendingReport {
    report: ExitReport,
    /// The seeds that have got it on their current session, since the last repeat.
    sent_to: BTreeSet<SeedSlot>,
    repeat_at: Instant,
    backoff: Backoff,
    expires_at: Instant,
}

impl Exits {
    pub(crate) fn insert(&mut self, now: Instant, report: ExitReport) {
        let key = (report.statement.cluster, report.statement.member);
        let backoff = Backoff::new(REPEAT_PAUSE.0, REPEAT_PAUSE.1);
        let expires_at = now + *LEASE_RANGE.end();
        self.0.insert(
            key,
            PendingReport { report, sent_to: BTreeSet::new(), repeat_at: now, backoff, expires_at },
        );
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn handle_session_opened(&mut self, seed: SeedSlot) {
        self.0.values_mut().for_each(|it| _ = it.sent_to.remove(&seed));
    }

    /// Returns the reports to send now to each of `seeds`. `view` belongs to `cluster`, which is `None` before a join.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        seeds: &[SeedSlot],
        cluster: Option<ClusterId>,
        view: &View,
    ) -> Vec<(SeedSlot, ExitReport)> {
        self.0.retain(|(theirs, member), it| {
            let is_removed = view.epoch.0 >= member.incarnation.0 && view.get(*member).is_none();
            now < it.expires_at && cluster.is_none_or(|own| own == *theirs && !is_removed)
        });
        let mut due = Vec::new();
        for pending in self.0.values_mut() {
            if now >= pending.repeat_at {
                pending.sent_to.clear();
                pending.repeat_at = now + pending.backoff.next_delay();
            }
            let unsent = seeds.iter().filter(|seed| pending.sent_to.insert(**seed));
            due.extend(unsent.map(|seed| (*seed, pending.report.clone())));
        }
        due
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.0.values().map(|it| it.repeat_at).min().unwrap_or(Instant::NEVER)
    }
}
