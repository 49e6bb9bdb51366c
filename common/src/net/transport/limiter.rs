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
use crate::base::limits::OVERFLOW_CONNECTIONS_MAX;

/// How full a node is when a connection arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fullness {
    /// No limit is reached.
    Free,
    /// The remote host has half of the allowed connections. This limit keeps one host from locking out the others.
    PerHost,
    /// The node is at its connection limit.
    Total,
    /// The node exceeds its limit by twice the overflow allowance, because some overflow connections stayed open.
    Exhausted,
}

impl Fullness {
    /// Classifies a node with a limit of `max` and `open` connections, `from_host` of them with the arriving host.
    fn of(max: usize, open: usize, from_host: usize) -> Self {
        let half = (max / 2).max(1);
        if open >= max + 2 * OVERFLOW_CONNECTIONS_MAX {
            Fullness::Exhausted
        } else if from_host >= half {
            Fullness::PerHost
        } else if open >= max {
            Fullness::Total
        } else {
            Fullness::Free
        }
    }
}

/// Returns the key under which `address` is counted. For IPv6 it is the /64 prefix, which one host usually owns.
fn host_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
    }
}

/// Returns the IP address or IPv6 prefix under which the stream's remote host is counted, or `None` if the connection
/// has already ended.
pub fn host_of(stream: &Stream) -> Option<IpAddr> {
    stream.peer_addr().ok().map(|remote| host_key(remote.ip()))
}

/// A connection limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The limit per remote host, which is half of the total.
    PerHost,
    /// The limit on all connections.
    Total,
}

/// The decision about a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The limit that the connection exceeds, if any.
    pub exceeded: Option<Limit>,
    /// Whether the connection is accepted, possibly as an overflow connection.
    pub is_accepted: bool,
    /// The connection to evict: one that has sent nothing, or the oldest overflow connection. The latter may have
    /// become important since it arrived.
    pub evict: Option<u64>,
}

/// The remote host of a connection, if it is known.
type Host = Option<IpAddr>;

/// Tracks a node's connections by ID, with their hosts and whether they have sent anything.
#[derive(Debug, Default)]
pub struct ConnectionLimiter {
    hosts: BTreeMap<u64, Host>,
    /// The number of connections per host.
    per_host: BTreeMap<Host, usize>,
    /// The connections that have sent nothing. `silent_by_host` indexes the same ones by host.
    silent: BTreeSet<u64>,
    silent_by_host: BTreeSet<(Host, u64)>,
    /// The overflow connections, oldest first. Some may have ended.
    overflow: VecDeque<u64>,
}

impl ConnectionLimiter {
    /// Decides whether to accept the inbound connection `key`, and which one to evict. Later connections must have
    /// higher keys.
    pub fn admit(&mut self, key: u64, host: IpAddr) -> Admission {
        self.admit_with_limit(connections_max(), key, host)
    }

    fn admit_with_limit(&mut self, max: usize, key: u64, host: IpAddr) -> Admission {
        let host = Some(host);
        let from_host = self.per_host.get(&host).copied().unwrap_or(0);
        let fullness = Fullness::of(max, self.hosts.len(), from_host);
        let exceeded = match fullness {
            Fullness::Free => None,
            Fullness::PerHost => Some(Limit::PerHost),
            Fullness::Total | Fullness::Exhausted => Some(Limit::Total),
        };
        // Evict the oldest connection that has sent nothing. Neighbours, seeds and probers all send at once.
        let evict = match fullness {
            Fullness::Free => {
                // The node is below its limit again, so the overflow connections become regular ones.
                self.overflow.clear();
                None
            }
            Fullness::PerHost => {
                let oldest = self.silent_by_host.range((host, 0)..=(host, u64::MAX)).next();
                self.make_room(key, oldest.map(|(_, silent)| *silent))
            }
            Fullness::Total => self.make_room(key, self.silent.first().copied()),
            Fullness::Exhausted => return Admission { exceeded, is_accepted: false, evict: None },
        };
        self.add(key, host);
        self.silent.insert(key);
        self.silent_by_host.insert((host, key));
        Admission { exceeded, is_accepted: true, evict }
    }

    /// Lets `key` replace the `silent` connection, or else adds it as an overflow connection. Returns the one to evict.
    fn make_room(&mut self, key: u64, silent: Option<u64>) -> Option<u64> {
        if silent.is_some() {
            // The replacement of an overflow connection is one too. Otherwise each burst would raise the limit.
            if let Some(index) = self.overflow.iter().position(|other| Some(*other) == silent) {
                self.overflow.remove(index);
                self.overflow.push_back(key);
            }
            return silent;
        }
        self.overflow.push_back(key);
        if self.overflow.len() > OVERFLOW_CONNECTIONS_MAX { self.overflow.pop_front() } else { None }
    }

    /// Adds an outbound connection. It never causes an eviction.
    pub fn add_outbound(&mut self, key: u64, host: Option<IpAddr>) {
        self.add(key, host);
    }

    /// Adds a connection to the same host as the open connection `with`.
    pub fn add_same_host(&mut self, key: u64, with: u64) {
        self.add(key, self.hosts[&with]);
    }

    fn add(&mut self, key: u64, host: Host) {
        let before = self.hosts.insert(key, host);
        assert!(before.is_none(), "duplicate connection key for {host:?} and {before:?}");
        *self.per_host.entry(host).or_default() += 1;
    }

    /// Records that a message arrived on the connection.
    pub fn mark_active(&mut self, key: u64) {
        if self.silent.remove(&key) {
            self.silent_by_host.remove(&(self.hosts[&key], key));
        }
    }

    /// Removes a connection that has ended or is being closed.
    pub fn remove(&mut self, key: u64) {
        self.mark_active(key);
        let Some(host) = self.hosts.remove(&key) else { return };
        let Some(from_host) = self.per_host.get_mut(&host) else { panic!("{host:?} is not counted") };
        *from_host -= 1;
        if *from_host == 0 {
            self.per_host.remove(&host);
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
    fn with(open: u64) -> ConnectionLimiter {
        let mut limiter = ConnectionLimiter::default();
        for key in 1..=open {
            assert_eq!(limiter.admit_with_limit(100, key, host(key)).exceeded, None);
            limiter.mark_active(key);
        }
        limiter
    }

    fn evicted_by(limiter: &mut ConnectionLimiter, key: u64) -> Option<u64> {
        let admission = limiter.admit_with_limit(100, key, host(key));
        limiter.mark_active(key);
        assert!(admission.is_accepted && admission.exceeded == Some(Limit::Total), "{admission:?}");
        admission.evict
    }

    #[test]
    fn oldest_overflow_connection_is_evicted() {
        let mut limiter = with(100);
        let max = OVERFLOW_CONNECTIONS_MAX as u64;
        assert!((101..=100 + max).all(|key| evicted_by(&mut limiter, key).is_none()));
        assert_eq!(evicted_by(&mut limiter, 101 + max), Some(101));
        assert_eq!(evicted_by(&mut limiter, 102 + max), Some(102));
        (1..=20 + max).for_each(|key| limiter.remove(key));
        assert_eq!(limiter.admit_with_limit(100, 200, host(0)).exceeded, None);
        limiter.mark_active(200);
        (201..=220).for_each(|key| limiter.add_outbound(key, None));
        assert_eq!(evicted_by(&mut limiter, 221), None, "former overflow connections stay");
    }

    #[test]
    fn silent_connection_is_evicted_first() {
        let mut limiter = with(90);
        for key in 91..=100 {
            limiter.admit_with_limit(100, key, host(key));
        }
        assert_eq!(evicted_by(&mut limiter, 101), Some(91));
        limiter.remove(91);
        limiter.mark_active(92);
        assert_eq!(evicted_by(&mut limiter, 102), Some(93));
        let crowded = host(3);
        (110..150).for_each(|key| limiter.add_outbound(key, Some(crowded)));
        (1..=80).filter(|key| host(*key) != crowded).for_each(|key| limiter.remove(key));
        let admission = limiter.admit_with_limit(100, 151, crowded);
        assert_eq!(admission.exceeded, Some(Limit::PerHost));
        assert_eq!(admission.evict, Some(95), "only this host's silent connections qualify");
    }

    #[test]
    fn fullness_follows_host_and_total_limits() {
        let of = |open, from_host| Fullness::of(100, open, from_host);
        assert_eq!(of(49, 49), Fullness::Free);
        assert_eq!(of(50, 50), Fullness::PerHost);
        assert_eq!(of(99, 49), Fullness::Free);
        assert_eq!(of(100, 49), Fullness::Total);
        assert_eq!(of(100 + 2 * OVERFLOW_CONNECTIONS_MAX, 0), Fullness::Exhausted);
    }

    #[test]
    fn removed_connections_leave_no_state() {
        let mut limiter = with(50);
        limiter.admit_with_limit(100, 51, host(1));
        (1..=51).for_each(|key| limiter.remove(key));
        assert!(limiter.hosts.is_empty() && limiter.per_host.is_empty());
        assert!(limiter.silent.is_empty() && limiter.silent_by_host.is_empty());
    }

    #[test]
    fn ipv6_hosts_are_grouped_by_prefix() {
        let host = |text: &str| host_key(text.parse().unwrap());
        assert_eq!(host("2001:db8::1"), host("2001:db8::ffff:2"));
        assert_ne!(host("2001:db8::1"), host("2001:db8:0:1::1"));
        assert_eq!(host("::ffff:10.0.0.1"), host("10.0.0.1"));
        assert_ne!(host("10.0.0.1"), host("10.0.0.2"));
    }

    /// Each second connection arrives before the previous one's first message is read.
    #[test]
    fn bursts_do_not_raise_the_limit() {
        let mut limiter = with(100);
        for key in 101..=300 {
            let admission = limiter.admit_with_limit(100, key, host(key));
            assert!(admission.is_accepted, "{key}");
            admission.evict.into_iter().for_each(|evicted| limiter.remove(evicted));
            if key % 2 == 0 {
                limiter.mark_active(key);
            }
        }
        assert_eq!(limiter.hosts.len(), 100 + OVERFLOW_CONNECTIONS_MAX);
    }
}
