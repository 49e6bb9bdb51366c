//! Checks that the seeds still have the history that this peer's view came from.
//!
//! If all seeds are restored from an older copy, the cluster keeps its name and reuses epochs for other changes. A
//! restore restarts every seed, so a session that has stayed open proves that none happened. Such a session is
//! *verified*. A member without a verified session runs this check against one ready seed:
//!
//! ```text
//! peer                              seed
//!   | Confirm(own id) --------------> |   a linearizable read
//!   | <------------- Confirmed(epoch) |   older than the view: the seeds were restored
//!   | ListRequest ------------------> |
//!   | <------- Changes, Catalog, List |   contradicts the view or the catalog: the seeds were restored
//! ```
//!
//! The first step is cheap and finds most restores. The second finds those where the seeds have already passed the
//! peer's epoch again. A lagging seed cannot cause a false alarm, because it answers the read only after it has caught
//! up. A read that fails is repeated.
//!
//! Each step starts after a random delay that grows with the cluster, which bounds the load on the seeds. A verified
//! session vouches for other sessions, so a failover or a rolling restart usually needs no check.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::REGISTRATION_TIME_MAX;
use coterie_common::message::SessionMessage;
use coterie_common::{Address, Epoch, Instant, Leaders, MemberId, Message, View};
use rand::RngExt;

use super::SeedSessions;
use super::session::SessionState;
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::SeedSlot;

/// All members together send at most this many reads per second, on average.
const READS_PER_SECOND: Knob<u32> = Knob::new("READS_PER_SECOND", 1_000);

/// All members together ask for at most this many list entries per second, on average. That takes about a tenth of a
/// core, divided among the seeds.
const LISTED_PER_SECOND: Knob<u32> = Knob::new("LISTED_PER_SECOND", 1_000_000);

/// The pause after a step that failed or was inconclusive.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The progress of the check that the seeds were not restored from an older copy.
#[derive(Clone, Debug, Default)]
pub(super) struct HistoryCheck {
    step: Step,
    /// No check starts before this time.
    not_before: Instant,
    /// When this peer was last admitted.
    admitted: Instant,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    /// No check is needed, or no seed is ready.
    #[default]
    Idle,
    ReadDue {
        at: Instant,
    },
    /// The read was sent when the view was at `epoch` and the leaders of the elections were at `leaders`.
    Reading {
        seed: SeedSlot,
        epoch: Epoch,
        leaders: Epoch,
        until: Instant,
    },
    ListDue {
        seed: SeedSlot,
        at: Instant,
    },
    Listing {
        seed: SeedSlot,
        until: Instant,
    },
}

/// The result of comparing a seed's answer with the view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// The answer agrees with the view, or was not asked for.
    Consistent,
    /// The seeds have removed this member after the epoch of its view.
    Removed,
    /// The seeds have another history than the view.
    Diverged,
}

impl HistoryCheck {
    /// Abandons a check that uses the session with `ended`.
    pub(super) fn handle_session_ended(&mut self, now: Instant, ended: SeedSlot) {
        if let Step::Reading { seed, .. } | Step::ListDue { seed, .. } | Step::Listing { seed, .. } =
            self.step
            && seed == ended
        {
            self.retry(now);
        }
    }

    fn retry(&mut self, now: Instant) {
        self.step = Step::Idle;
        self.not_before = now + RETRY_AFTER;
    }

    pub(super) fn deadline(&self) -> Instant {
        match self.step {
            Step::Idle => Instant::NEVER,
            Step::ReadDue { at } | Step::ListDue { at, .. } => at,
            Step::Reading { until, .. } | Step::Listing { until, .. } => until,
        }
    }
}

/// Returns a random delay before a read, for a cluster of `members`.
fn read_delay(cx: &mut Context, members: usize) -> Duration {
    Duration::from_secs_f64(members as f64 / f64::from(READS_PER_SECOND.get()) * cx.rng.random::<f64>())
}

/// Returns a random delay before a list request, for a cluster of `members`.
fn list_delay(cx: &mut Context, members: usize) -> Duration {
    Duration::from_secs_f64(
        (members as f64).powi(2) / f64::from(LISTED_PER_SECOND.get()) * cx.rng.random::<f64>(),
    )
}

impl SeedSessions {
    /// Returns whether the seed is known to have the history of this peer's view.
    pub(crate) fn is_verified(&self, seed: SeedSlot) -> bool {
        let slot = self.slots.get(seed);
        slot.is_verified && slot.is_up()
    }

    /// Records an admission, and marks its session as verified if `is_verified`.
    pub(super) fn verify_by_admission(&mut self, now: Instant, seed: SeedSlot, is_verified: bool) {
        self.slots.get_mut(seed).is_verified |= is_verified;
        self.history.admitted = now;
    }

    /// Returns whether an `Ended` on this session may be about a former incarnation from a discarded history. Restored
    /// seeds report their present epoch for such an incarnation, so the epoch does not show which one has ended.
    pub(crate) fn may_end_former_incarnation(&self, seed: SeedSlot) -> bool {
        self.slots.get(seed).names_unverified_incarnation
    }

    /// Returns whether the session was opened after the last admission, so that the seed knows no earlier incarnation
    /// on it.
    pub(crate) fn is_newer_than_admission(&self, seed: SeedSlot) -> bool {
        matches!(self.slots.get(seed).state, SessionState::Up { since, .. } if since > self.history.admitted)
    }

    /// Handles the answer to a ping sent at `pinged`. If a verified seed was ready after another ready seed's session
    /// was opened, then both belong to one quorum and have one history.
    pub(crate) fn handle_pong(&mut self, seed: SeedSlot, pinged: Instant, is_ready: bool) {
        self.slots.get_mut(seed).is_ready = is_ready;
        if is_ready && self.is_verified(seed) {
            for slot in self.slots.iter_mut() {
                let was_open = matches!(slot.state, SessionState::Up { since, .. } if since <= pinged);
                slot.is_verified |= was_open && slot.is_ready;
            }
        }
    }

    /// Forgets what was learned from the former history: the verified sessions, the lease grants and the seed list.
    pub(crate) fn forget_history(&mut self) {
        self.slots.iter_mut().for_each(|slot| slot.is_verified = false);
        self.leases.clear();
        self.slots.reset_to_initial_list();
    }

    /// Starts or continues the history check. `own` is `None` while this peer joins or leaves. `leaders` is the
    /// epoch of the known leaders. Returns whether it has sent a read.
    #[must_use]
    pub(crate) fn poll_history(
        &mut self,
        cx: &mut Context,
        own: Option<MemberId>,
        view: &View,
        leaders: Epoch,
    ) -> bool {
        let Some(own) = own.filter(|_| !self.open().any(|seed| self.is_verified(seed))) else {
            self.history.step = Step::Idle;
            return false;
        };
        let ready = self.introduced().find(|seed| self.slots.get(*seed).is_ready);
        if self.history.step == Step::Idle && ready.is_some() {
            let at = cx.now.max(self.history.not_before) + read_delay(cx, view.len());
            self.history.step = Step::ReadDue { at };
        }
        if cx.now < self.history.deadline() {
            return false;
        }
        // The seed gives up a read after `REGISTRATION_TIME_MAX`.
        let until = cx.now + REGISTRATION_TIME_MAX.get() + RETRY_AFTER;
        match (self.history.step, ready) {
            (Step::ReadDue { .. }, Some(seed)) => {
                cx.count(Counter::HistoryChecks);
                self.send(cx, seed, Message::Session(SessionMessage::Confirm(own)));
                self.history.step = Step::Reading { seed, epoch: view.epoch, leaders, until };
                return true;
            }
            (Step::ListDue { seed, .. }, _) => {
                // The seed omits the requester from the list. No member has this address, so the list is complete.
                let requester = Some(Address::new([0, 0, 0, 0].into(), 1));
                self.send(cx, seed, Message::Session(SessionMessage::ListRequest { requester }));
                self.history.step = Step::Listing { seed, until };
            }
            // A late answer on this session could be taken for the answer to the next request.
            (Step::Reading { seed, .. } | Step::Listing { seed, .. }, _) => {
                self.close(cx, seed, "did not answer a read");
            }
            (Step::ReadDue { .. } | Step::Idle, _) => self.history.step = Step::Idle,
        }
        false
    }

    /// Starts the check again after a pause, because its read was inconclusive.
    pub(crate) fn repeat_history_check(&mut self, now: Instant) {
        self.history.retry(now);
    }

    /// If a read is pending at `from`, returns the epoch that the known leaders had when it was sent, and the leaders
    /// that the seed has announced.
    pub(crate) fn leaders_of_read(&self, from: SeedSlot) -> Option<(Epoch, Arc<Leaders>)> {
        let Step::Reading { seed, leaders, .. } = self.history.step else { return None };
        (seed == from).then(|| (leaders, Arc::clone(&self.slots.get(seed).leaders)))
    }

    /// Compares a seed's answer to the linearizable read with the view.
    #[must_use]
    pub(crate) fn handle_confirmed(
        &mut self,
        cx: &mut Context,
        from: SeedSlot,
        view: &View,
        read_epoch: Epoch,
        is_member: bool,
    ) -> Comparison {
        let Step::Reading { seed, epoch, .. } = self.history.step else { return Comparison::Consistent };
        if seed != from {
            return Comparison::Consistent;
        }
        // Compare with the epoch at the time of the read, because another seed may have pushed changes since.
        if read_epoch < epoch || (!is_member && read_epoch <= view.epoch) {
            return Comparison::Diverged;
        }
        if !is_member {
            return Comparison::Removed;
        }
        self.history.step = Step::ListDue { seed, at: cx.now + list_delay(cx, view.len()) };
        Comparison::Consistent
    }

    /// Compares the seed's list with the view. The seed sends pending changes first, so the epochs usually match.
    #[must_use]
    pub(crate) fn handle_list(
        &mut self,
        cx: &mut Context,
        from: SeedSlot,
        view: &View,
        list: &View,
        has_other_services: bool,
    ) -> Comparison {
        if !matches!(self.history.step, Step::Listing { seed, .. } if seed == from) {
            return Comparison::Consistent;
        }
        if has_other_services || !view.is_consistent_with(list, &[]) {
            return Comparison::Diverged;
        }
        if list.epoch == view.epoch {
            self.slots.get_mut(from).is_verified = true;
        } else {
            let at = cx.now + RETRY_AFTER + list_delay(cx, view.len());
            self.history.step = Step::ListDue { seed: from, at };
        }
        Comparison::Consistent
    }
}
