//! The operator's program: whole clusters on this machine, questions to a running one, measurements.
//!
//! One executable can run anything: `coterie seed` and `coterie peer` are the programs of those names.

pub mod ask;
pub mod command;
pub mod doctor;
mod evidence;
pub mod explain;
pub mod keygen;
mod manual;
pub mod members;
pub mod reach;
pub mod revoke;
pub mod rtt;
mod screen;
mod seed_key;
pub mod share;
pub mod token;
pub mod top;
mod traces;
pub mod up;
pub mod watch;
