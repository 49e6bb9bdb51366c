//! The `/v1/overlay` route: the links between the members.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use coterie_common::Address;
use coterie_common::net::Failure;
use coterie_common::net::observer::Observer;
use coterie_common::wire::message::SessionMessage;

use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::long_lists::request_parts;

/// Get the gossip overlay
///
/// Returns the neighbours that each member last reported. Only the leader has all reports, so this requires a leader.
#[utoipa::path(
    get,
    path = "/v1/overlay",
    responses((status = 200, description = "The addresses of each member's neighbours, by member address", body = BTreeMap<String, Vec<String>>), Problem)
)]
pub(crate) async fn overlay(
    State(shared): State<HttpState>,
) -> Result<Json<BTreeMap<String, Vec<String>>>, Problem> {
    let unavailable = |reason: String| Problem(StatusCode::SERVICE_UNAVAILABLE, reason);
    let leader = shared.seeds().any_status().await?.leader;
    let leader = leader.ok_or_else(|| {
        unavailable("the seeds have no leader, and only the leader has the overlay; see /v1/seeds".into())
    })?;
    let part = |message| match message {
        SessionMessage::Overlay(part) => Some(part),
        _ => None,
    };
    let links = async {
        let mut session = Observer::open(&shared.options.auth, &leader).await?;
        request_parts(&mut session, SessionMessage::OverlayRequest, part).await
    };
    let links = links.await.map_err(|failure: Failure| unavailable(failure.to_string()))?;
    let named = |to: Vec<Address>| to.iter().map(ToString::to_string).collect();
    Ok(Json(links.into_iter().map(|(member, to)| (member.to_string(), named(to))).collect()))
}
