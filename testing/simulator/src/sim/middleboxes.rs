//! Applies firewalls, proxies and impostors to connections and probes.

use std::time::Duration;

use coterie_common::wire::message::Joiner;
use coterie_common::{Address, RunId};
use coterie_seed::core::Input as SeedInput;
use rand::RngExt;

use super::Simulation;
use super::queue::SimEvent;
use crate::model::host::Host;
use crate::model::middlebox::{Interception, Proxy};
use crate::model::tcp::{Packet, Purpose};

/// How often an impostor asks to be registered.
const REGISTERS_EVERY: Duration = Duration::from_secs(1);

impl Simulation {
    /// Returns what answers a new connection in place of the process at `to`, if anything does.
    pub(super) fn interception(&self, from: Host, to: Address) -> Option<Interception> {
        let network = &self.traffic.network;
        if network.refuses(from.address(), to) {
            return Some(Interception::Refused);
        }
        let connects = network.connects(from.address(), to);
        if let Some(run_id) = network.impostor(to).filter(|_| connects) {
            return Some(Interception::Impostor(run_id));
        }
        let proxy = network.proxy(to)?;
        let is_forwarded = connects && Host::at(to).is_some_and(|host| self.has_process(host));
        (!is_forwarded).then_some(Interception::Proxied(proxy))
    }

    /// Opens a connection that ends at a middlebox, and returns its ID. Returns `None` if the middlebox refuses it.
    pub(super) fn open_intercepted(
        &mut self,
        from: Host,
        to: Host,
        purpose: Purpose,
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
            self.send_reset(id, 0, from, to);
        }
        Some(id)
    }

    /// Ends the connection at `from` after one round trip to `to`. The process at `to` notices nothing.
    pub(super) fn send_reset(&mut self, id: u64, side: usize, from: Host, to: Host) {
        let at = self.now + self.handshake(from, to.address());
        let Some(connection) = self.traffic.connections.get_mut(id) else { return };
        let at = connection.queue(side, at);
        self.schedule(at, SimEvent::Packet { connection: id, side, packet: Packet::End });
    }

    /// Starts a second process at a peer's address. The first process keeps its connections and can open new ones.
    pub(super) fn start_impostor(&mut self, peer: usize) {
        let run_id = RunId(self.rng.random());
        self.traffic.network.set_impostor(Host::Peer(peer).address(), run_id);
        self.operator.record_impostor(peer);
        self.register_impostor(peer, run_id);
    }

    /// Asks a random seed to register the impostor, and repeats that while the impostor runs.
    pub(super) fn register_impostor(&mut self, peer: usize, run_id: RunId) {
        let address = Host::Peer(peer).address();
        if self.traffic.network.impostor(address) != Some(run_id) {
            return;
        }
        if self.checker.truth().registry().at(address).is_some_and(|member| member.life == run_id) {
            return self.tally.marks.hit("impostors_admitted");
        }
        self.after(REGISTERS_EVERY, SimEvent::ImpostorRegisters { peer, run_id });
        let seed = self.rng.random_range(0..self.plan.swarm.seeds);
        if self.seeds[seed].process.is_running() && !self.seeds[seed].has_foreign_directory() {
            let register = SeedInput::Register { request: 0, joiner: Joiner::new(address, run_id) };
            self.step_seed(seed, self.seeds[seed].process.start, register);
        }
    }
}
