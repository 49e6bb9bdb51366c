//! A deterministic simulator that runs the real peer and seed cores over models of the network, clocks and Raft log.
//!
//! ```text
//! RNG seed --> Plan (options, faults) --> Simulation: one thread, one event queue, one RNG
//!                                           |  Observed
//!                                           v
//!                                         Checker: the invariants, one per file
//! ```
//!
//! The RNG seed determines a run. It generates the run's options and a list of faults. Each run omits most kinds of
//! faults and exaggerates the others (Groce et al., *Swarm Testing*, ISSTA 2012). The simulator injects the faults and
//! checks the invariants after every event. Then it heals all faults, and the cluster must converge within a time
//! limit. A run that fails is shrunk to fewer faults, fewer peers and a shorter time.
//!
//! Every decision of a peer or seed is real. TCP (`model::tcp`, `model::network`), probes, clocks (`model::process`)
//! and Raft (`model::replicated_log`) are models. The Raft model provides only Raft's guarantees; the seed's tests and
//! `testing/turmoil` run openraft itself. JSON clients, running out of file descriptors, and log compaction are not
//! simulated.
//!
//! `model` depends on no other module of this crate. `plan` and `check` use `model`, `invariants` uses `check` and
//! `model`, and `sim` uses all of them. A simulation writes only to a [`sink::Sink`] and can run one time slice at a
//! time, so it also works in a browser. The `command` feature adds the command-line program.
#![cfg_attr(not(feature = "command"), allow(dead_code, reason = "some items need the `command` feature"))]

pub mod check;
#[cfg(feature = "command")]
pub mod command;
pub mod invariants;
pub mod model;
pub mod plan;
pub mod run;
#[cfg(feature = "command")]
pub mod runner;
pub mod scenario;
pub mod shrink;
pub mod sim;
pub mod sink;
pub mod trace;
