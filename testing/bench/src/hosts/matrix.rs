//! `benchmark matrix`: injects each fault into a peer, a follower and the leader, and measures the effect on the other nodes.

use std::fmt;
use std::time::Duration;

use crate::leases::LeaseArgs;
use crate::nodes::NO_TOLERANCE;
use crate::{Results, ResultsArgs, Series, logs};
use clap::{Args, ValueEnum};
use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use coterie_common::net::options::value_name;
use coterie_common::{Address, Role};
use serde_json::Value;

use super::HostBench;
use super::aftermath::Aftermath;
use super::canary::Canary;
use coterie_lab::{HostFault, HostKind, HostLayout, Lab, Victim};

/// How long a fault lasts. It exceeds the time that the cluster needs to react.
const FAULT_DURATION: Duration = Duration::from_secs(4);

/// The pause before a fault, and the time after it in which a stalled victim can log events.
const QUIET: Duration = Duration::from_secs(1);

/// The disk size, which fits the smallest ext4 journal.
const DISK_MIB: u32 = 32;

/// The port of the canary, a member that keeps updating its tags. The canary runs on the last peer's host, which is
/// never a victim.
const CANARY_PORT: u16 = 6999;

/// The number of characters shown from the victim's stderr.
const STDERR_CHARS: usize = 60;

/// Command-line options for `benchmark matrix`.
#[derive(Args, Clone, Debug)]
pub(crate) struct MatrixArgs {
    /// Number of seeds
    #[arg(long, default_value_t = 3, help_heading = "Simulation")]
    seeds: usize,
    /// Number of peers
    #[arg(long, default_value_t = 6, help_heading = "Simulation")]
    peers: usize,
    /// Faults to inject (default: all) [example: pause,deaf]
    #[arg(long, value_name = "FAULT", value_delimiter = ',', help_heading = "Simulation")]
    faults: Vec<HostFault>,
    /// Roles to inject the faults into (default: all)
    #[arg(long, value_name = "ROLE", value_delimiter = ',', help_heading = "Simulation")]
    victims: Vec<Victim>,
    /// Number of rounds per fault and role
    #[arg(long, default_value_t = 3, help_heading = "Simulation")]
    rounds: usize,
    #[command(flatten)]
    lease: LeaseArgs,
    #[command(flatten)]
    results: ResultsArgs,
}

/// Runs `benchmark matrix` and prints the table.
pub(crate) fn run(args: &MatrixArgs) -> Result<(), Failure> {
    if args.seeds < 2 || args.peers < 2 || args.rounds < 1 {
        let problem = format!("--seeds {} --peers {} --rounds {}", args.seeds, args.peers, args.rounds);
        return Err(Failure::usage(format!("{problem}: use at least 2 seeds, 2 peers and 1 round")));
    }
    let faults = if args.faults.is_empty() { HostFault::value_variants() } else { &args.faults };
    let victims = if args.victims.is_empty() { Victim::value_variants() } else { &args.victims };
    let mut matrix = Matrix::prepare(args, faults.contains(&HostFault::HungDisk))?;
    let title = format!(
        "Effect of each fault on the rest of the cluster, {} rounds each{}",
        args.rounds,
        args.lease.title()
    );
    let mut results = Results::new(title, args.results);
    results.print_line(
        "\n| fault | victim | recovery time: median, max | removed after | logged by the victim |",
    );
    results.print_line("|---|---|---|---|---|");
    for &fault in faults {
        for &victim in victims {
            let trials = (0..args.rounds).map(|_| matrix.run_trial(fault, victim));
            let trials = trials.collect::<Result<Vec<Trial>, Failure>>()?;
            let fault = value_name(&fault);
            let victim = value_name(&victim);
            let costs = Costs::of(&trials);
            let line = format_args!("| {fault} | {victim} | {costs} |");
            results.add(&format!("{fault} of a {victim}"), line, &costs.values());
        }
    }
    results.finish();
    Ok(())
}

/// Returns the start of a stderr line in quotes, without its time, level and target.
fn abbreviate(line: &str) -> String {
    let text = line.split_once(": ").map_or(line, |(_, text)| text);
    let short: String = text.chars().take(STDERR_CHARS).collect();
    format!("\"{short}..\"")
}

/// The effects of one kind of fault over all its trials, in milliseconds.
struct Costs<'a> {
    recovery_median: f64,
    recovery_max: f64,
    removed_max: Option<f64>,
    /// The events that the victim logged in the last trial.
    victim_events: &'a str,
}

impl<'a> Costs<'a> {
    fn of(trials: &'a [Trial]) -> Self {
        let quantile = |times: Vec<Duration>, share| Series::new(times).quantile(share).as_secs_f64() * 1e3;
        let recoveries: Vec<Duration> = trials.iter().map(|trial| trial.recovery_time).collect();
        let removed: Vec<Duration> = trials.iter().filter_map(|trial| trial.removed_after).collect();
        Costs {
            recovery_median: quantile(recoveries.clone(), 0.5),
            recovery_max: quantile(recoveries, 1.0),
            removed_max: (!removed.is_empty()).then(|| quantile(removed, 1.0)),
            victim_events: trials.last().map_or("", |trial| &trial.victim_events),
        }
    }

    fn values(&self) -> [(&'static str, Value); 4] {
        [
            ("works_again_median_ms", self.recovery_median.into()),
            ("works_again_max_ms", self.recovery_max.into()),
            ("removed_max_ms", self.removed_max.into()),
            ("knew", self.victim_events.into()),
        ]
    }
}

impl fmt::Display for Costs<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let removed = self.removed_max.map_or_else(|| "no".to_owned(), |ms| format!("{ms:.0} ms"));
        write!(
            f,
            "{:.0} ms, {:.0} ms | {removed} | {}",
            self.recovery_median, self.recovery_max, self.victim_events
        )
    }
}

/// The effects of one injected fault.
struct Trial {
    recovery_time: Duration,
    removed_after: Option<Duration>,
    victim_events: String,
}

struct Matrix {
    bench: HostBench,
    canary: Canary,
}

impl Matrix {
    fn prepare(args: &MatrixArgs, with_disks: bool) -> Result<Self, Failure> {
        let plan = HostLayout {
            seeds: args.seeds,
            peers: args.peers,
            seed_args: [args.lease.node_args(), vec![NO_TOLERANCE.to_owned()]].concat(),
            peer_args: [args.lease.node_args(), vec!["--messages=0".to_owned()]].concat(),
        };
        let mut lab = Lab::new(HostKind::Namespaces { program: crate::measured::program()? }, &plan)?;
        if with_disks {
            (0..lab.hosts.len()).try_for_each(|index| lab.give_real_disk(index, DISK_MIB))?;
        }
        let seeds =
            lab.with_role(Role::Seed).into_iter().map(|seed| lab.hosts[seed].address.to_string()).collect();
        let canary_host = lab.hosts.len() - 1;
        let address = Address::new(lab.hosts[canary_host].address.ip(), CANARY_PORT);
        let network = lab.network(canary_host)?;
        let mut bench = HostBench::new(lab);
        bench.start_cluster()?;
        let canary = Canary::start(network, address.to_string(), seeds)?;
        Ok(Matrix { bench, canary })
    }

    fn run_trial(&mut self, fault: HostFault, victim: Victim) -> Result<Trial, Failure> {
        logs::settle(QUIET, || self.bench.events());
        self.canary.updates().map_err(Failure::running)?;
        let victim = self.bench.pick_victim(victim)?;
        let address = self.bench.lab.hosts[victim].address;
        let stderr = self.bench.lab.stderr(victim).len();
        let mut aftermath = Aftermath::new(wall(), victim, address, self.bench.lab.hosts.len());
        fault.inject(&mut self.bench.lab, victim)?;
        let mut canary_result = Ok(());
        self.bench.wait("the canary's tag updates to reach every node", |index, event| {
            canary_result = self.canary.updates().map(|updates| aftermath.record_updates(updates));
            aftermath.record_event(index, event);
            canary_result.is_err() || aftermath.covers(FAULT_DURATION)
        })?;
        canary_result.map_err(Failure::running)?;
        let ended = aftermath.since_fault(wall());
        fault.undo(&mut self.bench.lab, victim)?;
        // A victim that was stalled may log events now.
        logs::settle(QUIET, || {
            let events = self.bench.events();
            events.iter().for_each(|(index, event)| aftermath.record_event(*index, event));
            events
        });
        self.bench.restart(victim)?;
        let victim_events =
            aftermath.victim_events().iter().map(|(event, when)| match when.checked_sub(ended) {
                Some(later) => format!("{event} {} ms after the fault ended", later.as_millis()),
                None => format!("{event} {} ms", when.as_millis()),
            });
        // Lines on stderr are shown without a time.
        let stderr =
            self.bench.lab.stderr(victim).get(stderr..).and_then(|text| text.lines().next()).map(abbreviate);
        let victim_events: Vec<String> = victim_events.chain(stderr).collect();
        let victim_events =
            if victim_events.is_empty() { "nothing".to_owned() } else { victim_events.join(", ") };
        Ok(Trial {
            recovery_time: aftermath.recovery_time(),
            removed_after: aftermath.removed_after(),
            victim_events,
        })
    }
}
