//! The replicated log: a thin adapter between openraft and the seed.
//!
//! [`store`] keeps the log, the vote and the snapshot in one redb file. [`machine`] passes committed entries to the
//! core and takes snapshots of its registry. [`network`] carries openraft's messages between seeds. The shell uses all
//! of them through [`Consensus`].
//!
//! This module makes no membership decisions, and no other module names an openraft type.

mod consensus;
mod hung_disk;
pub mod machine;
pub mod network;
mod options;
mod pulse;
mod runtime;
mod starvation;
pub mod store;
mod ticks;
mod vote_timeout;

use crate::core::Entry;

pub use consensus::{Consensus, Notice};
pub use machine::StateRequest;
pub use options::{HEARTBEAT, Options};
pub use runtime::RaftThread;
pub use store::Store;

openraft::declare_raft_types!(
    /// Coterie's type configuration for openraft.
    pub Types:
        D = Entry,
        R = (),
        NodeId = u64,
        Node = (),
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = vote_timeout::VoteTimeoutRuntime<runtime::Runtime>,
);

type Raft = openraft::Raft<Types, machine::Machine>;
type LogId = openraft::alias::LogIdOf<Types>;
type Vote = openraft::alias::VoteOf<Types>;
type LogEntry = openraft::alias::EntryOf<Types>;
type Membership = openraft::alias::StoredMembershipOf<Types>;
type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
type Snapshot = openraft::alias::SnapshotOf<Types, Vec<u8>>;
