//! `benchmark loss`: counts the events and the traffic of a healthy cluster under packet loss and delay.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use crate::{Results, ResultsArgs, logs};
use clap::Args;
use coterie_common::Role;
use coterie_common::net::Failure;
use coterie_common::net::options::parse_duration;

use super::{ClusterArgs, HostBench};
use coterie_lab::Delay;
use coterie_lab::{HostFault, Lab};

/// The wait after every peer has a link, because peers are still adding links then.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The size of an Ethernet header. The kernel counts it, but the results exclude it because other networks differ.
const ETHERNET_BYTES: u64 = 14;

/// The events to count, summed over all nodes.
const COUNTED: [&str; 5] = ["DEAD_CONFIRMED", "SUSPICION", "LINK_DOWN", "LEADER", "QUORUM_LOST"];

/// Command-line options for `benchmark loss`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LossArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Duration of the test
    #[arg(
        long = "for",
        value_name = "TIME",
        default_value = "10m",
        value_parser = parse_duration,
        help_heading = "Simulation"
    )]
    time: Duration,
    /// Percentage of packets to drop
    #[arg(
        long,
        value_name = "PERCENT",
        default_value_t = 0,
        value_parser = clap::value_parser!(u8).range(..=100),
        help_heading = "Network"
    )]
    loss: u8,
    /// Minimum one-way packet delay (default: none)
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = "Network")]
    delay: Option<Duration>,
    /// Maximum random delay added to --delay (default: none)
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = "Network")]
    jitter: Option<Duration>,
    #[command(flatten)]
    results: ResultsArgs,
}

/// Runs `benchmark loss` and prints the results. Loss and delay start after the cluster has formed.
pub(crate) fn run(args: &LossArgs) -> Result<(), Failure> {
    let mut bench = args.cluster.start_cluster()?;
    logs::settle(SETTLE_TIME, || bench.events());
    let min = args.delay.unwrap_or_default();
    let max = min + args.jitter.unwrap_or_default();
    let LossArgs { cluster, time, loss, .. } = args;
    let title = format!("{cluster}, for {time:?}: {loss} % packet loss, delay {min:?} to {max:?}");
    let mut results = Results::new(title, args.results);
    for index in (0..bench.lab.hosts.len()).filter(|_| *loss > 0) {
        bench.lab.drop_packets(index, f64::from(*loss) / 100.0)?;
    }
    let delay = (!max.is_zero()).then(|| Delay::begin(&mut bench.lab, min..=max)).transpose()?;
    let before = [sent(&mut bench.lab, Role::Seed)?, sent(&mut bench.lab, Role::Peer)?];
    let lines = count_lines(&mut bench, *time);
    for event in COUNTED {
        let lines = lines.get(event).copied().unwrap_or_default();
        results.add(event, format_args!("{event:<14} {lines:6} lines"), &[("lines", lines)]);
    }
    for (role, before) in [Role::Seed, Role::Peer].into_iter().zip(before) {
        let now = sent(&mut bench.lab, role)?;
        let name = role.lower();
        let seconds = time.as_secs_f64() * bench.lab.with_role(role).len() as f64;
        let packets = (now.0 - before.0) as f64 / seconds;
        let bytes = (now.1 - before.1) as f64 / seconds;
        let line = format_args!(
            "each {name} sends {packets:6.1} packets and {bytes:.0} bytes per second, including IP headers"
        );
        results.add(name, line, &[("packets_per_second", packets), ("bytes_per_second", bytes)]);
    }
    // Seeds that cannot commit would also remove no member, so check that a real death is still confirmed.
    let ms = bench.time_death(HostFault::Kill)?.as_secs_f64() * 1e3;
    results.add(
        "death",
        format_args!("afterwards, every node confirms a kill -9 within {ms:.0} ms"),
        &[("known_after_ms", ms)],
    );
    if let Some(packets) = delay.map(Delay::end).transpose()? {
        results.add("delayed", format_args!("delayed        {packets:6} packets"), &[("packets", packets)]);
    }
    results.finish();
    if lines.contains_key("DEAD_CONFIRMED") {
        let directory = bench.lab.keep_files().display();
        return Err(Failure::running(format!("a live member was removed; the logs are in {directory}")));
    }
    Ok(())
}

/// Counts the events that are logged during `time`, by name.
fn count_lines(bench: &mut HostBench, time: Duration) -> BTreeMap<String, u64> {
    let mut lines = BTreeMap::new();
    logs::settle(time, || {
        let events = bench.events();
        events.iter().for_each(|(_, event)| *lines.entry(event.event.clone()).or_default() += 1);
        events
    });
    lines
}

/// Returns the packets and bytes that all hosts of a role have sent so far.
fn sent(lab: &mut Lab, role: Role) -> io::Result<(u64, u64)> {
    let mut all = (0, 0);
    for index in lab.with_role(role) {
        let path = format!("/proc/{}/net/dev", lab.pid(index)?);
        let text = std::fs::read_to_string(&path)?;
        let line = text.lines().find_map(|line| line.trim().strip_prefix("eth0:")).unwrap_or_default();
        // The first eight fields are receive counters.
        let mut numbers = line.split_whitespace().skip(8).map(str::parse::<u64>);
        let (Some(Ok(bytes)), Some(Ok(packets))) = (numbers.next(), numbers.next()) else {
            return Err(io::Error::other(format!("{path} has no transmit counters for eth0")));
        };
        all = (all.0 + packets, all.1 + bytes - packets * ETHERNET_BYTES);
    }
    Ok(all)
}
