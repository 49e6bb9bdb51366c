//! The quotas that all members of one token share.

use std::ops::{Index, IndexMut};

use serde::{Deserialize, Serialize};

use crate::base::limits::{
    ALL_CANDIDACIES_MAX, ALL_GROUP_SHARDS_MAX, ALL_INSTANCE_BYTES_MAX, ELECTIONS_MAX, INSTANCES_MAX,
    LARGE_ALL_INSTANCE_BYTES_MAX, LARGE_INSTANCES_MAX, MEMBERS_MAX, SHARD_GROUPS_MAX, TAG_ALLOWANCE_BYTES,
    TAG_POOL_BYTES,
};
use crate::{RejectReason, Rejection};

/// A resource of the cluster of which a scoped token may take only a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Quota {
    /// Current members.
    Members,
    /// The size of their tags, including the fixed ones.
    TagBytes,
    /// Their advertised services and registered instances.
    Instances,
    /// The size of their registered instances.
    InstanceBytes,
    /// The elections in which they campaign.
    Elections,
    /// The shard groups in which they are candidates.
    ShardGroups,
    /// The shards of those groups, whichever member owns them.
    Shards,
    /// Their candidacies in those groups.
    Candidacies,
}

impl Quota {
    /// Every quota.
    pub const ALL: [Quota; 8] = [
        Quota::Members,
        Quota::TagBytes,
        Quota::Instances,
        Quota::InstanceBytes,
        Quota::Elections,
        Quota::ShardGroups,
        Quota::Shards,
        Quota::Candidacies,
    ];

    /// Returns the quota's name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Quota::Members => "members",
            Quota::TagBytes => "tag-bytes",
            Quota::Instances => "instances",
            Quota::InstanceBytes => "instance-bytes",
            Quota::Elections => "elections",
            Quota::ShardGroups => "shard-groups",
            Quota::Shards => "shards",
            Quota::Candidacies => "candidacies",
        }
    }

    /// Returns the limit that all members share without large views. For tags, that is the pool.
    pub fn cluster_limit(self) -> usize {
        match self {
            Quota::Members => MEMBERS_MAX,
            Quota::TagBytes => TAG_POOL_BYTES,
            Quota::Instances => INSTANCES_MAX,
            Quota::InstanceBytes => ALL_INSTANCE_BYTES_MAX,
            Quota::Elections => ELECTIONS_MAX,
            Quota::ShardGroups => SHARD_GROUPS_MAX,
            Quota::Shards => ALL_GROUP_SHARDS_MAX as usize,
            Quota::Candidacies => ALL_CANDIDACIES_MAX,
        }
    }

    /// Returns the highest useful quota: what a cluster with large views can hold.
    pub fn highest_limit(self) -> usize {
        match self {
            Quota::TagBytes => MEMBERS_MAX * TAG_ALLOWANCE_BYTES + TAG_POOL_BYTES,
            Quota::Instances => LARGE_INSTANCES_MAX,
            Quota::InstanceBytes => LARGE_ALL_INSTANCE_BYTES_MAX,
            Quota::Members | Quota::Elections | Quota::ShardGroups | Quota::Shards | Quota::Candidacies => {
                self.cluster_limit()
            }
        }
    }

    /// Returns the quota of a new token. None exceeds an eighth of the cluster's limit.
    pub fn default_limit(self) -> usize {
        match self {
            Quota::Members => 500,
            Quota::TagBytes => 64 << 10,
            Quota::Instances => 2_000,
            Quota::InstanceBytes => 250_000,
            Quota::Elections => 32,
            Quota::ShardGroups => 32,
            Quota::Shards => 16_384,
            Quota::Candidacies => 4_096,
        }
    }

    /// Returns the rejection of `subject`, such as `service web`, which does not fit within `limit`.
    pub fn exceeded(self, subject: &str, limit: usize) -> Rejection {
        let name = self.name();
        let detail =
            format!("{subject} would exceed the token's quota {name}={limit}, which all its members share");
        Rejection::new(RejectReason::Limit, detail)
    }
}

/// One number for each [`Quota`]: a limit or a usage. The default is zero for all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amounts([usize; Quota::ALL.len()]);

impl Amounts {
    /// Returns the quotas of a new token.
    pub fn default_limits() -> Self {
        Amounts(Quota::ALL.map(Quota::default_limit))
    }

    /// Replaces the part `old` of each amount with `new`.
    pub fn replace(&mut self, old: &Amounts, new: &Amounts) {
        Quota::ALL.into_iter().for_each(|quota| self[quota] = self[quota] + new[quota] - old[quota]);
    }
}

impl Index<Quota> for Amounts {
    type Output = usize;

    fn index(&self, quota: Quota) -> &usize {
        &self.0[quota as usize]
    }
}

impl IndexMut<Quota> for Amounts {
    fn index_mut(&mut self, quota: Quota) -> &mut usize {
        &mut self.0[quota as usize]
    }
}
