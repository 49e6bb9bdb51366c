//! Models of a cluster's environment: hosts, processes, clocks, the network, TCP and the Raft log.

pub mod host;
pub mod latency;
pub mod machine;
pub mod middlebox;
pub(crate) mod network;
pub(crate) mod process;
pub(crate) mod replicated_log;
pub mod site;
pub(crate) mod tcp;
