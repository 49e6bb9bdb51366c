//! Sends a record that this peer owns, until the seeds have decided about its latest state.
//!
//! The advertisement, the instances, the candidacies and the pause tolerance each have one sender. Their modules only
//! build the messages, and translate the answers. The rules are these:
//!
//! 1. Each update has the whole state under a new sequence number. It is repeated until it is decided or replaced. The
//!    changes made while it is in flight share the next one.
//! 2. An update is *complete* when a seed has answered it and the catalog shows it. The answer carries the refusals. The
//!    catalog lets the application read its own change.
//! 3. A complete or rejected update ends every call that it contains, even if later updates are in flight.
//! 4. An answer replaces the missing answers to earlier updates, because its update contains their changes.
//! 5. If the seeds may have lost the record, or may now decide otherwise, the sender *restarts*. It forgets its open
//!    updates and their errors, and sends a new one.
//! 6. After a rejection, or a refusal by a limit, the sender tries again a minute later.

mod outcomes;
mod update;

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::wire::message::OwnAction;
use coterie_common::{Instant, MemberId, RejectReason, Rejection, ServiceError};

use crate::core::resend::{REJECTED_RESEND, Resend};
pub(crate) use outcomes::Decision;
pub use outcomes::{ItemErrors, Outcomes};
use update::OpenUpdate;
pub(crate) use update::{Contents, Header};

/// How long a change waits for the answer to the update before it.
const ANSWER_WAIT: Duration = Duration::from_millis(200);

/// The number of open updates that are kept. Without a quorum, every change adds one.
const OPEN_UPDATES_MAX: usize = 64;

/// The progress of one kind of record. `T` is its state, whose default is what the seeds have of a new member.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordSender<T> {
    desired: T,
    /// The number of times that `desired` was set.
    revision: u64,
    /// Whether a new update is needed.
    is_changed: bool,
    /// The present member ID, once an update has named it. Until then the seeds have the default state.
    sent_as: Option<MemberId>,
    /// The sequence number of the last update. It never repeats, because an answer names no member.
    sequence: u64,
    /// That update and the time of its first attempt, until it is decided.
    in_flight: Option<(OwnAction, Instant)>,
    /// The updates that are not complete, oldest first. The committed ones precede the others.
    open: VecDeque<OpenUpdate>,
    /// The sequence number that the catalog shows for `sent_as`, or 0.
    shown: u64,
    outcomes: Outcomes,
    /// When to send a new update, because the last one was not accepted completely.
    retry_at: Option<Instant>,
    resend: Resend,
}

impl<T: Default + PartialEq> RecordSender<T> {
    // ---- the owner ----

    pub(crate) fn desired(&self) -> &T {
        &self.desired
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Replaces the state under the next revision.
    pub(crate) fn set(&mut self, desired: T) {
        self.is_changed |= desired != self.desired;
        self.desired = desired;
        self.revision += 1;
        if !self.is_changed {
            // This call shares the outcome of the one before it.
            let open = self.open.iter_mut().map(|it| &mut it.revision);
            open.chain(self.outcomes.revisions_mut())
                .filter(|it| **it == self.revision - 1)
                .for_each(|it| *it += 1);
        }
        self.skip_needless_update();
    }

    /// Makes a new update due, for a change that the state does not show.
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

    pub(crate) fn sent_as(&self) -> Option<MemberId> {
        self.sent_as
    }

    /// Returns the sequence number that the catalog shows for the present member ID, or 0.
    pub(crate) fn shown(&self) -> u64 {
        self.shown
    }

    pub(crate) fn outcomes(&self) -> &Outcomes {
        &self.outcomes
    }

    /// Returns the decision about the desired state under the present member ID, or `None` while that is open.
    pub(crate) fn decision(&self) -> Option<&Decision> {
        (!self.is_changed && self.in_flight.is_none()).then(|| self.outcomes.last())
    }

    // ---- the seeds ----

    /// Returns the contents of the update with `sequence`, if it may still get an answer.
    pub(crate) fn unanswered(&self, sequence: u64) -> Option<&Contents> {
        self.open.iter().find(|it| it.sequence == sequence && !it.is_committed).map(|it| &it.contents)
    }

    /// Handles the answer that the update with `sequence` is committed, without the `refused` items.
    pub(crate) fn handle_committed(&mut self, now: Instant, sequence: u64, refused: ItemErrors) {
        if let Some(update) = self.take_answer(sequence) {
            update.is_committed = true;
            update.refused = refused;
        }
        self.complete(now);
    }

    /// Handles that answer for a record that the catalog does not show. Returns whether this peer has sent the update.
    pub(crate) fn confirm(&mut self, now: Instant, sequence: u64) -> bool {
        self.shown = self.sequence;
        self.handle_committed(now, sequence, ItemErrors::new());
        sequence <= self.sequence
    }

    /// Handles the rejection of the whole update with `sequence`. Returns whether that ends the calls in it.
    ///
    /// The update stays open, because another seed's copy may still be committed.
    pub(crate) fn handle_rejected(&mut self, now: Instant, sequence: u64, rejection: &Rejection) -> bool {
        // A temporary failure is left to the next attempt.
        if !matches!(
            rejection.reason,
            RejectReason::Limit | RejectReason::BadRequest | RejectReason::NotAllowed
        ) {
            return false;
        }
        let Some(update) = self.take_answer(sequence) else { return false };
        let error = ServiceError::from(rejection);
        let errors = update.contents.items.iter().map(|item| (item.clone(), error.clone())).collect();
        let decision = Decision { revision: update.revision, errors, rejection: Some(error) };
        self.outcomes.reject(decision);
        self.stop_repeating(now, sequence, true);
        true
    }

    /// Drops the unanswered updates before `sequence`, and returns that update if it is unanswered too.
    fn take_answer(&mut self, sequence: u64) -> Option<&mut OpenUpdate> {
        if sequence > self.sequence {
            return None;
        }
        self.open.retain(|it| it.is_committed || it.sequence >= sequence);
        self.open.iter_mut().find(|it| it.sequence == sequence && !it.is_committed)
    }

    /// Records the sequence number that the catalog shows. Returns whether it is new.
    pub(crate) fn handle_shown(&mut self, now: Instant, sequence: u64) -> bool {
        let before = std::mem::replace(&mut self.shown, sequence);
        self.complete(now);
        before != sequence
    }

    /// Restarts if a whole catalog, which shows `sequence` or 0, lacks a committed update. A recovery can lose one.
    pub(crate) fn check_for_loss(&mut self, sequence: u64) {
        if sequence < self.shown || self.open.iter().any(|it| it.is_committed && sequence < it.sequence) {
            self.shown = 0;
            self.forget_acceptance();
            self.restart();
        }
    }

    fn complete(&mut self, now: Instant) {
        while let Some(update) = self.open.pop_front_if(|it| it.is_committed && it.sequence <= self.shown) {
            // A scope does not change while this peer is a member.
            let is_retryable = update.refused.values().any(|it| matches!(it, ServiceError::Limit(_)));
            self.stop_repeating(now, update.sequence, is_retryable);
            self.outcomes.commit(update.revision, update.refused);
        }
    }

    fn stop_repeating(&mut self, now: Instant, sequence: u64, is_retryable: bool) {
        if sequence == self.sequence {
            self.in_flight = None;
            self.retry_at = is_retryable.then(|| now + REJECTED_RESEND);
        }
    }

    /// Restarts if the seeds have rejected the record.
    pub(crate) fn retry_if_rejected(&mut self) {
        if self.outcomes.is_rejected() {
            self.restart();
        }
    }

    /// Handles the end of the member ID, or of the history in which it was valid. The seeds then have no record.
    pub(crate) fn handle_removed(&mut self) {
        self.restart();
        (self.sent_as, self.shown) = (None, 0);
        self.skip_needless_update();
    }

    /// Makes a call that changes nothing wait for the next commit.
    pub(crate) fn forget_acceptance(&mut self) {
        self.outcomes.forget_acceptance();
    }

    /// Forgets the open updates and all errors, and makes a new update due.
    pub(crate) fn restart(&mut self) {
        self.is_changed |= self.sent_as.is_some();
        (self.in_flight, self.retry_at) = (None, None);
        self.open.clear();
        self.outcomes.forget_errors();
    }

    fn skip_needless_update(&mut self) {
        if self.sent_as.is_none() && self.desired == T::default() {
            self.is_changed = false;
            self.outcomes.commit(self.revision, ItemErrors::new());
        }
    }

    // ---- time ----

    /// Returns when the next update is due, or `Instant::NEVER` if the seeds have accepted the desired state.
    pub(crate) fn deadline(&self) -> Instant {
        match (&self.in_flight, self.is_changed) {
            (None, false) => self.retry_at.unwrap_or(Instant::NEVER),
            (None, true) => self.resend.allowed_at(),
            (Some(_), false) => self.resend.due_at(),
            (Some((_, sent_at)), true) => *sent_at + ANSWER_WAIT,
        }
    }

    /// Returns the attempt number and the update of `member`, if one is due. `build` creates a new update.
    #[must_use]
    pub(crate) fn poll_update(
        &mut self,
        now: Instant,
        member: MemberId,
        build: impl FnOnce(&T, Header) -> (OwnAction, Contents),
    ) -> Option<(usize, OwnAction)> {
        if now < self.deadline() {
            return None;
        }
        let (action, sent_at) = match self.in_flight.take().filter(|_| !self.is_changed) {
            Some(repeated) => repeated,
            None => (self.open_update(member, build), now),
        };
        self.in_flight = Some((action.clone(), sent_at));
        Some((self.resend.record_attempt(now), action))
    }

    fn open_update(
        &mut self,
        member: MemberId,
        build: impl FnOnce(&T, Header) -> (OwnAction, Contents),
    ) -> OwnAction {
        // The seeds may or may not commit an update that the catalog does not show yet.
        let base = Some(self.sequence).filter(|last| *last > 0 && *last == self.shown);
        self.sequence += 1;
        let (action, contents) = build(&self.desired, Header { member, sequence: self.sequence, base });
        (self.sent_as, self.is_changed) = (Some(member), false);
        self.resend.restart();
        // The oldest updates stay, because they are decided first.
        self.open.truncate(OPEN_UPDATES_MAX - 1);
        self.open.push_back(OpenUpdate {
            sequence: self.sequence,
            revision: self.revision,
            is_committed: false,
            refused: ItemErrors::new(),
            contents,
        });
        action
    }
}

#[cfg(test)]
mod tests;
