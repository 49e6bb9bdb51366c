//! The broadcasts of this peer's current incarnation: their numbers, its statement of them, and their confirmation.

use std::time::Duration;

use coterie_common::base::limits::BROADCAST_FLUSH_TIME_MAX;
use coterie_common::wire::message::{Head, Span};
use coterie_common::{Instant, MemberId, SecretKey};

/// The minimum time between two statements. It bounds the signatures of a busy origin.
const STATEMENT_INTERVAL: Duration = Duration::from_millis(100);

/// What the neighbours can confirm when a broadcast is sent.
#[derive(Clone, Copy, Debug)]
pub(super) enum Audience {
    /// The view has no other member.
    Empty,
    /// Every neighbour uses the JSON protocol, which has no confirmations.
    JsonOnly,
    /// A neighbour sends confirmations, or there is no link yet.
    Confirming,
}

/// The broadcasts of one incarnation. It exists from the first one on.
#[derive(Clone, Debug)]
pub(super) struct OwnBroadcasts {
    pub(super) id: MemberId,
    pub(super) sent: Span,
    /// The incarnation's key in a secure cluster. The last statement may follow the end of the incarnation.
    key: Option<SecretKey>,
    /// The highest number in a statement, and the earliest time of the next statement.
    stated: u64,
    state_at: Instant,
    /// The highest number for which a leave need not wait.
    confirmed: u64,
    /// The time of the last broadcast, and of the last that went only to neighbours that send no confirmations.
    sent_at: Instant,
    sent_to_json_at: Option<Instant>,
}

impl OwnBroadcasts {
    pub(super) fn new(id: MemberId, first: u64, key: Option<SecretKey>) -> Self {
        let (sent, before) = (Span { low: first, high: first }, first - 1);
        OwnBroadcasts {
            id,
            sent,
            key,
            stated: before,
            state_at: Instant::START,
            confirmed: before,
            sent_at: Instant::START,
            sent_to_json_at: None,
        }
    }

    pub(super) fn record_sent(&mut self, now: Instant, number: u64, audience: Audience) {
        (self.sent.high, self.sent_at) = (number, now);
        self.record_audience(audience);
    }

    /// Stops waiting for a confirmation if none can come.
    pub(super) fn record_audience(&mut self, audience: Audience) {
        match audience {
            Audience::Confirming => return,
            Audience::JsonOnly => self.sent_to_json_at = Some(self.sent_at),
            Audience::Empty => {}
        }
        self.confirmed = self.sent.high;
    }

    pub(super) fn handle_confirmed(&mut self, number: u64) {
        self.confirmed = number.clamp(self.confirmed, self.sent.high);
    }

    pub(super) fn unconfirmed(&self) -> Option<Span> {
        (self.confirmed < self.sent.high).then(|| Span { low: self.confirmed + 1, ..self.sent })
    }

    /// Returns the warning for a leave at `now`, if broadcasts may not have left this peer.
    pub(super) fn leave_warning(&self, now: Instant) -> Option<String> {
        if let Some(Span { low, high }) = self.unconfirmed() {
            let count = high - low + 1;
            return Some(format!(
                "leaving although no neighbour has confirmed {count} of this peer's broadcasts; they may be lost"
            ));
        }
        self.sent_to_json_at.filter(|at| now.since(*at) < BROADCAST_FLUSH_TIME_MAX)?;
        Some(
            "leaving just after a broadcast, which may be lost; neighbours of the JSON protocol cannot confirm it"
                .to_owned(),
        )
    }

    /// Makes the next statement due at once.
    pub(super) fn hurry(&mut self) {
        self.state_at = Instant::START;
    }

    /// Returns a new statement if one is due.
    pub(super) fn poll_head(&mut self, now: Instant) -> Option<Head> {
        (now >= self.deadline()).then(|| {
            (self.stated, self.state_at) = (self.sent.high, now + STATEMENT_INTERVAL);
            Head::new(self.id, self.sent, self.key.as_ref())
        })
    }

    pub(super) fn deadline(&self) -> Instant {
        if self.stated < self.sent.high { self.state_at } else { Instant::NEVER }
    }
}
