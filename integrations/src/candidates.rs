//! The interface through which HTTP clients campaign in elections and own shards. Only a peer implements it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::{HTTP_CANDIDATE_RENEWAL, HTTP_CANDIDATE_TTL};
use coterie_common::net::platform::Process;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Number;
use tokio::sync::mpsc;
use utoipa::ToSchema;

use crate::node_future::NodeFuture;

/// What a candidate competes for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CandidateTarget {
    /// The leadership of the election with this name.
    Election(String),
    /// The shards of a group.
    ShardGroup {
        /// The name of the group.
        name: String,
        /// Its number of shards.
        shards: u32,
    },
}

/// A client's request for a candidate.
#[derive(Clone, Debug)]
pub struct CandidateRequest {
    /// What it competes for.
    pub target: CandidateTarget,
    /// Its times.
    pub times: CandidateTimes,
    /// The program's name, if it has stated one.
    pub name: Option<String>,
    /// The program's address as `HOST:PORT`, or as `:PORT` on the peer's host.
    pub address: Option<String>,
    /// The process that has connected, if the kernel has named it.
    pub sender: Option<Arc<Process>>,
    /// Whether the client has declared that its work ends with that process. No successor then waits beyond the exit.
    pub ends_with_sender: bool,
    /// The ID that the candidate had at this peer's predecessor, if it resumes.
    pub former_id: Option<String>,
    /// The work that the client still does under that ID.
    pub running: Vec<Holding>,
}

/// The times of one candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CandidateTimes {
    /// The time without a request after which the candidate ends.
    pub ttl: Duration,
    /// The longest time for which one renewal lets the client act.
    pub renewal: Duration,
    /// The longest time between two heartbeats. A client survives a pause of `ttl` less this time.
    pub heartbeat: Duration,
}

impl CandidateTimes {
    /// The number of heartbeats within one renewal. A client can then be late for one without a gap in its work.
    pub const HEARTBEATS_PER_RENEWAL: u32 = 3;

    /// The times of a client that names no TTL.
    pub const DEFAULT: Self = CandidateTimes {
        ttl: HTTP_CANDIDATE_TTL,
        renewal: HTTP_CANDIDATE_RENEWAL,
        heartbeat: Duration::from_secs(1),
    };

    /// Returns the times of a client that has chosen `ttl`. Its renewals last that long.
    pub fn with_ttl(ttl: Duration) -> Self {
        CandidateTimes { ttl, renewal: ttl, heartbeat: ttl / Self::HEARTBEATS_PER_RENEWAL }
    }
}

/// A leadership or a shard that a candidate holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct Holding {
    /// The fencing token.
    #[schema(format = "uint64", maximum = 18_446_744_073_709_551_615_usize)]
    #[serde(deserialize_with = "read_token")]
    pub token: u64,
    /// The shard. It is absent in an election.
    #[serde(default, deserialize_with = "read_shard", skip_serializing_if = "Option::is_none")]
    #[schema(format = "uint32", maximum = 4_294_967_295_usize)]
    pub shard: Option<u32>,
}

/// A leadership or a shard on which the client has stopped working.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
pub struct StoppedWork {
    /// The leadership or the shard.
    #[serde(flatten)]
    pub holding: Holding,
    /// Whether the work has failed. Work that keeps failing moves to another candidate.
    #[serde(default)]
    pub failed: bool,
}

/// Accepts `12.0` too, as JSON Schema does. Some libraries read every number as a float, and write it back so.
fn integer<E: Error>(number: &Number) -> Result<u64, E> {
    let whole = || number.as_f64().filter(|it| *it >= 0.0 && it.fract() == 0.0).map(|it| it as u64);
    number.as_u64().or_else(whole).ok_or_else(|| E::custom(format!("{number} is negative or has a fraction")))
}

fn read_token<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    integer(&Number::deserialize(input)?)
}

fn read_shard<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u32>, D::Error> {
    let shard = |number| {
        u32::try_from(integer::<D::Error>(&number)?)
            .map_err(|_| Error::custom(format!("shard {number} is too large")))
    };
    Option::<Number>::deserialize(input)?.map(shard).transpose()
}

impl fmt::Display for Holding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shard {
            Some(shard) => write!(f, "shard {shard} with token {}", self.token),
            None => write!(f, "a leadership with token {}", self.token),
        }
    }
}

/// One line of a candidate's stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
#[non_exhaustive]
pub enum CandidateEvent {
    /// The first line.
    Waiting {
        /// The secret ID with which the client renews, releases and withdraws.
        candidate: String,
    },
    /// The client should renew now.
    Heartbeat,
    /// The candidate has got a leadership or a shard.
    Leading(Holding),
    /// The client should finish this work, and then release it.
    Release(Holding),
    /// The last line. The candidate has ended, and the client must stop all its work.
    Lost {
        /// `expired`, `withdrawn`, `rejected`, `lease_lapsed`, `removed`, `cluster_changed`, `drained` or `left`.
        reason: String,
        /// A description for people. Its wording may change between releases.
        detail: String,
    },
}

/// The reason why a request about a candidate failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CandidateError {
    /// The candidate has ended, or has never existed.
    Unknown,
    /// The name, the address or the ID in the request is invalid.
    Invalid(String),
    /// The request contradicts the state of the candidate or the cluster.
    Conflict(String),
    /// The scope of the peer's token does not allow the election or the shard group.
    NotAllowed(String),
    /// The peer accepts no further candidate now.
    Unavailable(String),
}

/// The candidates that a peer runs for its HTTP clients. No method may wait for a thread of low priority.
pub trait CandidateApi: fmt::Debug + Send + Sync {
    /// Starts a candidate, which ends if its client is silent for its TTL or if the receiver is dropped.
    fn start(
        &self,
        request: CandidateRequest,
    ) -> NodeFuture<Result<mpsc::Receiver<CandidateEvent>, CandidateError>>;

    /// Returns for how long the client may act on all that the candidate holds. Unless `sender` is the declared
    /// process, this cancels the declaration.
    fn renew(&self, id: &str, sender: Option<Arc<Process>>) -> NodeFuture<Result<Duration, CandidateError>>;

    /// Gives up the holdings of the `stopped` work. If one of them is not held, it gives up none.
    fn release(&self, id: &str, stopped: Vec<StoppedWork>) -> NodeFuture<Result<(), CandidateError>>;

    /// Gives the candidate no further work, and ends it when the client has released all that it holds.
    fn stop(&self, id: &str) -> NodeFuture<Result<(), CandidateError>>;

    /// Ends the candidate at once, because the client has stopped all its work.
    fn withdraw(&self, id: &str) -> NodeFuture<Result<(), CandidateError>>;

    /// Returns the number of candidates.
    fn count(&self) -> usize;

    /// Returns whether the candidate `id` exists. It takes the lock that renewals need, so call it at normal priority.
    fn contains(&self, id: &str) -> bool;
}
