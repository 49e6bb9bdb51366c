//! The `simulate` program, which runs batches of simulations.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use coterie_common::net::Failure;
use coterie_common::net::options::parse_duration;

use crate::check::marks::MARKS;
use crate::check::report::{RunReport, Violation};
use crate::plan::injected_bug::InjectedBug;
use crate::plan::{Plan, Restriction, file};
use crate::run;
use crate::runner::{self, RunnerArgs, print};
use crate::scenario::Scenario;
use crate::shrink::shrink;
use crate::sink::Sink;

/// The command that reproduces a run.
const PROGRAM: &str = "cargo sim";

/// Simulate clusters under random faults and check their invariants
#[derive(Parser, Clone, Debug)]
#[command(name = "simulate", version)]
pub struct SimulateArgs {
    #[command(flatten)]
    runner: RunnerArgs,
    /// Inject a known bug, to check that an invariant detects it
    #[arg(long = "inject", value_name = "BUG", help_heading = "Simulation")]
    inject: Option<InjectedBug>,
    /// Run a fault scenario from the membership literature and print a table of results
    ///
    /// The columns are: peers in the cluster; faulty peers; faulty peers that were removed; removals of faulty peers;
    /// removals of healthy peers; distinct views and cluster sizes that healthy peers saw; time to the last death
    /// confirmation; time until the overlay was connected again; and the share of survivors that a broadcast reached.
    #[arg(long, value_enum, help_heading = "Simulation")]
    scenario: Option<Scenario>,
    /// Simulate N peers (default: 5 to 30, or 1000 with --scenario)
    #[arg(long, value_name = "N", help_heading = "Simulation")]
    large: Option<usize>,
    /// Keep only N peers; reproduces a shrunk run
    #[arg(long, value_name = "N", help_heading = "Simulation")]
    peers: Option<usize>,
    /// Keep only the faults with these comma-separated indices, or `none`; reproduces a shrunk run
    #[arg(long, value_name = "LIST", value_parser = parse_fault_indices, help_heading = "Simulation")]
    keep: Option<FaultIndices>,
    /// Stop injecting faults after this simulated time; reproduces a shrunk run
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = "Simulation")]
    until: Option<Duration>,
    /// Run the plan in this file once, instead of generated plans
    #[arg(long, value_name = "FILE", conflicts_with_all = ["large", "scenario"], help_heading = "Simulation")]
    plan: Option<PathBuf>,
    /// Print the plan of the run that --from names, for use with --plan, and do not run it
    #[arg(long, conflicts_with = "scenario", help_heading = "Output")]
    print_plan: bool,
}

/// Indices into the faults of a plan.
#[derive(Clone, Debug)]
struct FaultIndices(Vec<usize>);

fn parse_fault_indices(text: &str) -> Result<FaultIndices, String> {
    if text == "none" {
        return Ok(FaultIndices(Vec::new()));
    }
    let index = |part: &str| {
        part.parse().map_err(|_| {
            format!("{part:?} is not a fault index; give numbers separated by commas, or `none`")
        })
    };
    text.split(',').map(index).collect::<Result<_, _>>().map(FaultIndices)
}

/// Runs the simulations. If one fails, shrinks it and returns the failure.
pub fn execute(args: &SimulateArgs) -> Result<(), Failure> {
    if let Some(scenario) = args.scenario {
        return measure(scenario, args.runner.from.unwrap_or(1), args.large.unwrap_or(1_000));
    }
    let pinned = args.plan.as_deref().map(read_plan).transpose()?;
    let plan = |rng_seed| plan(args, pinned.as_ref(), rng_seed);
    if args.print_plan {
        print(file::to_json(&plan(args.runner.from.unwrap_or_default())));
        return Ok(());
    }
    let runner = match &pinned {
        Some(plan) => args.runner.single(plan.rng_seed),
        None => args.runner.clone(),
    };
    let run_one = |rng_seed| run_one(args, &plan(rng_seed));
    let total = runner::run_all(&runner, PROGRAM, run_one, |rng_seed, violation| {
        fail(args, &plan(rng_seed), violation)
    })?;
    total.show(&args.runner, &MARKS)?;
    match args.inject {
        Some(bug) => {
            Err(Failure::running(format!("no run detected the injected bug {bug}; try more --runs")))
        }
        None => Ok(()),
    }
}

fn read_plan(path: &Path) -> Result<Plan, Failure> {
    file::read(path).map_err(Failure::running)
}

fn run_one(args: &SimulateArgs, plan: &Plan) -> Result<RunReport, Violation> {
    let sink = if args.runner.trace { Sink::to(|line| print(line)) } else { Sink::discard() };
    run::run_traced(plan, None, sink)
}

/// Runs a scenario and prints each row of its table as soon as it is measured.
fn measure(scenario: Scenario, rng_seed: u64, peers: usize) -> Result<(), Failure> {
    print(format_args!(
        "{:>6} {:>7} {:>8} {:>9} {:>8} {:>6} {:>6} {:>10} {:>10} {:>8}",
        "peers",
        "faulty",
        "removed",
        "removals",
        "healthy",
        "views",
        "sizes",
        "confirmed",
        "reconnect",
        "reached"
    ));
    let time = |time: Option<Duration>| {
        time.map_or("-".to_owned(), |time| format!("{:.0} ms", time.as_secs_f64() * 1e3))
    };
    let result = scenario.run(rng_seed, peers, |peers, row| {
        print(format_args!(
            "{peers:>6} {:>7} {:>8} {:>9} {:>8} {:>6} {:>6} {:>10} {:>10} {:>8}",
            row.faulty,
            row.faulty_removed,
            row.removals,
            row.healthy_removed,
            row.views,
            row.sizes,
            time(row.last_confirmation),
            time(row.reconnected),
            row.reached.map_or("-".to_owned(), |share| format!("{:.2} %", share * 100.0)),
        ));
    });
    result.map_err(|violation| Failure::running(format!("the scenario violates {violation}")))
}

fn plan(args: &SimulateArgs, pinned: Option<&Plan>, rng_seed: u64) -> Plan {
    let restriction = Restriction {
        peers: args.peers,
        keep: args.keep.clone().map(|indices| indices.0),
        until: args.until.map(|until| until.as_millis() as u64),
    };
    let plan = match (pinned, args.large) {
        (Some(plan), _) => plan.clone(),
        (None, Some(peers)) => Plan::large(rng_seed, peers),
        (None, None) => Plan::generate(rng_seed),
    };
    let mut plan = plan.restricted(&restriction);
    plan.injected_bug = args.inject;
    plan
}

/// Shrinks a failed run and prints how to reproduce it.
fn fail(args: &SimulateArgs, plan: &Plan, violation: &Violation) -> Failure {
    let rng_seed = plan.rng_seed;
    print(format_args!("run {rng_seed} violates {violation}"));
    print(format_args!("  {} faults, {}", plan.faults.len(), plan.swarm));
    let inject_option = args.inject.map_or(String::new(), |bug| format!(" --inject {bug}"));
    let is_whole = args.peers.is_none() && args.keep.is_none() && args.until.is_none();
    if is_whole {
        let (restriction, violation) = shrink(plan, violation);
        let shrunk = plan.restricted(&restriction);
        print(format_args!(
            "shrunk to {} faults, {} peers: {violation}",
            shrunk.faults.len(),
            shrunk.swarm.peers
        ));
        shrunk.faults.iter().for_each(|(at, fault)| print(format_args!("  {at:>6} ms {fault:?}")));
        let large = args.large.map_or(String::new(), |peers| format!(" --large {peers}"));
        let source = match &args.plan {
            Some(path) => format!("--plan {}", path.display()),
            None => format!("--from {rng_seed}{large}"),
        };
        print(format_args!("to reproduce: {PROGRAM} --runs 1 --trace {source}{restriction}{inject_option}"));
        if args.large.is_none() && args.plan.is_none() && args.inject.is_none() {
            print(format_args!(
                "to replay in a browser: run `testing/simulator/wasm/build DIR` and open that page with \
                 #run={rng_seed}"
            ));
        }
    }
    Failure::running(format!("run {rng_seed} violates {}", violation.invariant))
}
