//! The records that a member owns, and the topics in which the seeds publish the state that results from them.
//!
//! ```text
//! member                                        seed
//!   | Subscribe(topic) -----------------------> |
//!   | <------------------ Topic(the whole state) |
//!   | Own(Record(sequence, whole record)) -----> |   the seeds commit it, unless they have a later one
//!   | <----------------------- Topic(the changes) |   to every subscriber
//!   | <-------- RecordUpdated(sequence, refused) |
//! ```
//!
//! The seeds drop a member's records when they remove it. Tags, campaigns and services are older than this path and keep
//! their released messages. ARCHITECTURE.md lists the steps for adding a kind of record.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits::PAUSE_TOLERANCE_MAX;
use crate::state::shard_group::{self, Candidacy, CandidateId, FailingCandidacies, ShardChanges, ShardTable};
use crate::{
    Epoch, InstanceChanges, MemberId, Program, RejectReason, Rejection, ServiceInstance, check_instances,
};

/// A kind of record. A member has at most one record of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RecordKind {
    /// A member's candidacies in shard groups. Each group is a topic.
    ShardGroups,
    /// A member's instances of services. They are published in the catalog, so this kind has no topics.
    Instances,
    /// The time for which a member may be silent. Only the seeds read it, so this kind has no topics.
    PauseTolerance,
}

impl RecordKind {
    /// Every kind.
    pub const ALL: [RecordKind; 3] =
        [RecordKind::ShardGroups, RecordKind::Instances, RecordKind::PauseTolerance];

    /// Returns the kind's name, in the plural. It also names the kind's section of a snapshot, so it must not change.
    pub fn name(self) -> &'static str {
        match self {
            RecordKind::ShardGroups => "shard groups",
            RecordKind::Instances => "instances",
            RecordKind::PauseTolerance => "pause tolerances",
        }
    }

    /// Returns whether the seeds grant something through topics of this kind, which needs a lease.
    pub fn has_topics(self) -> bool {
        match self {
            RecordKind::ShardGroups => true,
            RecordKind::Instances | RecordKind::PauseTolerance => false,
        }
    }
}

/// The state that a member wants the seeds to hold for it. It consists of numbered items.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Record {
    /// The member's candidacies, in ascending order of their numbers.
    ShardGroups(Vec<Candidacy>),
    /// The member's instances, in ascending order of their IDs. The number of an item is its position, from 0.
    Instances(Vec<ServiceInstance>),
    /// The member's instances, as changes of those that the seeds have accepted. The number of an item is its position
    /// among the changed ones. The seeds reject it as superseded unless its base is their last record.
    InstanceChanges(InstanceChanges),
    /// The member's candidacies, if the work of one has failed.
    FailingShardGroups(Box<FailingCandidacies>),
    /// The milliseconds for which the member may be silent before the seeds remove it. Zero means no tolerance. Below
    /// cluster version 9, the seeds do not store a zero.
    PauseTolerance(u32),
}

impl Record {
    /// Returns the record's kind.
    pub fn kind(&self) -> RecordKind {
        match self {
            Record::ShardGroups(_) | Record::FailingShardGroups(_) => RecordKind::ShardGroups,
            Record::Instances(_) | Record::InstanceChanges(_) => RecordKind::Instances,
            Record::PauseTolerance(_) => RecordKind::PauseTolerance,
        }
    }

    /// Returns the candidacies that the record lists. A record of another kind has none.
    pub fn candidacies(&self) -> &[Candidacy] {
        match self {
            Record::ShardGroups(candidacies) => candidacies,
            Record::FailingShardGroups(record) => &record.candidacies,
            Record::Instances(_) | Record::InstanceChanges(_) | Record::PauseTolerance(_) => &[],
        }
    }

    /// Checks the rules that need no knowledge of the cluster. A correct member sends no record that breaks them.
    pub fn check(&self) -> Result<(), Rejection> {
        let result = match self {
            Record::ShardGroups(candidacies) => return shard_group::check_candidacies(candidacies),
            Record::FailingShardGroups(record) => return record.check(),
            Record::PauseTolerance(millis) => {
                return check_pause_tolerance(Duration::from_millis((*millis).into()));
            }
            Record::Instances(instances) => check_instances(instances),
            Record::InstanceChanges(changes) => changes.check(),
        };
        result.map_err(|error| Rejection::new(RejectReason::BadRequest, error.to_string()))
    }
}

/// Checks that a pause tolerance is within its limit.
pub fn check_pause_tolerance(time: Duration) -> Result<(), Rejection> {
    if time <= PAUSE_TOLERANCE_MAX {
        return Ok(());
    }
    let detail = format!("the pause tolerance of {time:?} exceeds the limit of {PAUSE_TOLERANCE_MAX:?}");
    Err(Rejection::new(RejectReason::BadRequest, detail))
}

/// A replacement of one of a member's records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecordUpdate {
    /// The member.
    pub member: MemberId,
    /// A number that rises with each change of this kind of record. A late or repeated update therefore has no effect.
    pub sequence: u64,
    /// The new record.
    pub record: Record,
}

/// The items of a committed record that the seeds have refused, each with its number. The other items are in effect.
pub type Refusals = Vec<(u64, Rejection)>;

/// A seed's answer to a [`RecordUpdate`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordAnswer {
    /// The kind of the record.
    pub kind: RecordKind,
    /// The update's sequence number.
    pub sequence: u64,
    /// The refused items if the update is committed, or the reason why it cannot be.
    pub result: Result<Refusals, Rejection>,
}

/// A part of the seeds' state to which a client can subscribe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Topic {
    /// The kind of the records from which the state results.
    pub kind: RecordKind,
    /// The name within that kind. It follows the rule for the name of an election.
    pub name: String,
}

impl Topic {
    /// Returns the topic of the shard group `name`.
    pub fn shard_group(name: impl Into<String>) -> Self {
        Topic { kind: RecordKind::ShardGroups, name: name.into() }
    }
}

/// A seed's push of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicUpdate {
    /// The topic.
    pub topic: Topic,
    /// The epoch of the last push of this topic on the session, or `None` if the changes start from an empty state.
    pub previous: Option<Epoch>,
    /// The index of the log entry that last changed the topic. All nodes with the same epoch have the same state.
    pub epoch: Epoch,
    /// Whether the seed offers leases. Only a member of 0.5.0 reads it, and acts without a lease if it is false.
    pub needs_lease: bool,
    /// The changes.
    pub changes: TopicChanges,
}

/// The changes of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicChanges {
    /// The shards of a group whose owners have changed.
    ShardGroup(ShardChanges),

    // ---- version 9 ----
    /// The same, with the programs of those owners.
    ShardGroupWithPrograms(ShardChanges, Vec<(CandidateId, Program)>),
}

impl TopicChanges {
    /// Returns the changed shards, and the programs of their owners.
    pub fn shards(&self) -> (&ShardChanges, &[(CandidateId, Program)]) {
        match self {
            TopicChanges::ShardGroup(changes) => (changes, &[]),
            TopicChanges::ShardGroupWithPrograms(changes, programs) => (changes, programs),
        }
    }
}

/// A subscriber's copy of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicState {
    /// The epoch of the last push.
    pub epoch: Epoch,
    /// The state at that epoch.
    pub content: TopicContent,
}

/// The state of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicContent {
    /// The owners of a group's shards.
    ShardGroup(ShardTable),
}

impl TopicState {
    /// Applies a push to the copy that the earlier pushes of the same session produced.
    ///
    /// Returns `false` and changes nothing if the push does not continue `state`. That happens to a push that was sent
    /// before the client unsubscribed and subscribed again.
    pub fn apply(state: &mut Option<Arc<TopicState>>, update: &TopicUpdate) -> bool {
        let (changes, programs) = update.changes.shards();
        match (update.previous, state) {
            (None, state) => {
                let mut table = ShardTable::new(changes);
                table.update_programs(programs);
                let content = TopicContent::ShardGroup(table);
                *state = Some(Arc::new(TopicState { epoch: update.epoch, content }));
            }
            (Some(previous), Some(state)) if state.epoch == previous => {
                let TopicState { epoch, content: TopicContent::ShardGroup(table) } = Arc::make_mut(state);
                *epoch = update.epoch;
                table.apply(changes);
                table.update_programs(programs);
            }
            (Some(_), _) => return false,
        }
        true
    }

    /// Returns the owners, if the topic is a shard group.
    pub fn shard_table(&self) -> Option<&ShardTable> {
        let TopicContent::ShardGroup(table) = &self.content;
        Some(table)
    }
}
