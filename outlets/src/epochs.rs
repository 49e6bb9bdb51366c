//! When what happened: no view holds a time, for no two clocks agree.

use axum::Json;
use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use crate::problem::Problem;
use crate::server::HttpState;

/// When an epoch was made.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct EpochJson {
    epoch: u64,
    /// By the clock of the seed that led then.
    at: String,
}

/// When each epoch was made, the last first, as far as the seeds remember it.
#[utoipa::path(get, path = "/v1/epochs", responses((status = 200, description = "The epochs, newest first", body = [EpochJson]), Problem))]
pub(crate) async fn epochs(State(shared): State<HttpState>) -> Result<Json<Vec<EpochJson>>, Problem> {
    let past = shared.seeds().past().await?.into_iter();
    Ok(Json(
        past.filter_map(|past| Some(EpochJson { epoch: past.epoch.0, at: past.at?.to_string() })).collect(),
    ))
}
