//! Tracks the startup of the cluster: prints its progress and detects nodes that exit early.

use std::time::Duration;

use coterie_common::net::Failure;
use coterie_common::{Instant, Role, majority};
use coterie_local_cluster::Cluster;
use coterie_local_cluster::directory::stderr_path;

use super::{Up, sockets};

/// How long the cluster may take to form before the command fails.
pub(super) const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

impl Up {
    /// Prints the startup progress if it has changed. Fails on a timeout, or if a required node has exited.
    pub(super) fn poll_startup(&mut self, now: Instant) -> Result<(), Failure> {
        if self.is_formed {
            return Ok(());
        }
        let is_expected = |index: &usize| !self.disrupted.contains(index);
        let seeds = self.cluster.indexes_of(Role::Seed);
        let peers: Vec<usize> = self.cluster.indexes_of(Role::Peer).into_iter().filter(is_expected).collect();
        let running: Vec<usize> = seeds.iter().copied().filter(|seed| self.cluster.is_alive(*seed)).collect();
        let with_leader = running.iter().filter(|&&seed| !self.board.get(seed).leader.is_empty()).count();
        let joined = peers.iter().filter(|&&peer| self.board.is_member(peer)).count();
        let quorum = majority(seeds.len());
        let line = format!(
            "forming: {with_leader} of {} seeds know a leader, {joined} of {} peers are members",
            seeds.len(),
            peers.len()
        );
        if with_leader >= quorum && joined == peers.len() {
            self.is_formed = true;
            let leader = self.board.leader().unwrap_or_default();
            let took = now.since(Instant::START).as_secs_f64();
            self.print_line(format!("formed in {took:.2} s: {} members, leader {leader}", peers.len()))?;
            self.print_socket()?;
            let serving = running.iter().find_map(|seed| self.cluster.nodes[*seed].record.http.clone());
            let Some(address) = serving else { return Ok(()) };
            self.print_line(format!("web page: http://{address}/"))?;
            let Some(token) = self.cluster.http_token()? else { return Ok(()) };
            return self.print_line(format!("to log in to the page, open http://{address}/#token={token}"));
        }
        // Bootstrap needs every seed, but after that a majority is enough. A resumed cluster has usually bootstrapped.
        let is_bootstrapped = with_leader >= quorum || self.resumed && running.len() >= quorum;
        let needed = if is_bootstrapped { peers } else { [seeds, peers].concat() };
        let mut needed = needed.into_iter().filter(|index| !self.disrupted.contains(index));
        if let Some(index) = needed.find(|&index| !self.cluster.is_alive(index)) {
            return Err(early_exit_error(&self.cluster, index));
        }
        if now >= Instant::START + STARTUP_TIMEOUT && self.disrupted.is_empty() {
            let all = [self.cluster.indexes_of(Role::Seed), self.cluster.indexes_of(Role::Peer)].concat();
            let dead = all.into_iter().find(|&index| !self.cluster.is_alive(index));
            let dead = dead.map_or_default(|index| format!("; {}", early_exit_error(&self.cluster, index)));
            return Err(Failure::running(format!(
                "timed out after {STARTUP_TIMEOUT:?} while {line}{dead}; see the logs in {}",
                self.cluster.directory.path().display()
            )));
        }
        if line != self.last_progress_line {
            self.last_progress_line.clone_from(&line);
            self.print_line(line)?;
        }
        Ok(())
    }

    /// Names the socket through which a program can use the cluster.
    fn print_socket(&mut self) -> Result<(), Failure> {
        if self.cluster.indexes_of(Role::Peer).is_empty() {
            return Ok(());
        }
        let path = self.cluster.directory.socket_path(sockets::FIRST_PEER);
        self.print_line(match &self.socket_problem {
            Some(problem) => format!("no socket for programs: {problem}"),
            None => format!("socket for programs: {}", path.display()),
        })
    }
}

/// Builds the error for a node that exited during startup, from the last line of its stderr.
pub(super) fn early_exit_error(cluster: &Cluster, index: usize) -> Failure {
    let record = &cluster.nodes[index].record;
    let stderr = std::fs::read_to_string(stderr_path(record)).unwrap_or_default();
    let last = stderr.lines().last().unwrap_or("no output on stderr");
    Failure::running(format!("{} {} exited: {last}", record.role, record.address))
}
