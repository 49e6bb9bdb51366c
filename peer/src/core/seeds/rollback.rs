//! Checks that the seeds still have the history that this peer's view came from.
//!
//! If all seeds are restored from an older copy, the cluster keeps its name and reuses epochs for other changes. A
//! restore restarts every seed, so a session that has stayed open proves that none happened. Such a session is
//! *verified*. A member without a verified session runs this check against one ready seed:
//!
//! ```text
//! peer                              seed
//!   | Confirm(own id) --------------> |   a linearizable read
//!   | <--- Leaders, Topic, Confirmed  |   a part is older than it was before the read: a rollback
//!   | DigestRequest ----------------> |
//!   | <-------------- Changes, Digest |   matches the view and the catalog: no list is needed
//!   | ListRequest ------------------> |
//!   | <------- Changes, Catalog, List |   contradicts the view or the catalog: a rollback
//! ```
//!
//! [`coterie_common::state::rollback`] has both comparisons. The first step is cheap and finds most rollbacks. The second finds
//! those where the seeds have already passed the view's epoch again. Leaders and topics need no second step, because
//! the peer compares each push of them. A check that loses its session starts again with the read.
//!
//! Each step starts after a random delay that grows with the cluster, which bounds the load on the seeds. A verified
//! session vouches for other sessions, so a failover or a rolling restart usually needs no check.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::REGISTRATION_TIME_MAX;
use coterie_common::state::record::Topic;
use coterie_common::state::rollback::{contradicts, went_back};
use coterie_common::wire::message::{ContentDigest, SessionMessage, TransferMessage};
use coterie_common::{Address, Catalog, Epoch, Instant, MemberId, Message, View};
use rand::RngExt;

use super::SeedSessions;
use super::session::SessionState;
use super::view_requests::ViewRequest;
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

/// The number of digests of another epoch after which the peer requests the list, which it can compare at any epoch.
const DIGESTS_MAX: u32 = 3;

/// A part of the seeds' state that has its own epoch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    View,
    Leaders,
    Topic(Topic),
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::View => f.write_str("view"),
            Part::Leaders => f.write_str("list of leaders"),
            Part::Topic(topic) => write!(f, "shard group {}", topic.name),
        }
    }
}

/// The epochs of the parts that this peer knows. A part at epoch 0 is omitted, because every history has that state.
pub(crate) type PartEpochs = BTreeMap<Part, Epoch>;

/// The proof of a rollback: the seeds' `part` at epoch `theirs` does not continue this peer's at epoch `own`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rollback {
    pub(crate) part: Part,
    pub(crate) own: Epoch,
    pub(crate) theirs: Epoch,
}

/// The progress of the check that the seeds were not restored from an older copy.
#[derive(Clone, Debug, Default)]
pub(super) struct HistoryCheck {
    step: Step,
    /// The known epochs when the latest read was sent.
    before_read: PartEpochs,
    /// The number of digests that this check may still request in place of the list.
    digests_left: u32,
    /// Whether a digest is unlikely to match. This outlasts the session, so that a repeated check needs one request less.
    needs_list: bool,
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
    Reading {
        seed: SeedSlot,
        until: Instant,
    },
    /// The seed has answered the read with the epoch of its `view`. Its first push of a topic may come later.
    Comparing {
        seed: SeedSlot,
        view: Epoch,
        until: Instant,
    },
    ListDue {
        seed: SeedSlot,
        at: Instant,
    },
    /// The request for the digest or the list waits in the queue of the session.
    ListQueued {
        seed: SeedSlot,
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
        if let Step::Reading { seed, .. }
        | Step::Comparing { seed, .. }
        | Step::ListDue { seed, .. }
        | Step::ListQueued { seed }
        | Step::Listing { seed, .. } = self.step
            && seed == ended
        {
            self.retry(now);
        }
    }

    /// Waits at least until `time` for an answer from `from`.
    pub(super) fn postpone(&mut self, from: SeedSlot, time: Instant) {
        if let Step::Reading { seed, until }
        | Step::Comparing { seed, until, .. }
        | Step::Listing { seed, until } = &mut self.step
            && *seed == from
        {
            *until = time.max(*until);
        }
    }

    /// Makes the check request the list, which the peer can compare at any epoch.
    pub(super) fn skip_digests(&mut self) {
        self.needs_list = true;
    }

    fn may_request_digest(&self) -> bool {
        self.digests_left > 0 && !self.needs_list
    }

    fn retry(&mut self, now: Instant) {
        self.step = Step::Idle;
        self.not_before = now + RETRY_AFTER;
    }

    pub(super) fn deadline(&self) -> Instant {
        match self.step {
            Step::Idle | Step::ListQueued { .. } => Instant::NEVER,
            Step::ReadDue { at } | Step::ListDue { at, .. } => at,
            Step::Reading { until, .. } | Step::Comparing { until, .. } | Step::Listing { until, .. } => {
                until
            }
        }
    }
}

/// Returns until when the answer to a request of `now` may take. The seed gives up a read after `REGISTRATION_TIME_MAX`.
fn answer_deadline(now: Instant) -> Instant {
    now + REGISTRATION_TIME_MAX.get() + RETRY_AFTER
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
        slot.session.is_verified && slot.is_up()
    }

    /// Records an admission, and marks its session as verified if `is_verified`.
    pub(super) fn verify_by_admission(&mut self, now: Instant, seed: SeedSlot, is_verified: bool) {
        self.slots.get_mut(seed).session.is_verified |= is_verified;
        self.history.admitted = now;
    }

    /// Returns whether an `Ended` on this session may be about a former incarnation from a discarded history. Restored
    /// seeds report their present epoch for such an incarnation, so the epoch does not show which one has ended.
    pub(crate) fn may_end_former_incarnation(&self, seed: SeedSlot) -> bool {
        self.slots.get(seed).session.names_unverified_incarnation
    }

    /// Returns whether the session was opened after the last admission, so that the seed knows no earlier incarnation
    /// on it.
    pub(crate) fn is_newer_than_admission(&self, seed: SeedSlot) -> bool {
        matches!(self.slots.get(seed).state, SessionState::Up { since, .. } if since > self.history.admitted)
    }

    /// Handles the answer to a ping sent at `pinged`. If a verified seed was ready after another ready seed's session
    /// was opened, then both belong to one quorum and have one history.
    pub(crate) fn handle_pong(&mut self, seed: SeedSlot, pinged: Instant, is_ready: bool) {
        let session = &mut self.slots.get_mut(seed).session;
        (session.has_pong, session.is_ready) = (true, is_ready);
        if is_ready && self.is_verified(seed) {
            for slot in self.slots.iter_mut() {
                let was_open = matches!(slot.state, SessionState::Up { since, .. } if since <= pinged);
                slot.session.is_verified |= was_open && slot.session.is_ready;
            }
        }
    }

    /// Forgets what was learned from the former history: the verified sessions, the lease grants and the seed list.
    pub(crate) fn forget_history(&mut self) {
        self.slots.iter_mut().for_each(|slot| slot.session.is_verified = false);
        self.history.step = Step::Idle;
        self.leases.clear();
        self.slots.reset_to_initial_list();
    }

    /// Starts or continues the history check. `own` is `None` while this peer joins or leaves.
    pub(crate) fn poll_history(
        &mut self,
        cx: &mut Context,
        own: Option<MemberId>,
        view: &View,
        known: impl FnOnce() -> PartEpochs,
    ) {
        let Some(own) = own.filter(|_| !self.open().any(|seed| self.is_verified(seed))) else {
            self.history.step = Step::Idle;
            self.history.needs_list = false;
            return;
        };
        let ready = self.introduced().find(|seed| self.slots.get(*seed).session.is_ready);
        if self.history.step == Step::Idle && ready.is_some() {
            let at = cx.now.max(self.history.not_before) + read_delay(cx, view.len());
            self.history.step = Step::ReadDue { at };
        }
        if cx.now < self.history.deadline() {
            return;
        }
        match (self.history.step, ready) {
            (Step::ReadDue { .. }, Some(seed)) => {
                cx.count(Counter::HistoryChecks);
                self.send(cx, seed, Message::Session(SessionMessage::Confirm(own)));
                self.history.step = Step::Reading { seed, until: answer_deadline(cx.now) };
                self.history.before_read = known();
                self.history.digests_left = DIGESTS_MAX;
            }
            (Step::ListDue { seed, .. }, _) => {
                self.view_requests(seed).push(ViewRequest::Comparison);
                self.history.step = Step::ListQueued { seed };
            }
            // A late answer on this session could be taken for the answer to the next request.
            (Step::Reading { seed, .. } | Step::Listing { seed, .. }, _) => {
                self.close(cx, seed, "did not answer a read");
            }
            (Step::Comparing { .. }, _) => self.history.retry(cx.now),
            (Step::ReadDue { .. }, None) => self.history.step = Step::Idle,
            (Step::Idle | Step::ListQueued { .. }, _) => {}
        }
    }

    /// Returns the request for the digest or the list, whose turn has come. Returns `None` if the check has ended since.
    pub(super) fn begin_comparison(&mut self, now: Instant, seed: SeedSlot) -> Option<SessionMessage> {
        if self.history.step != (Step::ListQueued { seed }) {
            return None;
        }
        self.history.step = Step::Listing { seed, until: answer_deadline(now) };
        if self.history.may_request_digest() {
            self.history.digests_left -= 1;
            return Some(SessionMessage::Transfer(TransferMessage::DigestRequest));
        }
        // The seed omits the requester from the list. No member has this address, so the list is complete.
        Some(SessionMessage::ListRequest { requester: Some(Address::new([0, 0, 0, 0].into(), 1)) })
    }

    /// Handles a seed's answer to the linearizable read. Returns `None` if no read is pending at `from`.
    #[must_use]
    pub(crate) fn handle_confirmed(
        &mut self,
        from: SeedSlot,
        view: &View,
        read_epoch: Epoch,
        is_member: bool,
    ) -> Option<Comparison> {
        let Step::Reading { seed, until } = self.history.step else { return None };
        if seed != from {
            return None;
        }
        if !is_member {
            return Some(if read_epoch <= view.epoch { Comparison::Diverged } else { Comparison::Removed });
        }
        self.history.step = Step::Comparing { seed, view: read_epoch, until };
        Some(Comparison::Consistent)
    }

    /// Compares each `known` part with that of the seed which has answered the read. The check continues once that seed
    /// has sent them all. `topic_at` returns the epoch of a topic on a session.
    pub(crate) fn compare_read(
        &mut self,
        cx: &mut Context,
        members: usize,
        known: impl FnOnce() -> PartEpochs,
        topic_at: impl Fn(SeedSlot, &Topic) -> Option<Epoch>,
    ) -> Result<(), Rollback> {
        let Step::Comparing { seed: reader, view, .. } = self.history.step else { return Ok(()) };
        let epoch_at = |seed: SeedSlot, part: &Part| match part {
            Part::View => Some(view),
            Part::Leaders => Some(self.slots.get(seed).session.leaders.epoch),
            Part::Topic(topic) => topic_at(seed, topic),
        };
        let (mut is_complete, mut needs_another_read) = (true, false);
        for (part, own) in known() {
            let Some(theirs) = epoch_at(reader, &part) else {
                is_complete = false;
                continue;
            };
            if self.history.before_read.get(&part).is_some_and(|before| went_back(*before, theirs)) {
                return Err(Rollback { part, own, theirs });
            }
            // A session that has ended since pushed this state during the read. The list step covers that for the view.
            needs_another_read |=
                part != Part::View && self.open().all(|seed| epoch_at(seed, &part) < Some(own));
        }
        if needs_another_read {
            self.history.retry(cx.now);
        } else if is_complete {
            self.history.step = Step::ListDue { seed: reader, at: cx.now + list_delay(cx, members) };
        }
        Ok(())
    }

    /// Compares the seed's digest with this peer's. After a difference at the same epoch, the list
    /// decides whether the seeds were rolled back.
    pub(crate) fn handle_digest(
        &mut self,
        cx: &mut Context,
        from: SeedSlot,
        view: &View,
        catalog: &Catalog,
        digest: &ContentDigest,
    ) {
        if !matches!(self.history.step, Step::Listing { seed, .. } if seed == from) {
            return;
        }
        if digest.matches(view, catalog) {
            self.slots.get_mut(from).session.is_verified = true;
        } else if digest.epoch == view.epoch {
            self.history.skip_digests();
            self.history.step = Step::ListDue { seed: from, at: cx.now };
        } else {
            let at = cx.now + RETRY_AFTER + list_delay(cx, view.len());
            self.history.step = Step::ListDue { seed: from, at };
        }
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
        if has_other_services || contradicts(view, list) {
            return Comparison::Diverged;
        }
        if list.epoch == view.epoch {
            self.slots.get_mut(from).session.is_verified = true;
        } else {
            let at = cx.now + RETRY_AFTER + list_delay(cx, view.len());
            self.history.step = Step::ListDue { seed: from, at };
        }
        Comparison::Consistent
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Incarnation, LocalHealth};

    use super::*;
    use crate::core::config::Config;
    use crate::core::effect::Effect;

    const READER: SeedSlot = SeedSlot(0);

    fn known(epoch: u64) -> PartEpochs {
        [(Part::Topic(Topic::shard_group("jobs")), Epoch(epoch))].into()
    }

    /// Sessions with two seeds, of which only `READER` is ready.
    struct Check(SeedSessions, Context);

    impl Check {
        /// Sends the read while the peer has a topic at epoch 5.
        fn start() -> Self {
            let config =
                Config { seeds: vec!["10.0.0.1:1".into(), "10.0.0.2:1".into()], ..Config::default() };
            let mut cx = Context::new(Address::new([127, 0, 0, 1].into(), 1), config.clone(), [1; 32]);
            let mut sessions = SeedSessions::new(&config, &mut cx.rng);
            sessions.poll(&mut cx, None, LocalHealth::HEALTHY);
            for seed in [READER, SeedSlot(1)] {
                sessions.handle_opened(&mut cx, seed);
                sessions.mark_introduced(seed);
            }
            sessions.handle_pong(READER, cx.now, true);
            let mut check = Check(sessions, cx);
            assert!(check.sends_read(5));
            check
        }

        /// Lets the pause before a retry pass, and returns whether the peer then sends a read.
        fn sends_read(&mut self, own: u64) -> bool {
            let Check(sessions, cx) = self;
            cx.now = cx.now + RETRY_AFTER;
            let me = MemberId { address: cx.me, incarnation: Incarnation(1) };
            sessions.poll_history(cx, Some(me), &View::default(), || known(own));
            cx.take_effects().iter().any(|it| {
                matches!(it, Effect::SendToSeed { message: Message::Session(SessionMessage::Confirm(_)), .. })
            })
        }

        /// Answers the read, with the topic's epochs at the peer and on both sessions.
        fn finds_rollback(&mut self, own: u64, reader: Option<u64>, other: Option<u64>) -> bool {
            let Check(sessions, cx) = self;
            let _ = sessions.handle_confirmed(READER, &View::default(), Epoch(0), true);
            let topic_at = |seed, _: &Topic| (if seed == READER { reader } else { other }).map(Epoch);
            sessions.compare_read(cx, 0, || known(own), topic_at).is_err()
        }
    }

    #[test]
    fn push_after_the_read_is_no_rollback() {
        let mut check = Check::start();
        assert!(!check.finds_rollback(7, Some(5), Some(7)));
        assert!(!check.sends_read(7));
    }

    #[test]
    fn second_read_decides_about_the_push_of_an_ended_session() {
        for (epoch, is_rollback) in [(7, false), (5, true)] {
            let mut check = Check::start();
            assert!(!check.finds_rollback(7, Some(5), None));
            assert!(check.sends_read(7));
            assert_eq!(check.finds_rollback(7, Some(epoch), None), is_rollback);
        }
    }

    #[test]
    fn only_the_seed_that_answered_the_read_counts() {
        let mut check = Check::start();
        assert!(!check.finds_rollback(5, None, Some(4)));
        assert!(check.finds_rollback(5, Some(4), Some(5)));
    }
}
