//! Divides a push to thousands of sessions into slices.
//!
//! A seed performs its writes in the order in which it queues them. If it queued all at once, a withdrawal or a vote would
//! wait for the last of them. A slice follows as soon as the previous one is written.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use coterie_common::Instant;

use crate::core::effect::SessionId;

/// The number of sessions in a slice. Writing to them takes a few milliseconds.
const SLICE_SESSIONS: usize = 100;

/// The longest wait for a slice. One of its sessions may have stopped reading.
const SLICE_TIMEOUT: Duration = Duration::from_millis(20);

/// The progress of one push.
#[derive(Clone, Debug, Default)]
pub(super) struct Slices {
    waiting: VecDeque<SessionId>,
    /// The sessions of the last slice whose writes have not finished.
    writing: BTreeSet<SessionId>,
    /// The time at which the next slice is due.
    next: Instant,
}

impl Slices {
    /// Replaces the waiting sessions.
    pub(super) fn start(&mut self, sessions: Vec<SessionId>) {
        self.waiting = sessions.into();
    }

    /// Returns the next slice if it is due. It skips the sessions that no longer need the push.
    pub(super) fn take_due(
        &mut self,
        now: Instant,
        needs_push: impl Fn(&SessionId) -> bool,
    ) -> Vec<SessionId> {
        if now < self.deadline() {
            return Vec::new();
        }
        let waiting = std::iter::from_fn(|| self.waiting.pop_front());
        let slice: Vec<SessionId> = waiting.filter(needs_push).take(SLICE_SESSIONS).collect();
        if self.waiting.is_empty() {
            *self = Slices::default();
        } else {
            self.writing = slice.iter().copied().collect();
            self.next = now + SLICE_TIMEOUT;
        }
        slice
    }

    /// Records that a session's push is written, or that the session has ended.
    pub(super) fn finish(&mut self, id: SessionId) {
        if self.writing.remove(&id) && self.writing.is_empty() {
            self.next = Instant::START;
        }
    }

    /// Returns when the next slice is due.
    pub(super) fn deadline(&self) -> Instant {
        if self.waiting.is_empty() { Instant::NEVER } else { self.next }
    }
}
