//! The types that release b7a2f8a stored, including those of its Raft library.
//!
//! These copies are frozen. The encoding is positional, so no field or variant may be added, removed or moved. Epochs,
//! incarnations, run IDs, seed IDs and timestamps are plain numbers here, which have the same bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The only version of the rules that b7a2f8a wrote into entries.
pub(super) const RULES: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct LogId {
    pub(super) term: u64,
    pub(super) index: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct RaftVote {
    term: u64,
    pub(super) voted_for: Option<u64>,
    committed: bool,
}

/// A row of the log. Format 5 has the same layout around another type of entry.
#[derive(Serialize, Deserialize)]
pub(super) struct LogRow<E> {
    pub(super) id: LogId,
    pub(super) payload: Payload<E>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Payload<E> {
    Blank,
    Normal(E),
    Membership(Membership),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Membership {
    pub(super) voter_sets: Vec<BTreeSet<u64>>,
    /// The voters and the learners.
    pub(super) nodes: BTreeSet<u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotMeta {
    pub(super) last: Option<LogId>,
    membership_at: Option<LogId>,
    membership: Membership,
    snapshot_id: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Identity {
    seed: u64,
    directory_id: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) rules: u8,
    pub(super) body: Body,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Body {
    Bootstrap { cluster: [u8; 16], seeds: BTreeMap<u64, SeedRecord> },
    SeedDirectory { seed: u64, directory_id: u64 },
    SeedAdd { address: String, replaces: Option<u64> },
    SeedRemove(u64),
    Join { ballot: BallotId, joiner: Joiner, replaces: u64, votes: Vec<Vote> },
    Leave(MemberId),
    Deaths(Vec<DeathRecord>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct SeedRecord {
    pub(super) address: String,
    pub(super) directory_id: Option<u64>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct BallotId {
    pub(super) term: u64,
    pub(super) number: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Joiner {
    pub(super) address: SocketAddr,
    pub(super) run_id: u64,
    pub(super) wire: Wire,
    pub(super) tags: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Wire {
    Native,
    Json,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct MemberId {
    pub(super) address: SocketAddr,
    pub(super) incarnation: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Vote {
    pub(super) seed: u64,
    pub(super) ballot: BallotId,
    pub(super) subject: Subject,
    pub(super) finding: Finding,
    pub(super) host: HostEvidence,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Subject {
    Admission { address: SocketAddr, run_id: u64, replaces: u64 },
    Death(MemberId),
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Finding {
    Alive,
    Refused,
    OtherRun(u64),
    Silent,
    CannotProbe,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum HostEvidence {
    Answers,
    Silent,
    Unknown,
}

#[derive(Serialize, Deserialize)]
pub(super) struct DeathRecord {
    pub(super) dead: MemberId,
    pub(super) ballot: BallotId,
    pub(super) votes: Vec<Vote>,
    pub(super) cause: Cause,
    pub(super) reporter: Option<SocketAddr>,
    pub(super) jurors: Vec<JurorVote>,
    pub(super) stages: Stages,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Cause {
    ConnectionLost,
    PingsMissed,
    ConnectRefused,
    Asked,
    Absent,
}

#[derive(Serialize, Deserialize)]
pub(super) struct JurorVote {
    pub(super) juror: MemberId,
    pub(super) dead: bool,
}

/// Times in microseconds since 1970.
#[derive(Serialize, Deserialize)]
pub(super) struct Stages {
    pub(super) suspected: Option<u64>,
    pub(super) reported: Option<u64>,
    pub(super) opened: u64,
    pub(super) carried: u64,
    pub(super) proposed: u64,
}

/// The content of a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct Registry {
    pub(super) cluster: Option<[u8; 16]>,
    pub(super) applied: u64,
    pub(super) epoch: u64,
    pub(super) voter_sets: Vec<BTreeSet<u64>>,
    pub(super) voters_changed_at: u64,
    pub(super) seeds: BTreeMap<u64, SeedRecord>,
    pub(super) removed_seeds: BTreeMap<u64, Option<u64>>,
    pub(super) members: BTreeMap<SocketAddr, Member>,
    pub(super) ended: Vec<Ended>,
    /// The address and the run ID of each item of `ended`.
    pub(super) ended_runs: Vec<(SocketAddr, u64)>,
    pub(super) ended_index: BTreeSet<(SocketAddr, u64)>,
    /// Each death with its epoch.
    pub(super) deaths: Vec<(u64, DeathRecord)>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) id: MemberId,
    pub(super) run_id: u64,
    pub(super) wire: Wire,
    pub(super) tags: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Ended {
    pub(super) id: MemberId,
    pub(super) epoch: u64,
    pub(super) how: Ending,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Ending {
    Left,
    Died,
    Replaced,
}
