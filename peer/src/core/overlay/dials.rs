//! Tracks the dials in flight, and the addresses that are blocked after a failed dial.
//!
//! A dial in flight counts towards the link target. Otherwise every step would start more dials until the first ones
//! finished.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::{Address, Backoff, Instant};
use rand::{Rng, RngExt};

/// How long an address is blocked after it rejected a link or could not be dialled (a guess).
const REDIAL_DELAY: Knob<Duration> = Knob::new("REDIAL_DELAY", Duration::from_secs(5));

/// The time limit of a dial, including the handshake. The kernel resends a SYN after one second, so this tolerates one
/// lost packet of each kind.
const DIAL_TIME_MAX: Knob<Duration> = Knob::new("DIAL_TIME_MAX", Duration::from_secs(3));

/// The number of consecutive failed dials after which the peer pauses. If every member is full, it would otherwise keep
/// dialling them all. A guess, above the usual link target.
const FAILURES_BEFORE_BACKOFF: Knob<u32> = Knob::new("FAILURES_BEFORE_BACKOFF", 16);

/// The initial and maximum pause after repeated failed dials (guesses). Half of it is jitter. Dials that repair a split
/// overlay ignore the pause.
const DIAL_BACKOFF: Knob<(Duration, Duration)> =
    Knob::new("DIAL_BACKOFF", (Duration::from_millis(500), Duration::from_secs(10)));

/// The delay before a broken link is replaced. All neighbours of a dead peer would otherwise dial during its jury,
/// which in a secure cluster took longer than the jury itself. A guess: most deaths are known by then.
const REPLACE_DELAY: Knob<Duration> = Knob::new("REPLACE_DELAY", Duration::from_millis(50));

/// The state of this peer's outbound dials.
#[derive(Clone, Debug, Default)]
pub(super) struct Dials {
    /// The deadline of each dial in flight.
    in_flight: BTreeMap<Address, Instant>,
    /// The dials that the seeds ordered to repair a split overlay. They may exceed `max_neighbours`.
    repairing: BTreeSet<Address>,
    /// The blocked addresses, with the expiry of each block.
    blocked: BTreeMap<Address, Instant>,
    /// The number of failed dials since the last new link or pause.
    consecutive_failures: u32,
    /// The end of the current pause, and the backoff for the next.
    pause: Option<(Instant, Backoff)>,
    /// The earliest time to replace a broken link.
    replace_at: Option<Instant>,
}

impl Dials {
    /// Records a new dial. Only one may be in flight per address.
    pub(super) fn begin(&mut self, now: Instant, address: Address) {
        let other = self.in_flight.insert(address, now + DIAL_TIME_MAX.get());
        assert!(other.is_none(), "{address} is already being dialled");
    }

    /// Records that the seeds ordered the dial to `address`.
    pub(super) fn mark_repair(&mut self, address: Address) {
        self.repairing.insert(address);
    }

    /// Returns the number of dials in flight.
    pub(super) fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns whether `address` is being dialled.
    pub(super) fn is_in_flight(&self, address: Address) -> bool {
        self.in_flight.contains_key(&address)
    }

    /// Returns whether the dial to `address` is an overlay repair.
    pub(super) fn is_repair(&self, address: Address) -> bool {
        self.repairing.contains(&address)
    }

    /// Ends the dial to `address`. There may be none, because the other end may have dialled first.
    pub(super) fn end(&mut self, address: Address) {
        self.repairing.remove(&address);
        self.in_flight.remove(&address);
    }

    /// Ends any dial to `address` and blocks it for a while, because an immediate retry would fail the same way.
    pub(super) fn block(&mut self, now: Instant, address: Address) {
        // A closed link also blocks the address, but is not a failed dial.
        self.consecutive_failures += u32::from(self.is_in_flight(address));
        self.end(address);
        self.blocked.insert(address, now + REDIAL_DELAY.get());
    }

    /// Resets the backoff after a new link, which shows that some peers have capacity.
    pub(super) fn reset_backoff(&mut self) {
        self.consecutive_failures = 0;
        self.pause = None;
    }

    /// Delays the replacement of a broken link.
    pub(super) fn handle_link_broken(&mut self, now: Instant) {
        // Do not extend the delay, because many peers may die in a row.
        self.replace_at.get_or_insert(now + REPLACE_DELAY.get());
    }

    /// Starts a pause after too many failed dials. Returns whether dialling is paused, for that reason or because a
    /// link just broke.
    #[must_use]
    pub(super) fn poll_pause(&mut self, now: Instant, rng: &mut impl Rng) -> bool {
        if self.consecutive_failures >= FAILURES_BEFORE_BACKOFF.get() {
            self.consecutive_failures = 0;
            let begun = self.pause.take().map(|(_, backoff)| backoff);
            let mut backoff =
                begun.unwrap_or_else(|| Backoff::new(DIAL_BACKOFF.get().0, DIAL_BACKOFF.get().1));
            self.pause = Some((now + backoff.next_delay_with_jitter(rng.random()), backoff));
        }
        self.replace_at.is_some() || self.is_backing_off(now)
    }

    /// Returns whether dialling is paused after too many failed dials.
    pub(super) fn is_backing_off(&self, now: Instant) -> bool {
        self.pause.as_ref().is_some_and(|(until, _)| now < *until)
    }

    /// Unblocks an address at which a new member has joined.
    pub(super) fn unblock(&mut self, address: Address) {
        self.blocked.remove(&address);
    }

    /// Checks that every repair dial is in flight.
    pub(super) fn verify(&self) {
        for address in &self.repairing {
            assert!(self.in_flight.contains_key(address), "the repair dial to {address} is not in flight");
        }
    }

    /// Returns whether `address` is neither being dialled nor blocked. Repair dials skip this check.
    pub(super) fn may_begin(&self, address: Address) -> bool {
        !self.in_flight.contains_key(&address) && !self.blocked.contains_key(&address)
    }

    /// Drops expired blocks. Blocks and returns the addresses whose dials timed out.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Address> {
        self.replace_at.take_if(|from| *from <= now);
        // Every step comes here, usually with nothing to do.
        if self.blocked.is_empty() && self.in_flight.is_empty() {
            return Vec::new();
        }
        self.blocked.retain(|_, until| *until > now);
        let late: Vec<Address> =
            self.in_flight.iter().filter(|(_, until)| **until <= now).map(|(address, _)| *address).collect();
        late.iter().for_each(|address| self.block(now, *address));
        late
    }

    /// Returns when [`expire`](Self::expire) next has work.
    pub(super) fn deadline(&self) -> Instant {
        // A pause needs no deadline. The step that expires the next block, or any other step, ends it.
        let times = self.in_flight.values().chain(self.blocked.values()).chain(&self.replace_at);
        times.min().copied().unwrap_or(Instant::NEVER)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::ChaCha8Rng;

    use super::*;

    #[test]
    fn timed_out_dial_blocks_address_temporarily() {
        let address = Address::new([127, 0, 0, 1].into(), 1);
        let mut dials = Dials::default();
        dials.begin(Instant::START, address);
        assert!(!dials.may_begin(address));
        assert_eq!(dials.expire(Instant::START + DIAL_TIME_MAX.get()), [address]);
        assert!(!dials.may_begin(address));
        assert_eq!(dials.expire(dials.deadline()), []);
        assert!(dials.may_begin(address));
    }

    /// If every member is full, a new peer must not dial all of them every five seconds.
    #[test]
    fn repeated_failures_back_off_until_linked() {
        let at = |ms| Instant::START + Duration::from_millis(ms);
        let mut dials = Dials::default();
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut refuse = |dials: &mut Dials, now| {
            for port in 1..=FAILURES_BEFORE_BACKOFF.get() {
                assert!(!dials.poll_pause(now, &mut rng), "{port}");
                let address = Address::new([127, 0, 0, 1].into(), port as u16);
                dials.begin(now, address);
                dials.block(now, address);
                // Closing a link later is not a failed dial.
                dials.block(now, address);
            }
            // Jitter never shortens a pause below half.
            [0, 249, 499].map(|ms| dials.poll_pause(now + Duration::from_millis(ms), &mut rng))
        };
        assert_eq!(refuse(&mut dials, at(0))[..2], [true, true]);
        assert_eq!(refuse(&mut dials, at(500)), [true; 3]);
        assert!(refuse(&mut dials, at(1_500))[0]);
        dials.reset_backoff();
        assert!(!dials.poll_pause(at(1_500), &mut rng));
    }
}
