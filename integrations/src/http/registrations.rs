//! The `/v1/registrations` routes, by which a program registers its instances at a peer.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use coterie_common::Health;
use coterie_common::base::text;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::http::access::{ATTACHMENTS_PATH, Requester};
use crate::http::body::RequestBody;
use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::registrations::Registrations;
use crate::registrations::check::Check;
use crate::registrations::definition::{Definition, HealthJson};
use crate::registrations::error::RegistrationError;
use crate::registrations::id::RegistrationId::Instance;
use crate::registrations::table::{OtherChecks, Registration, Report};

/// The ID in a route's path.
type Id = Result<Path<String>, PathRejection>;

/// An instance that is registered at this peer. The seeds may not have committed this state yet.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RegistrationJson {
    /// The name of the instance among those of this peer.
    id: String,
    /// The name of the service.
    service: String,
    /// The port, or 0 if the instance has none.
    port: u16,
    /// The IP address or host name, or `null` for the peer's IP address.
    address: Option<String>,
    /// Labels by which clients select instances.
    tags: Vec<String>,
    /// Further facts for clients.
    metadata: BTreeMap<String, String>,
    /// The weight at the present health.
    weight: u16,
    /// The worst health among its checks and those of the node.
    #[schema(value_type = HealthJson)]
    health: Health,
    /// Whether this instance is in maintenance mode. The peer's own maintenance mode does not count.
    draining: bool,
    /// The reason that was given for the maintenance mode, or `null` outside that mode.
    drain_reason: Option<String>,
    /// The checks. Their URLs and headers are not shown, because they may hold secrets.
    checks: Vec<RegisteredCheckJson>,
}

/// A check and its last result.
#[derive(Debug, Serialize, ToSchema)]
struct RegisteredCheckJson {
    /// The name of the check among those of this peer.
    id: String,
    /// A name for people.
    name: String,
    /// A description for people.
    notes: String,
    /// `ttl`, `http`, `tcp`, `grpc`, `script` or `command`.
    kind: &'static str,
    /// Whether the check accepts any certificate. It is true for each HTTPS check of `--health-check`.
    tls_skip_verify: bool,
    /// The health of the check.
    #[schema(value_type = HealthJson)]
    health: Health,
    /// The text of the last result.
    output: String,
}

impl From<Registration> for RegistrationJson {
    fn from(registration: Registration) -> Self {
        let instance = registration.instance();
        let check = |check: Check| RegisteredCheckJson {
            id: check.id().to_owned(),
            name: check.definition.name.clone(),
            notes: check.definition.notes.clone(),
            kind: check.kind(),
            tls_skip_verify: check.definition.tls_skip_verify,
            health: check.health,
            output: check.output,
        };
        RegistrationJson {
            id: instance.id,
            service: instance.service,
            port: instance.port,
            address: instance.address,
            tags: instance.tags,
            metadata: instance.metadata,
            weight: instance.weight,
            health: instance.health,
            draining: instance.is_draining,
            drain_reason: registration.drain_reason,
            checks: registration.checks.into_iter().map(check).collect(),
        }
    }
}

/// The result of a TTL check.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct HealthReportJson {
    /// The default is `healthy`.
    #[schema(value_type = HealthJson)]
    health: Health,
    /// A text for people.
    output: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReportQuery {
    check: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct RemovalQuery {
    check: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct DrainQuery {
    #[serde(default)]
    reason: String,
}

impl From<RegistrationError> for Problem {
    fn from(error: RegistrationError) -> Self {
        let status = match error {
            RegistrationError::Invalid(_) => StatusCode::BAD_REQUEST,
            RegistrationError::UnknownInstance(_) | RegistrationError::UnknownCheck(_) => {
                StatusCode::NOT_FOUND
            }
            RegistrationError::Refused(_) => StatusCode::CONFLICT,
            RegistrationError::NotAllowed(_) => StatusCode::FORBIDDEN,
            RegistrationError::NotSaved(_) => StatusCode::INTERNAL_SERVER_ERROR,
            RegistrationError::NotCommitted | RegistrationError::Stopping => StatusCode::SERVICE_UNAVAILABLE,
        };
        Problem(status, error.to_string())
    }
}

/// The answer to a change that is in effect, but that the peer could not save.
#[derive(Debug, Serialize, ToSchema)]
struct WarningJson {
    /// A description for people. Its wording may change between releases.
    warning: String,
}

/// Answers a change. One that only the file lacks has succeeded, because a client that repeats it gains nothing.
fn acknowledge(result: Result<(), RegistrationError>) -> Result<Response, Problem> {
    match result {
        Ok(()) => Ok(StatusCode::NO_CONTENT.into_response()),
        Err(error @ RegistrationError::NotSaved(_)) => {
            Ok(Json(WarningJson { warning: error.to_string() }).into_response())
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns whether `path` takes the reports of a TTL check, or shows that a process runs. A report that waits behind other
/// requests fails the check.
pub(crate) fn is_report_path(path: &str) -> bool {
    path == ATTACHMENTS_PATH
        || path.strip_prefix("/v1/registrations/").is_some_and(|rest| rest.ends_with("/health"))
}

pub(super) fn store(shared: &HttpState) -> Result<Registrations, Problem> {
    let not_a_peer =
        || Problem::not_found("only `coterie peer` takes registrations; send this request to a peer");
    shared.node.registrations().ok_or_else(not_a_peer)
}

fn parse<T: DeserializeOwned>(body: &[u8], example: &str) -> Result<T, Problem> {
    // `curl` sends a file as the editor has saved it.
    let text =
        text::decode(body).map_err(|error| Problem::bad_request(format!("the request body {error}")))?;
    serde_json::from_str(&text)
        .map_err(|error| Problem::bad_request(format!("{error}; send a JSON object such as {example}")))
}

pub(super) fn parse_definition(body: &[u8]) -> Result<Definition, Problem> {
    parse(body, r#"{"service": "web", "port": 8000, "checks": [{"ttl": "10s"}]}"#)
}

/// Applies the limits of this API. The store also accepts the names and the size of Consul's.
pub(super) fn check_definition(id: &str, definition: &Definition) -> Result<(), RegistrationError> {
    Ok(definition.to_instance(id, Health::Healthy).check()?)
}

/// List the instances that are registered at this peer
///
/// The list includes the instances of `--services-dir`, but not those of `--service`.
#[utoipa::path(get, path = "/v1/registrations", responses((status = 200, description = "The registrations, ordered by ID", body = Vec<RegistrationJson>), Problem))]
pub(crate) async fn registrations(
    State(shared): State<HttpState>,
) -> Result<Json<Vec<RegistrationJson>>, Problem> {
    Ok(Json(store(&shared)?.list().into_iter().map(Into::into).collect()))
}

/// Get one registration, with the results of its checks
///
/// The ID can also be that of an instance of `--service`, which no request can change.
#[utoipa::path(
    get,
    path = "/v1/registrations/{id}",
    params(("id" = String, Path, description = "The ID of the instance")),
    responses((status = 200, description = "The registration", body = RegistrationJson), Problem)
)]
pub(crate) async fn registration(
    State(shared): State<HttpState>,
    id: Id,
) -> Result<Json<RegistrationJson>, Problem> {
    Ok(Json(store(&shared)?.find(&Instance(id?.0))?.into()))
}

/// Register an instance
///
/// The request replaces an earlier registration with this ID. The checks that stay keep their health, and new ones start
/// unhealthy. The response follows the commit.
#[utoipa::path(
    put,
    path = "/v1/registrations/{id}",
    params(("id" = String, Path, description = "The ID of the instance, which is unique on this peer")),
    request_body(content = Definition, content_type = "application/json"),
    responses(
        (status = 204, description = "The catalog has the instance"),
        (status = 200, description = "The same, but a restart would lose the change", body = WarningJson),
        Problem
    )
)]
pub(crate) async fn register(
    State(shared): State<HttpState>,
    id: Id,
    RequestBody(body): RequestBody,
) -> Result<Response, Problem> {
    let store = store(&shared)?;
    let definition = parse_definition(&body)?;
    let id = id?;
    check_definition(&id, &definition)?;
    acknowledge(store.register(&Instance(id.0), definition, OtherChecks::Remove).await)
}

/// Deregister an instance
///
/// The response follows the commit. An attached process names its check, and the instance stays while another is attached.
#[utoipa::path(
    delete,
    path = "/v1/registrations/{id}",
    params(
        ("id" = String, Path, description = "The ID of the instance"),
        ("check" = Option<String>, Query, description = "The check in the first line of the process's attachment"),
    ),
    responses(
        (status = 204, description = "The catalog no longer has the instance, or the process is detached"),
        (status = 200, description = "The same, but a restart would lose the change", body = WarningJson),
        Problem
    )
)]
pub(crate) async fn deregister(
    State(shared): State<HttpState>,
    id: Id,
    query: Result<Query<RemovalQuery>, QueryRejection>,
) -> Result<Response, Problem> {
    let (store, id) = (store(&shared)?, Instance(id?.0));
    acknowledge(match &query?.check {
        Some(check) => store.detach(&id, check).await,
        None => store.deregister(&id).await,
    })
}

/// Report the result of a TTL check
///
/// A request without a body reports `healthy`. After status 404, the program must register again.
#[utoipa::path(
    put,
    path = "/v1/registrations/{id}/health",
    params(
        ("id" = String, Path, description = "The ID of the instance"),
        ("check" = Option<String>, Query, description = "The ID of the check, if the instance has several TTL checks"),
    ),
    request_body(content = Option<HealthReportJson>, content_type = "application/json"),
    responses((status = 204, description = "The peer has recorded the result"), Problem)
)]
pub(crate) async fn report(
    State(shared): State<HttpState>,
    id: Id,
    query: Result<Query<ReportQuery>, QueryRejection>,
    RequestBody(body): RequestBody,
) -> Result<StatusCode, Problem> {
    let store = store(&shared)?;
    let example = r#"{"health": "degraded", "output": "slow disk"}"#;
    let given: Option<HealthReportJson> =
        if body.trim_ascii().is_empty() { None } else { parse(&body, example)? };
    let HealthReportJson { health, output } = given.unwrap_or_default();
    let (id, query) = (id?, query?);
    store
        .report(
            &Instance(id.0),
            Report { check: query.check.as_deref(), health, output: &output, is_saved: false },
        )
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Start the maintenance mode of one instance
///
/// Clients no longer choose the instance, and its checks continue. The response follows the commit.
#[utoipa::path(
    put,
    path = "/v1/registrations/{id}/drain",
    params(
        ("id" = String, Path, description = "The ID of the instance"),
        ("reason" = Option<String>, Query, description = "A text for people"),
    ),
    responses(
        (status = 204, description = "The instance is draining"),
        (status = 200, description = "The same, but a restart would lose the change", body = WarningJson),
        Problem
    )
)]
pub(crate) async fn drain_instance(
    State(shared): State<HttpState>,
    id: Id,
    Requester(claim): Requester,
    query: Result<Query<DrainQuery>, QueryRejection>,
) -> Result<Response, Problem> {
    acknowledge(store(&shared)?.set_drain(&Instance(id?.0), Some(query?.0.reason), &claim).await)
}

/// End the maintenance mode of one instance
///
/// The response follows the commit.
#[utoipa::path(
    delete,
    path = "/v1/registrations/{id}/drain",
    params(("id" = String, Path, description = "The ID of the instance")),
    responses(
        (status = 204, description = "The instance is not draining"),
        (status = 200, description = "The same, but a restart would lose the change", body = WarningJson),
        Problem
    )
)]
pub(crate) async fn end_instance_drain(
    State(shared): State<HttpState>,
    id: Id,
    Requester(claim): Requester,
) -> Result<Response, Problem> {
    acknowledge(store(&shared)?.set_drain(&Instance(id?.0), None, &claim).await)
}
