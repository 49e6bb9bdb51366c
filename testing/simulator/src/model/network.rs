//! A model of the network: latency, packet loss, partitions, sites and middleboxes.
//!
//! A lost TCP packet appears as a delay, because the kernel retransmits it. Packets that a partition blocks wait at the
//! sender, in order, until the partition heals.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::{Address, Instant, ProbeOrder, RunId};
use rand::{Rng, RngExt};

use super::latency::Latency;
use super::middlebox::{Firewall, Proxy};
use super::site::Sites;

/// The initial TCP retransmission timeout. It doubles with each retransmission.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);

/// The initial retransmission timeout of a SYN.
const SYN_RETRANSMIT_AFTER: Duration = Duration::from_secs(1);

/// The network's latency and its active faults.
#[derive(Debug)]
pub(crate) struct Network {
    latency: Latency,
    /// The (source, target) pairs between which all packets are dropped.
    cuts: BTreeSet<(Address, Address)>,
    /// The (source, target) pairs for which the connections that the source opens are dropped.
    outgoing_cuts: BTreeSet<(Address, Address)>,
    /// The hosts whose inbound packets are dropped.
    drop_inbound: BTreeSet<Address>,
    /// The hosts whose outbound packets are dropped.
    drop_outbound: BTreeSet<Address>,
    /// The loss rate of all packets. `lossy` adds a rate for the packets to and from single hosts.
    loss: f64,
    lossy: BTreeMap<Address, f64>,
    /// The extra one-way delay of slow hosts.
    slow: BTreeMap<Address, Duration>,
    pub(crate) sites: Sites,
    /// Firewall rules, by source and target.
    firewalls: BTreeMap<(Address, Address), Firewall>,
    proxies: BTreeMap<Address, Proxy>,
    /// The run IDs of second processes that accept the connections to an address.
    impostors: BTreeMap<Address, RunId>,
    changed: Instant,
}

impl Network {
    pub(crate) fn new(latency: Latency) -> Self {
        Network {
            latency,
            cuts: BTreeSet::new(),
            outgoing_cuts: BTreeSet::new(),
            drop_inbound: BTreeSet::new(),
            drop_outbound: BTreeSet::new(),
            loss: 0.0,
            lossy: BTreeMap::new(),
            slow: BTreeMap::new(),
            sites: Sites::default(),
            firewalls: BTreeMap::new(),
            proxies: BTreeMap::new(),
            impostors: BTreeMap::new(),
            changed: Instant::START,
        }
    }

    // ---- faults ----

    pub(crate) fn cut(&mut self, from: Address, to: Address) {
        self.cuts.insert((from, to));
    }

    pub(crate) fn cut_outgoing(&mut self, from: Address, to: Address) {
        self.outgoing_cuts.insert((from, to));
    }

    pub(crate) fn outgoing_cuts(&self) -> &BTreeSet<(Address, Address)> {
        &self.outgoing_cuts
    }

    pub(crate) fn drop_inbound(&mut self, host: Address) {
        self.drop_inbound.insert(host);
    }

    pub(crate) fn drop_outbound(&mut self, host: Address) {
        self.drop_outbound.insert(host);
    }

    pub(crate) fn restore_inbound(&mut self, now: Instant, host: Address) {
        self.drop_inbound.remove(&host);
        self.changed = now;
    }

    pub(crate) fn slow(&mut self, host: Address, by: Duration) {
        self.slow.insert(host, by);
    }

    pub(crate) fn set_loss(&mut self, share: f64) {
        self.loss = share;
    }

    pub(crate) fn set_loss_at(&mut self, host: Address, share: f64) {
        self.lossy.insert(host, share);
    }

    /// Adds a firewall rule. A new rule never weakens one that is in force.
    pub(crate) fn add_firewall(&mut self, from: Address, to: Address, rule: Firewall) {
        if !self.resets(from, to) {
            self.firewalls.insert((from, to), rule);
        }
    }

    pub(crate) fn set_proxy(&mut self, host: Address, proxy: Proxy) {
        self.proxies.insert(host, proxy);
    }

    pub(crate) fn set_impostor(&mut self, host: Address, run_id: RunId) {
        self.impostors.insert(host, run_id);
    }

    pub(crate) fn heal(&mut self, now: Instant) {
        self.cuts.clear();
        self.outgoing_cuts.clear();
        self.drop_inbound.clear();
        self.drop_outbound.clear();
        self.loss = 0.0;
        self.lossy.clear();
        self.slow.clear();
        self.sites.clear();
        self.firewalls.clear();
        self.proxies.clear();
        self.impostors.clear();
        self.changed = now;
    }

    /// Returns the last time at which a fault was healed.
    pub(crate) fn healed_at(&self) -> Instant {
        self.changed
    }

    // ---- delivery ----

    /// Returns whether packets can travel from `from` to `to`.
    pub(crate) fn passes(&self, from: Address, to: Address) -> bool {
        self.is_routed(from, to) && !self.resets(from, to)
    }

    /// Returns whether packets get as far as the firewall of `to`.
    fn is_routed(&self, from: Address, to: Address) -> bool {
        !self.cuts.contains(&(from, to))
            && !self.drop_inbound.contains(&to)
            && !self.drop_outbound.contains(&from)
    }

    /// Returns whether a firewall rejects every packet in this direction.
    pub(crate) fn resets(&self, from: Address, to: Address) -> bool {
        self.firewalls.get(&(from, to)) == Some(&Firewall::ResetsAll)
    }

    /// Returns whether `from` gets a firewall's reset when it connects to `to`.
    pub(crate) fn refuses(&self, from: Address, to: Address) -> bool {
        self.firewalls.contains_key(&(from, to)) && self.is_routed(from, to) && self.is_routed(to, from)
    }

    pub(crate) fn proxy(&self, host: Address) -> Option<Proxy> {
        self.proxies.get(&host).copied()
    }

    pub(crate) fn impostor(&self, host: Address) -> Option<RunId> {
        self.impostors.get(&host).copied()
    }

    /// Returns whether a connection that `from` opens to `to` works. That requires packets to pass in both directions.
    pub(crate) fn connects(&self, from: Address, to: Address) -> bool {
        self.passes(from, to) && self.passes(to, from) && !self.outgoing_cuts.contains(&(from, to))
    }

    /// Returns whether no network fault is active.
    pub(crate) fn is_healthy(&self) -> bool {
        self.cuts.is_empty()
            && self.outgoing_cuts.is_empty()
            && self.drop_inbound.is_empty()
            && self.drop_outbound.is_empty()
            && self.loss == 0.0
            && self.lossy.is_empty()
            && self.slow.is_empty()
            && self.sites.is_empty()
            && self.firewalls.is_empty()
            && self.proxies.is_empty()
            && self.impostors.is_empty()
    }

    /// Returns the loss rate of packets to or from `host`.
    pub(crate) fn loss_at(&self, host: Address) -> f64 {
        let own = self.lossy.get(&host).copied().unwrap_or(0.0);
        1.0 - (1.0 - self.loss) * (1.0 - own)
    }

    /// Returns the loss rate of packets from `from` to `to`.
    fn loss(&self, from: Address, to: Address) -> f64 {
        let at = |host| self.lossy.get(&host).copied().unwrap_or(0.0);
        1.0 - (1.0 - self.loss) * (1.0 - at(from)) * (1.0 - at(to))
    }

    fn sample_loss(&self, from: Address, to: Address, rng: &mut impl Rng) -> bool {
        let loss = self.loss(from, to);
        loss > 0.0 && rng.random_bool(loss)
    }

    fn sample_latency(&self, from: Address, to: Address, rng: &mut impl Rng) -> Duration {
        self.latency.sample(rng) + self.added_delay(from, to) + self.sites.sample_jitter(from, to, rng)
    }

    /// Returns the one-way delay that slow hosts and the links of sites add.
    fn added_delay(&self, from: Address, to: Address) -> Duration {
        let slow = |host| self.slow.get(&host).copied().unwrap_or_default();
        slow(from) + slow(to) + self.sites.delay(from, to)
    }

    /// Returns the time of a TLS handshake. The model counts only the delay that faults add to its round trip.
    pub(crate) fn tls_handshake(&self, from: Address, to: Address) -> Duration {
        self.added_delay(from, to) + self.added_delay(to, from)
    }

    /// Samples the one-way delay of data, including retransmissions.
    pub(crate) fn delay(&self, from: Address, to: Address, rng: &mut impl Rng) -> Duration {
        let mut delay = self.sample_latency(from, to, rng);
        let mut pause = RETRANSMIT_AFTER;
        while self.sample_loss(from, to, rng) && pause < Duration::from_secs(4) {
            delay += pause;
            pause *= 2;
        }
        delay
    }

    /// Samples the time to open a connection, including retransmissions of the SYN.
    pub(crate) fn handshake(&self, from: Address, to: Address, rng: &mut impl Rng) -> Duration {
        let mut delay = self.sample_latency(from, to, rng) + self.sample_latency(to, from, rng);
        let mut pause = SYN_RETRANSMIT_AFTER;
        while (self.sample_loss(from, to, rng) || self.sample_loss(to, from, rng))
            && pause < Duration::from_secs(16)
        {
            delay += pause;
            pause *= 2;
        }
        delay
    }

    /// Samples a probe of a process that answers. Returns how long the first connection within the connect timeout takes to
    /// open, the time until the first answer, and the number of connections. The probe skips a connection while its limit
    /// of open ones is reached.
    pub(crate) fn probe(
        &self,
        from: Address,
        order: &ProbeOrder,
        is_secure: bool,
        rng: &mut impl Rng,
    ) -> (Option<Duration>, Duration, usize) {
        let to = order.address;
        let mut opened: Vec<(Duration, Duration)> = Vec::new();
        let mut answers = Duration::MAX;
        for at in order.connect_schedule() {
            if at >= answers {
                break;
            }
            let connect_time = self.handshake(from, to, rng);
            let open = at + connect_time;
            let tls = if is_secure { self.tls_handshake(from, to) } else { Duration::ZERO };
            let answer = open + tls + self.delay(from, to, rng) + self.delay(to, from, rng);
            if opened.iter().filter(|(opened, _)| *opened <= at).count() < order.open_at_once() {
                opened.push((open, connect_time));
                answers = answers.min(answer);
            }
        }
        let first = opened.iter().min().filter(|(open, _)| *open < order.connect_timeout);
        (first.map(|(_, connect_time)| *connect_time), answers, opened.len())
    }
}
