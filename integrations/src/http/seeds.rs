//! The `/v1/seeds` route: the status that each seed reports about itself.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use coterie_common::message::SeedStatus;
use coterie_common::net::Failure;
use coterie_common::net::observer::Observer;
use futures_util::future::join_all;
use serde::Serialize;
use utoipa::ToSchema;

use crate::http::problem::Problem;
use crate::http::state::HttpState;

/// The seeds of the cluster and their status.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SeedsJson {
    /// The cluster ID, generated at bootstrap. Null if the queried seed is not in a cluster.
    cluster: Option<String>,
    /// The leader according to the queried seed. Null if that seed knows no leader or is not ready.
    leader: Option<String>,
    /// The addresses of the suspected members that the seeds are probing or voting on.
    suspected: BTreeSet<String>,
    /// Deprecated alias of `suspected`.
    #[schema(deprecated)]
    doubted: BTreeSet<String>,
    /// All seeds, including those without a vote.
    seeds: Vec<SeedJson>,
    /// The queried seed, if it is waiting to bootstrap a cluster or to be added to one. `seeds` is then empty, and the
    /// health warnings of this seed state what it is waiting for.
    waiting: Option<SeedJson>,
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
    /// Deprecated alias of `health_score`.
    #[schema(deprecated)]
    unwell: u32,
    /// Seconds since the seed was last ready, or since it started if it never was. 0 while it is ready.
    behind_seconds: f64,
    /// The active health warnings.
    health_warnings: Vec<HealthWarningJson>,
    /// Deprecated alias of `health_warnings`.
    #[schema(deprecated)]
    troubles: Vec<HealthWarningJson>,
}

/// A health warning of a seed.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = TroubleJson)]
struct HealthWarningJson {
    /// The problem and its cause.
    what: String,
    /// How long the problem has lasted, in seconds.
    seconds: f64,
}

impl From<SeedStatus> for SeedStatusJson {
    fn from(status: SeedStatus) -> Self {
        let warning = |(what, duration): (String, Duration)| HealthWarningJson {
            what,
            seconds: duration.as_secs_f64(),
        };
        let warnings: Vec<HealthWarningJson> = status.warnings.into_iter().map(warning).collect();
        SeedStatusJson {
            leader: status.leader,
            term: status.term,
            applied: status.applied,
            last: status.last.index,
            epoch: status.epoch.0,
            members: status.members,
            sessions: status.sessions,
            health_score: status.metrics.health_score,
            unwell: status.metrics.health_score,
            behind_seconds: status.stale_for.unwrap_or_default().as_secs_f64(),
            health_warnings: warnings.clone(),
            troubles: warnings,
        }
    }
}

/// List the seeds and their status
#[utoipa::path(get, path = "/v1/seeds", responses((status = 200, description = "The seeds and the status of each", body = SeedsJson), Problem))]
pub(crate) async fn seeds(State(shared): State<HttpState>) -> Result<Json<SeedsJson>, Problem> {
    let first = shared.seeds().any_status().await?;
    let cluster = first.cluster;
    let leader = first.leader.clone();
    let seeds = first.seeds.clone();
    let waiting = seeds.is_empty().then(|| {
        let seed = first.seed.clone();
        SeedJson { seed, votes: false, status: Some(first.into()), error: None }
    });
    let auth = &shared.options.auth;
    let queries = seeds.into_iter().map(|(seed, votes)| async move {
        let status = async { Observer::open(auth, &seed).await?.status().await }.await;
        (seed, votes, status)
    });
    let mut suspected = BTreeSet::new();
    let seeds = join_all(queries).await.into_iter().map(|(seed, votes, status)| {
        let (status, error) = match status {
            Ok(status) => {
                suspected.extend(status.suspected.iter().map(ToString::to_string));
                (Some(status.into()), None)
            }
            Err::<SeedStatus, Failure>(failure) => (None, Some(failure.to_string())),
        };
        SeedJson { seed, votes, status, error }
    });
    let seeds = seeds.collect();
    Ok(Json(SeedsJson {
        cluster: cluster.map(|cluster| cluster.to_string()),
        leader,
        suspected: suspected.clone(),
        doubted: suspected,
        seeds,
        waiting,
    }))
}
