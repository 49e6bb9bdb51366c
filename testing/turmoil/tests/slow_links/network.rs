//! Sites with a lasting delay, and with a bandwidth that all their connections share.
//!
//! turmoil holds every packet, and this model decides when it arrives. A thin link has a queue of `QUEUE_TIME`. When
//! that is full, the connections wait and take turns, which stands in for TCP's congestion control.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use turmoil::{Protocol, Segment, Sim};

const QUEUE_TIME: Duration = Duration::from_millis(50);

/// The Ethernet, IP and TCP headers of a packet, in bytes.
const HEADER_BYTES: u64 = 66;

/// One direction of a connection.
type Flow = (SocketAddr, SocketAddr);

/// A packet's place in its flow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Open,
    Data(u64),
    Reset,
}

/// The packets of one flow, with their sizes and their delays.
type Backlog = VecDeque<(Place, u64, Duration)>;

/// A group of hosts behind one link.
#[derive(Default)]
pub(crate) struct Site {
    /// The round trip to other sites. Between two distant sites, the longer one applies.
    pub(crate) round_trip: Duration,
    /// The limit on what the site receives, in bits per second.
    pub(crate) bandwidth: Option<u64>,
    /// The bytes that have passed that limit.
    pub(crate) received: u64,
    busy_until: Duration,
    /// The flows that wait for room in the queue.
    waiting: VecDeque<(Flow, Backlog)>,
}

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) sites: BTreeMap<usize, Site>,
    pub(crate) site_of: BTreeMap<IpAddr, usize>,
    /// The senders and receivers between which packets wait, as they do for TCP's retransmissions.
    pub(crate) cuts: BTreeSet<(IpAddr, IpAddr)>,
    /// The arrival of each packet in flight, or `None` while it waits for a thin link.
    arrivals: BTreeMap<(Flow, Place), Option<Duration>>,
}

impl Network {
    /// Delivers the packets that are due.
    pub(crate) fn step(&mut self, sim: &Sim<'_>) {
        let now = sim.elapsed();
        sim.links(|links| {
            for packet in links.flatten() {
                let flow @ (from, to) = packet.pair();
                if self.cuts.contains(&(from.ip(), to.ip())) {
                    continue;
                }
                let (place, bytes) = match packet.protocol() {
                    Protocol::Tcp(Segment::Syn(_)) => (Place::Open, 0),
                    Protocol::Tcp(Segment::Data(number, data)) => (Place::Data(*number), data.len() as u64),
                    Protocol::Tcp(Segment::Fin(number)) => (Place::Data(*number), 0),
                    Protocol::Tcp(Segment::Rst) => (Place::Reset, 0),
                    Protocol::Udp(_) => panic!("a node sent a datagram"),
                };
                let known = self.arrivals.get(&(flow, place)).copied();
                if known.unwrap_or_else(|| self.send(now, flow, place, bytes)).is_some_and(|at| at <= now) {
                    self.arrivals.remove(&(flow, place));
                    packet.deliver();
                    if place == Place::Reset {
                        self.discard((to, from));
                    }
                }
            }
        });
        for site in self.sites.values_mut() {
            while site.busy_until < now + QUEUE_TIME
                && let Some((flow, mut packets)) = site.waiting.pop_front()
            {
                let Some((place, bytes, delay)) = packets.pop_front() else { continue };
                let time = site.bandwidth.map_or(Duration::ZERO, |bits| link_time(bytes, bits));
                site.busy_until = site.busy_until.max(now) + time;
                site.received += bytes;
                self.arrivals.insert((flow, place), Some(site.busy_until + delay));
                site.waiting.push_back((flow, packets));
            }
        }
    }

    /// Puts a new packet on its way, and returns its arrival if that is known.
    fn send(&mut self, now: Duration, flow: Flow, place: Place, bytes: u64) -> Option<Duration> {
        let [from, to] = [flow.0, flow.1].map(|end| self.site_of[&end.ip()]);
        let round_trip = self.sites[&from].round_trip.max(self.sites[&to].round_trip);
        // turmoil completes a connect as soon as its first packet arrives.
        let delay = if place == Place::Open { round_trip } else { round_trip / 2 };
        let site = self.sites.entry(to).or_default();
        let arrival = if from == to {
            Some(now)
        } else if site.bandwidth.is_none() {
            Some(now + delay)
        } else {
            let packet = (place, bytes + HEADER_BYTES, delay);
            match site.waiting.iter_mut().find(|(other, _)| *other == flow) {
                Some((_, packets)) => packets.push_back(packet),
                None => site.waiting.push_back((flow, [packet].into())),
            }
            None
        };
        self.arrivals.insert((flow, place), arrival);
        arrival
    }

    /// Takes the waiting packets of a reset `flow` off the link. Their receiver ignores them.
    fn discard(&mut self, flow: Flow) {
        let site = self.sites.entry(self.site_of[&flow.1.ip()]).or_default();
        for (_, packets) in site.waiting.iter_mut().filter(|(other, _)| *other == flow) {
            self.arrivals.extend(packets.drain(..).map(|(place, ..)| ((flow, place), Some(Duration::ZERO))));
        }
    }
}

/// Returns the time that `bytes` take at `bandwidth` bits per second.
pub(crate) fn link_time(bytes: u64, bandwidth: u64) -> Duration {
    Duration::from_micros(bytes * 8_000_000 / bandwidth)
}
