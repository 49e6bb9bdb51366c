//! The route by which a process registers an instance for as long as it runs.

use std::net::IpAddr;
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::stream::{iter, unfold};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use utoipa::ToSchema;

use crate::http::body::RequestBody;
use crate::http::candidates::{JSON_LINES, line};
use crate::http::problem::Problem;
use crate::http::registrations::{check_definition, parse_definition, store};
use crate::http::state::HttpState;
use crate::registrations::definition::Definition;
use crate::registrations::id::RegistrationId;

/// The time between two lines of a stream. It is far below the idle timeouts of common proxies.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AttachmentQuery {
    id: Option<String>,
    #[serde(default)]
    own_addresses: String,
}

/// One line of an attachment's stream.
#[derive(Debug, Serialize, ToSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
enum AttachmentEvent {
    /// The first line.
    Attached {
        /// The ID of the instance.
        id: String,
        /// The ID of this process's TTL check, with which it reports and detaches.
        check: String,
    },
    /// It only keeps the connection open.
    Heartbeat,
}

/// Register an instance for as long as this request stays open
///
/// The body needs exactly one TTL check. When the connection closes, the instance is unavailable at once. Processes that
/// use one ID share the instance, which has the health of the best one, and stays until the last has ended.
#[utoipa::path(
    post,
    path = "/v1/attachments",
    params(
        ("id" = Option<String>, Query, description = "The ID of the instance. By default, it follows from the service, the port \
            and the address. Without a port, it is random"),
        ("own_addresses" = Option<String>, Query, description = "The IP addresses of the program's network interfaces, separated \
            by commas. If the peer's address is not among them, the peer publishes one that reaches the program")
    ),
    request_body(content = Definition, content_type = "application/json"),
    responses((status = 200, description = "One event per line", body = AttachmentEvent, content_type = "application/x-ndjson"), Problem)
)]
pub(crate) async fn attach(
    State(shared): State<HttpState>,
    query: Result<Query<AttachmentQuery>, QueryRejection>,
    RequestBody(body): RequestBody,
) -> Result<Response, Problem> {
    let store = store(&shared)?;
    let Query(query) = query?;
    let mut definition = parse_definition(&body)?;
    let parse = |text: &str| {
        let invalid = |_| Problem::bad_request(format!("own_addresses: {text:?} is not an IP address"));
        text.parse::<IpAddr>().map_err(invalid)
    };
    let own: Vec<IpAddr> = query.own_addresses.split_terminator(',').map(parse).collect::<Result<_, _>>()?;
    store.locate(&mut definition, &own).await?;
    let id = query.id.unwrap_or_else(|| definition.default_id());
    check_definition(&id, &definition)?;
    let attachment = store.attach(RegistrationId::Instance(id.clone()), definition).await?;
    let first = AttachmentEvent::Attached { id, check: attachment.check.clone() };
    // The server drops the stream when the connection closes, and that ends the attachment.
    let heartbeats = unfold(attachment, |attachment| async {
        sleep(HEARTBEAT_INTERVAL).await;
        Some((AttachmentEvent::Heartbeat, attachment))
    });
    let lines = iter([first]).chain(heartbeats).map(|event| Ok::<_, !>(line(&event).unwrap_or_default()));
    Ok(([(CONTENT_TYPE, JSON_LINES)], Body::from_stream(lines)).into_response())
}
