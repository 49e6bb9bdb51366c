//! Partitions and slow links, and the reachability that the invariants are given.

use std::net::IpAddr;
use std::time::Duration;

use coterie_common::wire::message::SeedId;
use coterie_peer::core::Peer;

use super::cluster::NodeCluster;
use super::hosts::{hosts, seed_hosts};
use coterie_simulator::model::host::Host;

impl NodeCluster {
    pub(super) fn slow_down(&mut self, host: Host, latency: Duration) {
        if latency > self.schedule.latency {
            self.slow.insert(host, latency);
        } else {
            self.slow.remove(&host);
        }
        for other in hosts(&self.schedule).into_iter().filter(|other| *other != host) {
            // A link has the latency of its slower end, also when the other end has just recovered.
            let max = self.slow.get(&other).map_or(latency, |others| latency.max(*others));
            self.sim.set_link_max_message_latency(host.address().ip(), other.address().ip(), max);
        }
    }

    /// Holds all messages between `side` and the other hosts until tick `until`.
    pub(super) fn hold(&mut self, side: Vec<Host>, until: u64) {
        self.held.push((side, until));
        self.update_holding();
    }

    /// Ends the partitions that have expired.
    pub(super) fn release(&mut self) {
        let before = self.held.len();
        self.held.retain(|(_, until)| *until > self.ticks);
        if self.held.len() < before {
            self.update_holding();
            self.update_truth();
        }
    }

    /// Makes turmoil hold messages on exactly the partitioned or unpowered links.
    pub(super) fn update_holding(&mut self) {
        let all = hosts(&self.schedule);
        let ip = |host: Host| -> IpAddr { host.address().ip() };
        for (index, a) in all.iter().enumerate() {
            for b in &all[index + 1..] {
                let is_partitioned = self.held.iter().any(|(side, _)| side.contains(a) != side.contains(b));
                let is_unpowered = self.unpowered.contains(a) || self.unpowered.contains(b);
                if is_partitioned || is_unpowered {
                    if self.holding.insert((*a, *b)) {
                        self.sim.hold(ip(*a), ip(*b));
                    }
                } else if self.holding.remove(&(*a, *b)) {
                    self.sim.release(ip(*a), ip(*b));
                }
            }
        }
    }

    /// Gives the checker the seeds that each peer reaches, and whether any fault is active.
    pub(super) fn update_truth(&mut self) {
        let peers: Vec<Host> = (0..self.schedule.peers).map(Host::Peer).collect();
        let running = self.common.up.borrow();
        let seen = &mut *self.common.seen.borrow_mut();
        let is_empty = |seed: &Host| seen.seed_record_at(&seed.address().to_string()).is_none();
        let are_seeds_up = seed_hosts(&self.schedule).all(|seed| running.contains(&seed) || is_empty(&seed));
        let is_quiet = self.holding.is_empty() && self.slow.is_empty() && self.faulty_disks.is_empty();
        let seeds: Vec<(Host, SeedId)> =
            seen.seeds().filter_map(|(address, id)| Some((Host::at(address)?, id))).collect();
        for peer in peers {
            let run_id = seen.peer(peer.address()).filter(|_| running.contains(&peer)).map(Peer::run_id);
            let reaches = |seed: &Host| {
                // Pairs are in the order of `hosts`, which lists the seeds first.
                !self.holding.contains(&(*seed, peer)) && !self.slow.contains_key(seed)
            };
            let reached = seeds.iter().filter(|(seed, _)| reaches(seed)).map(|(_, id)| *id).collect();
            seen.checker.truth_mut().set_reachable(
                seen.now,
                peer.address(),
                run_id.map(|run_id| (run_id, reached)),
            );
        }
        seen.checker.truth_mut().set_calm(seen.now, is_quiet && are_seeds_up);
    }
}
