//! The crate's integration tests, in one program so that they link once and run in parallel.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod deaths;
mod discover;
mod elections;
mod examples;
mod failures;
mod leases;
mod member;
mod metrics;
mod outages;
mod secure;
mod seeds;
mod services;
mod shard_groups;
mod shards;
mod startup;
#[rustfmt::skip]
#[path = "../../released/ca2e877/api.rs"]
mod released_api;
#[rustfmt::skip]
#[path = "../../released/5f91e979/api.rs"]
mod released_api_5f91e979;
#[rustfmt::skip]
#[path = "../../released/fcc609fa/api.rs"]
mod released_api_fcc609fa;
#[rustfmt::skip]
#[path = "../../released/f8074e71/api.rs"]
mod released_api_f8074e71;
