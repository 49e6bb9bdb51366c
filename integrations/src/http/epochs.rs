//! The `/v1/epochs` route: the creation time of each epoch. A view itself has no time, because clocks disagree.

use axum::Json;
use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use crate::http::problem::Problem;
use crate::http::state::HttpState;

/// An epoch and its creation time.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct EpochJson {
    /// The epoch.
    epoch: u64,
    /// The creation time in RFC 3339 format, by the clock of the leader at that time.
    at: String,
}

/// List epochs with their times
///
/// Returns the epochs for which the seeds still have a creation time.
#[utoipa::path(get, path = "/v1/epochs", responses((status = 200, description = "The epochs, newest first", body = [EpochJson]), Problem))]
pub(crate) async fn epochs(State(shared): State<HttpState>) -> Result<Json<Vec<EpochJson>>, Problem> {
    let past = shared.seeds().past().await?.into_iter();
    Ok(Json(
        past.filter_map(|past| Some(EpochJson { epoch: past.epoch.0, at: past.at?.to_string() })).collect(),
    ))
}
