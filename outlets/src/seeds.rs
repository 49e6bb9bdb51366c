//! The seeds, each as it is itself.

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

use crate::problem::Problem;
use crate::server::HttpState;

/// The seeds of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SeedsJson {
    /// The cluster's name, drawn when it was founded.
    cluster: Option<String>,
    /// Who leads, as the seed knows that was asked.
    leader: Option<String>,
    /// The members that seem dead to somebody at the moment: seeds probe them, or vote on their death.
    doubted: BTreeSet<String>,
    seeds: Vec<SeedJson>,
    /// The seed that was asked, if it knows no seeds yet because it waits for the cluster to form or to be added
    /// to one. `seeds` is empty then, and the warnings of this seed name what it waits for.
    waiting: Option<SeedJson>,
}

/// One of them.
#[derive(Debug, Serialize, ToSchema)]
struct SeedJson {
    /// Its address, as lists name it.
    seed: String,
    /// Whether it has a vote.
    votes: bool,
    /// How it is, as it says itself.
    status: Option<SeedStatusJson>,
    /// Why it does not say.
    error: Option<String>,
}

/// How a seed is.
#[derive(Debug, Serialize, ToSchema)]
struct SeedStatusJson {
    leader: Option<String>,
    /// The term of its log.
    term: u64,
    /// The last entry that it applied.
    applied: u64,
    /// The last entry that it has on disk.
    last: u64,
    epoch: u64,
    members: u64,
    sessions: u64,
    /// From 1, well, to 8.
    unwell: u32,
    /// For how long it has not known what is decided; 0 where it takes part.
    behind_seconds: f64,
    /// What is wrong, as it sees it.
    troubles: Vec<TroubleJson>,
}

/// Something that keeps a seed from its work.
#[derive(Debug, Serialize, ToSchema)]
struct TroubleJson {
    what: String,
    seconds: f64,
}

impl From<SeedStatus> for SeedStatusJson {
    fn from(status: SeedStatus) -> Self {
        let trouble = |(what, lasts): (String, Duration)| TroubleJson { what, seconds: lasts.as_secs_f64() };
        SeedStatusJson {
            leader: status.leader,
            term: status.term,
            applied: status.applied,
            last: status.last.index,
            epoch: status.epoch.0,
            members: status.members,
            sessions: status.sessions,
            unwell: status.numbers.health,
            behind_seconds: status.as_of.unwrap_or_default().as_secs_f64(),
            troubles: status.troubles.into_iter().map(trouble).collect(),
        }
    }
}

/// Who the seeds are, and how each is.
#[utoipa::path(get, path = "/v1/seeds", responses((status = 200, description = "The seeds and the status of each", body = SeedsJson), Problem))]
pub(crate) async fn seeds(State(shared): State<HttpState>) -> Result<Json<SeedsJson>, Problem> {
    let first = shared.seeds().any_status().await?;
    let (cluster, leader, seeds) = (first.cluster, first.leader.clone(), first.seeds.clone());
    let waiting = seeds.is_empty().then(|| {
        let seed = first.seed.clone();
        SeedJson { seed, votes: false, status: Some(first.into()), error: None }
    });
    let guard = &shared.options.guard;
    let asked = seeds.into_iter().map(|(seed, votes)| async move {
        let status = async { Observer::open(guard, &seed).await?.status().await }.await;
        (seed, votes, status)
    });
    let mut doubted = BTreeSet::new();
    let seeds = join_all(asked).await.into_iter().map(|(seed, votes, status)| {
        let (status, error) = match status {
            Ok(status) => {
                doubted.extend(status.doubted.iter().map(ToString::to_string));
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
        doubted,
        seeds,
        waiting,
    }))
}
