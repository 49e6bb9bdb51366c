//! What a client that is not a member needs to find the seeds and to query a node.

pub mod check;
pub mod departures;
pub mod exit_report;
pub mod failover;
pub mod observer;
pub mod own_host;
pub mod problems;
pub mod request;
pub mod seed_failure;
pub mod seed_source;
pub mod snapshot;
