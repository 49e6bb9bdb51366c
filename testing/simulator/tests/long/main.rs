//! Simulations with fixed RNG seeds that need an optimized build:
//! `cargo test --profile optimized -p coterie-simulator --features long-tests --test long`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod broadcasts;
mod churn;
mod exits;
mod garbled;
mod history_load;
mod leases;
mod networks;
mod pauses;
mod races;
mod regressions;
#[path = "../scenario.rs"]
mod scenario;
// With the feature `long-tests`, this module sweeps the round trip.
#[path = "../slow_links.rs"]
mod slow_links;
mod suspicions;
mod sweeps;
