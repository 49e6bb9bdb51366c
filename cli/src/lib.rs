//! The `coterie` program: runs demo clusters on this machine, and inspects and changes running clusters.
//!
//! `coterie seed` and `coterie peer` run the nodes themselves, so one executable covers every role.

pub mod backup;
mod can_stop;
pub mod change_member;
mod change_seeds;
pub mod command;
mod config_directory;
pub mod doctor;
pub mod elections;
mod evidence;
pub mod explain;
mod hand_over;
mod help;
pub mod history;
pub mod init;
pub mod keygen;
pub mod lead;
mod manual;
mod member_name;
pub mod members;
pub mod reach;
pub mod revoke;
pub mod rtt;
mod screen;
pub mod seed_client;
mod seed_key;
mod seed_list;
pub mod services;
pub mod shards;
mod share;
mod snapshot;
pub mod status;
pub mod token;
pub mod tokens;
pub mod top;
mod traces;
pub mod up;
pub mod versions;
mod wait_notice;
pub mod watch;

// Linking this crate resets the state that the unit tests inherit.
#[cfg(test)]
use coterie_test_support as _;

pub use coterie_supervision::child::run_helper;
