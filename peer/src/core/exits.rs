//! The exits that this peer has witnessed. It reports each to every seed, until its view shows the member's removal.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::base::limits::{LEASE_RANGE, WITNESSED_MEMBERS_MAX};
use coterie_common::wire::message::{ClusterId, ExitReport, ExitStatement};
use coterie_common::{Backoff, Instant, View};

use crate::core::effect::SeedSlot;

/// The first and the longest pause before a report is repeated. A seed that lags behind the member's join drops it.
const REPEAT_PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(4));

/// The reports in progress. Each lasts at most for the longest lease, because it can save no time after that.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exits(Vec<PendingReport>);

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
    /// Starts to send `report`. Returns `false` if too many are in progress.
    #[must_use]
    pub(crate) fn insert(&mut self, now: Instant, report: ExitReport) -> bool {
        // Only the seeds can verify a statement, so no report may replace a different one.
        self.0.retain(|it| it.report != report);
        let has_capacity = self.0.len() < WITNESSED_MEMBERS_MAX;
        if has_capacity {
            let backoff = Backoff::new(REPEAT_PAUSE.0, REPEAT_PAUSE.1);
            let expires_at = now + *LEASE_RANGE.end();
            self.0.push(PendingReport {
                report,
                sent_to: BTreeSet::new(),
                repeat_at: now,
                backoff,
                expires_at,
            });
        }
        has_capacity
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn handle_session_opened(&mut self, seed: SeedSlot) {
        self.0.iter_mut().for_each(|it| _ = it.sent_to.remove(&seed));
    }

    /// Returns the reports to send now to each of `seeds`. `view` belongs to `cluster`, which is `None` before a join.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        seeds: &[SeedSlot],
        cluster: Option<ClusterId>,
        view: &View,
    ) -> Vec<(SeedSlot, ExitReport)> {
        self.0.retain(|it| {
            let ExitStatement { cluster: theirs, member, .. } = &it.report.statement;
            let is_removed = view.epoch.0 >= member.incarnation.0 && view.get(*member).is_none();
            now < it.expires_at && cluster.is_none_or(|own| own == *theirs && !is_removed)
        });
        let mut due = Vec::new();
        for pending in &mut self.0 {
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
        self.0.iter().map(|it| it.repeat_at).min().unwrap_or(Instant::NEVER)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coterie_common::wire::message::Witness;
    use coterie_common::{Address, Epoch, Incarnation, Member, MemberId, RunId, SecretKey, Tags, Wire};

    use super::*;

    const CLUSTER: ClusterId = ClusterId([1; 16]);
    const SEEDS: [SeedSlot; 2] = [SeedSlot(0), SeedSlot(1)];

    fn report(incarnation: u64) -> ExitReport {
        let member = MemberId {
            address: Address::new([10, 0, 0, 1].into(), 1),
            incarnation: Incarnation(incarnation),
        };
        ExitReport::new(
            ExitStatement::new(CLUSTER, member, &SecretKey::from_bytes([1; 32])),
            Witness::Supervisor,
        )
    }

    fn with_report() -> Exits {
        let mut exits = Exits::default();
        assert!(exits.insert(Instant::START, report(5)));
        exits
    }

    #[test]
    fn report_is_repeated_with_a_backoff_and_on_new_sessions_until_it_expires() {
        let mut exits = with_report();
        let poll = |exits: &mut Exits, now| exits.poll(now, &SEEDS, None, &View::default()).len();
        assert_eq!([(); 2].map(|()| poll(&mut exits, Instant::START)), [2, 0]);
        exits.handle_session_opened(SEEDS[1]);
        assert_eq!(poll(&mut exits, Instant::START), 1);
        let mut repeats = Vec::new();
        while !exits.is_empty() {
            let now = exits.deadline();
            repeats.extend((poll(&mut exits, now) == 2).then(|| now.since(Instant::START).as_millis()));
        }
        assert_eq!(
            (&repeats[..6], repeats.last()),
            (&[250, 750, 1_750, 3_750, 7_750, 11_750][..], Some(&59_750))
        );
    }

    #[test]
    fn report_ends_with_the_removal_or_in_another_cluster() {
        let id = report(5).statement.member;
        let member =
            Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(5) });
        let is_sent = |cluster, view: View| {
            !with_report().poll(Instant::START, &SEEDS, Some(cluster), &view).is_empty()
        };
        assert!(is_sent(CLUSTER, View::new(Epoch(4), [])), "the view precedes the join");
        assert!(is_sent(CLUSTER, View::new(Epoch(6), [Arc::clone(&member)])));
        assert!(!is_sent(CLUSTER, View::new(Epoch(6), [])));
        assert!(!is_sent(ClusterId([2; 16]), View::new(Epoch(6), [member])));
    }

    #[test]
    fn reports_are_bounded() {
        let (mut exits, mut other) = (with_report(), report(5));
        let accepted = (0..2_000).filter(|run_id| {
            other.statement.run_id = RunId(*run_id);
            exits.insert(Instant::START, other.clone())
        });
        assert_eq!(accepted.count(), WITNESSED_MEMBERS_MAX - 1);
        assert!(exits.insert(Instant::START, report(5)), "a repeat takes no further place");
    }
}
