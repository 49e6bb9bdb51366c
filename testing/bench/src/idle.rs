//! `benchmark idle`: measures the CPU, memory and network use of an idle cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use coterie_common::Role;
use coterie_common::net::Failure;
use coterie_common::net::options::parse_duration;

use super::nodes::with_cluster;
use super::processes::{CpuTracker, private_memory, resident_memory};
use super::{Results, ResultsArgs, logs};
use crate::measured;
use coterie_local_cluster::{Cluster, Layout, LogEvent, NodeProcess, TimesArgs};

/// The pause after the last join, during which peers still open links and free memory.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// Command-line options of `benchmark idle`.
#[derive(Args, Clone, Debug)]
pub(super) struct IdleArgs {
    /// Number of seeds
    #[arg(long, default_value_t = 3)]
    seeds: usize,
    /// Number of peers
    #[arg(long, default_value_t = 30)]
    peers: usize,
    /// Length of the measurement
    #[arg(long = "for", value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    time: Duration,
    #[command(flatten)]
    times: TimesArgs,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &IdleArgs) -> Result<(), Failure> {
    let layout = Layout {
        seed_args: args.times.for_seeds(),
        peer_args: crate::nodes::quiet_peer_args(args.times),
        ..measured::layout(args.seeds, args.peers)?
    };
    with_cluster(args.dir.as_deref(), layout, |cluster| measure(cluster, args))
}

fn measure(cluster: &mut Cluster, args: &IdleArgs) -> Result<(), Failure> {
    cluster.start_all()?;
    let mut joining: BTreeSet<usize> = cluster.indexes_of(Role::Peer).into_iter().collect();
    let joined = |index, event: &LogEvent| {
        if event.event == "JOINED" {
            joining.remove(&index);
        }
        joining.is_empty()
    };
    logs::wait("all peers to join", || cluster.events(), joined).map_err(Failure::running)?;
    logs::settle(SETTLE_TIME, || cluster.events());
    let roles = [(Role::Seed, "seed"), (Role::Peer, "peer")].map(|(role, name)| {
        let processes =
            cluster.indexes_of(role).into_iter().filter_map(|index| cluster.nodes[index].process.as_ref());
        let processes: Vec<u32> = processes.map(NodeProcess::id).collect();
        (name, CpuTracker::new(processes.iter().copied()), processes)
    });
    let sent = bytes_on_loopback();
    logs::settle(args.time, Vec::new);
    let sent = bytes_on_loopback().saturating_sub(sent);
    let title =
        format!("{} seeds and {} peers, idle for {:?}{}", args.seeds, args.peers, args.time, args.times);
    let mut results = Results::new(title, args.results);
    for (name, mut spent, processes) in roles {
        let spent: Vec<Duration> = spent.sample().iter().map(|spent| spent.total).collect();
        let percent = |spent: Duration| 100.0 * spent.as_secs_f64() / args.time.as_secs_f64();
        let average = spent.iter().sum::<Duration>() / u32::try_from(spent.len().max(1)).unwrap_or(1);
        let most = spent.iter().max().copied().unwrap_or_default();
        let mib_max = |memory: fn(u32) -> u64| {
            processes.iter().map(|process| memory(*process)).max().unwrap_or_default() as f64 / 1_048_576.0
        };
        let average = percent(average);
        let most = percent(most);
        let own = mib_max(private_memory);
        let memory = mib_max(resident_memory);
        let line = format_args!(
            "{name}  CPU mean {average:6.3} % of a core, max {most:6.3} %; memory max {own:4.1} MiB private, \
             {memory:4.1} MiB resident"
        );
        let values = [
            ("core_percent", average),
            ("core_percent_max", most),
            ("own_memory_mib_max", own),
            ("memory_mib_max", memory),
        ];
        results.add(name, line, &values);
    }
    // This includes the loopback traffic of other programs.
    let each = sent as f64 / args.time.as_secs_f64() / cluster.nodes.len() as f64;
    let line = format_args!("sent  {each:6.0} bytes/s per node, including packet headers");
    results.add("sent", line, &[("bytes_per_second", each)]);
    results.finish();
    Ok(())
}

/// Returns the bytes sent over loopback since boot, or 0 if the count is unavailable.
fn bytes_on_loopback() -> u64 {
    let text = std::fs::read_to_string("/proc/net/dev").unwrap_or_default();
    let line = text.lines().find_map(|line| line.trim().strip_prefix("lo:")).unwrap_or_default();
    line.split_whitespace().next().and_then(|bytes| bytes.parse().ok()).unwrap_or_default()
}
