//! The entries of the Raft log, and the outcomes of applying them.
//!
//! An entry contains everything needed to validate it again, such as the ballot and its votes. Its timestamps are
//! informational: no seed decides by them, because that would need synchronised clocks. The one exception is the
//! bar on a revoked member's address, which like the expiry of a token needs only roughly correct clocks.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use coterie_common::history::Actor;
use coterie_common::wire::message::{
    BallotId, Cause, ClusterId, ExitReport, Joiner, JurorVote, Lapse, Note, OwnAction, OwnRequest,
    Reachability, Renewal, RenewalVotes, Revocation, SeedId, SeedRecord, Stages, Vote, Witness,
};
use coterie_common::{
    Address, Change, Extensions, Incarnation, KeyChange, MemberId, PublicKey, Rejection, Timestamp, Version,
};
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An application entry of the Raft log.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The cluster version that the entry needs, by the release that proposed it. A bootstrap entry starts its cluster at this version.
    pub version: Version,
    /// When the entry was proposed, by the leader's clock.
    pub at: Timestamp,
    /// The command.
    pub body: Body,
    /// Optional fields. Only an entry of version 8 or later has them in its encoding.
    pub extensions: Extensions,
}

/// The tag of the members whose exits were proved, each with its witness.
const EXITS_TAG: u8 = 1;

/// Returns whether the encoding of an entry ends with its extensions.
fn has_extensions(version: Version) -> bool {
    version >= Version::EIGHTH
}

impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let Entry { version, at, body, extensions } = self;
        if has_extensions(*version) {
            (version, at, body, extensions).serialize(output)
        } else {
            (version, at, body).serialize(output)
        }
    }
}

impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        struct Fields;

        fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(fields: &mut A) -> Result<T, A::Error> {
            fields.next_element()?.ok_or_else(|| de::Error::custom("the entry is incomplete"))
        }

        impl<'de> Visitor<'de> for Fields {
            type Value = Entry;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a log entry")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Entry, A::Error> {
                let (version, at, body) = (next(&mut fields)?, next(&mut fields)?, next(&mut fields)?);
                let extensions =
                    if has_extensions(version) { next(&mut fields)? } else { Extensions::default() };
                Ok(Entry { version, at, body, extensions })
            }
        }

        input.deserialize_tuple(4, Fields)
    }
}

/// The command in a log entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Body {
    /// Bootstraps the cluster. This is the first leader's first entry, and no request is answered before it.
    Bootstrap {
        /// The cluster ID.
        cluster: ClusterId,
        /// The initial seeds, with the directory IDs that the first leader knew when it started its log.
        seeds: BTreeMap<SeedId, SeedRecord>,
    },
    /// Records the directory ID of a seed that has none yet. The leader proposes it when that seed connects. The first
    /// recorded ID is final.
    SeedDirectory {
        /// The seed that owns the directory.
        seed: SeedId,
        /// The random ID generated when the directory was created.
        directory_id: u64,
    },
    /// Adds a seed, which votes once its directory ID is recorded. Its ID is 1000 plus the index of this entry, so IDs
    /// are never reused.
    SeedAdd {
        /// The seed's listen address, in canonical form.
        address: String,
        /// The key that verifies the seed's votes, in a secure cluster.
        key: Option<PublicKey>,
        /// The seed that it replaces, which is removed.
        replaces: Option<SeedId>,
    },
    /// Removes a seed. The seed votes until a Raft membership entry removes it from the voters.
    SeedRemove(SeedId),
    /// Admits a member.
    Join {
        /// The ballot that passed.
        ballot: BallotId,
        /// The joiner.
        joiner: Joiner,
        /// The incarnation that the joiner replaces, or 0 for none. Naming it keeps the join from removing a member
        /// that was admitted during the ballot.
        replaces: Incarnation,
        /// The yes votes.
        votes: Vec<Vote>,
    },
    /// Removes a member or changes one of its records at its own request. It needs no ballot, because only the member can
    /// issue the request.
    Own(OwnRequest),
    /// Records deaths. Each is validated separately, so an invalid one does not affect the others.
    Deaths(Vec<DeathRecord>),
    /// Rotates a seed's key. The previous key signs the new one. The leader proposes it when that seed connects.
    SeedKey {
        /// The seed whose key changes.
        seed: SeedId,
        /// The previous key and the new one.
        change: KeyChange,
    },
    /// Makes an insecure cluster secure by recording the keys of all seeds. A leader proposes it if its seed list has
    /// the keys.
    Secure(BTreeMap<SeedId, PublicKey>),
    /// Records that an operator asked one seed to revoke a member or token. The revocation takes effect once a majority
    /// of the seeds has recorded it.
    Revoke(Revocation),
    /// Records the longest lease. A leader proposes it if its configured lease is longer than the recorded one. The
    /// value never decreases, because a restarted seed must wait out any grant that it has forgotten.
    Lease(Duration),
    /// Raises the cluster version to this one. Above the oldest version, the leader proposes it only while every seed
    /// supports that version.
    Upgrade(Version),

    // ---- version 5 ----
    /// Ends the campaigns and candidacies of a member that has no lease. It stays a member.
    Lapse {
        /// The ballot that passed.
        ballot: BallotId,
        /// The member and its campaigns.
        lapse: Lapse,
        /// The yes votes.
        votes: Vec<Vote>,
    },
    /// Raises the limits of the view and the catalog to those of this release. A cluster that starts at version 9 has
    /// them without this entry.
    LargeViews,

    // ---- version 6 ----
    /// Marks members as unreachable, or clears their marks. Each record is validated separately.
    Reachability(Vec<ReachabilityRecord>),
    /// Records a member's new token, so that it readmits the member's address.
    Renewal {
        /// The member's request.
        renewal: Box<Renewal>,
        /// The yes votes. A token that readmits the address already needs none.
        votes: RenewalVotes,
    },
    /// Names the origin of the next entry, which is an operator's request. Only the history uses it.
    Actor(Box<Actor>),

    // ---- version 7 ----
    /// Records what one seed has seen. Only the history and the list of tokens use it.
    Note(Box<Note>),

    // ---- version 8 ----
    /// Like `SeedRemove`, but the tokens that the seed has signed and that the registry lists stay valid.
    SeedRemoveKeepingTokens(SeedId),

    // ---- version 9 ----
    /// Makes a member a holder of leases for the rest of its incarnation. It needs no ballot, because it takes nothing away.
    Holder {
        /// The member.
        member: MemberId,
        /// The longest lease that a seed may grant it. The first recorded length is final.
        time: Duration,
    },
    /// Reports the exit of a peer by its bequest. The seeds then need not wait for its lease, unless a program holds work
    /// at this index. The peer has ended before this entry, so it has passed no later work on.
    Exit(Box<ExitReport>),
}

impl Body {
    /// Returns the cluster version that a seed must support to apply this command.
    pub fn version(&self) -> Version {
        match self {
            Body::Upgrade(version) => *version,
            Body::Holder { .. }
            | Body::Exit(_)
            | Body::Join { joiner: Joiner { heir: Some(_), .. }, .. }
            | Body::Own(OwnRequest { participants: Some(_), .. }) => Version::NINTH,
            _ => Version::OLDEST,
        }
    }
}

/// A death and its evidence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DeathRecord {
    /// The dead member.
    pub dead: MemberId,
    /// The ballot that passed.
    pub ballot: BallotId,
    /// The seeds' yes votes. They are the only evidence that the registry validates.
    pub votes: Vec<Vote>,
    /// When the probe behind each of these votes ended, by the leader's clock.
    pub found_at: BTreeMap<SeedId, Timestamp>,
    /// Why the member was suspected. A later report replaces the cause only if it reports a broken connection.
    pub cause: Cause,
    /// The first reporter, or `None` if the leader opened the ballot itself.
    pub reporter: Option<Address>,
    /// The jury's votes. They are informational, because they only triggered the report.
    pub jurors: Vec<JurorVote>,
    /// The time of each stage, by the reporter's and the leader's clocks.
    pub stages: Stages,
}

/// A change of a member's reachability, and its evidence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReachabilityRecord {
    /// The change.
    pub change: Reachability,
    /// The ballot that passed.
    pub ballot: BallotId,
    /// The seeds' yes votes, each with the result of its probe.
    pub votes: Vec<Vote>,
}

/// The result of applying an entry. It is the same on every seed, because it depends only on the registry and the
/// entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    /// What the entry did.
    pub applied: Applied,
    /// The changes to the view. Empty if the entry was rejected. Only deaths and changes of reachability produce several.
    pub changes: Vec<Change>,
}

/// The effect of an entry on the registry.
#[derive(Clone, Debug, PartialEq)]
pub enum Applied {
    /// The cluster was bootstrapped.
    Bootstrapped,
    /// A seed's directory ID is recorded, now or by an earlier entry.
    DirectoryRecorded,
    /// One seed's key, or the keys of all seeds, were recorded.
    KeysRecorded,
    /// A seed was added with this ID.
    SeedAdded(SeedId),
    /// A seed was removed.
    SeedRemoved,
    /// One seed's revocation was recorded, and took effect if it completed a majority.
    RevocationRecorded,
    /// The longest lease or the holder is recorded, now or by an earlier entry.
    LeaseRecorded,
    /// The cluster has at least the requested version, or large views, now or from an earlier entry.
    Upgraded,
    /// The joiner was admitted with this incarnation.
    Joined(Incarnation),
    /// The joiner was already a member with this incarnation. This makes a duplicate join idempotent.
    AlreadyMember(Incarnation),
    /// The member left.
    Left,
    /// The member has the tags or campaigns that it requested, now or from an earlier entry. Also the result of an actor or a note.
    Updated,
    /// The peer has ended, and none of its programs can be working.
    ExitProved,
    /// The campaigns of a member without a lease were ended.
    CampaignsEnded,
    /// These changes of reachability were valid, and are recorded.
    ReachabilityChanged(Vec<Reachability>),
    /// The valid deaths were recorded. The outcome's changes list them.
    Died {
        /// The invalid deaths, each with its reason.
        rejected: Vec<(MemberId, Rejection)>,
    },
    /// The entry was rejected and changed nothing.
    Rejected(Rejection),
}

impl Entry {
    /// Creates an entry with the version that its command needs and no timestamp.
    pub fn new(body: Body) -> Self {
        Entry { version: body.version(), at: Timestamp::default(), body, extensions: Extensions::default() }
    }

    /// Names the witnesses of the members that the entry removes. Only the history uses them.
    #[must_use]
    pub fn with_exits(mut self, exits: &BTreeMap<MemberId, Witness>) -> Self {
        if !exits.is_empty() {
            self.extensions.insert(EXITS_TAG, exits);
        }
        self
    }

    /// Returns the witnesses that [`with_exits`](Self::with_exits) has named.
    pub fn exits(&self) -> BTreeMap<MemberId, Witness> {
        self.extensions.get(EXITS_TAG).ok().flatten().unwrap_or_default()
    }

    /// Sets the time at which the entry was proposed.
    #[must_use]
    pub fn with_timestamp(self, at: Timestamp) -> Self {
        Entry { at, ..self }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.body {
            Body::Bootstrap { cluster, seeds } => write!(f, "Found {cluster} with {} seeds", seeds.len()),
            Body::SeedDirectory { seed, directory_id } => write!(f, "SeedDirectory {seed} {directory_id:x}"),
            Body::SeedAdd { address, replaces: Some(old), .. } => write!(f, "SeedAdd {address} for {old}"),
            Body::SeedAdd { address, replaces: None, .. } => write!(f, "SeedAdd {address}"),
            Body::SeedRemove(seed) => write!(f, "SeedRemove {seed}"),
            Body::SeedRemoveKeepingTokens(seed) => write!(f, "SeedRemove {seed} keeping its tokens"),
            Body::Join { joiner, replaces, .. } => write!(f, "Join {} for #{replaces}", joiner.address),
            Body::Own(OwnRequest { action: OwnAction::Leave(id), .. }) => write!(f, "Leave {id}"),
            Body::Own(OwnRequest { action: OwnAction::Update(update), .. }) => {
                write!(f, "Update {} after {}", update.member, update.after)
            }
            Body::Own(OwnRequest {
                action: OwnAction::Campaigns(update) | OwnAction::FailedCampaigns { update, .. },
                ..
            }) => {
                write!(f, "Campaigns of {} at {}: {:?}", update.member, update.sequence, update.campaigns)
            }
            Body::Own(OwnRequest { action: OwnAction::Services(update), .. }) => {
                write!(f, "Services of {} at {}: {}", update.member, update.sequence, update.advertisement)
            }
            Body::Own(OwnRequest { action: OwnAction::Record(update), .. }) => {
                write!(f, "Record of {} at {}: {:?}", update.member, update.sequence, update.record)
            }
            Body::Deaths(records) => write!(f, "Deaths of {}", records.len()),
            Body::SeedKey { seed, .. } => write!(f, "SeedKey of {seed}"),
            Body::Secure(keys) => write!(f, "Close with {} keys", keys.len()),
            Body::Revoke(revocation) => write!(f, "Revoke {:?}", revocation.revoked),
            Body::Lease(time) => write!(f, "Lease {time:?}"),
            Body::Holder { member, time } => write!(f, "Holder {member} of {time:?}"),
            Body::Exit(report) => write!(f, "Exit of {}", report.statement.member),
            Body::Upgrade(version) => write!(f, "Upgrade to {version}"),
            Body::Reachability(records) => write!(f, "Reachability of {}", records.len()),
            Body::Renewal { renewal, .. } => {
                write!(f, "Renewal of {} at {}", renewal.member, renewal.sequence)
            }
            Body::Actor(actor) => write!(f, "{actor:?}"),
            Body::Note(note) => write!(f, "{note:?}"),
            Body::LargeViews => write!(f, "LargeViews"),
            Body::Lapse { lapse, .. } => write!(f, "Lapse of {} at {}", lapse.member, lapse.sequence),
        }
    }
}
