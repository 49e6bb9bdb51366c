//! Tests of real nodes on distant and thin links. Each requires progress while its condition lasts. All times are
//! simulated.

#![cfg(coterie_simulated)]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod bandwidth;
mod cluster;
mod distance;
mod divergence;
mod network;
