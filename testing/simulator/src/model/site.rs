//! A model of sites: groups of hosts that share one link to all other hosts.
//!
//! The link has a delay with jitter, and a bandwidth with one queue in each direction. Messages on connections fill the queue.
//! Handshakes, probes and Raft's messages wait in it, but have no size. The queue drops nothing, and a sender does not slow down.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::time::Duration;

use coterie_common::{Address, Instant};
use rand::{Rng, RngExt};
use serde::{Deserialize, Serialize};

/// The bytes of the IP and TCP headers that each message adds.
const HEADER_BYTES: usize = 52;

/// The link between a site and all other hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uplink {
    /// The time that the idle link adds to a round trip.
    pub round_trip: Duration,
    /// The longest further time of a round trip. Each packet gets a random part of half of it.
    #[serde(default)]
    pub jitter: Duration,
    /// The bandwidth in each direction, or `None` for no limit.
    pub bits_per_second: Option<NonZeroU64>,
}

/// All sites, by their hosts.
#[derive(Debug, Default)]
pub(crate) struct Sites {
    /// Each site's link, and when its inbound and its outbound queue will be empty.
    all: BTreeMap<BTreeSet<Address>, (Uplink, [Instant; 2])>,
    now: Instant,
}

impl Sites {
    /// Puts `hosts` behind `link`, or changes their link.
    pub(crate) fn set(&mut self, hosts: BTreeSet<Address>, link: Uplink) {
        self.all.entry(hosts).or_insert((link, [Instant::START; 2])).0 = link;
    }

    pub(crate) fn clear(&mut self) {
        self.all.clear();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Drains the queues until `now`.
    pub(crate) fn advance(&mut self, now: Instant) {
        self.now = now;
    }

    /// Adds a message to the queues on its path. Calls `bytes` only if there is such a queue.
    pub(crate) fn enqueue(&mut self, from: Address, to: Address, bytes: impl Fn() -> usize) {
        for (hosts, (link, empty_at)) in &mut self.all {
            if let Some((queue, rate)) = queue_of(hosts, from, to).zip(link.bits_per_second) {
                let bits = 8 * (bytes() + HEADER_BYTES);
                let time = Duration::from_secs_f64(bits as f64 / rate.get() as f64);
                empty_at[queue] = empty_at[queue].max(self.now) + time;
            }
        }
    }

    /// Returns the time that the links and their queues add to a packet that is sent now.
    pub(crate) fn delay(&self, from: Address, to: Address) -> Duration {
        let delays = self.all.iter().filter_map(|(hosts, (link, empty_at))| {
            Some(link.round_trip / 2 + empty_at[queue_of(hosts, from, to)?].max(self.now).since(self.now))
        });
        delays.sum()
    }

    /// Returns the longest jitter of a round trip between two hosts.
    pub(crate) fn jitter(&self, from: Address, to: Address) -> Duration {
        self.crossed(from, to).map(|link| link.jitter).sum()
    }

    /// Samples the jitter of one packet. It draws no number on a path without jitter.
    pub(crate) fn sample_jitter(&self, from: Address, to: Address, rng: &mut impl Rng) -> Duration {
        let most = self.jitter(from, to) / 2;
        if most.is_zero() { most } else { rng.random_range(Duration::ZERO..=most) }
    }

    /// Returns the longest time that the idle links add to a round trip between two hosts.
    pub(crate) fn round_trip_max(&self, from: Address, to: Address) -> Duration {
        self.crossed(from, to).map(|link| link.round_trip + link.jitter).sum()
    }

    fn crossed(&self, from: Address, to: Address) -> impl Iterator<Item = &Uplink> {
        self.all.iter().filter_map(move |(hosts, (link, _))| queue_of(hosts, from, to).map(|_| link))
    }
}

/// Returns the index of the queue through which a packet enters or leaves the site, or `None` if it does neither.
fn queue_of(hosts: &BTreeSet<Address>, from: Address, to: Address) -> Option<usize> {
    (hosts.contains(&from) != hosts.contains(&to)).then(|| usize::from(hosts.contains(&from)))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::ChaCha8Rng;

    use super::*;

    #[test]
    fn hosts_of_a_site_share_one_queue_per_direction() {
        let [one, other, outside] = [1, 2, 3].map(|port| Address::new([127, 0, 0, 1].into(), port));
        let link = Uplink {
            round_trip: Duration::from_millis(20),
            bits_per_second: NonZeroU64::new(8_000),
            ..Uplink::default()
        };
        let mut sites = Sites::default();
        sites.set([one, other].into(), link);
        sites.enqueue(outside, one, || 1_000 - HEADER_BYTES);
        sites.advance(Instant::START + Duration::from_millis(400));
        let paths = [(outside, other), (other, outside), (one, other)];
        assert_eq!(paths.map(|(from, to)| sites.delay(from, to).as_millis()), [610, 10, 0]);
    }

    #[test]
    fn jitter_varies_only_the_packets_that_cross_the_link() {
        let [one, other, outside] = [1, 2, 3].map(|port| Address::new([127, 0, 0, 1].into(), port));
        let mut sites = Sites::default();
        sites.set([one, other].into(), Uplink { jitter: Duration::from_millis(20), ..Uplink::default() });
        let mut rng = ChaCha8Rng::seed_from_u64(0);
        let mut delays = |to| -> BTreeSet<u128> {
            (0..200).map(|_| sites.sample_jitter(one, to, &mut rng).as_millis()).collect()
        };
        assert_eq!((delays(outside), delays(other)), ((0..10).collect(), [0].into()));
    }
}
