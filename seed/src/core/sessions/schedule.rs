//! Decides when each session gets its pending changes.
//!
//! A push costs one write per session, whatever it holds. The schedule bounds the rate of these writes, so that a steady
//! stream of changes cannot saturate a seed. It serves sessions in groups, which share an epoch and so an encoding.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::knob::Knob;

use crate::core::coalesce::Coalescer;
use crate::core::effect::SessionId;

/// The time for which a push of joins may wait for more joins: per session, and in total. The values are estimated from
/// the time that 2,000 peers took to join. The total is half the time for which a neighbour holds the hello of an
/// unknown newcomer.
const JOINS_WAIT: Knob<(Duration, Duration)> =
    Knob::new("JOINS_WAIT", (Duration::from_millis(1), Duration::from_secs(1)));

/// The longest pause after an urgent push: per recipient, and in total. The first value is about ten times the cost of
/// a write.
const URGENT_WAIT: (Duration, Duration) = (Duration::from_micros(200), Duration::from_secs(2));

/// The same for the readers of services. The total is a quarter of the default time for which a stopping service drains.
const READERS_WAIT: (Duration, Duration) = (URGENT_WAIT.0, Duration::from_millis(500));

/// The number of recipients below which no pause follows an urgent push.
const PACED_RECIPIENTS_MIN: usize = 200;

/// The number of groups that take turns in a large cluster. A turn then delays an urgent push by a few milliseconds.
const GROUPS: u32 = 32;

/// The rule by which a session's pending changes become due. Lanes are served in this order.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lane {
    /// The session waits for the result of its own request, or would soon need the whole view.
    Immediate,
    /// The session reads services, and lacks a removal or a withdrawal.
    UrgentReader,
    /// The session reads no services, and lacks a removal.
    Urgent,
    /// The changes can wait for further ones.
    Batched,
    /// The changes can wait, and the cluster is so large that the members that read no services take turns.
    Rotating,
}

impl Lane {
    /// All lanes, in the order of their declaration.
    pub(super) const ALL: [Lane; 5] =
        [Lane::Immediate, Lane::UrgentReader, Lane::Urgent, Lane::Batched, Lane::Rotating];
}

/// The numbers of sessions from which the pauses follow.
///
/// They include the sessions with a push in flight. Otherwise one session that is ready early would end a pause.
#[derive(Clone, Copy, Debug)]
pub(super) struct Audience {
    pub(super) sessions: usize,
    /// The sessions that get pushes and read services.
    pub(super) readers: usize,
    /// The other sessions that get pushes.
    pub(super) others: usize,
}

/// The timers of all lanes.
#[derive(Clone, Debug, Default)]
pub(super) struct Schedule {
    urgent_readers: Coalescer,
    urgent: Coalescer,
    batched: Coalescer,
    /// The group that had the last turn.
    turn: u64,
    next_turn: Instant,
    /// Whether a session waits for its group's turn.
    is_turn_pending: bool,
}

impl Schedule {
    /// Returns those of the `waiting` sessions of `lane` that are due, and schedules the others.
    ///
    /// Each group has one turn per `round`.
    pub(super) fn take_due(
        &mut self,
        now: Instant,
        lane: Lane,
        mut waiting: Vec<SessionId>,
        audience: Audience,
        round: Duration,
    ) -> Vec<SessionId> {
        let paced = |recipients| if recipients < PACED_RECIPIENTS_MIN { 0 } else { recipients };
        let (coalescer, (each, max), recipients) = match lane {
            Lane::Immediate => return waiting,
            Lane::UrgentReader => (&mut self.urgent_readers, READERS_WAIT, paced(audience.readers)),
            Lane::Urgent => (&mut self.urgent, URGENT_WAIT, paced(audience.others)),
            Lane::Batched => (&mut self.batched, JOINS_WAIT.get(), audience.sessions),
            Lane::Rotating => return self.take_turn(now, waiting, round),
        };
        if waiting.is_empty() {
            coalescer.clear_pending();
        } else if !coalescer.try_send(now, each, max, recipients) {
            waiting.clear();
        }
        waiting
    }

    fn take_turn(&mut self, now: Instant, mut waiting: Vec<SessionId>, round: Duration) -> Vec<SessionId> {
        self.is_turn_pending = !waiting.is_empty();
        if !self.is_turn_pending || now < self.next_turn {
            return Vec::new();
        }
        self.next_turn = now + round / GROUPS;
        self.turn = (self.turn + 1) % u64::from(GROUPS);
        waiting.retain(|id| id.0 % u64::from(GROUPS) == self.turn);
        waiting
    }

    /// Records that a session waits in `lane`.
    pub(super) fn mark_pending(&mut self, lane: Lane) {
        match lane {
            Lane::Immediate => {}
            Lane::UrgentReader => self.urgent_readers.mark_pending(),
            Lane::Urgent => self.urgent.mark_pending(),
            Lane::Batched => self.batched.mark_pending(),
            Lane::Rotating => self.is_turn_pending = true,
        }
    }

    /// Returns when the next waiting session is due.
    pub(super) fn deadline(&self) -> Instant {
        let turn = if self.is_turn_pending { self.next_turn } else { Instant::NEVER };
        turn.min(self.urgent_readers.deadline()).min(self.urgent.deadline()).min(self.batched.deadline())
    }
}
