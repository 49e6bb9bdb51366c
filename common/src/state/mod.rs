//! The state that the seeds replicate: views, services, elections and shard groups. It also has the rules by which a
//! client follows that state.

pub mod election;
mod name;
pub mod pinned;
pub mod program;
pub mod record;
pub mod rejection;
pub mod rejoin;
pub mod rendezvous;
pub mod rollback;
pub mod service;
pub mod shard_group;
pub mod view;
