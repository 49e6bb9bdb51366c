//! The traffic of idle clusters of `coterie` programs.
//!
//! Neighbours ping each other, so the traffic depends on the random overlay. Each program therefore runs several clusters.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::logs;
use coterie_common::Role;
use coterie_common::base::clock::sleep_thread;
use coterie_local_cluster::{Cluster, Directory, Layout, LogEvent, Tail};
use tempfile::TempDir;

use super::systems::SEEDS;
use crate::loopback::Loopback;
use crate::measured;

/// The wait after the last broadcast, during which peers still open links and compare their sequence numbers.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// The measurement of one cluster.
pub(super) struct Sample {
    /// The traffic of all nodes.
    pub(super) bytes_per_second: f64,
    pub(super) links: f64,
    pub(super) notices: f64,
}

/// Runs `count` clusters of each program at the same time. Returns the samples of each program.
pub(super) fn measure(
    programs: &[PathBuf],
    peers: usize,
    count: usize,
    time: Duration,
) -> io::Result<Vec<Vec<Sample>>> {
    // The programs alternate, so that their clusters have about the same age.
    let turns = programs.iter().cycle().take(programs.len() * count);
    let clusters: Vec<_> =
        turns.map(|program| IdleCluster::start(program, peers)).collect::<io::Result<_>>()?;
    let read_bytes = || clusters.iter().map(|it| it.network.bytes()).collect::<io::Result<Vec<u64>>>();
    sleep_thread(SETTLE_TIME);
    let before = read_bytes()?;
    sleep_thread(time);
    let after = read_bytes()?;
    let mut samples: Vec<Vec<Sample>> = programs.iter().map(|_| Vec::new()).collect();
    for (index, cluster) in clusters.iter().enumerate() {
        let logs = cluster.nodes.nodes.iter().map(|node| Tail::from_start(&node.record.log));
        let events: Vec<LogEvent> = logs.flat_map(|mut log| log.events()).collect();
        let count = |name| events.iter().filter(|event| event.event == name).count() as f64;
        if count("DEAD_CONFIRMED") > 0.0 {
            return Err(io::Error::other(
                "a member of an idle cluster was removed; try fewer --idle-clusters",
            ));
        }
        samples[index % programs.len()].push(Sample {
            bytes_per_second: (after[index] - before[index]) as f64 / time.as_secs_f64(),
            // Both ends log a link.
            links: (count("LINK_UP") - count("LINK_DOWN")) / 2.0,
            notices: count("GOSSIP_MISSED"),
        });
    }
    Ok(samples)
}

struct IdleCluster {
    nodes: Cluster,
    network: Loopback,
    _files: TempDir,
}

impl IdleCluster {
    /// Starts the peers one after the other. Each then broadcasts once, so that all peers have state about all origins.
    fn start(program: &Path, peers: usize) -> io::Result<Self> {
        let (network, files) = (Loopback::enter_new()?, tempfile::tempdir()?);
        let peer_args = vec!["--messages=0".to_owned()];
        let layout = Layout { program: program.to_owned(), peer_args, ..measured::layout(SEEDS, peers)? };
        let mut nodes = Cluster::prepare(Directory::open(files.path())?, layout)?;
        nodes.indexes_of(Role::Seed).into_iter().try_for_each(|seed| nodes.start(seed))?;
        for peer in nodes.indexes_of(Role::Peer) {
            nodes.start(peer)?;
            wait_for_events(&mut nodes, "JOINED", 1)?;
        }
        for process in nodes.nodes[SEEDS..].iter_mut().filter_map(|node| node.process.as_mut()) {
            process.write_line("hello")?;
        }
        wait_for_events(&mut nodes, "GOSSIP", peers * (peers - 1))?;
        Ok(IdleCluster { nodes, network, _files: files })
    }
}

fn wait_for_events(nodes: &mut Cluster, name: &str, count: usize) -> io::Result<()> {
    let mut seen = 0;
    let is_done = |_, event: &LogEvent| {
        seen += usize::from(event.event == name);
        seen >= count
    };
    logs::wait(&format!("{count} {name} events"), || nodes.events(), is_done).map_err(io::Error::other)
}
