//! The tests of the library's clusters, in real time. `cargo system-tests` runs them.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod deaths;
mod discover;
mod elections;
mod failures;
mod leases;
mod member;
mod metrics;
mod old_cluster;
mod outages;
mod secure;
mod seeds;
mod services;
mod shard_groups;
mod shards;
mod startup;
