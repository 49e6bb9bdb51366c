//! Runs real seeds and peers, with their cores, shells, codecs and openraft, in one thread on simulated time, TCP and
//! disks.
//!
//! The crate is compiled only with `--cfg coterie_simulated`. That flag gives the nodes turmoil's sockets and clocks,
//! and turns the log's writer into a task: see `coterie_common::net::tcp` and `coterie_seed`'s `raft::runtime`. This
//! crate provides the disks. A tap observes every step of every core and checks the same invariants as
//! `coterie_simulator`.
//!
//! A run's number determines its schedule. If the run has its own process (see `run_in_child`), the nodes' logs are
//! reproducible to the millisecond, which is turmoil's tick.
//!
//! ICMP, paused processes and packet loss are not simulated. turmoil's TCP does not retransmit, so packets are held and
//! delivered late instead, which is how TCP presents loss.

#![cfg(coterie_simulated)]

mod acts;
mod child;
mod cluster;
pub mod command;
mod disk;
mod hosts;
mod links;
mod schedule;
mod seen;

use coterie_simulator::check::report::{RunReport, Violation};
use coterie_simulator::run::catch_panic;
use coterie_simulator::sink::Sink;

pub use child::{run_child, run_in_child};

use cluster::NodeCluster;
use schedule::Schedule;

/// Executes run `number` and checks all invariants. `disks_lie` injects a bug: syncs report success without persisting
/// the data.
pub fn run(number: u64, disks_lie: bool, mut sink: Sink) -> Result<RunReport, Violation> {
    let schedule = Schedule::generate(number);
    sink.write_line(schedule.to_string().trim_end());
    catch_panic(|| NodeCluster::new(schedule, disks_lie, sink).run())
}
