//! `lab matrix`: injects each fault into a peer, a follower and the leader, and measures the effect on the other nodes.

use std::fmt;
use std::time::Duration;

use clap::{Args, ValueEnum};
use coterie_bench::{Figures, Results, ResultsArgs, logs};
use coterie_common::clock::wall;
use coterie_common::net::Failure;
use coterie_common::net::options::as_typed;
use coterie_common::{Address, Role};
use coterie_local_cluster::LeaseArgs;
use serde_json::Value;

use crate::aftermath::Aftermath;
use crate::bench::HostBench;
use crate::canary::Canary;
use crate::{HostFault, HostLayout, Lab, Material, Victim};

/// How long a fault lasts. It exceeds the time that the cluster needs to react.
const LASTS: Duration = Duration::from_secs(4);

/// The pause before a fault, and the time after it in which a stalled victim can log events.
const QUIET: Duration = Duration::from_secs(1);

/// The disk size, which fits the smallest ext4 journal.
const DISK_MIB: u32 = 32;

/// The canary's port. It runs on the last peer's host, which is never a victim.
const CANARY_PORT: u16 = 6999;

/// The number of characters shown from the victim's stderr.
const SAID_CHARS: usize = 60;

/// Command-line options for `lab matrix`.
#[derive(Args, Clone, Debug)]
pub struct MatrixArgs {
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

/// Runs `lab matrix` and prints the table.
pub fn run(args: &MatrixArgs) -> Result<(), Failure> {
    if args.seeds < 2 || args.peers < 2 || args.rounds < 1 {
        let problem = format!("--seeds {} --peers {} --rounds {}", args.seeds, args.peers, args.rounds);
        return Err(Failure::usage(format!("{problem}: use at least 2 seeds, 2 peers and 1 round")));
    }
    let faults = if args.faults.is_empty() { HostFault::value_variants() } else { &args.faults };
    let victims = if args.victims.is_empty() { Victim::value_variants() } else { &args.victims };
    let mut matrix = Matrix::prepare(args, faults.contains(&HostFault::HungDisk))?;
    let title =
        format!("Effect of each fault on the rest of the cluster, {} rounds each{}", args.rounds, args.lease);
    let mut results = Results::of(title, args.results);
    results.say("\n| fault | victim | recovery time: median, max | removed after | logged by the victim |");
    results.say("|---|---|---|---|---|");
    for &fault in faults {
        for &victim in victims {
            let trials = (0..args.rounds).map(|_| matrix.try_out(fault, victim));
            let trials = trials.collect::<Result<Vec<Trial>, Failure>>()?;
            let fault = as_typed(&fault);
            let victim = as_typed(&victim);
            let costs = Costs::of(&trials);
            let line = format_args!("| {fault} | {victim} | {costs} |");
            results.add(&format!("{fault} of a {victim}"), line, &costs.values());
        }
    }
    results.end();
    Ok(())
}

/// Returns the start of a stderr line in quotes, without its time, level and target.
fn in_short(line: &str) -> String {
    let text = line.split_once(": ").map_or(line, |(_, text)| text);
    let short: String = text.chars().take(SAID_CHARS).collect();
    format!("\"{short}..\"")
}

/// The effects of one kind of fault over all its trials, in milliseconds.
struct Costs<'a> {
    works_median: f64,
    works_most: f64,
    removed_most: Option<f64>,
    /// The events that the victim logged in the last trial.
    knew: &'a str,
}

impl<'a> Costs<'a> {
    fn of(trials: &'a [Trial]) -> Self {
        let quantile = |times: Vec<Duration>, share| Figures::new(times).quantile(share).as_secs_f64() * 1e3;
        let works: Vec<Duration> = trials.iter().map(|trial| trial.works_after).collect();
        let removed: Vec<Duration> = trials.iter().filter_map(|trial| trial.removed_after).collect();
        Costs {
            works_median: quantile(works.clone(), 0.5),
            works_most: quantile(works, 1.0),
            removed_most: (!removed.is_empty()).then(|| quantile(removed, 1.0)),
            knew: trials.last().map_or("", |trial| &trial.knew),
        }
    }

    fn values(&self) -> [(&'static str, Value); 4] {
        [
            ("works_again_median_ms", self.works_median.into()),
            ("works_again_max_ms", self.works_most.into()),
            ("removed_max_ms", self.removed_most.into()),
            ("knew", self.knew.into()),
        ]
    }
}

impl fmt::Display for Costs<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let removed = self.removed_most.map_or_else(|| "no".to_owned(), |ms| format!("{ms:.0} ms"));
        write!(f, "{:.0} ms, {:.0} ms | {removed} | {}", self.works_median, self.works_most, self.knew)
    }
}

/// The effects of one injected fault.
struct Trial {
    works_after: Duration,
    removed_after: Option<Duration>,
    knew: String,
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
            seed_args: args.lease.for_seeds(),
            peer_args: ["--messages", "0"].map(str::to_owned).into(),
        };
        let mut lab = Lab::new(Material::Namespaces { program: std::env::current_exe()? }, &plan)?;
        if with_disks {
            (0..lab.hosts.len()).try_for_each(|index| lab.give_real_disk(index, DISK_MIB))?;
        }
        let seeds = lab.of(Role::Seed).into_iter().map(|seed| lab.hosts[seed].address.to_string()).collect();
        let home = lab.hosts.len() - 1;
        let address = Address::new(lab.hosts[home].address.ip(), CANARY_PORT);
        let network = lab.network(home)?;
        let mut bench = HostBench::new(lab);
        bench.form()?;
        let canary = Canary::start(network, address.to_string(), seeds)?;
        Ok(Matrix { bench, canary })
    }

    fn try_out(&mut self, fault: HostFault, victim: Victim) -> Result<Trial, Failure> {
        logs::settle(QUIET, || self.bench.events());
        self.canary.wishes().map_err(Failure::running)?;
        let victim = self.bench.draw(victim)?;
        let address = self.bench.lab.hosts[victim].address;
        let said = self.bench.lab.stderr(victim).len();
        let mut aftermath = Aftermath::new(wall(), (victim, address), self.bench.lab.hosts.len());
        fault.happen(&mut self.bench.lab, victim)?;
        let mut sung = Ok(());
        self.bench.wait("the canary's tag updates to reach every node", |index, event| {
            sung = self.canary.wishes().map(|wishes| aftermath.wished(wishes));
            aftermath.take(index, event);
            sung.is_err() || aftermath.covers(LASTS)
        })?;
        sung.map_err(Failure::running)?;
        let ended = aftermath.time(wall());
        fault.undo(&mut self.bench.lab, victim)?;
        // A victim that was stalled may log events now.
        logs::settle(QUIET, || {
            let events = self.bench.events();
            events.iter().for_each(|(index, event)| aftermath.take(*index, event));
            events
        });
        self.bench.renew(victim)?;
        let knew = aftermath.knew().iter().map(|(event, when)| match when.checked_sub(ended) {
            Some(later) => format!("{event} {} ms after the fault ended", later.as_millis()),
            None => format!("{event} {} ms", when.as_millis()),
        });
        // Lines on stderr are shown without a time.
        let said =
            self.bench.lab.stderr(victim).get(said..).and_then(|text| text.lines().next()).map(in_short);
        let knew: Vec<String> = knew.chain(said).collect();
        let knew = if knew.is_empty() { "nothing".to_owned() } else { knew.join(", ") };
        Ok(Trial { works_after: aftermath.works_after(), removed_after: aftermath.removed_after(), knew })
    }
}
