//! Sends a record that this peer owns, until the seeds have committed its latest state.
//!
//! The changes made while an update is in flight share the next one. `resend` paces the updates.

use std::time::Duration;

use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::{Instant, MemberId};

use crate::core::resend::Resend;

/// How long a change waits for the answer to the update before it.
const ANSWER_WAIT: Duration = Duration::from_millis(200);

/// What an update may contain. Each form includes the ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Form {
    /// What cluster version 5 can store.
    #[default]
    Basic,
    /// Also the instances that need version 6. The seeds can decode them, but have not announced that version.
    Tentative,
    /// Also claims, the reasons of advertised services, and changes of single instances.
    Full,
}

/// The progress of one kind of record.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordSender {
    /// The sequence number of the last update.
    sequence: u64,
    /// The record of that update and the time of its first attempt, until a seed confirms it.
    in_flight: Option<(Record, Instant)>,
    /// Whether the record has changed since that update.
    is_changed: bool,
    resend: Resend,
}

impl RecordSender {
    /// Makes an update with a new sequence number due.
    pub(crate) fn mark_changed(&mut self) {
        self.is_changed = true;
    }

    /// Lets the next update go without waiting for the answer to the one before it.
    pub(crate) fn expedite(&mut self) {
        self.in_flight.take_if(|_| self.is_changed);
    }

    /// Returns the sequence number of the first update that will contain a change made now.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.sequence + 1
    }

    /// Returns whether the update with `sequence` has the record's latest state.
    pub(crate) fn is_current(&self, sequence: u64) -> bool {
        sequence == self.sequence && !self.is_changed
    }

    /// Records that the update with `sequence` is committed. Returns `false` if this peer has sent no such update.
    pub(crate) fn confirm(&mut self, sequence: u64) -> bool {
        self.in_flight.take_if(|_| sequence == self.sequence);
        sequence <= self.sequence
    }

    /// Stops sending, because the seeds have dropped the record. Answers to earlier updates confirm no later change.
    pub(crate) fn cancel(&mut self) {
        self.in_flight = None;
        self.is_changed = false;
    }

    /// Makes the next update due, if the seeds may have lost an earlier one.
    pub(crate) fn handle_history_read(&mut self) {
        self.is_changed |= self.sequence > 0;
    }

    /// Returns when the next update is due, or `Instant::NEVER` if the seeds have the current record.
    pub(crate) fn deadline(&self) -> Instant {
        match (&self.in_flight, self.is_changed) {
            (None, false) => Instant::NEVER,
            (None, true) => self.resend.allowed_at(),
            (Some(_), false) => self.resend.due_at(),
            (Some((_, sent_at)), true) => *sent_at + ANSWER_WAIT,
        }
    }

    /// Returns the attempt number and the update that is due. `current` builds the record, if it has changed.
    pub(crate) fn next_update(
        &mut self,
        now: Instant,
        member: MemberId,
        current: impl FnOnce() -> Record,
    ) -> (usize, RecordUpdate) {
        self.in_flight.take_if(|_| self.is_changed);
        self.is_changed = false;
        let (record, _) = self.in_flight.get_or_insert_with(|| {
            self.sequence += 1;
            self.resend.restart();
            (current(), now)
        });
        let update = RecordUpdate { member, sequence: self.sequence, record: record.clone() };
        (self.resend.record_attempt(now), update)
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::base::limits::REQUESTS_PER_SECOND;
    use coterie_common::{Address, Incarnation};

    use super::*;

    fn send(sender: &mut RecordSender, now: Instant) -> u64 {
        let member =
            MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(5) };
        sender.next_update(now, member, || Record::ShardGroups(Vec::new())).1.sequence
    }

    #[test]
    fn update_repeats_until_its_own_confirmation() {
        let mut sender = RecordSender::default();
        sender.mark_changed();
        assert_eq!([send(&mut sender, Instant::START), send(&mut sender, Instant::START)], [1, 1]);
        sender.mark_changed();
        assert_eq!(sender.deadline(), Instant::START + ANSWER_WAIT);
        assert_eq!(send(&mut sender, Instant::START + ANSWER_WAIT), 2);
        assert!(sender.confirm(1) && !sender.confirm(3));
        assert!(sender.deadline() < Instant::NEVER);
        assert!(sender.confirm(2));
        assert_eq!(sender.deadline(), Instant::NEVER);
    }

    #[test]
    fn endless_changes_use_a_third_of_the_rate_limit_at_most() {
        let mut sender = RecordSender::default();
        let (mut now, mut sent) = (Instant::START, 0);
        while now < Instant::START + Duration::from_secs(1) {
            sent = send(&mut sender, now);
            sender.confirm(sent);
            sender.mark_changed();
            now = now.max(sender.deadline());
        }
        assert!((50..=u64::from(REQUESTS_PER_SECOND.get()) / 3).contains(&sent), "{sent}");
    }
}
