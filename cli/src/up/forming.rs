//! Tracks the startup of the cluster: prints its progress and detects nodes that exit early.

use std::time::Duration;

use coterie_common::net::Failure;
use coterie_common::{Instant, Role, majority};

use super::Up;

/// How long the cluster may take to form before the command fails.
const FORMING_TIME_MAX: Duration = Duration::from_secs(30);

impl Up {
    /// Prints the startup progress if it has changed. Fails on a timeout, or if a required node has exited.
    pub(super) fn look_at_forming(&mut self, now: Instant) -> Result<(), Failure> {
        if self.formed.is_some() {
            return Ok(());
        }
        let waits_for = |index: &usize| !self.away.contains(index);
        let seeds = self.cluster.of(Role::Seed);
        let peers: Vec<usize> = self.cluster.of(Role::Peer).into_iter().filter(waits_for).collect();
        let running: Vec<usize> = seeds.iter().copied().filter(|seed| self.cluster.is_alive(*seed)).collect();
        let led = self.board.with_leader(&running);
        let joined = self.board.joined(&peers);
        let line = format!(
            "forming: {led} of {} seeds know a leader, {joined} of {} peers are members",
            seeds.len(),
            peers.len()
        );
        if led >= majority(seeds.len()) && joined == peers.len() {
            self.formed = Some(now);
            let leader = self.board.leader().unwrap_or_default();
            let took = now.since(Instant::START).as_secs_f64();
            self.say(format!("formed in {took:.2} s: {} members, leader {leader}", peers.len()))?;
            let serving = running.iter().find_map(|seed| self.cluster.nodes[*seed].record.http.clone());
            let Some(address) = serving else { return Ok(()) };
            self.say(format!("web page: http://{address}/"))?;
            let Some(token) = self.cluster.http_token()? else { return Ok(()) };
            return self.say(format!("to use the page's controls, open http://{address}/#token={token}"));
        }
        // Bootstrap needs every seed, but after that a majority is enough. A resumed cluster has usually bootstrapped.
        let most = majority(seeds.len());
        let goes_on = led >= most || self.resumed && running.len() >= most;
        let needed = if goes_on { peers } else { [seeds, peers].concat() };
        let mut needed = needed.into_iter().filter(|index| !self.away.contains(index));
        if let Some(index) = needed.find(|&index| !self.cluster.is_alive(index)) {
            return Err(self.died_early(index));
        }
        if now >= Instant::START + FORMING_TIME_MAX && self.away.is_empty() {
            let all = [self.cluster.of(Role::Seed), self.cluster.of(Role::Peer)].concat();
            let dead = all.into_iter().find(|&index| !self.cluster.is_alive(index));
            let dead = dead.map(|index| format!("; {}", self.died_early(index))).unwrap_or_default();
            return Err(Failure::running(format!(
                "timed out after {FORMING_TIME_MAX:?} while {line}{dead}; see the logs in {}",
                self.cluster.directory.path().display()
            )));
        }
        if line != self.said_forming {
            self.said_forming.clone_from(&line);
            self.say(line)?;
        }
        Ok(())
    }

    /// Builds the error for a node that exited during startup, from the last line of its stderr.
    fn died_early(&self, index: usize) -> Failure {
        let record = &self.cluster.nodes[index].record;
        let said =
            std::fs::read_to_string(coterie_local_cluster::directory::stderr_of(record)).unwrap_or_default();
        let last = said.lines().last().unwrap_or("no output on stderr");
        Failure::running(format!("{} {} exited: {last}", record.role, record.address))
    }
}
