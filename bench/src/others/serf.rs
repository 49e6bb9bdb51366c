//! Serf: from the end of an agent until the last of the others says that it has failed.
//!
//! Its lines tell whole seconds, so the time is that at which they are read: up to 20 ms late, of some seconds.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use coterie_common::clock::Clock;
use coterie_common::net::Failure;
use coterie_common::net::ports::free;
use coterie_common::{Address, Instant};

use crate::logs;
use coterie_local_cluster::process::STOP_TIME_MAX;
use coterie_local_cluster::{NodeProcess, Tail};

/// Kills one of so many agents, or `stops` it, and starts it again; so many times.
pub(crate) fn detect(
    directory: &Path,
    agents: usize,
    stops: bool,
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
        serf.until_told("EventMemberJoin", agent, 0..=agent)?;
    }
    let mut times = Vec::new();
    for _ in 0..rounds {
        let victim = rand::random_range(0..agents);
        let process = &mut processes[victim];
        let clock = Clock::start();
        if stops {
            process.pause();
        } else {
            process.kill();
        }
        serf.until_told("EventMemberFailed", victim, (0..agents).filter(|agent| *agent != victim))?;
        times.push(clock.now().since(Instant::START));
        process.kill();
        process.wait_or_kill(STOP_TIME_MAX);
        *process = serf.start(victim, agents)?;
        serf.until_told("EventMemberJoin", victim, 0..agents)?;
    }
    Ok(times)
}

/// Of each agent, where it listens and what it says.
struct Serf {
    gossip: Vec<Address>,
    rpc: Vec<Address>,
    files: Vec<PathBuf>,
    tails: Vec<Tail>,
}

impl Serf {
    /// It joins each of the first so many: gossip alone may leave one of them out for half a minute.
    fn start(&self, agent: usize, joins: usize) -> io::Result<NodeProcess> {
        let others = (0..joins).filter(|other| *other != agent);
        let mut command = Command::new("serf");
        command
            .args(["agent".to_owned(), format!("-node=agent{agent}")])
            .args([format!("-bind={}", self.gossip[agent]), format!("-rpc-addr={}", self.rpc[agent])])
            .args(others.map(|other| format!("-join={}", self.gossip[other])));
        super::start(&mut command, &self.files[agent])
    }

    /// Waits until each of these has told of that event.
    fn until_told(
        &mut self,
        event: &str,
        about: usize,
        by: impl Iterator<Item = usize>,
    ) -> Result<(), Failure> {
        let words = format!("{event}: agent{about} ");
        let mut unaware = by.collect::<BTreeSet<usize>>();
        logs::until(words.trim_end(), || {
            unaware.retain(|agent| !self.tails[*agent].lines().iter().any(|line| line.contains(&words)));
            unaware.is_empty().then_some(())
        })
        .map_err(Failure::running)
    }
}
