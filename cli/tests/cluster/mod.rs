//! Tests of whole clusters of real processes.

mod access;
mod leases;
mod peers;
mod quorum;
pub(crate) mod secure;
mod seeds;
mod tokens;
