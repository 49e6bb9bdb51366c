//! The `lab` program: benchmarks of clusters whose nodes run on separate hosts, plus all commands of `coterie`.
//!
//! It includes those commands because it runs itself in each network namespace, as a seed, a peer or a client.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use coterie_common::net::Failure;
use coterie_common::net::options::parse;
use coterie_common::net::process::{self, exit};
use coterie_lab::bench::{self, HostsArgs};
use coterie_lab::broadcast::{self, BroadcastArgs};
use coterie_lab::matrix::{self, MatrixArgs};
use coterie_lab::pauses::{self, PausesArgs};
use coterie_lab::slow::{self, SlowArgs};
use coterie_lab::soak::{self, SoakArgs};
use coterie_local_cluster::process::die_with_parent;

/// Measure clusters whose nodes run in separate containers or network namespaces
#[derive(Parser, Debug)]
#[command(name = "lab", version)]
struct LabCli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
#[allow(clippy::large_enum_variant, reason = "a process has only one value of this type")]
enum Command {
    /// Measure the time from a host failure to the last DEAD_CONFIRMED [example: lab hosts --deaths 5]
    Hosts(HostsArgs),
    /// Measure how the cluster recovers from each fault of a peer, a follower or the leader
    /// [example: lab matrix --faults pause,deaf]
    Matrix(MatrixArgs),
    /// Count suspicions, removals and traffic under packet loss and delay [example: lab soak
    /// --network wan --delay 65ms --jitter 20ms --loss 1]
    Soak(SoakArgs),
    /// Compare broadcasts with those of gossipsub, Serf and NATS [example: lab broadcast --systems coterie,nats]
    Broadcast(BroadcastArgs),
    /// Compare Coterie with Consul on distant and narrow links [example: lab slow target/release/coterie --cases leader
    /// --round-trips 200]
    Slow(SlowArgs),
    /// Compare the cost of pauses and short outages with that in Serf [example: lab pauses target/release/coterie]
    Pauses(PausesArgs),
    /// Run one member of `lab broadcast`
    #[command(hide = true, subcommand)]
    BroadcastMember(broadcast::Member),
    #[command(flatten)]
    Operator(coterie_cli::command::Command),
}

pub(crate) fn run() -> ExitCode {
    if let Some(code) = coterie_cli::run_helper() {
        return code;
    }
    if let Err(problem) = die_with_parent() {
        return exit("lab", Err(Failure::running(problem)));
    }
    match parse::<LabCli>().map(|cli| cli.command) {
        Ok(Command::Hosts(args)) => {
            let result = process::prepare().and_then(|()| bench::run(&args));
            exit("lab", result)
        }
        Ok(Command::Matrix(args)) => {
            let result = process::prepare().and_then(|()| matrix::run(&args));
            exit("lab", result)
        }
        Ok(Command::Soak(args)) => exit("lab", process::prepare().and_then(|()| soak::run(&args))),
        Ok(Command::Broadcast(args)) => exit("lab", process::prepare().and_then(|()| broadcast::run(&args))),
        Ok(Command::Slow(args)) => exit("lab", process::prepare().and_then(|()| slow::run(&args))),
        Ok(Command::Pauses(args)) => exit("lab", process::prepare().and_then(|()| pauses::run(&args))),
        Ok(Command::BroadcastMember(member)) => exit("lab", member.run()),
        Ok(Command::Operator(command)) => command.execute(),
        Err(failure) => exit("lab", Err(failure)),
    }
}
