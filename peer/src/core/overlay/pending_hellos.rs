//! Holds the `HELLO`s of peers that are not in the view yet.
//!
//! The view may lag, so such a handshake waits and its rumors are buffered. Any client can claim to be newer than the
//! view, and thousands may do so. The wait and the buffers are therefore bounded, and the entries are rechecked only
//! when the view or this peer's membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{HELD_BYTES_MAX, HELD_MAX, HELLO_WAIT_MAX};
use coterie_common::wire::message::{ClusterId, Rumor};
use coterie_common::{Epoch, Instant, MemberId};

use super::link::Hello;
use crate::core::Counter;
use crate::core::effect::ConnectionId;

/// The delay before a held `HELLO` triggers a request for changes, and the interval between such requests. A seed with
/// few sessions pushes a join within milliseconds. One with thousands takes up to a ping interval.
const CHANGES_REQUEST_DELAY: Knob<(Duration, Duration)> =
    Knob::new("CHANGES_REQUEST_DELAY", (Duration::from_millis(100), Duration::from_millis(500)));

/// A `HELLO` from a peer that is not in the view yet.
#[derive(Clone, Debug)]
pub(super) struct HeldHello {
    /// The sender's claimed identity.
    pub(super) hello: Hello,
    /// The arrival time.
    since: Instant,
    /// The rumors received on this connection since the `HELLO`, in order.
    pub(super) rumors: Vec<Rumor>,
}

impl HeldHello {
    /// Returns when the handshake times out.
    pub(super) fn until(&self) -> Instant {
        self.since + HELLO_WAIT_MAX.get()
    }
}

/// The state against which a `HELLO` is checked: this peer's cluster, epoch and member ID.
pub(super) type ViewStamp = (Option<ClusterId>, Epoch, Option<MemberId>);

/// The handshakes that wait for the view.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingHellos {
    waiting: BTreeMap<ConnectionId, HeldHello>,
    /// An index of `waiting` by arrival time.
    by_age: BTreeSet<(Instant, ConnectionId)>,
    /// The total size of the held rumors, including their `via` names.
    bytes: usize,
    /// The state at the last check.
    checked_against: Option<ViewStamp>,
    /// Whether another peer claimed that this member has ended. Only the seeds can confirm that.
    is_own_end_claimed: bool,
    /// The earliest time of the next request for changes.
    next_request_at: Instant,
}

impl PendingHellos {
    /// Holds a `HELLO`.
    pub(super) fn add(&mut self, now: Instant, connection: ConnectionId, hello: Hello) {
        let before = self.waiting.insert(connection, HeldHello { hello, since: now, rumors: Vec::new() });
        assert!(before.is_none(), "{connection:?} already has a held HELLO: {before:?}");
        self.by_age.insert((now, connection));
    }

    /// Returns the `HELLO` held for a connection.
    pub(super) fn get(&self, connection: ConnectionId) -> Option<&HeldHello> {
        self.waiting.get(&connection)
    }

    /// Removes and returns the `HELLO` held for a connection.
    pub(super) fn remove(&mut self, connection: ConnectionId) -> Option<HeldHello> {
        let held = self.waiting.remove(&connection)?;
        self.by_age.remove(&(held.since, connection));
        self.bytes -= held.rumors.iter().map(Rumor::bytes).sum::<usize>();
        Some(held)
    }

    /// Returns the waiting connections in ID order.
    pub(super) fn connections(&self) -> impl Iterator<Item = ConnectionId> + '_ {
        self.waiting.keys().copied()
    }

    /// Returns the connections to recheck: all if `stamp` has changed, and otherwise those that timed out.
    pub(super) fn poll_rechecks(&mut self, now: Instant, stamp: ViewStamp) -> Vec<ConnectionId> {
        if self.checked_against.replace(stamp) != Some(stamp) {
            return self.connections().collect();
        }
        let is_expired = |(since, _): &&(Instant, ConnectionId)| now >= *since + HELLO_WAIT_MAX.get();
        self.by_age.iter().take_while(is_expired).map(|(_, connection)| *connection).collect()
    }

    /// Buffers a rumor until its sender becomes a neighbour. If the rumor is dropped, returns the counter to
    /// increment.
    pub(super) fn hold_rumor(&mut self, connection: ConnectionId, rumor: Rumor) -> Result<(), Counter> {
        let bytes = self.bytes + rumor.bytes();
        let held = self.waiting.get_mut(&connection).ok_or(Counter::FramesOutOfPlace)?;
        if !rumor.fits() || bytes > HELD_BYTES_MAX.get() || held.rumors.len() >= HELD_MAX.get() {
            return Err(Counter::GossipHeldOverLimit);
        }
        self.bytes = bytes;
        held.rumors.push(rumor);
        Ok(())
    }

    /// Records a claim that this member has ended. Any client can repeat that claim, so it shares the rate limit of the
    /// requests for changes.
    pub(super) fn record_own_end_claim(&mut self) {
        self.is_own_end_claimed = true;
    }

    /// Returns whether a request for changes is due, and if so records it. One request covers all current and imminent
    /// handshakes, because seeds rate-limit requests.
    #[must_use]
    pub(super) fn poll_changes_request(&mut self, now: Instant) -> bool {
        let is_due = now >= self.changes_request_at();
        if is_due {
            self.is_own_end_claimed = false;
            self.next_request_at = now + CHANGES_REQUEST_DELAY.get().1;
        }
        is_due
    }

    /// Returns when to request changes: shortly after the oldest `HELLO`, or as soon as allowed if this member may have
    /// ended.
    fn changes_request_at(&self) -> Instant {
        let first = self.by_age.first().map(|(since, _)| *since + CHANGES_REQUEST_DELAY.get().0);
        let wanted = if self.is_own_end_claimed { Some(Instant::START) } else { first };
        wanted.map_or(Instant::NEVER, |at| at.max(self.next_request_at))
    }

    /// Returns the time of the next handshake timeout or request for changes.
    pub(super) fn deadline(&self) -> Instant {
        let first = self.by_age.first().map(|(since, _)| *since + HELLO_WAIT_MAX.get());
        first.unwrap_or(Instant::NEVER).min(self.changes_request_at())
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub(super) fn verify(&self) {
        let by_age: BTreeSet<_> = self.waiting.iter().map(|(it, held)| (held.since, *it)).collect();
        assert_eq!(self.by_age, by_age, "the age index must match the held HELLOs");
        let bytes: usize = self.waiting.values().flat_map(|held| &held.rumors).map(Rumor::bytes).sum();
        assert_eq!(self.bytes, bytes, "the byte count must match the held rumors");
    }
}
