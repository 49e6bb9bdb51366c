//! Tests of whole clusters of real processes.

mod access;
mod leases;
mod peers;
mod quorum;
mod secure;
mod seeds;
mod tokens;
