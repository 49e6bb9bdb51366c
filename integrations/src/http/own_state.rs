//! The routes that change a peer's own state: maintenance mode and tags.

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use coterie_common::RejectReason;
use coterie_common::base::limits::OPERATOR_REASON_BYTES_MAX;
use coterie_common::wire::message::{DrainCause, MemberChange, TagEdits};
use utoipa::ToSchema;
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{ObjectBuilder, Schema, SchemaType, Type};

use crate::http::access::Requester;
use crate::http::body::RequestBody;
use crate::http::problem::Problem;
use crate::http::state::HttpState;

/// Describes the body of `PATCH /v1/tags`. The derived schema of a map would allow an empty key.
struct TagEditsJson;

impl utoipa::PartialSchema for TagEditsJson {
    fn schema() -> RefOr<Schema> {
        let key = ObjectBuilder::new().schema_type(Type::String).min_length(Some(1));
        let value = ObjectBuilder::new().schema_type(SchemaType::from_iter([Type::String, Type::Null]));
        let edits =
            ObjectBuilder::new().description(Some("The new value of each key, or `null` to remove it"));
        edits.property_names(Some(key.build())).additional_properties(Some(value)).into()
    }
}

impl ToSchema for TagEditsJson {}

#[derive(Debug, serde::Deserialize)]
pub(crate) struct DrainQuery {
    #[serde(default)]
    resign: bool,
    persist: Option<bool>,
    #[serde(default)]
    reason: String,
}

/// Start maintenance mode
///
/// The peer stays a member, but clients no longer choose its services. The mode outlasts a restart. The response
/// follows the commit.
#[utoipa::path(
    put,
    path = "/v1/drain",
    params(("resign" = Option<bool>, Query, description = "If `true`, the peer also gives up its leaderships, and wins no others until the mode ends"),
        ("persist" = Option<bool>, Query, description = "If `false`, the mode ends with the peer's process, as a script that stops the peer needs"),
        ("reason" = Option<String>, Query, description = "The reason that the commands and the page show. The first 80 bytes count")),
    responses((status = 204, description = "The peer is draining"), Problem)
)]
pub(crate) async fn drain(
    State(shared): State<HttpState>,
    requester: Requester,
    query: Result<Query<DrainQuery>, QueryRejection>,
) -> Result<StatusCode, Problem> {
    let DrainQuery { resign, persist, mut reason } = query?.0;
    reason.truncate(reason.floor_char_boundary(OPERATOR_REASON_BYTES_MAX));
    let requester = Requester(DrainCause::claim(&requester.0, &reason));
    // The drain continues if the client disconnects, so it must be saved then too.
    let task = tokio::spawn(async move {
        let committed = commit(&shared, MemberChange::Drain { resigns: resign }, requester).await;
        // Without a quorum, the peer keeps trying. If the seeds have refused the drain, the store forgets it again.
        if let Some(store) = shared.node.registrations().filter(|_| persist != Some(false)) {
            store.set_node_drain(Some(reason), resign).await?;
        }
        committed
    });
    task.await.map_err(|error| Problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?
}

/// End maintenance mode
///
/// The response follows the commit.
#[utoipa::path(delete, path = "/v1/drain", responses((status = 204, description = "The peer is not draining"), Problem))]
pub(crate) async fn end_drain(
    State(shared): State<HttpState>,
    requester: Requester,
) -> Result<StatusCode, Problem> {
    let status = commit(&shared, MemberChange::Draining(false), requester).await?;
    if let Some(store) = shared.node.registrations() {
        store.set_node_drain(None, false).await?;
    }
    Ok(status)
}

/// Set and remove tags
///
/// The body is a JSON merge patch of this peer's tags. The change outlasts a restart. The response follows the commit.
#[utoipa::path(
    patch,
    path = "/v1/tags",
    request_body(content = inline(TagEditsJson), content_type = "application/json"),
    responses((status = 204, description = "The view has the new tags"), Problem)
)]
pub(crate) async fn edit_tags(
    State(shared): State<HttpState>,
    requester: Requester,
    RequestBody(body): RequestBody,
) -> Result<StatusCode, Problem> {
    let edits: TagEdits = serde_json::from_slice(&body).map_err(|error| {
        Problem::bad_request(format!(
            r#"{error}; send a JSON object such as {{"set": "value", "remove": null}}"#
        ))
    })?;
    // The change continues if the client disconnects, so it must be saved then too.
    let task = tokio::spawn(async move {
        let keys = edits.keys().cloned().collect();
        let committed = commit(&shared, MemberChange::Tags(edits), requester).await;
        let Some(saving) = shared.node.save_tags(keys) else { return committed };
        let saved = saving.await.map_err(|cause| {
            let detail = format!("the tags have changed, but a restart would undo that: {cause}");
            Problem(StatusCode::INTERNAL_SERVER_ERROR, detail)
        });
        committed.and_then(|status| saved.map(|()| status))
    });
    task.await.map_err(|error| Problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?
}

async fn commit(
    shared: &HttpState,
    change: MemberChange,
    requester: Requester,
) -> Result<StatusCode, Problem> {
    let not_a_peer = || Problem::not_found("a seed has no tags or services; send this request to a peer");
    let Err(rejection) = shared.node.change_member(change, requester.0).ok_or_else(not_a_peer)?.await else {
        return Ok(StatusCode::NO_CONTENT);
    };
    let status = if rejection.reason == RejectReason::BadRequest {
        StatusCode::BAD_REQUEST
    } else if rejection.reason == RejectReason::NotAllowed {
        StatusCode::FORBIDDEN
    } else if rejection.reason == RejectReason::NoQuorum {
        StatusCode::SERVICE_UNAVAILABLE
    } else {
        StatusCode::CONFLICT
    };
    Err(Problem(status, rejection.message().to_owned()))
}
