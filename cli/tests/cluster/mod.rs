//! Tests of whole clusters of real processes.

mod access;
mod audit;
pub(crate) mod failures;
mod history;
mod leases;
mod library;
mod pauses;
mod peers;
mod problems;
mod quorum;
mod refusals;
pub(crate) mod secure;
mod seed_changes;
mod seeds;
mod slow_link;
mod symptoms;
mod token_renewals;
mod tokens;
