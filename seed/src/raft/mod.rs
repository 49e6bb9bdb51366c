//! The replicated log: a thin adapter between openraft and the seed.
//!
//! [`store`] keeps the log, the vote and the snapshot in one redb file. [`machine`] passes committed entries to the
//! core and takes snapshots of its registry. [`network`] sends openraft's messages to other seeds, and `server` receives
//! them. `election` decides when this seed campaigns. The shell uses all of them through [`Consensus`]. `encoding`
//! defines the bytes of the messages and of the store's rows.
//!
//! This module makes no membership decisions, and no other module names an openraft type.

mod commit;
mod compaction;
mod consensus;
mod divergence;
mod election;
mod encoding;
#[doc(hidden)]
pub mod fuzz;
mod leader_watchdog;
mod links;
pub mod machine;
pub mod network;
mod options;
mod runtime;
mod server;
mod silence;
pub mod store;
mod transfer;

use coterie_common::wire::message::SeedId;
use tokio::sync::oneshot;

use crate::core::Entry;

pub use consensus::{Consensus, Owner};
pub use divergence::Divergence;
pub use machine::StateRequest;
pub use options::{HEARTBEAT, Options};
pub use runtime::RaftThread;
pub use store::Store;

/// A notification from Raft to the shell.
#[derive(Debug)]
pub enum Notice {
    /// The known leader, if any, and the term.
    Leader(Option<SeedId>, u64),
    /// The entry was rejected and will never be in the log.
    Failed(Entry),
    /// The outcome of the proposal is unknown. The next leader may still commit the entry.
    Lost(Entry),
    /// The leader watchdog's check that the core's task is responsive. The task replies whether the core exchanges
    /// messages with a quorum.
    Watchdog(oneshot::Sender<bool>),
    /// The leader contradicts a committed entry. The seed must stop, and must not start on its directory again.
    Diverged(Divergence),
    /// Raft has stopped permanently, usually because of a disk error.
    Fatal(String),
}

openraft::declare_raft_types!(
    /// Coterie's type configuration for openraft.
    pub Types:
        D = Entry,
        R = (),
        NodeId = u64,
        Node = (),
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = runtime::Runtime,
);

type Raft = openraft::Raft<Types, machine::Machine>;
type LogId = openraft::alias::LogIdOf<Types>;
type Vote = openraft::alias::VoteOf<Types>;
type LogEntry = openraft::alias::EntryOf<Types>;
type Membership = openraft::alias::StoredMembershipOf<Types>;
type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
type Snapshot = openraft::alias::SnapshotOf<Types, Vec<u8>>;
