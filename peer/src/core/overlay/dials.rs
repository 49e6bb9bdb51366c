//! Dials under way, and whom to leave alone for a while because a dial came to nothing.
//!
//! A dial counts as a link that is to come: without that, each step would dial others for as long as the first ones
//! take.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::{Address, Backoff, Instant};
use rand::{Rng, RngExt};

/// How long a peer that refused a link, or could not be dialled, is left alone (a guess).
const REFUSAL_LASTS: Knob<Duration> = Knob::new("REFUSAL_LASTS", Duration::from_secs(5));

/// How long a dial may take, HELLO and answer included: the kernel's second SYN goes out after one second, so one lost
/// packet of each kind is borne.
const DIAL_TIME_MAX: Knob<Duration> = Knob::new("peer/dials/DIAL_TIME_MAX", Duration::from_secs(3));

/// After so many refusals in a row a peer rests before it dials on: where everybody has as many links as they may, it
/// would dial them all, again and again. More than a peer wants links, mostly. A guess.
const REFUSALS_IN_A_ROW: Knob<u32> = Knob::new("REFUSALS_IN_A_ROW", 16);

/// How long it rests: at first, and at most; half of it is drawn. Guesses. Whom the seeds say it dials meanwhile.
const RESTS: Knob<(Duration, Duration)> =
    Knob::new("peer/dials/RESTS", (Duration::from_millis(500), Duration::from_secs(10)));

/// How long after a link broke another is sought in its place. Where somebody died, all its neighbours would do so
/// while they judge it; in a closed cluster that took longer than the judging. A guess: most deaths are known by then.
const REPLACES_AFTER: Knob<Duration> = Knob::new("REPLACES_AFTER", Duration::from_millis(50));

/// What this peer is doing about links that it has not got yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Dials {
    /// Until when each may take.
    under_way: BTreeMap<Address, Instant>,
    /// Dialled because the seeds said so, to join an overlay that fell apart: taken over the cap of links.
    repairing: BTreeSet<Address>,
    /// Until when each is left alone.
    refused: BTreeMap<Address, Instant>,
    /// Refusals since a dial led to a link, or since the last rest.
    in_a_row: u32,
    /// Until when it dials nobody by itself, and how long the next rest will be.
    rests: Option<(Instant, Backoff)>,
    /// Until when it dials nobody in the place of whose link broke.
    replaces_from: Option<Instant>,
}

impl Dials {
    /// A dial begins. None may be under way to that address: two would be two links.
    pub(super) fn begin(&mut self, now: Instant, address: Address, is_repair: bool) {
        let other = self.under_way.insert(address, now + DIAL_TIME_MAX.get());
        assert!(other.is_none(), "{address} is being dialled already");
        if is_repair {
            self.repairing.insert(address);
        }
    }

    /// How many are under way.
    pub(super) fn len(&self) -> usize {
        self.under_way.len()
    }

    /// Whether `address` is being dialled.
    pub(super) fn is_under_way(&self, address: Address) -> bool {
        self.under_way.contains_key(&address)
    }

    /// Whether `address` is dialled because the seeds said so.
    pub(super) fn is_repair(&self, address: Address) -> bool {
        self.repairing.contains(&address)
    }

    /// A dial has ended, in a link or not. None need have been under way: the other end may have dialled first.
    pub(super) fn end(&mut self, address: Address) {
        self.repairing.remove(&address);
        self.under_way.remove(&address);
    }

    /// `address` is not to be dialled for a while. Be it that it said no, or that it could not be reached: either
    /// would be the same a moment later.
    pub(super) fn refused(&mut self, now: Instant, address: Address) {
        // It may merely have closed a link: then no dial was refused.
        self.in_a_row += u32::from(self.is_under_way(address));
        self.end(address);
        self.refused.insert(address, now + REFUSAL_LASTS.get());
    }

    /// Somebody has become a neighbour: there is room somewhere.
    pub(super) fn welcomed(&mut self) {
        self.in_a_row = 0;
        self.rests = None;
    }

    /// A link broke.
    pub(super) fn link_broke(&mut self, now: Instant) {
        // Not put off by the next: many may die one after the other.
        self.replaces_from.get_or_insert(now + REPLACES_AFTER.get());
    }

    /// Whether this peer dials nobody by itself: a link has just broken, or it rests after too many refusals.
    #[must_use]
    pub(super) fn rests(&mut self, now: Instant, rng: &mut impl Rng) -> bool {
        if self.in_a_row >= REFUSALS_IN_A_ROW.get() {
            self.in_a_row = 0;
            let begun = self.rests.take().map(|(_, backoff)| backoff);
            let mut backoff = begun.unwrap_or_else(|| Backoff::new(RESTS.get().0, RESTS.get().1));
            self.rests = Some((now + backoff.pause_with_jitter(rng.random()), backoff));
        }
        self.replaces_from.is_some() || self.rests.as_ref().is_some_and(|(until, _)| now < *until)
    }

    /// Somebody new is at `address`: what the last one there did counts no longer.
    pub(super) fn forgive(&mut self, address: Address) {
        self.refused.remove(&address);
    }

    /// What always holds between steps: whom the seeds told it to dial, it is dialling.
    pub(super) fn verify(&self) {
        for address in &self.repairing {
            assert!(self.under_way.contains_key(address), "{address} is a repair, and not being dialled");
        }
    }

    /// Whether `address` may be dialled. The seeds' orders do not ask this: they reach also who has refused lately.
    pub(super) fn may_begin(&self, address: Address) -> bool {
        !self.under_way.contains_key(&address) && !self.refused.contains_key(&address)
    }

    /// Forgets refusals that are over; returns the dials that took too long, which count as refused.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Address> {
        self.refused.retain(|_, until| *until > now);
        self.replaces_from.take_if(|from| *from <= now);
        let late: Vec<Address> =
            self.under_way.iter().filter(|(_, until)| **until <= now).map(|(address, _)| *address).collect();
        late.iter().for_each(|address| self.refused(now, *address));
        late
    }

    /// When [`expire`](Self::expire) has something to do.
    pub(super) fn deadline(&self) -> Instant {
        // A rest ends with the next refusal that is forgotten, or in any other step.
        let times = self.under_way.values().chain(self.refused.values()).chain(&self.replaces_from);
        times.min().copied().unwrap_or(Instant::NEVER)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::ChaCha8Rng;

    use super::*;

    #[test]
    fn a_dial_without_end_counts_as_a_refusal_and_a_refusal_is_forgotten() {
        let address = Address::new([127, 0, 0, 1].into(), 1);
        let mut dials = Dials::default();
        dials.begin(Instant::START, address, false);
        assert!(!dials.may_begin(address));
        assert_eq!(dials.expire(Instant::START + DIAL_TIME_MAX.get()), [address]);
        assert!(!dials.may_begin(address));
        assert_eq!(dials.expire(dials.deadline()), []);
        assert!(dials.may_begin(address));
    }

    /// Where all were full, a newcomer dialled every member, and again every five seconds.
    #[test]
    fn who_is_refused_by_many_rests_longer_each_time_until_somebody_takes_it() {
        let at = |ms| Instant::START + Duration::from_millis(ms);
        let mut dials = Dials::default();
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut refuse = |dials: &mut Dials, now| {
            for port in 1..=REFUSALS_IN_A_ROW.get() {
                assert!(!dials.rests(now, &mut rng), "{port}");
                let address = Address::new([127, 0, 0, 1].into(), port as u16);
                dials.begin(now, address, false);
                dials.refused(now, address);
                // A link that it closes later is no refusal.
                dials.refused(now, address);
            }
            // Half of a rest is certain.
            [0, 249, 499].map(|ms| dials.rests(now + Duration::from_millis(ms), &mut rng))
        };
        assert_eq!(refuse(&mut dials, at(0))[..2], [true, true]);
        assert_eq!(refuse(&mut dials, at(500)), [true; 3]);
        assert!(refuse(&mut dials, at(1_500))[0]);
        dials.welcomed();
        assert!(!dials.rests(at(1_500), &mut rng));
    }
}
