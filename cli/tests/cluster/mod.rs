//! Whole clusters of real processes.

mod closed;
mod peers;
mod quorum;
mod seeds;
mod starved;
