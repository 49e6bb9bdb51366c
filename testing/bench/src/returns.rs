//! `benchmark return`: restarts all seeds of a large cluster. Measures how soon each member is served again, and
//! checks that none is removed.
//!
//! The members are stubs, so only the load on the seeds is measured. Each has its own loopback address, keeps sessions
//! with two seeds, pings them, and answers probes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use coterie_common::Address;
use coterie_common::base::clock::Clock;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::wire::message::SeedStatus;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

use super::nodes::{seed_addresses, with_cluster};
use super::processes::CpuTracker;
use super::stub_members::{RETURN_WITHIN, StubMembers, TIME_MAX};
use super::stub_peer::StubPeers;
use super::{Results, ResultsArgs, Series};
use crate::measured;
use coterie_local_cluster::Cluster;

const SEEDS: usize = 3;

/// How long to watch for wrong removals after the restart. After an election, the leader waits before it checks for
/// members without a session.
const ABSENCE_WATCH_TIME: Duration = Duration::from_secs(15);

/// The number of joins whose CPU cost is measured.
const JOINS: u32 = 9;

/// The length of one CPU measurement. It is long enough for a join to reach every member.
const SAMPLE_TIME: Duration = Duration::from_secs(4);

/// Command-line options of `benchmark return`.
#[derive(Args, Clone, Debug)]
pub(super) struct ReturnArgs {
    /// Number of members; each keeps a session with 2 of the 3 seeds
    #[arg(long, default_value_t = 5_000)]
    members: u32,
    /// Keep one seed down throughout, so that each of the other two serves every member
    #[arg(long)]
    one_down: bool,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &ReturnArgs) -> Result<(), Failure> {
    if args.members == 0 {
        return Err(Failure::usage("--members must be greater than zero"));
    }
    let runtime = Builder::new_multi_thread().enable_all().build()?;
    with_cluster(args.dir.as_deref(), measured::layout(SEEDS, 0)?, |cluster| {
        cluster.start_all()?;
        measure(cluster, args, &runtime)
    })
}

fn measure(cluster: &mut Cluster, args: &ReturnArgs, runtime: &Runtime) -> Result<(), Failure> {
    let title = format!("{} members, restart of all seeds", args.members);
    let mut results = Results::new(title, args.results);
    let clock = Clock::start();
    let all = seed_addresses(cluster);
    runtime.block_on(wait_for_status(&all, |status| status.leader.is_some()))?;
    let up = if args.one_down { 1..SEEDS } else { 0..SEEDS };
    if args.one_down {
        kill(cluster, 0..1);
    }
    let seeds: Arc<[Address]> = all[up.clone()].into();
    let before = runtime.block_on(wait_for_status(&seeds, |status| status.leader.is_some()))?;
    let stubs = runtime.block_on(async { StubPeers::bind_any_port() })?;
    let crowd = StubMembers::start(runtime, args.members, &seeds, stubs.port());
    let began = clock.now();
    runtime.block_on(crowd.wait_for_served(2 * args.members, "all members to join"))?;
    let took = clock.now().since(began).as_secs_f64();
    let line = format_args!("all members have sessions with 2 of {} seeds after {took:.1} s", seeds.len());
    results.add("formed", line, &[("s", took)]);
    assert!(before.members == 0, "the new cluster already has members");
    measure_cpu(cluster, &crowd, args.members, runtime, &mut results)?;

    kill(cluster, up.clone());
    runtime.block_on(crowd.wait_for_served(0, "all sessions to end"))?;
    up.clone().try_for_each(|seed| cluster.start(seed))?;
    let expected = u64::from(args.members + JOINS);
    let has_all = |status: &SeedStatus| status.leader.is_some() && status.members == expected;
    let restarted = runtime.block_on(wait_for_status(&seeds, has_all))?;
    results.print_line("killed and restarted all seeds; they recovered every member from the Raft log");
    crowd.reconnect();
    runtime.block_on(crowd.wait_for_served(2 * args.members, "all sessions to be served again"))?;
    let served = Series::new(crowd.reconnect_times());
    let line = format_args!("members reconnect over {RETURN_WITHIN:?}; time until served again: {served}");
    results.add("served again", line, &served.values());
    runtime.block_on(async { sleep(ABSENCE_WATCH_TIME).await });
    let after = runtime.block_on(wait_for_status(&seeds, |_| true))?;
    let line = format_args!("        {} members {ABSENCE_WATCH_TIME:?} later", after.members);
    results.add("left", line, &[("members", after.members)]);
    if after.members != expected {
        let problem = format!("expected {expected} members after the restart, found {}", after.members);
        return Err(Failure::running(problem));
    }
    if after.term != restarted.term {
        let problem = format!("unexpected election: the term rose from {} to {}", restarted.term, after.term);
        return Err(Failure::running(problem));
    }
    results.finish();
    Ok(())
}

/// Measures each seed's idle CPU use and its extra CPU time per join.
///
/// The two measurements alternate, because the machine's background load changes from minute to minute.
fn measure_cpu(
    cluster: &Cluster,
    crowd: &StubMembers,
    members: u32,
    runtime: &Runtime,
    results: &mut Results,
) -> Result<(), Failure> {
    let mut cpu = CpuTracker::new(cluster.nodes.iter().filter_map(|node| node.record.pid));
    let mut spent = || {
        runtime.block_on(async { sleep(SAMPLE_TIME).await });
        cpu.sample()
    };
    let mut idle = vec![Vec::new(); SEEDS];
    let mut more = vec![Vec::new(); SEEDS];
    for join in 0..JOINS {
        let before = spent();
        runtime.block_on(crowd.join_without_session(members + join)).map_err(Failure::running)?;
        for (seed, after) in spent().iter().enumerate() {
            idle[seed].push(before[seed].total);
            more[seed].push(after.total.saturating_sub(before[seed].total));
        }
    }
    for (seed, (idle, more)) in idle.into_iter().zip(more).enumerate() {
        let idle = Series::new(idle).quantile(0.5).as_secs_f64() / SAMPLE_TIME.as_secs_f64() * 1e2;
        let name = format!("seed{}", seed + 1);
        let more = Series::new(more);
        let line = format_args!("        {name} uses {idle:.1} % of a core when idle");
        results.add(&name, line, &[("core_percent", idle)]);
        let line = format_args!("              extra CPU time per join: {more}");
        results.add(&format!("{name}, more for each join"), line, &more.values());
    }
    Ok(())
}

fn kill(cluster: &mut Cluster, seeds: std::ops::Range<usize>) {
    for node in &mut cluster.nodes[seeds] {
        if let Some(mut process) = node.process.take() {
            process.kill();
            process.wait_or_kill(TIME_MAX);
        }
    }
}

/// Polls `seeds` and returns the first status that satisfies `is_wanted`.
async fn wait_for_status(
    seeds: &[Address],
    is_wanted: impl Fn(&SeedStatus) -> bool,
) -> Result<SeedStatus, Failure> {
    let poll = async {
        loop {
            for seed in seeds {
                let status = async {
                    Observer::open(&Authenticator::default(), &seed.to_string()).await?.status().await
                };
                if let Ok(status) = status.await
                    && is_wanted(&status)
                {
                    return status;
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIME_MAX, poll)
        .await
        .map_err(|_| Failure::running(format!("no seed reached the expected state within {TIME_MAX:?}")))
}
