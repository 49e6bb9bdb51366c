//! Tests of whole clusters of real processes.

mod access;
pub(crate) mod failures;
mod history;
mod leases;
mod library;
mod peers;
mod quorum;
pub(crate) mod secure;
mod seed_changes;
mod seeds;
mod token_renewals;
mod tokens;
