//! The `/v1/seeds` route: the status that each seed reports about itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use coterie_common::net::observer::Observer;
use coterie_common::net::seed_failure::{SeedFailure, SeedFailureKind};
use coterie_common::net::{Authenticator, Failure};
use coterie_common::wire::message::{DrainCause, SeedStatus};
use futures_util::future::join_all;
use serde::Serialize;
use utoipa::ToSchema;

use crate::http::elections::WaitingJson;
use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::versions::{BuildJson, NodeBuild};

/// The seeds of the cluster and their status.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SeedsJson {
    /// The first four digits of `cluster_id`, as logs and commands show them.
    cluster: Option<String>,
    /// The cluster ID, as 32 hexadecimal digits. Null if the queried seed is not in a cluster.
    cluster_id: Option<String>,
    /// The leader according to the queried seed. Null if that seed knows no leader or is not ready.
    leader: Option<String>,
    /// The addresses of the suspected members that the seeds are probing or voting on.
    suspected: BTreeSet<String>,
    /// The addresses of the members that a majority of the seeds has failed to reach, and whose removal waits for a
    /// lease or pause tolerance.
    unreachable: Vec<String>,
    /// The elections whose last candidate has failed within the last hour.
    stopped_elections: Vec<String>,
    /// The cause of each drain that an operator has requested, by the member's address.
    drains: BTreeMap<String, DrainJson>,
    /// The candidates behind the leader, by election.
    candidates: BTreeMap<String, QueueJson>,
    /// All seeds, including those without a vote.
    seeds: Vec<SeedJson>,
    /// The queried seed, if it is waiting to bootstrap a cluster or to be added to one. `seeds` is then empty, and the
    /// health warnings of this seed state what it is waiting for.
    waiting: Option<SeedJson>,
}

/// The cause of a member's drain, as the member has stated it.
#[derive(Debug, Serialize, ToSchema)]
pub struct DrainJson {
    /// When the drain began, in RFC 3339 format.
    since: String,
    /// The operator's reason.
    reason: Option<String>,
    /// The requester and the reason, for people.
    text: String,
}

impl From<&DrainCause> for DrainJson {
    fn from(cause: &DrainCause) -> Self {
        DrainJson {
            since: cause.since.to_string(),
            reason: cause.reason().map(str::to_owned),
            text: cause.claim.clone(),
        }
    }
}

/// The candidates that wait in one election.
#[derive(Debug, Serialize, ToSchema)]
struct QueueJson {
    #[serde(flatten)]
    queue: WaitingJson,
    /// The addresses of the first 8, in the order in which they would lead.
    waiting: Vec<String>,
}

/// One seed.
#[derive(Debug, Serialize, ToSchema)]
struct SeedJson {
    /// The seed's address, as written in the seed list.
    seed: String,
    /// Whether the seed is a Raft voter.
    votes: bool,
    /// The status that the seed reports. Null if the request for it failed.
    status: Option<SeedStatusJson>,
    /// The error, if the request for the status failed.
    error: Option<String>,
    /// Whether the request failed because the seed accepted the connection and did not answer in time.
    timed_out: bool,
}

/// The status that a seed reports about itself.
#[derive(Debug, Serialize, ToSchema)]
struct SeedStatusJson {
    /// The leader according to this seed. Null if this seed knows no leader or is not ready.
    leader: Option<String>,
    /// The Raft term.
    term: u64,
    /// The index of the last applied log entry.
    applied: u64,
    /// The index of the last log entry on disk, committed or not.
    last: u64,
    /// The epoch of this seed's view.
    epoch: u64,
    /// The number of members in that view.
    members: u64,
    /// The number of open sessions with members and observers.
    sessions: u64,
    /// The health score: 1 is healthy, 8 is the worst.
    health_score: u32,
    /// Seconds since the seed was last ready, or since it started if it never was. 0 while it is ready.
    behind_seconds: f64,
    /// The active health warnings.
    health_warnings: Vec<HealthWarningJson>,
    /// The elections whose leader holds no grant from this seed. A leader acts only with the grants of
    /// a majority.
    leaders_without_grant: Vec<String>,
    /// The services whose last instance died within the last hour, while this seed was running.
    lost_services: Vec<String>,
    /// The cluster version in this seed's log. Null if the seed is not in a cluster.
    cluster_version: Option<u8>,
    /// The seed's release and supported versions.
    build: BuildJson,
}

/// A health warning of a seed.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = TroubleJson)]
struct HealthWarningJson {
    /// The problem and its cause.
    what: String,
    /// How long the problem has lasted, in seconds.
    seconds: f64,
}

impl SeedStatusJson {
    /// Converts a status that arrived on `session`.
    fn new(status: SeedStatus, session: &Observer) -> Self {
        let warning = |(what, duration): (String, Duration)| HealthWarningJson {
            what,
            seconds: duration.as_secs_f64(),
        };
        SeedStatusJson {
            leader: status.leader,
            term: status.term,
            applied: status.applied,
            last: status.last.index,
            epoch: status.epoch.0,
            members: status.members,
            sessions: status.sessions,
            health_score: status.metrics.health_score,
            behind_seconds: status.stale_for.unwrap_or_default().as_secs_f64(),
            health_warnings: status.warnings.into_iter().map(warning).collect(),
            leaders_without_grant: session.outages().leaders_without_grant.clone(),
            lost_services: session.outages().lost_services.clone(),
            cluster_version: status.cluster.map(|_| session.cluster_version().0),
            build: (&NodeBuild::of(session.build())).into(),
        }
    }
}

async fn fetch_status(auth: &Authenticator, seed: &str) -> Result<(SeedStatus, Observer), Failure> {
    let mut session = Observer::open(auth, seed).await?;
    Ok((session.status().await?, session))
}

/// List the seeds and their status
#[utoipa::path(get, path = "/v1/seeds", responses((status = 200, description = "The seeds and the status of each", body = SeedsJson), Problem))]
pub(crate) async fn seeds(State(shared): State<HttpState>) -> Result<Json<SeedsJson>, Problem> {
    let (first, mut session) = shared.seeds().any_status_with_session().await?;
    let cluster = first.cluster;
    let leader = first.leader.clone();
    let seeds = first.seeds.clone();
    let first_applied = first.applied;
    let waiting = seeds.is_empty().then(|| {
        let seed = first.seed.clone();
        SeedJson {
            seed,
            votes: false,
            status: Some(SeedStatusJson::new(first, &session)),
            error: None,
            timed_out: false,
        }
    });
    let mut newest = (first_applied, session.failures().clone());
    let drains = session.drains().await.unwrap_or_default();
    let queues = session.waiting(None).await.unwrap_or_default().into_iter();
    let candidates = queues.map(|(name, it)| {
        (
            name,
            QueueJson {
                waiting: it.first.iter().map(|(address, _)| address.to_string()).collect(),
                queue: (&it).into(),
            },
        )
    });
    drop(session);
    let auth = &shared.options.auth;
    let queries = seeds.into_iter().map(|(seed, votes)| async move {
        let status = fetch_status(auth, &seed).await;
        (seed, votes, status)
    });
    let mut suspected = BTreeSet::new();
    let seeds = join_all(queries).await.into_iter().map(|(seed, votes, status)| {
        let failure = status.as_ref().err().and_then(SeedFailure::of);
        let timed_out = failure.is_some_and(|it| it.kind == SeedFailureKind::NoAnswer);
        let (status, error) = match status {
            Ok((status, session)) => {
                suspected.extend(status.suspected.iter().map(ToString::to_string));
                // The failures follow from the log, and a seed that is cut off has old ones.
                if status.applied >= newest.0 {
                    newest = (status.applied, session.failures().clone());
                }
                (Some(SeedStatusJson::new(status, &session)), None)
            }
            Err(failure) => (None, Some(failure.to_string())),
        };
        SeedJson { seed, votes, status, error, timed_out }
    });
    let seeds = seeds.collect();
    let (_, failures) = newest;
    Ok(Json(SeedsJson {
        cluster: cluster.map(|cluster| cluster.to_string()),
        cluster_id: cluster.map(coterie_common::wire::message::ClusterId::to_hex),
        leader,
        suspected,
        unreachable: failures.unreachable.iter().map(|member| member.address.to_string()).collect(),
        stopped_elections: failures.stopped_elections,
        candidates: candidates.collect(),
        drains: drains.iter().map(|(member, cause)| (member.address.to_string(), cause.into())).collect(),
        seeds,
        waiting,
    }))
}
