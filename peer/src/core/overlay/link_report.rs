//! Schedules the reports of this peer's links to the seeds.

use coterie_common::base::limits::SOFT_STATE_EVERY;
use coterie_common::wire::message::Links;
use coterie_common::{Address, Instant};

/// The links last reported to all seeds, and the schedule of the next report.
#[derive(Clone, Debug, Default)]
pub(super) struct LinkReports {
    /// The latest report's sequence number. It keeps a delayed report from overwriting a newer one.
    number: u64,
    links: Vec<Address>,
    /// Whether one seed has since received different links. The next report then goes to all seeds even if it is
    /// unchanged.
    is_one_seed_ahead: bool,
    /// The earliest time of the next report. The first report is due immediately.
    next: Instant,
    /// Whether a broken link has postponed the next report. That happens once, so that repeated breaks cannot postpone
    /// it forever.
    is_postponed: bool,
}

impl LinkReports {
    /// Builds a report with a new sequence number. It does not count as sent, because it may go to only one seed.
    pub(super) fn build(&mut self, links: impl Iterator<Item = Address>) -> Links {
        self.number += 1;
        let to: Vec<Address> = links.collect();
        self.is_one_seed_ahead |= to != self.links;
        Links { number: self.number, to }
    }

    /// Returns when a report to all seeds is due, or `None` if they already have these links.
    pub(super) fn due_at<'a>(&self, links: impl Iterator<Item = &'a Address>) -> Option<Instant> {
        let has_changed = self.is_one_seed_ahead || !self.links.iter().eq(links);
        has_changed.then_some(self.next)
    }

    /// Postpones the next report after a link broke. The seeds may be busy with a death, and the report can then
    /// include the replacement link.
    pub(super) fn handle_link_broken(&mut self, now: Instant) {
        if now >= self.next && !std::mem::replace(&mut self.is_postponed, true) {
            self.next = now + SOFT_STATE_EVERY.get();
        }
    }

    /// Records that all seeds were sent `links`.
    pub(super) fn mark_sent(&mut self, now: Instant, links: &Links) {
        self.links = links.to.clone();
        self.is_one_seed_ahead = false;
        self.is_postponed = false;
        self.next = now + SOFT_STATE_EVERY.get();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A link lasted one round trip, and one seed received a report of it in that time.
    #[test]
    fn report_to_one_seed_makes_report_to_all_due() {
        let at = |port| Address::new([127, 0, 0, 1].into(), port);
        let mut reports = LinkReports::default();
        let first = reports.build([at(1)].into_iter());
        reports.mark_sent(Instant::START, &first);
        assert_eq!(reports.due_at([at(1)].iter()), None);
        let _ = reports.build([at(1), at(2)].into_iter());
        assert_eq!(reports.due_at([at(1)].iter()), Some(Instant::START + SOFT_STATE_EVERY.get()));
        let again = reports.build([at(1)].into_iter());
        reports.mark_sent(Instant::START, &again);
        assert_eq!(reports.due_at([at(1)].iter()), None);
    }
}
