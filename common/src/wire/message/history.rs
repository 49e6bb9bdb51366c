//! The history of a cluster: one kind of event for every feature.
//!
//! Each seed derives the events from the entries that it applies, and keeps them in its snapshots. All seeds therefore have
//! the same history. The events are stored in their binary form, so a released variant never changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::extended::Extended;
use super::{Cause, Revoked, Witness};
use crate::base::limits::{CLAIM_BYTES_MAX, CLAIMS_MAX, INSTANCE_ID_BYTES_MAX};
use crate::base::short_line::{is_short_line, short_line};
use crate::state::pinned::ClaimKind;
use crate::{Address, Certainty, Epoch, Health, MemberId, Program, PublicKey, Timestamp, Version};

/// The place of an entry in the log and in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment {
    /// The index of the entry.
    pub epoch: Epoch,
    /// When the entry was proposed, by the clock of the leader at that time.
    pub at: Timestamp,
}

/// One change, and why it happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEvent {
    /// What has changed.
    pub kind: EventKind,
    /// What the seeds know about the cause.
    pub cause: EventCause,
    /// What the member of the cause has stated about it. The seeds cannot verify that.
    pub claim: Option<String>,
    /// The credential or the address behind the request.
    pub actor: Option<Box<Actor>>,
    /// The program that now leads, that owns the shards or that must release them, from cluster version 9.
    pub program: Option<Box<Program>>,
}

impl Serialize for HistoryEvent {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let HistoryEvent { kind, cause, claim, actor, program } = self;
        (kind, cause, claim, Extended::new(actor.as_ref(), program.as_ref())).serialize(output)
    }
}

impl<'de> Deserialize<'de> for HistoryEvent {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let (kind, cause, claim, last) = Deserialize::deserialize(input)?;
        let (actor, program) = Extended::into_parts(last);
        Ok(HistoryEvent { kind, cause, claim, actor, program })
    }
}

/// What an event has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// The seeds or the rules of the cluster.
    Cluster(ClusterEvent),
    /// The state of a member.
    Member(MemberId, MemberEvent),
    /// One instance of a service.
    Instance(InstanceEvent),
    /// The leader of an election.
    Leader {
        /// The name of the election.
        election: String,
        /// The new leader and its fencing token, or `None` if no candidate is left.
        leader: Option<(MemberId, u64)>,
        /// The leader before the event.
        former: Option<MemberId>,
    },
    /// Some shards of a group.
    Shards {
        /// The name of the group.
        group: String,
        /// What has happened to the shards.
        change: ShardsChange,
        /// The shards, in ascending order. Empty if the group has ended.
        shards: Vec<u32>,
    },
}

/// A change of the whole cluster. A seed is named by its address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterEvent {
    /// The seeds have bootstrapped it.
    Started,
    /// An operator has raised its version to this one.
    Upgraded(Version),
    /// An operator has enabled large views.
    LargeViewsEnabled,
    /// Its seeds have got keys.
    Secured,
    /// An operator has added a seed.
    SeedAdded(String),
    /// An operator has replaced a seed with a new one at its address.
    SeedReplaced(String),
    /// An operator has removed a seed.
    SeedRemoved(String),
    /// A seed has rotated its key.
    SeedKeyChanged(String),
    /// An operator has requested a revocation at one seed.
    Revocation {
        /// The seed.
        seed: String,
        /// The member or the token.
        revoked: Revoked,
        /// Whether this request has completed a majority.
        is_in_effect: bool,
    },
    /// An operator has continued it from one surviving seed.
    Recovered,
    /// An operator has restored it from a backup.
    Restored,

    // ---- version 7 ----
    /// A seed has sent a backup to an operator.
    BackedUp,
    /// An operator has requested this version. It names the actor of an upgrade from below version 6.
    UpgradeRequested(Version),
    /// This seed has become the seeds' leader, in this term.
    SeedLeader(String, u64),
    /// No seed was ready.
    Outage(SeedOutage),
    /// The seeds that answer and grant leases are no majority. These seeds lack `--lease`.
    LeasesStopped(Vec<String>),
    /// They are a majority again.
    LeasesResumed,
}

/// A time in which the seeds had no leader with a quorum, by the clock of the next leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedOutage {
    /// When the last seed stopped being ready.
    pub from: Timestamp,
    /// When the next leader became ready.
    pub until: Timestamp,
    /// The seeds that have started in that time.
    pub restarted: Vec<String>,
    /// The seeds whose process has stalled in that time.
    pub stalled: Vec<String>,
    /// Whether a seed is known to have run throughout.
    pub has_survivor: bool,
    /// Optional fields.
    pub extensions: crate::Extensions,
}

/// A change of one member's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberEvent {
    /// It was admitted.
    Joined,
    /// It has left.
    Left,
    /// The seeds have confirmed its death, after a suspicion with this cause.
    Died(Cause, Certainty),
    /// Another process has joined at its address.
    Replaced,
    /// Operators have revoked it.
    Revoked,
    /// The seeds have marked it as unreachable.
    Unreachable,
    /// The seeds have cleared that mark.
    Reachable,
    /// It has started its maintenance mode.
    Drained,
    /// It has ended its maintenance mode.
    Undrained,
    /// The seeds have ended its campaigns and candidacies, because it had no lease.
    NoLease,

    // ---- version 7 ----
    /// It has changed its tags on request.
    Retagged,

    // ---- version 8 ----
    /// This witness has proved that its process has ended. Its death or replacement follows in the same epoch.
    ExitProved(Witness),
}

/// The state of an instance after a change, or its last state if it was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceEvent {
    /// What has changed.
    pub change: InstanceChange,
    /// The name of the service.
    pub service: String,
    /// The member of the instance.
    pub member: MemberId,
    /// The ID of the instance.
    pub id: String,
    /// The IP address or host name, unless it is the member's.
    pub host: Option<String>,
    /// The port, or 0.
    pub port: u16,
    /// The health that the catalog shows.
    pub health: Health,
    /// Why the instance is not healthy.
    pub reason: Option<String>,
    /// Whether the instance or its member is in maintenance mode.
    pub is_draining: bool,
}

/// What has changed about an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstanceChange {
    /// It is new.
    Added,
    /// Its address, port, tags, metadata or weight.
    Definition,
    /// Its health, or the reason.
    Health,
    /// Its maintenance mode.
    Drain,
    /// It is gone.
    Removed,
}

/// What has happened to some shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ShardsChange {
    /// They have no owner.
    Unowned,
    /// This member owns them. Their fencing token is the event's epoch.
    Granted(MemberId),
    /// Their owner must release them.
    Requested(MemberId),
    /// The last candidate has left the group on purpose.
    GroupEnded,
}

/// The cause of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventCause {
    /// An operator's request.
    Operator,
    /// A decision of the seeds.
    Seeds,
    /// The request of the member that the event is about.
    Own,
    /// A change of this member, which has an event of its own with the same epoch. A death can follow the lapse that it
    /// has caused.
    Member(MemberId, MemberEvent),
    /// An update that this member has sent.
    Update(MemberId, UpdateKind),

    // ---- version 7 ----
    /// The seeds' outage between these times has ended the member's lease. It is not stored, but found for each query.
    Outage(MemberId, Timestamp, Timestamp),
    /// From this time on, too few seeds have granted the member's lease. Only a seed of 0.5.0 answers with it.
    LeasesStopped(MemberId, Timestamp),
}

/// What a member's update has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UpdateKind {
    /// It has changed the member's services or instances.
    Services,
    /// It has started a campaign or a candidacy.
    Started,
    /// It has ended or withdrawn one on purpose.
    Ended,
    /// It has ended one after a failure.
    Failed,
    /// It has released shards as the seeds had requested at this epoch.
    ReleasedOnRequest(Epoch),
    /// It has released shards without a request.
    Released,
    /// It has changed the shards that the member declines.
    Declines,
}

/// The origin of a request, as far as a seed knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    /// The remote address of an operator's connection.
    pub address: Option<String>,
    /// The key that the connection has proven.
    pub key: Option<PublicKey>,
    /// The seed that has received the request.
    pub seed: Option<String>,
    /// The name of the operator's token, or of the token with which a member has joined.
    pub token: Option<String>,
}

/// The causes that a member states for an update, by the instance, election or shard group that each concerns. The
/// empty key stands for the whole member.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, String>", into = "BTreeMap<String, String>")]
pub struct Claims(
    /// `None` in place of an empty map. Most updates have no claim, and the largest message sets the size of all.
    Option<Arc<BTreeMap<String, String>>>,
);

impl From<BTreeMap<String, String>> for Claims {
    fn from(claims: BTreeMap<String, String>) -> Self {
        Claims((!claims.is_empty()).then(|| Arc::new(claims)))
    }
}

impl From<Claims> for BTreeMap<String, String> {
    fn from(claims: Claims) -> Self {
        claims.0.map_or_default(Arc::unwrap_or_clone)
    }
}

impl Claims {
    /// The key of a claim about the whole member.
    pub const MEMBER: &str = "";

    /// The claim of a leader whose lease has ended.
    pub const LEASE_LAPSED: &str = ClaimKind::LeaseLapsed.text();

    /// The claim of a candidate that the seeds have named before it had a lease. Its work has not started.
    pub const NO_LEASE_YET: &str = ClaimKind::NoLeaseYet.text();

    /// The claim of a member that gives up a shard or a leadership after the report of a failure.
    pub const WORK_FAILED: &str = ClaimKind::WorkFailed.text();

    /// Returns the claims that consist of one.
    pub fn single(subject: &str, text: &str) -> Self {
        let mut claims = Claims::default();
        claims.set(subject, text);
        claims
    }

    /// Sets the claim about `subject`. It is cut to one short line, and dropped if there are too many.
    pub fn set(&mut self, subject: &str, text: &str) {
        let claims = Arc::make_mut(self.0.get_or_insert_default());
        if claims.len() < CLAIMS_MAX || claims.contains_key(subject) {
            claims.insert(subject.to_owned(), short_line(text, CLAIM_BYTES_MAX));
        }
    }

    /// Adds or replaces the claims in `other`.
    pub fn extend(&mut self, other: &Claims) {
        other.0.iter().flat_map(|it| it.iter()).for_each(|(subject, text)| self.set(subject, text));
    }

    /// Returns the claim about `subject`.
    pub fn get(&self, subject: &str) -> Option<&String> {
        self.0.as_ref()?.get(subject)
    }

    /// Returns whether there is no claim.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns whether the claims are within their limits.
    pub fn is_valid(&self) -> bool {
        let is_valid = |(subject, text): (&String, &String)| {
            subject.len() <= INSTANCE_ID_BYTES_MAX && is_short_line(text, CLAIM_BYTES_MAX)
        };
        self.0.as_ref().is_none_or(|claims| claims.len() <= CLAIMS_MAX && claims.iter().all(is_valid))
    }
}

/// The events that a query asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistorySubject {
    /// Every event.
    #[default]
    All,
    /// The events of the seeds and of all members.
    Cluster,
    /// The events that concern the members at this address, or that they have caused.
    Member(Address),
    /// The instances of this service.
    Service(String),
    /// The leaders of this election.
    Election(String),
    /// The shards of this group, or one of them.
    Shards(String, Option<u32>),
}

/// A request for a part of the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryQuery {
    /// The subject.
    pub subject: HistorySubject,
    /// The earliest time. For an election or one shard, the answer also has the last change of its holder before that.
    pub since: Option<Timestamp>,
    /// The latest time.
    pub until: Option<Timestamp>,
    /// The maximum number of events. The newest ones count.
    pub limit: Option<u32>,
}

/// A part of the history that the seeds have dropped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// What the events were about, such as `service web`.
    pub subject: String,
    /// The newest dropped event.
    pub until: Moment,
}

/// The answer to a [`HistoryQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPart {
    /// The first entry with a history. An old log has none before its upgrade.
    pub starts: Option<Moment>,
    /// The dropped parts that may have had matching events.
    pub gaps: Vec<Gap>,
    /// Whether the limit has cut off older events.
    pub has_more: bool,
    /// The matching events, oldest first.
    pub events: Vec<(Moment, HistoryEvent)>,
    /// The present holder of the election or the shard, with its fencing token. Its event may precede the history.
    pub holder: Option<(MemberId, u64)>,
}

/// The messages about the history on a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryMessage {
    /// Observer: requests events.
    Request(Box<HistoryQuery>),
    /// Seed: answers `Request`.
    Answer(Box<HistoryPart>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_stay_within_their_limits() {
        let mut claims = Claims::single("a", &format!("x\n{}", "é".repeat(CLAIM_BYTES_MAX)));
        assert_eq!(claims.get("a"), Some(&format!("x {}", "é".repeat(99))));
        (0..=CLAIMS_MAX).for_each(|number| claims.set(&number.to_string(), "b"));
        assert!(claims.is_valid() && BTreeMap::from(claims).len() == CLAIMS_MAX);
        for (subject, text) in [("a", "\u{1b}"), ("a", &"b".repeat(201)), (&"a".repeat(256), "b")] {
            assert!(!Claims::from(BTreeMap::from([(subject.to_owned(), text.to_owned())])).is_valid());
        }
    }
}
