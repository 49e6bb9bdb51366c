//! Limits a node's connections, and chooses which one to evict.
//!
//! A probe opens a new connection, and closing it unanswered looks like a failure. A node that rejected all connections
//! at its limit would therefore be declared dead. Instead it accepts up to eight overflow connections, and each new one
//! evicts the oldest. On a path of a few milliseconds, a ping is answered long before its eviction.
//!
//! Thousands of connections may arrive per second, so no operation scans all connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv6Addr};

use super::listener::connections_max;
use super::stream::Stream;
use crate::limits::GUESTS_MAX;

/// How full a node is when a connection arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fullness {
    /// No limit is reached.
    Free,
    /// The remote host has half of the allowed connections. This limit keeps one host from locking out the others.
    OfHost,
    /// The node is at its connection limit.
    OfAll,
    /// The node exceeds its limit by twice the overflow allowance, because some overflow connections stayed open.
    Beyond,
}

impl Fullness {
    /// Classifies a node with a limit of `max` and `open` connections, `from_host` of them with the arriving host.
    fn of(most: usize, open: usize, of_host: usize) -> Self {
        let half = (most / 2).max(1);
        if open >= most + 2 * GUESTS_MAX {
            Fullness::Beyond
        } else if of_host >= half {
            Fullness::OfHost
        } else if open >= most {
            Fullness::OfAll
        } else {
            Fullness::Free
        }
    }
}

/// Returns the key under which `address` is counted. For IPv6 it is the /64 prefix, which one host usually owns.
fn host_at(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
    }
}

/// Returns the key of the stream's remote host, or `None` if the connection has already ended.
pub fn host_of(stream: &Stream) -> Option<IpAddr> {
    stream.peer_addr().ok().map(|remote| host_at(remote.ip()))
}

/// A connection limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The limit per remote host, which is half of the total.
    OfHost,
    /// The limit on all connections.
    OfAll,
}

/// The decision about a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The limit that the connection exceeds, if any.
    pub over: Option<Limit>,
    /// Whether the connection is accepted, possibly as an overflow connection.
    pub is_let_in: bool,
    /// The connection to evict: one that has sent nothing, or the oldest overflow connection. The latter may have
    /// become important since it arrived.
    pub leaves: Option<u64>,
}

/// The remote host of a connection, if it is known.
type Host = Option<IpAddr>;

/// Tracks a node's connections by ID, with their hosts and whether they have sent anything.
#[derive(Debug, Default)]
pub struct Visitors {
    hosts: BTreeMap<u64, Host>,
    /// The number of connections per host.
    of_host: BTreeMap<Host, usize>,
    /// The connections that have sent nothing. `silent_by_host` indexes the same ones by host.
    silent: BTreeSet<u64>,
    silent_of: BTreeSet<(Host, u64)>,
    /// The overflow connections, oldest first. Some may have ended.
    guests: VecDeque<u64>,
}

impl Visitors {
    /// Decides about an inbound connection. Later connections must have higher keys.
    pub fn comes(&mut self, key: u64, host: IpAddr) -> Admission {
        self.comes_among(connections_max(), key, host)
    }

    fn comes_among(&mut self, most: usize, key: u64, host: IpAddr) -> Admission {
        let host = Some(host);
        let of_host = self.of_host.get(&host).copied().unwrap_or(0);
        let fullness = Fullness::of(most, self.hosts.len(), of_host);
        let over = match fullness {
            Fullness::Free => None,
            Fullness::OfHost => Some(Limit::OfHost),
            Fullness::OfAll | Fullness::Beyond => Some(Limit::OfAll),
        };
        // Evict the oldest connection that has sent nothing. Neighbours, seeds and probers all send at once.
        let silent = match fullness {
            Fullness::Free | Fullness::Beyond => None,
            Fullness::OfHost => {
                let of_this_host = self.silent_of.range((host, 0)..).next();
                of_this_host.filter(|(it, _)| *it == host).map(|(_, key)| *key)
            }
            Fullness::OfAll => self.silent.first().copied(),
        };
        let leaves = match fullness {
            Fullness::Free => {
                // The node is below its limit again, so the overflow connections become regular ones.
                self.guests.clear();
                None
            }
            Fullness::OfHost | Fullness::OfAll => silent.or_else(|| self.take_in(key)),
            Fullness::Beyond => return Admission { over, is_let_in: false, leaves: None },
        };
        self.add(key, host);
        self.silent.insert(key);
        self.silent_of.insert((host, key));
        Admission { over, is_let_in: true, leaves }
    }

    /// Adds an overflow connection, and returns the oldest one if it must be evicted.
    fn take_in(&mut self, key: u64) -> Option<u64> {
        self.guests.push_back(key);
        if self.guests.len() > GUESTS_MAX { self.guests.pop_front() } else { None }
    }

    /// Adds an outbound connection. It never causes an eviction.
    pub fn invited(&mut self, key: u64, host: Option<IpAddr>) {
        self.add(key, host);
    }

    /// Adds a connection to the same host as the open connection `with`.
    pub fn accompanies(&mut self, key: u64, with: u64) {
        self.add(key, self.hosts[&with]);
    }

    fn add(&mut self, key: u64, host: Host) {
        let before = self.hosts.insert(key, host);
        assert!(before.is_none(), "duplicate connection key for {host:?} and {before:?}");
        *self.of_host.entry(host).or_default() += 1;
    }

    /// Records that a message arrived on the connection.
    pub fn speaks(&mut self, key: u64) {
        if self.silent.remove(&key) {
            self.silent_of.remove(&(self.hosts[&key], key));
        }
    }

    /// Removes a connection that has ended or is being closed.
    pub fn leaves(&mut self, key: u64) {
        self.speaks(key);
        let Some(host) = self.hosts.remove(&key) else { return };
        let Some(of_host) = self.of_host.get_mut(&host) else { panic!("{host:?} is not counted") };
        *of_host -= 1;
        if *of_host == 0 {
            self.of_host.remove(&host);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of hosts from which the test connections come.
    const HOSTS: u64 = 4;

    fn host(number: u64) -> IpAddr {
        IpAddr::from([10, 0, 0, (number % HOSTS) as u8])
    }

    /// Returns a limiter for 100 connections with `open` of them, from several hosts. All have sent a message.
    fn with(open: u64) -> Visitors {
        let mut visitors = Visitors::default();
        for key in 1..=open {
            assert_eq!(visitors.comes_among(100, key, host(key)).over, None);
            visitors.speaks(key);
        }
        visitors
    }

    fn leaves_for(visitors: &mut Visitors, key: u64) -> Option<u64> {
        let admission = visitors.comes_among(100, key, host(key));
        visitors.speaks(key);
        assert!(admission.is_let_in && admission.over == Some(Limit::OfAll), "{admission:?}");
        admission.leaves
    }

    #[test]
    fn the_oldest_guest_goes_when_there_are_too_many_and_nobody_once_there_was_room() {
        let mut visitors = with(100);
        let most = GUESTS_MAX as u64;
        assert!((101..=100 + most).all(|key| leaves_for(&mut visitors, key).is_none()));
        assert_eq!(leaves_for(&mut visitors, 101 + most), Some(101));
        assert_eq!(leaves_for(&mut visitors, 102 + most), Some(102));
        (1..=20 + most).for_each(|key| visitors.leaves(key));
        assert_eq!(visitors.comes_among(100, 200, host(0)).over, None);
        visitors.speaks(200);
        (201..=220).for_each(|key| visitors.invited(key, None));
        assert_eq!(leaves_for(&mut visitors, 221), None, "former overflow connections stay");
    }

    #[test]
    fn who_has_said_nothing_goes_first_and_of_a_host_that_has_too_many_one_of_its_own() {
        let mut visitors = with(90);
        for key in 91..=100 {
            visitors.comes_among(100, key, host(key));
        }
        assert_eq!(leaves_for(&mut visitors, 101), Some(91));
        visitors.leaves(91);
        visitors.speaks(92);
        assert_eq!(leaves_for(&mut visitors, 102), Some(93));
        let crowded = host(3);
        (110..150).for_each(|key| visitors.invited(key, Some(crowded)));
        (1..=80).filter(|key| host(*key) != crowded).for_each(|key| visitors.leaves(key));
        let admission = visitors.comes_among(100, 151, crowded);
        assert_eq!(admission.over, Some(Limit::OfHost));
        assert_eq!(admission.leaves, Some(95), "only this host's silent connections qualify");
    }

    #[test]
    fn a_host_has_half_and_all_together_have_all_and_a_few_more() {
        let of = |open, of_host| Fullness::of(100, open, of_host);
        assert_eq!(of(49, 49), Fullness::Free);
        assert_eq!(of(50, 50), Fullness::OfHost);
        assert_eq!(of(99, 49), Fullness::Free);
        assert_eq!(of(100, 49), Fullness::OfAll);
        assert_eq!(of(100 + 2 * GUESTS_MAX, 0), Fullness::Beyond);
    }

    #[test]
    fn nothing_is_kept_of_those_who_have_left() {
        let mut visitors = with(50);
        visitors.comes_among(100, 51, host(1));
        (1..=51).for_each(|key| visitors.leaves(key));
        assert!(visitors.hosts.is_empty() && visitors.of_host.is_empty());
        assert!(visitors.silent.is_empty() && visitors.silent_of.is_empty());
    }

    #[test]
    fn a_host_of_ipv6_is_a_network_of_its_own() {
        let host = |text: &str| host_at(text.parse().unwrap());
        assert_eq!(host("2001:db8::1"), host("2001:db8::ffff:2"));
        assert_ne!(host("2001:db8::1"), host("2001:db8:0:1::1"));
        assert_eq!(host("::ffff:10.0.0.1"), host("10.0.0.1"));
        assert_ne!(host("10.0.0.1"), host("10.0.0.2"));
    }
}
