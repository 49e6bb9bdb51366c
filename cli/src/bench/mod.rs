//! Measurements, of real processes and real sockets.

mod chores;
mod crowd;
mod detect;
mod failover;
mod figures;
mod floor;
mod form;
mod held_process;
mod idle;
mod instructions;
pub mod logs;
mod memory;
mod others;
mod processes;
mod register;
mod results;
mod returns;
mod sessions;
mod stub_members;
pub mod stub_peer;

use std::path::Path;

use clap::{Args, Subcommand};
use coterie_common::net::Failure;
use coterie_common::net::process::{self};

pub use figures::Figures;
pub use results::{Results, ResultsArgs};

/// What is to be measured.
#[derive(Args, Clone, Debug)]
pub struct BenchArgs {
    #[command(subcommand)]
    what: Benchmark,
}

#[derive(Subcommand, Clone, Debug)]
enum Benchmark {
    /// From kill -9 of a peer to DEAD_CONFIRMED at the last survivor and the last seed; compared with serf
    ///
    /// The floor is what this machine takes at least: to end a process, for six round trips, and for two syncs.
    Detect(detect::DetectArgs),
    /// From the end of the leading seed to the next registration that is committed; compared with etcd
    Failover(failover::FailoverArgs),
    /// A crowd of peers on this machine: how it forms, and what it does when the machine is taken away from it
    Crowd(crowd::CrowdArgs),
    /// Thousands of peers in this process beside 3 seeds: how they form, a newcomer, and a mass death
    Form(form::FormArgs),
    /// What is killed to measure the floor
    #[command(hide = true)]
    Hold(held_process::HoldArgs),
    /// What a cluster takes in which nothing happens: time, memory, and bytes on the network
    Idle(idle::IdleArgs),
    /// How many instructions the cores take for what they do most often, as valgrind counts them
    Instructions(instructions::InstructionsArgs),
    /// How much later the death of a process is noticed that has much memory
    Memory(memory::MemoryArgs),
    /// Registrations a second: the commit path alone, and complete
    Register(register::RegisterArgs),
    /// Thousands of members whose seeds all go and come back
    Return(returns::ReturnArgs),
    /// What idle sessions cost a seed, and what a join costs it that has to tell all of them
    Sessions(sessions::SessionsArgs),
}

/// Measures something whose files are in the directory that is wished, or in a temporary one. That goes with the
/// measurement, unless something went wrong that is to be looked up.
fn in_directory<T>(
    wished: Option<&Path>,
    measure: impl FnOnce(&Path) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let temporary = || std::env::temp_dir().join(format!("coterie-bench-{}", std::process::id()));
    let directory = wished.map_or_else(temporary, Path::to_owned);
    let result = measure(&directory);
    if wished.is_none() && result.is_ok() {
        let _ = std::fs::remove_dir_all(&directory);
    }
    result
}

/// Measures.
pub fn run(args: BenchArgs) -> Result<(), Failure> {
    process::prepare()?;
    match args.what {
        Benchmark::Detect(args) => detect::run(&args),
        Benchmark::Failover(args) => failover::run(&args),
        Benchmark::Crowd(args) => crowd::run(&args),
        Benchmark::Form(args) => form::run(&args),
        Benchmark::Hold(args) => held_process::hold(&args),
        Benchmark::Idle(args) => idle::run(&args),
        Benchmark::Instructions(args) => instructions::run(&args),
        Benchmark::Memory(args) => memory::run(&args),
        Benchmark::Register(args) => register::run(&args),
        Benchmark::Return(args) => returns::run(&args),
        Benchmark::Sessions(args) => sessions::run(&args),
    }
}
