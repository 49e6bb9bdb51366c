//! The failures that the seeds know, for operators.

use serde::{Deserialize, Serialize};

use crate::MemberId;
use crate::state::shard_group::CandidateId;

/// The members, elections and shards that do no work although no death explains it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    /// The members that a majority of the seeds has failed to reach, and whose removal waits for a lease or pause
    /// tolerance. Ordered.
    pub unreachable: Vec<MemberId>,
    /// The elections without a candidate whose last candidate has failed. Ordered.
    pub stopped_elections: Vec<String>,
    /// The shard groups in which a candidate declines a shard, ordered by name.
    pub shard_groups: Vec<GroupFailures>,
}

impl Failures {
    /// Returns the failures in the shard group `name`, if it has any.
    pub fn of_group(&self, name: &str) -> Option<&GroupFailures> {
        self.shard_groups.iter().find(|group| group.name == name)
    }
}

/// The shards of one group whose work has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupFailures {
    /// The name of the group.
    pub name: String,
    /// The candidates that decline shards, each with their number. Ordered.
    pub candidates: Vec<(CandidateId, u32)>,
    /// The declined shards that have no owner, in ascending order.
    pub unowned: Vec<u32>,
}
