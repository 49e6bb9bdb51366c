//! `coterie bench shards`: measures the assignment of shards after one death. It starts no nodes.

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, value_parser};
use coterie_common::base::clock::Clock;
use coterie_common::net::Failure;
use coterie_common::state::rendezvous::Shards;
use coterie_common::{Address, Epoch, Incarnation, Instant, Member, MemberId, RunId, View, Wire};

use super::{Results, ResultsArgs, Series};

/// Command-line options of `coterie bench shards`.
#[derive(Args, Clone, Debug)]
pub(super) struct ShardsArgs {
    /// Number of shards
    #[arg(long, default_value_t = 4_096)]
    shards: u32,
    /// Number of members before the death
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u16).range(2..))]
    members: u16,
    /// Number of deaths to measure
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &ShardsArgs) -> Result<(), Failure> {
    let shards = Shards::new(args.shards).map_err(Failure::usage)?.tag("role", "cache");
    let title = format!(
        "one death -> {} shards assigned, {} members, {} rounds",
        args.shards, args.members, args.rounds
    );
    let mut results = Results::new(title, args.results);
    let members: Vec<Arc<Member>> = (1..=args.members).map(member).collect();
    let epoch = u64::from(args.members);
    let before = shards.assign(&View::new(Epoch(epoch), members.iter().cloned()));
    let (mut incremental, mut full) = (Vec::new(), Vec::new());
    for dead in members.iter().cycle().take(args.rounds as usize) {
        let view = View::new(Epoch(epoch + 1), members.iter().filter(|member| member.id != dead.id).cloned());
        let mut updated = before.clone();
        timed(&mut incremental, || updated.update(&view));
        let assigned = timed(&mut full, || shards.assign(&view));
        for shard in 0..args.shards {
            let [old, new, expected] =
                [&before, &updated, &assigned].map(|owners| owners.shard_owner(shard).map(|owner| owner.id));
            if new != expected || (new != old) != (old == Some(dead.id)) {
                return Err(Failure::running(format!(
                    "shard {shard} has a wrong owner after {} died",
                    dead.id
                )));
            }
        }
    }
    let (incremental, full) = (Series::new(incremental), Series::new(full));
    results.add_series("incremental", &incremental);
    results.add_series("full", &full);
    let ratio = full.quantile(0.5).div_duration_f64(incremental.quantile(0.5));
    let line = format!("{:<14} a full assignment takes {ratio:.1} times as long (medians)", "ratio");
    results.add("ratio", line, &[("median", ratio)]);
    results.finish();
    Ok(())
}

fn member(number: u16) -> Arc<Member> {
    let joined = u64::from(number);
    let id =
        MemberId { address: Address::new([127, 0, 0, 1].into(), number), incarnation: Incarnation(joined) };
    let tags =
        [("name".to_owned(), format!("cache-{number}")), ("role".to_owned(), "cache".to_owned())].into();
    Arc::new(Member { id, life: RunId(joined), wire: Wire::Native, tags, updated: Epoch(joined) })
}

/// Runs `work` and appends its duration to `times`.
fn timed<T>(times: &mut Vec<Duration>, work: impl FnOnce() -> T) -> T {
    let clock = Clock::start();
    let result = work();
    times.push(clock.now().since(Instant::START));
    result
}
