//! The benchmarks of `cargo benchmark`. They run on this machine, most of them with real processes and sockets.
//!
//! `run` dispatches to one module per benchmark, or to a Python script. Each starts the nodes that it needs, stops them
//! afterwards, and reports through `Results`, as text or as JSON.
//!
//! The nodes are processes of the `coterie` program that `measured` finds or builds. The benchmarks read their event logs
//! with `logs`. Their other processes, such as candidates and backends, are hidden commands of this program. Where real
//! peers would be too costly, `stub_peer` answers the seeds' probes.

mod backend;
#[cfg(target_os = "linux")]
mod broadcast;
mod consul;
mod crowd;
mod detect;
mod discovery;
mod election;
mod failover;
mod fault;
mod figures;
mod fleet;
mod floor;
mod form;
mod held_process;
#[cfg(target_os = "linux")]
mod hosts;
mod idle;
mod instructions;
mod leases;
mod light_member;
pub mod logs;
mod lookup;
#[cfg(target_os = "linux")]
mod loopback;
mod measured;
mod memory;
mod nodes;
mod operations;
mod others;
#[cfg(target_os = "linux")]
mod pauses;
mod processes;
mod results;
mod returns;
mod scripts;
mod sessions;
mod shard_group;
#[cfg(target_os = "linux")]
mod slow;
mod stub_members;
pub mod stub_peer;
mod updates;

use std::path::Path;

use clap::{Parser, Subcommand};
use coterie_common::net::Failure;
use coterie_common::net::process;

use figures::Series;
use results::{Results, ResultsArgs};
use scripts::ScriptArgs;

/// Measure Coterie on this machine
///
/// Each benchmark starts the processes that it needs and stops them afterwards. It exits with status 1 if it times out
/// or sees a wrong result, such as the removal of a live member. After a failure, the temporary directory with the event
/// logs is kept.
///
/// The nodes run the program in COTERIE_TESTED_PROGRAM, or else a build of this checkout. See testing/bench/README.md.
#[derive(Parser, Clone, Debug)]
#[command(
    name = "benchmark",
    bin_name = "cargo benchmark",
    after_help = "Example:\n  cargo benchmark detect"
)]
pub struct BenchArgs {
    #[command(subcommand)]
    benchmark: Benchmark,
}

#[derive(Subcommand, Clone, Debug)]
enum Benchmark {
    /// Measure how long the cluster takes to detect a killed peer
    ///
    /// Kills a random peer in each round and measures the time until the last surviving peer and the last seed log
    /// DEAD_CONFIRMED. If serf is on the PATH, it is measured in the same way, with its default settings.
    ///
    /// The output includes the floor: the time that this machine needs for the unavoidable steps, measured without
    /// Coterie. These are a killed process's connection closing, six loopback round trips and two disk syncs.
    #[command(after_help = "Example:\n  cargo benchmark detect --peers 9 --rounds 50")]
    Detect(detect::DetectArgs),
    /// Measure how long the seeds take to replace a killed leader
    ///
    /// Kills the leader in each round and measures the time until another seed confirms a new registration. If etcd is
    /// on the PATH, the time until its next committed write is measured too, with its default settings.
    #[command(after_help = "Example:\n  cargo benchmark failover --rounds 30")]
    Failover(failover::FailoverArgs),
    /// Measure how long a leader election takes to fail over
    ///
    /// Runs candidates as separate processes, and measures the time from the leader's fault or resignation until its
    /// successor's code runs. The kill case also runs the detect benchmark. Fails if two candidates lead at once or a
    /// token does not rise.
    ///
    /// If etcd is on the PATH, its election is measured in the same way, with its default settings and its shortest
    /// lease. It runs --compare rounds for each fault, and --rounds resignations.
    #[command(after_help = "Example:\n  cargo benchmark election --cases kill,resign --rounds 50")]
    Election(election::ElectionArgs),
    /// Campaign until killed; used by the election benchmark
    #[command(hide = true)]
    Candidate(election::candidate::CandidateArgs),
    /// Measure how long clients keep finding a killed backend
    ///
    /// Runs backends as the children of peers, and sends steady requests through tower's balancer. Kills one backend in
    /// each round, and measures the time until DNS and the balancer drop it, and the requests that fail. Also runs the
    /// detect benchmark.
    #[command(after_help = "Example:\n  cargo benchmark discovery --cases service --rounds 50")]
    Discovery(discovery::DiscoveryArgs),
    /// Answer requests until killed; used by the discovery and consul benchmarks
    #[command(hide = true)]
    Backend(backend::BackendArgs),
    /// Measure how soon a blocking query of the Consul API returns with a change
    ///
    /// Measures the time from a registration at one peer, and from the kill of a peer and its service, until a health
    /// query at another peer returns. Then repeats the registrations while that peer holds many queries for other
    /// services, and counts how often those wake. Fails if a live instance is missing from an answer.
    ///
    /// If consul is on the PATH, it gets the same requests, with three servers and its default timing. It runs
    /// --compare kills, and --rounds registrations.
    #[command(after_help = "Example:\n  cargo benchmark consul --cases register,queries --rounds 100")]
    Consul(consul::ConsulArgs),
    /// Count false suspicions while many peers are starved of CPU
    ///
    /// Starts 3 seeds and many peers as separate processes, lets them idle, then overloads every core and kills one
    /// peer. Reports suspicions, ballots (votes among the seeds) and new connections for each phase. Fails if a live
    /// peer is removed or the killed peer is not.
    #[command(after_help = "Example:\n  cargo benchmark crowd --peers 150")]
    Crowd(crowd::CrowdArgs),
    /// Measure what thousands of members with tags and services cost the seeds
    ///
    /// Runs 3 seeds and some complete peers as separate processes. The other members have no overlay, and share ten
    /// processes. The phases are the start, rest, single deaths, 50 changes of health per second, a rolling deployment,
    /// the loss of a tenth of the members, the cut of a third, and the loss of the leading seed. Fails if a live member is
    /// removed outside the cut, a seed's queue overflows, or a member does not catch up. Needs Linux.
    #[command(after_help = "Example:\n  cargo benchmark fleet --members 200,2000 --for 5s")]
    Fleet(fleet::FleetArgs),
    /// Run members without an overlay until stdin closes; used by the fleet benchmark
    #[command(hide = true)]
    LightMembers(fleet::host::HostArgs),
    /// Measure startup, single joins and a mass failure in a large cluster
    ///
    /// Runs the peers in this process, on real sockets, with 3 seeds as separate processes. Fails if a live peer is
    /// removed or a stopped peer stays in a view.
    #[command(after_help = "Example:\n  cargo benchmark form --peers 1000")]
    Form(form::FormArgs),
    /// Hold a connection open until killed; used by the detect and memory benchmarks
    #[command(hide = true)]
    Hold(held_process::HoldArgs),
    /// Measure the CPU, memory and network use of an idle cluster
    ///
    /// Needs Linux. The network figure counts all loopback traffic on this machine, including that of other programs.
    #[command(after_help = "Example:\n  cargo benchmark idle --peers 30 --for 60s")]
    Idle(idle::IdleArgs),
    /// Count the CPU instructions of the most frequent operations
    ///
    /// The operations are answering a ping, forwarding gossip, applying a join, and encoding and decoding a view of
    /// 100 members. Needs valgrind on the PATH. The counts do not depend on the machine's load.
    #[command(after_help = "Example:\n  cargo benchmark instructions")]
    Instructions(instructions::InstructionsArgs),
    /// Measure how a process's memory size delays the detection of its death
    ///
    /// Linux frees a killed process's memory before it closes its connections. This benchmark measures that delay with
    /// normal pages, with huge pages, and with a small sidecar process that holds the connection instead.
    #[command(after_help = "Example:\n  cargo benchmark memory --sizes 16,256")]
    Memory(memory::MemoryArgs),
    /// Measure recovery after all seeds of a large cluster restart
    ///
    /// Registers stub members, which only keep sessions with the seeds and answer probes. Measures the seeds' CPU use,
    /// kills and restarts all seeds, then measures how soon each session is served again. Fails if a member is removed
    /// or the leader changes again.
    #[command(after_help = "Example:\n  cargo benchmark return --members 5000")]
    Return(returns::ReturnArgs),
    /// Measure what idle client sessions cost a seed
    ///
    /// Opens many observer sessions to one of 3 seeds. Reports memory per session, idle CPU use, and the time and CPU
    /// needed to notify every session of a join.
    #[command(after_help = "Example:\n  cargo benchmark sessions --sessions 9000")]
    Sessions(sessions::SessionsArgs),
    /// Measure how long a shard group takes to move shards
    ///
    /// Runs workers as separate processes, and measures the time from a kill or a release until the last moved shard's
    /// code runs. The same run measures an election's takeover and resignation. The registry case compares the cost of
    /// one death in a large group with that in a group a tenth as large. Fails if a shard has two owners at once or a
    /// token does not rise.
    ///
    /// If java is on the PATH and Debian's zookeeper and python3-kazoo are installed, the kill case also runs --compare
    /// rounds against kazoo's SetPartitioner.
    #[command(after_help = "Example:\n  cargo benchmark shard-group --cases kill,move --rounds 50")]
    ShardGroup(shard_group::ShardGroupArgs),
    /// Own shards until killed; used by the shard-group benchmark
    #[command(hide = true)]
    Worker(shard_group::worker::WorkerArgs),
    /// Measure how the cluster recovers from each fault of a peer's, a follower's or the leader's host; needs root
    #[cfg(target_os = "linux")]
    #[command(after_help = "Example:\n  cargo benchmark matrix --faults pause,deaf")]
    Matrix(hosts::matrix::MatrixArgs),
    /// Count suspicions, removals and traffic under packet loss and delay; needs root
    #[cfg(target_os = "linux")]
    #[command(
        after_help = "Example:\n  cargo benchmark loss --network wan --delay 65ms --jitter 20ms --loss 1"
    )]
    Loss(hosts::loss::LossArgs),
    /// Compare the cost of pauses and short outages with that in Serf; needs root
    #[cfg(target_os = "linux")]
    #[command(after_help = "Example:\n  cargo benchmark pauses --systems strict,coterie")]
    Pauses(pauses::PausesArgs),
    /// Compare Coterie with Consul on distant and narrow links; needs root
    #[cfg(target_os = "linux")]
    #[command(after_help = "Example:\n  cargo benchmark slow --cases leader --round-trips 200")]
    Slow(slow::SlowArgs),
    /// Compare broadcasts with those of gossipsub, Serf and NATS; needs root
    #[cfg(target_os = "linux")]
    #[command(after_help = "Example:\n  cargo benchmark broadcast --systems coterie,nats")]
    Broadcast(broadcast::BroadcastArgs),
    /// Run one member of the broadcast benchmark
    #[cfg(target_os = "linux")]
    #[command(hide = true, subcommand)]
    BroadcastMember(broadcast::Member),
    /// Measure the takeover after a crash, for each kind of client and beside etcd
    Takeover(ScriptArgs),
    /// Compare the takeover from a dead host with etcd's, and the costs of leases with those in 0.5.0; needs root
    Lease(ScriptArgs),
    /// Measure the takeover and the discovery after the same faults in Consul
    ConsulFailover(ScriptArgs),
    /// Compare the memory, bytes and CPU of changes of health with Consul's
    Health(ScriptArgs),
    /// Compare the CPU of repeated reads and of blocking queries with Consul's
    Reads(ScriptArgs),
    /// Compare the Python package with that of an earlier release
    PythonPackage(ScriptArgs),
}

impl Benchmark {
    /// Returns whether the results include CPU time or memory, which would be zero without `/proc`.
    fn needs_linux(&self) -> bool {
        matches!(
            self,
            Benchmark::Fleet(_)
                | Benchmark::Form(_)
                | Benchmark::Idle(_)
                | Benchmark::Return(_)
                | Benchmark::Sessions(_)
        )
    }

    /// Returns whether the command runs the `coterie` program.
    fn starts_nodes(&self) -> bool {
        match self {
            Benchmark::Instructions(_) | Benchmark::Memory(_) | Benchmark::ConsulFailover(_) => false,
            Benchmark::Backend(_) | Benchmark::Candidate(_) | Benchmark::Hold(_) => false,
            Benchmark::LightMembers(_) | Benchmark::Worker(_) => false,
            Benchmark::Takeover(args) | Benchmark::Lease(args) | Benchmark::Health(args) => {
                !args.asks_for_help()
            }
            Benchmark::Reads(args) | Benchmark::PythonPackage(args) => !args.asks_for_help(),
            #[cfg(target_os = "linux")]
            Benchmark::BroadcastMember(_) => false,
            #[cfg(target_os = "linux")]
            Benchmark::Slow(args) => !args.report,
            _ => true,
        }
    }
}

/// Calls `measure` with the requested directory, or with a temporary one.
///
/// A temporary directory is deleted after a success. After a failure it is kept, so that the logs can be read.
fn in_directory<T>(
    requested: Option<&Path>,
    measure: impl FnOnce(&Path) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let temporary = || std::env::temp_dir().join(format!("coterie-bench-{}", std::process::id()));
    let directory = requested.map_or_else(temporary, Path::to_owned);
    let result = measure(&directory);
    if requested.is_none() && result.is_ok() {
        let _ = std::fs::remove_dir_all(&directory);
    }
    result
}

/// Runs the benchmark that `args` selects.
pub fn run(args: BenchArgs) -> Result<(), Failure> {
    process::prepare()?;
    if cfg!(not(target_os = "linux")) && args.benchmark.needs_linux() {
        return Err(Failure::running("this benchmark needs Linux, because it reads /proc"));
    }
    // The build must precede every measurement, and every move into a namespace without a network.
    let program = args.benchmark.starts_nodes().then(measured::program).transpose()?;
    match args.benchmark {
        Benchmark::Detect(args) => detect::run(&args),
        Benchmark::Failover(args) => failover::run(&args),
        Benchmark::Election(args) => election::run(&args),
        Benchmark::Candidate(args) => election::candidate::run(&args),
        Benchmark::Discovery(args) => discovery::run(&args),
        Benchmark::Backend(args) => backend::run(&args),
        Benchmark::Consul(args) => consul::run(&args),
        Benchmark::Crowd(args) => crowd::run(&args),
        Benchmark::Fleet(args) => fleet::run(&args),
        Benchmark::LightMembers(args) => fleet::host::run(args),
        Benchmark::Form(args) => form::run(&args),
        Benchmark::Hold(args) => held_process::hold(&args),
        Benchmark::Idle(args) => idle::run(&args),
        Benchmark::Instructions(args) => instructions::run(&args),
        Benchmark::Memory(args) => memory::run(&args),
        Benchmark::Return(args) => returns::run(&args),
        Benchmark::Sessions(args) => sessions::run(&args),
        Benchmark::ShardGroup(args) => shard_group::run(&args),
        Benchmark::Worker(args) => shard_group::worker::run(&args),
        #[cfg(target_os = "linux")]
        Benchmark::Matrix(args) => hosts::matrix::run(&args),
        #[cfg(target_os = "linux")]
        Benchmark::Loss(args) => hosts::loss::run(&args),
        #[cfg(target_os = "linux")]
        Benchmark::Pauses(args) => pauses::run(&args),
        #[cfg(target_os = "linux")]
        Benchmark::Slow(args) => slow::run(&args),
        #[cfg(target_os = "linux")]
        Benchmark::Broadcast(args) => broadcast::run(&args),
        #[cfg(target_os = "linux")]
        Benchmark::BroadcastMember(member) => member.run(),
        Benchmark::Takeover(args) => args.run("takeover.py", program),
        Benchmark::Lease(args) => args.run("lease.py", program),
        Benchmark::ConsulFailover(args) => args.run("consul_failover.py", program),
        Benchmark::Health(args) => args.run("health.py", program),
        Benchmark::Reads(args) => args.run("reads.py", program),
        Benchmark::PythonPackage(args) => args.run("python_package.py", program),
    }
}
