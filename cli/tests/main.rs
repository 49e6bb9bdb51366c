//! The crate's integration tests, in one program so that they link once and run in parallel.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod all_features;
mod backup;
mod backup_streams;
mod causes;
mod cli;
mod cluster;
#[cfg(feature = "consul")]
mod consul_api;
mod directories;
#[cfg(feature = "dns")]
mod dns_limits;
mod everything;
mod first_epoch;
mod foreign_files;
mod http;
mod json_neighbour;
mod lapse;
mod lead;
mod library;
mod library_elections;
mod member_text;
mod negotiation;
mod notify;
mod recovery;
mod registrations;
mod released;
mod restore;
mod seed_changes;
mod services;
mod teams;
mod upgrade;
mod upgrade_to_elections;
mod wire_abuse;
mod wrapped;

use coterie_test_support as common;
