//! This seed's round trips to members and joiners. The timeouts of its probes and ballots grow with them.
//!
//! The samples are the connect times of probes, and pings on sessions. Every seed probes a joiner, so it has a sample even
//! without a session. That sample may become outdated, which is safe: a member has sessions with a majority of the seeds,
//! and no ballot passes against their votes.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::limits::BALLOTS_MAX;
use coterie_common::detection::round_trip::RoundTrip;
use coterie_common::{Address, Instant};

/// How long the samples of a non-member are kept. It covers the longest backoff of a rejected joiner.
const JOINER_KEPT_FOR: Duration = Duration::from_secs(15);

/// The pause between the probes that check a slow link.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The number of consecutive slow connections that confirm a slow link. A lost SYN explains one.
const SLOW_CONNECTS_MIN: u32 = 2;

/// The estimates by address, and the check of the slow link.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoundTrips {
    /// Has entries for members, and for at most `BALLOTS_MAX` other addresses after each `expire`.
    paths: BTreeMap<Address, Path>,
    /// The address whose link is being checked, and the number of consecutive connections to it that opened slowly.
    checked: Option<(Address, u32)>,
    next_check: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
struct Path {
    round_trip: RoundTrip,
    /// When this seed last started a measurement.
    requested_at: Instant,
}

impl RoundTrips {
    /// Returns the round trip to `address`, or `None` without a sample.
    pub(crate) fn to(&self, address: Address) -> Option<Duration> {
        self.paths.get(&address)?.round_trip.estimate()
    }

    /// Adds the sample of an exchange that ended at `now`.
    pub(crate) fn add_sample(&mut self, now: Instant, address: Address, sample: Duration) {
        self.paths.entry(address).or_default().round_trip.add_sample(now, sample);
    }

    /// Returns whether a measurement is due, and if so records its start. One is due `interval` after the last, and at once
    /// after a sample that needs confirmation.
    pub(crate) fn poll_measurement(&mut self, now: Instant, address: Address, interval: Duration) -> bool {
        let Path { round_trip, requested_at } = self.paths.entry(address).or_default();
        let is_due = now.since(round_trip.sampled_at().max(*requested_at)) >= interval
            || round_trip.is_rising() && round_trip.sampled_at() > *requested_at;
        if is_due {
            *requested_at = now;
        }
        is_due
    }

    /// Returns the member to probe now, if one seems further away than `limit`. A busy process delays pings too, but only the
    /// network delays a connection. The check stays with one member while its connections are slow.
    pub(crate) fn poll_check(
        &mut self,
        now: Instant,
        limit: Duration,
        is_member: impl Fn(Address) -> bool,
    ) -> Option<Address> {
        if now < self.next_check {
            return None;
        }
        self.next_check = now + CHECK_INTERVAL;
        self.expire(now, &is_member);
        let is_slow = |address: &Address| self.to(*address) > Some(limit) && is_member(*address);
        if !self.checked.is_some_and(|(address, connects)| connects > 0 && is_slow(&address)) {
            let last = self.checked.map(|(address, _)| address);
            let slow = self.paths.keys().copied().filter(is_slow);
            self.checked = slow.min_by_key(|address| Some(*address) <= last).map(|address| (address, 0));
        }
        self.checked.map(|(address, _)| address)
    }

    /// Records whether the connection of a probe of `address` opened slowly.
    pub(crate) fn record_connect(&mut self, address: Address, is_slow: bool) {
        if let Some((_, connects)) = self.checked.as_mut().filter(|(checked, _)| *checked == address) {
            *connects = if is_slow { connects.saturating_add(1) } else { 0 };
        }
    }

    /// Returns the member whose link is confirmed to be slow, and its round trip.
    pub(crate) fn slow_link(&self) -> Option<(Address, Duration)> {
        let (address, _) = self.checked.filter(|(_, connects)| *connects >= SLOW_CONNECTS_MIN)?;
        Some((address, self.to(address)?))
    }

    /// Drops the old and the surplus entries of non-members.
    fn expire(&mut self, now: Instant, is_member: impl Fn(Address) -> bool) {
        let mut places = 0..BALLOTS_MAX.get();
        self.paths.retain(|address, path| {
            is_member(*address)
                || now.since(path.round_trip.sampled_at()) < JOINER_KEPT_FOR && places.next().is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_millis(700);

    fn address(port: u16) -> Address {
        Address::new([127, 0, 0, 1].into(), port)
    }

    /// All three members answer pings late, but only the connections to the second one are slow.
    #[test]
    fn check_skips_a_busy_member_and_confirms_a_slow_link() {
        let mut round_trips = RoundTrips::default();
        (1..=3).for_each(|port| round_trips.add_sample(Instant::START, address(port), SLOW));
        let rounds = [0, 1, 2].map(|round| {
            let now = Instant::START + round * CHECK_INTERVAL;
            let checked = round_trips.poll_check(now, SLOW / 2, |_| true).unwrap();
            round_trips.record_connect(checked, checked == address(2));
            (checked, round_trips.slow_link())
        });
        assert_eq!(rounds, [(address(1), None), (address(2), None), (address(2), Some((address(2), SLOW)))]);
        round_trips.record_connect(address(2), false);
        assert_eq!(round_trips.slow_link(), None);
    }

    /// The member pings once a second. From the 7th second on, the round trip is long.
    #[test]
    fn new_delay_counts_after_one_interval_and_a_confirmation() {
        let mut round_trips = RoundTrips::default();
        let mut measurements = Vec::new();
        for second in 2..=12 {
            let now = Instant::START + Duration::from_secs(second);
            if round_trips.poll_measurement(now, address(1), Duration::from_secs(2)) {
                let sample = if second < 7 { Duration::from_millis(1) } else { SLOW };
                round_trips.add_sample(now + sample, address(1), sample);
                measurements.push((second, round_trips.to(address(1)).unwrap().as_millis()));
            }
        }
        assert_eq!(measurements, [(2, 1), (5, 1), (8, 1), (9, 700), (12, 700)]);
    }

    #[test]
    fn entries_of_non_members_are_bounded_and_expire() {
        let mut round_trips = RoundTrips::default();
        (1..=5_000).for_each(|port| round_trips.add_sample(Instant::START, address(port), SLOW));
        for (age, kept) in [(Duration::ZERO, BALLOTS_MAX.get() + 1), (JOINER_KEPT_FOR, 1)] {
            round_trips.expire(Instant::START + age, |it| it == address(5_000));
            assert_eq!(round_trips.paths.len(), kept);
        }
    }
}
