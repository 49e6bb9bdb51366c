//! The messages about the programs behind peers, and about the work that a peer inherits from its predecessor.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::state::election::LeaderChanges;
use crate::state::program::SecretHash;
use crate::state::shard_group::CandidateId;
use crate::{Address, Extensions, Program};

/// A message about programs on a session. Send it only at cluster version 9 or later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProgramMessage {
    /// Seed: replaces `Leaders` if a leader has a program, or if there are many.
    Leaders(Arc<LeaderChanges>),
    /// Seed: precedes `ShardGroups`, if a candidate has a program.
    OfCandidacies(BTreeMap<CandidateId, Program>),
    /// Observer: requests the candidates that wait in this election, or in each.
    WaitingRequest(Option<String>),
    /// Seed: answers `WaitingRequest`, by election.
    Waiting(BTreeMap<String, Waiting>),
    /// Member: requests its inheritance, with a number for the answer. The read is linearizable.
    InheritanceRequest(u64),
    /// Seed: answers `InheritanceRequest`. `None` if the member has inherited nothing.
    Inheritance(u64, Option<Box<Inheritance>>),
}

/// The candidates behind the leader of an election.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// Their number.
    pub count: u64,
    /// The first of them, in the order in which they would lead. Each has the address of its member.
    pub first: Vec<(Address, Option<Program>)>,
}

/// The campaigns and candidacies that a member has taken over from its predecessor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inheritance {
    /// The longest lease of any predecessor. None of their renewals lasts longer.
    pub lease: Duration,
    /// The campaigns.
    pub campaigns: Vec<InheritedWork>,
    /// The candidacies.
    pub candidacies: Vec<InheritedWork>,
    /// Optional fields.
    pub extensions: Extensions,
}

/// One inherited campaign or candidacy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InheritedWork {
    /// Its number, which stays the same.
    pub number: u64,
    /// The election or the group.
    pub name: String,
    /// The number of shards in the group, or 0 in an election.
    pub shards: u32,
    /// Whether the candidacy is handing its shards over.
    pub is_withdrawing: bool,
    /// The shards that it owns, each with its token and in ascending order. A leadership counts as shard 0.
    pub holdings: Vec<(u32, u64)>,
    /// The hash of its program's secret. Without one, no program can reclaim it.
    pub secret: Option<SecretHash>,
    /// For how long the work can continue after the predecessor's exit.
    pub renewal: Duration,
}
