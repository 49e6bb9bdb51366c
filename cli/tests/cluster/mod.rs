//! Tests of whole clusters of real processes.

mod access;
mod closed;
mod peers;
mod quorum;
mod seeds;
mod starved;
