//! The registration: sent to one seed at a time, and retried until it is answered.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::REGISTRATION_TIME_MAX;
use coterie_common::{Backoff, Instant};

use crate::core::effect::SeedSlot;

/// The initial and maximum backoff after a rejection (a guess). After a timeout the peer retries immediately, with
/// another seed if possible.
const ASK_AGAIN: Knob<(Duration, Duration)> =
    Knob::new("ASK_AGAIN", (Duration::from_millis(250), Duration::from_secs(5)));

/// The margin that later attempts add to the seed's own time limit. An earlier retry would only join the same ballot
/// again.
const ANSWER_TRAVELS: Knob<Duration> = Knob::new("ANSWER_TRAVELS", Duration::from_secs(1));

/// The timeout of the first attempt. A seed with a hung disk may learn of the entry only after seconds, while another
/// seed joins the same ballot and answers sooner. Only the first attempt is this short, so a mass join at most doubles
/// the requests.
const FIRST_ANSWERS: Knob<Duration> = Knob::new("FIRST_ANSWERS", Duration::from_millis(500));

/// The state of this peer's registration. At most one attempt is in flight.
#[derive(Clone, Debug)]
pub(super) struct RegistrationAttempt {
    /// The seed and the deadline of the attempt in flight.
    under_way: Option<(SeedSlot, Instant)>,
    /// The seeds that timed out but may still answer. A late admission from one of them counts.
    owing: BTreeSet<SeedSlot>,
    /// The earliest time of the next attempt.
    not_before: Instant,
    /// Grows only with rejections, because a timeout is already a delay.
    backoff: Backoff,
    /// The seeds that have sent a final rejection since the last admission.
    final_rejections: BTreeSet<SeedSlot>,
}

impl RegistrationAttempt {
    /// Creates the state in which the first attempt is due immediately.
    pub(super) fn new() -> Self {
        let backoff = Backoff::new(ASK_AGAIN.get().0, ASK_AGAIN.get().1);
        let final_rejections = BTreeSet::new();
        RegistrationAttempt {
            under_way: None,
            owing: BTreeSet::new(),
            not_before: Instant::START,
            backoff,
            final_rejections,
        }
    }

    /// Records a seed's final rejection, and returns the number of seeds that have sent one.
    pub(super) fn turned_away_by(&mut self, seed: SeedSlot) -> usize {
        self.final_rejections.insert(seed);
        self.final_rejections.len()
    }

    /// Returns the seed of the attempt in flight.
    pub(super) fn at(&self) -> Option<SeedSlot> {
        self.under_way.map(|(seed, _)| seed)
    }

    /// Abandons the attempt in flight if it has timed out, and returns its seed.
    pub(super) fn expired(&mut self, now: Instant) -> Option<SeedSlot> {
        let (seed, _) = self.under_way.take_if(|(_, until)| now >= *until)?;
        self.owing.insert(seed);
        Some(seed)
    }

    /// Returns whether another attempt is due, regardless of whether a session is open.
    pub(super) fn may_begin(&self, now: Instant) -> bool {
        self.under_way.is_none() && now >= self.not_before
    }

    /// Records an attempt with `seed`.
    pub(super) fn begin(&mut self, now: Instant, seed: SeedSlot) {
        assert!(self.under_way.is_none(), "a registration is already in flight at {:?}", self.under_way);
        let patience = if self.owing.is_empty() {
            FIRST_ANSWERS.get()
        } else {
            REGISTRATION_TIME_MAX.get() + ANSWER_TRAVELS.get()
        };
        self.under_way = Some((seed, now + patience));
    }

    /// Records a seed's answer, and returns whether it counts. After a timeout only an admission counts, because a
    /// newer attempt may still succeed.
    pub(super) fn answered(&mut self, seed: SeedSlot, admits: bool) -> bool {
        let was_late = self.owing.remove(&seed);
        self.under_way.take_if(|(at, _)| *at == seed).is_some() || admits && was_late
    }

    /// Stops waiting for a seed whose session has ended.
    pub(super) fn end_at(&mut self, seed: SeedSlot) {
        let _ = self.answered(seed, false);
    }

    /// Abandons all attempts when the run ID changes. Returns the timed-out seeds that may still answer.
    pub(super) fn end(&mut self) -> BTreeSet<SeedSlot> {
        self.under_way = None;
        std::mem::take(&mut self.owing)
    }

    /// Backs off after a rejection. `jitter`, from 0 to 1, spreads out peers that were rejected together, for example
    /// during a loss of quorum.
    pub(super) fn refused(&mut self, now: Instant, chance: f64) {
        self.not_before = now + self.backoff.pause_with_jitter(chance);
    }

    /// Delays the next attempt until `at`, replacing any backoff.
    pub(super) fn wait_until(&mut self, at: Instant) {
        self.not_before = at;
    }

    /// Resets the rejections and the backoff after an admission.
    pub(super) fn granted(&mut self) {
        self.final_rejections.clear();
        // If a timed-out seed admitted this peer, the newer attempt may still be answered.
        self.owing.extend(self.under_way.take().map(|(seed, _)| seed));
        self.backoff.reset();
    }

    /// Returns the next deadline. Without a session, no new attempt is due.
    pub(super) fn deadline(&self, has_session: bool) -> Instant {
        match self.under_way {
            Some((_, until)) => until,
            None if has_session => self.not_before,
            None => Instant::NEVER,
        }
    }
}
