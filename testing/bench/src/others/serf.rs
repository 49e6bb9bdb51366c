//! Measures Serf's time from an agent's failure until every other agent has logged it.
//!
//! Serf's timestamps have a resolution of one second, so the benchmark uses the time at which it reads a line. That
//! adds up to 20 ms to a result of several seconds.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::net::Failure;
use coterie_common::net::ports::free;
use coterie_common::{Address, Instant};

use crate::fault::{Fault, reap};
use crate::logs;
use coterie_local_cluster::{NodeProcess, Tail};

/// Runs `rounds` rounds on `agents` Serf agents. Each round kills or pauses a random agent and then restarts it.
pub(crate) fn detect(
    directory: &Path,
    agents: usize,
    fault: Fault,
    rounds: usize,
) -> Result<Vec<Duration>, Failure> {
    let mut gossip = free(Ipv4Addr::LOCALHOST.into(), 2 * agents)?;
    let rpc = gossip.split_off(agents);
    let files: Vec<PathBuf> = (0..agents).map(|agent| directory.join(format!("serf_{agent}.txt"))).collect();
    let tails = files.iter().map(|file| Tail::from_end(file)).collect();
    let mut serf = Serf { gossip, rpc, files, tails };
    let mut processes = Vec::new();
    for agent in 0..agents {
        processes.push(serf.start(agent, agent)?);
        serf.wait_for_event("EventMemberJoin", agent, 0..=agent)?;
    }
    let mut times = Vec::new();
    for _ in 0..rounds {
        let victim = rand::random_range(0..agents);
        let process = &mut processes[victim];
        let clock = Clock::start();
        fault.inject(process)?;
        serf.wait_for_event("EventMemberFailed", victim, (0..agents).filter(|agent| *agent != victim))?;
        times.push(clock.now().since(Instant::START));
        reap(process);
        *process = serf.start(victim, agents)?;
        serf.wait_for_event("EventMemberJoin", victim, 0..agents)?;
    }
    Ok(times)
}

/// A Serf cluster: each agent's addresses and log.
struct Serf {
    gossip: Vec<Address>,
    rpc: Vec<Address>,
    files: Vec<PathBuf>,
    tails: Vec<Tail>,
}

impl Serf {
    /// Starts an agent that joins each of the first `joins` agents. Gossip alone may miss an agent for half a minute.
    fn start(&self, agent: usize, joins: usize) -> io::Result<NodeProcess> {
        let others = (0..joins).filter(|other| *other != agent);
        let mut command = Command::new("serf");
        command
            .args(["agent".to_owned(), format!("-node=agent{agent}")])
            .args([format!("-bind={}", self.gossip[agent]), format!("-rpc-addr={}", self.rpc[agent])])
            .args(others.map(|other| format!("-join={}", self.gossip[other])));
        super::start(&mut command, &self.files[agent])
    }

    /// Waits until each agent in `by` has logged `event` for the agent `about`.
    fn wait_for_event(
        &mut self,
        event: &str,
        about: usize,
        by: impl Iterator<Item = usize>,
    ) -> Result<(), Failure> {
        let words = format!("{event}: agent{about} ");
        let mut unaware = by.collect::<BTreeSet<usize>>();
        logs::poll_until(words.trim_end(), || {
            unaware.retain(|agent| !self.tails[*agent].lines().iter().any(|line| line.contains(&words)));
            unaware.is_empty().then_some(())
        })
        .map_err(Failure::running)
    }
}
