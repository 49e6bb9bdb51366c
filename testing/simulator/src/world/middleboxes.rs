//! Applies firewalls, proxies and impostors to connections and probes.

use std::time::Duration;

use coterie_common::message::Candidate;
use coterie_common::{Address, Life};
use coterie_seed::core::Input as SeedInput;
use rand::RngExt;

use super::{Happening, World};
use crate::model::host::Host;
use crate::model::middlebox::{Interception, Proxy};
use crate::model::tcp::{Packet, Use};

/// How often an impostor asks to be registered.
const REGISTERS_EVERY: Duration = Duration::from_secs(1);

impl World {
    /// Returns what answers a new connection in place of the process at `to`, if anything does.
    pub(super) fn interception(&self, from: Host, to: Address) -> Option<Interception> {
        let network = &self.traffic.network;
        if network.refuses(from.address(), to) {
            return Some(Interception::Refused);
        }
        let connects = network.connects(from.address(), to);
        if let Some(life) = network.impostor(to).filter(|_| connects) {
            return Some(Interception::Impostor(life));
        }
        let proxy = network.proxy(to)?;
        let is_forwarded = connects && Host::at(to).is_some_and(|host| self.process_runs(host));
        (!is_forwarded).then_some(Interception::Proxied(proxy))
    }

    /// Opens a connection that ends at a middlebox, and returns its ID. Returns `None` if the middlebox refuses it.
    pub(super) fn open_intercepted(
        &mut self,
        (from, to): (Host, Host),
        purpose: Use,
        interception: Interception,
    ) -> Option<u64> {
        let is_closed = match interception {
            Interception::Refused => return None,
            Interception::Proxied(proxy) => {
                self.tally.marks.hit("connections_ended_at_proxy");
                proxy == Proxy::Closes
            }
            Interception::Impostor(_) => true,
        };
        let id = self.traffic.connections.open_dead_end([self.end(from), self.end(to)], purpose);
        if is_closed {
            self.send_reset(id, 0, (from, to));
        }
        Some(id)
    }

    /// Ends the connection at `from` after one round trip to `to`. The process at `to` notices nothing.
    pub(super) fn send_reset(&mut self, id: u64, side: usize, (from, to): (Host, Host)) {
        let at = self.now + self.handshake(from, to.address());
        let Some(connection) = self.traffic.connections.get_mut(id) else { return };
        let at = connection.queue(side, at);
        self.schedule(at, Happening::Packet { connection: id, side, packet: Packet::End });
    }

    /// Starts a second process at a peer's address. The first process keeps its connections and can open new ones.
    pub(super) fn start_impostor(&mut self, peer: usize) {
        let life = Life(self.rng.random());
        self.traffic.network.set_impostor(Host::Peer(peer).address(), life);
        self.operator.impersonated.insert(peer);
        self.register_impostor(peer, life);
    }

    /// Asks a random seed to register the impostor, and repeats that while the impostor runs.
    pub(super) fn register_impostor(&mut self, peer: usize, life: Life) {
        let address = Host::Peer(peer).address();
        if self.traffic.network.impostor(address) != Some(life) {
            return;
        }
        if self.checker.truth().registry().at(address).is_some_and(|member| member.life == life) {
            return self.tally.marks.hit("impostors_admitted");
        }
        self.after(REGISTERS_EVERY, Happening::ImpostorRegisters { peer, life });
        let seed = self.rng.random_range(0..self.plan.swarm.seeds);
        if self.seeds[seed].process.runs() && !self.seeds[seed].is_mistaken() {
            let register = SeedInput::Register { request: 0, candidate: Candidate::new(address, life) };
            self.step_seed(seed, self.seeds[seed].process.start, register);
        }
    }
}
