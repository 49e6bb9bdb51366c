//! The registration: sent to one seed at a time, and retried until it is answered.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::REGISTRATION_TIME_MAX;
use coterie_common::{Backoff, Instant};

use crate::core::effect::SeedSlot;

/// The initial and maximum backoff after a rejection or a broken download (a guess). After a timeout the peer retries
/// immediately, with another seed if possible.
const REGISTER_BACKOFF: Knob<(Duration, Duration)> =
    Knob::new("REGISTER_BACKOFF", (Duration::from_millis(250), Duration::from_secs(5)));

/// The margin that later attempts add to the seed's own time limit. An earlier retry would only join the same ballot
/// again.
const ANSWER_MARGIN: Knob<Duration> = Knob::new("ANSWER_MARGIN", Duration::from_secs(1));

/// The timeout of the first attempt. A seed with a hung disk may learn of the entry only after seconds, while another
/// seed joins the same ballot and answers sooner. Only the first attempt is this short, so a mass join at most doubles
/// the requests.
const FIRST_ATTEMPT_TIMEOUT: Knob<Duration> = Knob::new("FIRST_ATTEMPT_TIMEOUT", Duration::from_millis(500));

/// The state of this peer's registration. At most one attempt is in flight.
#[derive(Clone, Debug)]
pub(super) struct RegistrationAttempt {
    /// The seed and the deadline of the attempt in flight.
    in_flight: Option<(SeedSlot, Instant)>,
    /// Whether the attempt in flight fetches an offered admission.
    is_fetch: bool,
    /// The seeds that timed out but may still answer. A late admission from one of them counts.
    timed_out: BTreeSet<SeedSlot>,
    /// The earliest time of the next attempt.
    not_before: Instant,
    /// The end of the delay after the last removal.
    rejoin_at: Instant,
    /// The retry backoff. It does not grow with a timeout, which is already a delay.
    backoff: Backoff,
    /// Whether a session has ended during an attempt since the last admission.
    has_lost_attempt: bool,
    /// The seeds that have sent a final rejection since the last admission.
    final_rejections: BTreeSet<SeedSlot>,
}

impl RegistrationAttempt {
    /// Creates the state in which the first attempt is due immediately.
    pub(super) fn new() -> Self {
        RegistrationAttempt {
            in_flight: None,
            is_fetch: false,
            timed_out: BTreeSet::new(),
            not_before: Instant::START,
            rejoin_at: Instant::START,
            backoff: Backoff::new(REGISTER_BACKOFF.get().0, REGISTER_BACKOFF.get().1),
            has_lost_attempt: false,
            final_rejections: BTreeSet::new(),
        }
    }

    /// Records a seed's final rejection, and returns the number of seeds that have sent one.
    pub(super) fn record_final_rejection(&mut self, seed: SeedSlot) -> usize {
        self.final_rejections.insert(seed);
        self.final_rejections.len()
    }

    /// Forgets which seeds have sent a final rejection.
    pub(super) fn forget_final_rejections(&mut self) {
        self.final_rejections.clear();
    }

    /// Forgets the final rejection from a slot that now belongs to another seed.
    pub(super) fn forget(&mut self, seed: SeedSlot) {
        self.final_rejections.remove(&seed);
    }

    /// Returns the seed of the attempt in flight.
    pub(super) fn in_flight_at(&self) -> Option<SeedSlot> {
        self.in_flight.map(|(seed, _)| seed)
    }

    /// Abandons the attempt in flight if it has timed out, and returns its seed.
    pub(super) fn poll_timeout(&mut self, now: Instant) -> Option<SeedSlot> {
        let (seed, _) = self.in_flight.take_if(|(_, until)| now >= *until)?;
        self.timed_out.insert(seed);
        Some(seed)
    }

    /// Returns whether a seed has timed out and may still answer.
    pub(super) fn expects_late_answer(&self) -> bool {
        !self.timed_out.is_empty()
    }

    /// Returns whether another attempt is due, regardless of whether a session is open.
    pub(super) fn may_begin(&self, now: Instant) -> bool {
        self.in_flight.is_none() && now >= self.not_before
    }

    /// Records an attempt with `seed`.
    pub(super) fn begin(&mut self, now: Instant, seed: SeedSlot) {
        assert!(self.in_flight.is_none(), "a registration is already in flight at {:?}", self.in_flight);
        let timeout = if self.timed_out.is_empty() {
            FIRST_ATTEMPT_TIMEOUT.get()
        } else {
            REGISTRATION_TIME_MAX.get() + ANSWER_MARGIN.get()
        };
        self.in_flight = Some((seed, now + timeout));
        self.is_fetch = false;
    }

    /// Returns whether a fetch is in flight.
    pub(super) fn is_fetching(&self) -> bool {
        self.is_fetch && self.in_flight.is_some()
    }

    /// Records an offer, and returns whether it answers an attempt while no fetch is in flight.
    pub(super) fn handle_offer(&mut self, seed: SeedSlot) -> bool {
        if self.is_fetching() {
            self.timed_out.remove(&seed);
            return false;
        }
        self.handle_answer(seed, true)
    }

    /// Replaces the attempt in flight with a fetch from `seed`.
    pub(super) fn begin_fetch(&mut self, now: Instant, seed: SeedSlot) {
        let until = now + REGISTRATION_TIME_MAX.get() + ANSWER_MARGIN.get();
        self.timed_out.extend(self.in_flight.replace((seed, until)).map(|(other, _)| other));
        self.is_fetch = true;
    }

    /// Starts no further attempt before `until`, if the transfer with `seed` may carry an answer.
    pub(super) fn postpone(&mut self, seed: SeedSlot, until: Instant) {
        if let Some((at, deadline)) = &mut self.in_flight
            && (*at == seed || self.timed_out.contains(&seed))
        {
            *deadline = until.max(*deadline);
        }
    }

    /// Records a seed's answer, and returns whether it counts. After a timeout only an admission counts, because a
    /// newer attempt may still succeed.
    pub(super) fn handle_answer(&mut self, seed: SeedSlot, admits: bool) -> bool {
        let was_late = self.timed_out.remove(&seed);
        self.in_flight.take_if(|(at, _)| *at == seed).is_some() || admits && was_late
    }

    /// Records the loss of the session with `seed`. Returns whether that ends an attempt, and not for the first time.
    pub(super) fn record_loss(&mut self, seed: SeedSlot) -> bool {
        self.in_flight_at() == Some(seed) && std::mem::replace(&mut self.has_lost_attempt, true)
    }

    /// Stops waiting for a seed whose session has ended.
    pub(super) fn end_at(&mut self, seed: SeedSlot) {
        self.timed_out.remove(&seed);
        self.in_flight.take_if(|(at, _)| *at == seed);
    }

    /// Abandons all attempts when the run ID changes. Returns the timed-out seeds that may still answer.
    pub(super) fn end(&mut self) -> BTreeSet<SeedSlot> {
        self.in_flight = None;
        std::mem::take(&mut self.timed_out)
    }

    /// Backs off after a rejection. `jitter`, from 0 to 1, spreads out peers that were rejected together, for example
    /// during a loss of quorum.
    pub(super) fn handle_rejected(&mut self, now: Instant, jitter: f64) {
        self.not_before = now + self.backoff.next_delay_with_jitter(jitter);
    }

    /// Delays the next attempt until `at` after a removal, replacing any backoff.
    pub(super) fn wait_until(&mut self, at: Instant) {
        self.not_before = at;
        self.rejoin_at = at;
    }

    /// Returns the rest of the delay after a removal, or `None` if it has passed.
    pub(super) fn rejoin_delay(&self, now: Instant) -> Option<Duration> {
        (now < self.rejoin_at).then(|| self.rejoin_at.since(now))
    }

    /// Resets the rejections and the backoff after an admission.
    pub(super) fn handle_admitted(&mut self) {
        self.final_rejections.clear();
        // If a timed-out seed admitted this peer, the newer attempt may still be answered.
        self.timed_out.extend(self.in_flight.take().map(|(seed, _)| seed));
        self.backoff.reset();
        self.has_lost_attempt = false;
    }

    /// Returns the next deadline. Without a session, no new attempt is due.
    pub(super) fn deadline(&self, has_session: bool) -> Instant {
        match self.in_flight {
            Some((_, until)) => until,
            None if has_session => self.not_before,
            None => Instant::NEVER,
        }
    }
}
