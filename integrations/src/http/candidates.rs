//! The routes with which a client campaigns in an election or owns shards, through a peer.

#![expect(unused_qualifications, reason = "`utoipa::path` qualifies the type of the parameters")]

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use coterie_common::base::limits::{GROUP_SHARDS_MAX, HTTP_CANDIDATE_TTL_RANGE};
use coterie_common::base::log_event::escape_controls;
use coterie_common::net::options::parse_any_duration;
use coterie_common::state::election::check_name;
use coterie_common::state::shard_group::check_group;
use futures_util::stream::unfold;
use humantime::format_duration;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::candidates::{
    CandidateApi, CandidateError, CandidateEvent, CandidateRequest, CandidateTarget, CandidateTimes, Holding,
    StoppedWork,
};
use crate::http::body::RequestBody;
use crate::http::client::Client;
use crate::http::elections::ElectionName;
use crate::http::problem::Problem;
use crate::http::shard_groups::{ShardGroupName, group_name};
use crate::http::state::HttpState;

/// The media type of a candidate's stream.
pub(crate) const JSON_LINES: &str = "application/x-ndjson";

/// The maximum number of lines in one write. It keeps the grant of a large group from delaying other clients.
const LINES_PER_WRITE_MAX: usize = 256;

/// Returns whether `path` is that of one of these routes.
pub(crate) fn is_candidate_path(path: &str) -> bool {
    let mut segments = path.split('/').skip(2);
    match segments.next() {
        Some("candidates") => true,
        Some("elections" | "shard-groups") => segments.nth(1) == Some("candidates"),
        Some(_) | None => false,
    }
}

/// Returns the candidate's ID if `path` is that of a renewal.
pub(crate) fn renewed_candidate(path: &str) -> Option<&str> {
    path.strip_circumfix("/v1/candidates/", "/renew")
}

/// The options of a new candidate.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct CandidateQuery {
    #[param(ignore)]
    shards: Option<u32>,
    /// The time without a renewal after which the candidate ends, from `200ms` to `60s`. Renewals then last that long.
    /// Default: `10s`, with renewals of 4.5 s
    #[param(pattern = "^([2-9][0-9]{2}ms|([1-9]|[1-5][0-9]|60)s)$")]
    ttl: Option<String>,
    /// The client's own process ID. It declares that the work ends with this process, so that no successor waits after its
    /// exit. It needs a direct connection to the peer's `--socket`
    #[param(minimum = 1, maximum = 4_294_967_295_usize)]
    ends_with_pid: Option<u32>,
    /// The program's name, which every lookup shows. Default: the name and the ID of the process at the socket, or else `client`
    #[param(pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$")]
    program: Option<String>,
    /// Where the program accepts requests, as `HOST:PORT`. `:PORT` stands for that port at the peer's IP address
    address: Option<String>,
    /// The ID of a candidate whose stream has ended without a `lost` line. The body lists the work that still runs, and the
    /// other options must be the same as before. The status is 404 if that work is lost
    #[param(pattern = "^[0-9a-f]{32}$")]
    resume: Option<String>,
}

/// The answer to a renewal.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RenewalJson {
    /// For how many milliseconds the client may act on all that the candidate holds, counted from before it sent the
    /// request. It is 0 if the candidate holds nothing.
    valid_ms: u64,
}

/// A leadership or a shard to release, or a list of them.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum ReleaseJson {
    One(StoppedWork),
    Many(Vec<StoppedWork>),
}

impl ReleaseJson {
    /// Chooses the variant by the first byte, because serde's error for an untagged enum does not name the cause.
    pub(super) fn parse(body: &[u8]) -> serde_json::Result<Self> {
        if body.trim_ascii_start().starts_with(b"[") {
            serde_json::from_slice(body).map(ReleaseJson::Many)
        } else {
            serde_json::from_slice(body).map(ReleaseJson::One)
        }
    }

    fn into_list(self) -> Vec<StoppedWork> {
        match self {
            ReleaseJson::One(stopped) => vec![stopped],
            ReleaseJson::Many(stopped) => stopped,
        }
    }
}

impl From<CandidateError> for Problem {
    fn from(error: CandidateError) -> Self {
        match error {
            CandidateError::Unknown => Problem::not_found(
                "this candidate has ended or is unknown; stop its work, and start a new candidate",
            ),
            CandidateError::Invalid(detail) => Problem::bad_request(detail),
            CandidateError::Conflict(detail) => Problem(StatusCode::CONFLICT, detail),
            CandidateError::NotAllowed(detail) => Problem(StatusCode::FORBIDDEN, detail),
            CandidateError::Unavailable(detail) => Problem(StatusCode::SERVICE_UNAVAILABLE, detail),
        }
    }
}

/// Campaign in an election
///
/// Starts a candidate on this peer, and streams its events as JSON lines until it ends. The client must answer each
/// `heartbeat` with a renewal, and may act only for the time that a renewal returns.
#[utoipa::path(
    post,
    path = "/v1/elections/{name}/candidates",
    params(
        ("name" = inline(ElectionName), Path, description = "The name of the election, for example `scheduler`"),
        CandidateQuery
    ),
    request_body(content = Option<Vec<Holding>>, content_type = "application/json", description = "With `resume`, the work that still runs"),
    responses((status = 200, description = "One event per line", body = CandidateEvent, content_type = "application/x-ndjson"), Problem)
)]
pub(crate) async fn start_campaign(
    State(shared): State<HttpState>,
    path: Result<Path<String>, PathRejection>,
    query: Result<Query<CandidateQuery>, QueryRejection>,
    client: Client,
    RequestBody(body): RequestBody,
) -> Result<Response, Problem> {
    let candidates = candidates_of(&shared)?;
    let Path(name) = path?;
    check_name(&name).map_err(|error| Problem::bad_request(error.to_string()))?;
    let Query(query) = query?;
    if query.shards.is_some() {
        return Err(Problem::bad_request("an election has no `shards`; use /v1/shard-groups for those"));
    }
    stream(candidates, query.into_request(CandidateTarget::Election(name), client, &body)?).await
}

/// Own shards of a group
///
/// Starts a candidate on this peer, and streams its events as JSON lines until it ends. The client must answer each
/// `heartbeat` with a renewal, and may act only for the time that a renewal returns.
#[utoipa::path(
    post,
    path = "/v1/shard-groups/{name}/candidates",
    params(
        ("name" = inline(ShardGroupName), Path, description = "The name of the group, for example `jobs`"),
        ("shards" = u32, Query, minimum = 1, maximum = 16_384,
            description = "The number of shards in the group. All its candidates must give the same number"),
        CandidateQuery
    ),
    request_body(content = Option<Vec<Holding>>, content_type = "application/json", description = "With `resume`, the work that still runs"),
    responses((status = 200, description = "One event per line", body = CandidateEvent, content_type = "application/x-ndjson"), Problem)
)]
pub(crate) async fn start_candidacy(
    State(shared): State<HttpState>,
    path: Result<Path<String>, PathRejection>,
    query: Result<Query<CandidateQuery>, QueryRejection>,
    client: Client,
    RequestBody(body): RequestBody,
) -> Result<Response, Problem> {
    let candidates = candidates_of(&shared)?;
    let name = group_name(path)?;
    let Query(query) = query?;
    let shards = query.shards.ok_or_else(|| {
        Problem::bad_request(format!(
            "the number of shards is missing; add a number from 1 to {GROUP_SHARDS_MAX}, as in ?shards=12"
        ))
    })?;
    check_group(&name, shards).map_err(|rejection| Problem::bad_request(rejection.detail))?;
    stream(candidates, query.into_request(CandidateTarget::ShardGroup { name, shards }, client, &body)?).await
}

/// Renew a candidate
///
/// Every loss ends the candidate, so a successful renewal covers all tokens that the client has received and not
/// released. The status is 404 once the candidate has ended.
#[utoipa::path(
    post,
    path = "/v1/candidates/{id}/renew",
    params(("id" = String, Path, description = "The ID in the first line of the candidate's stream")),
    responses((status = 200, description = "The candidate has lost nothing", body = RenewalJson), Problem)
)]
pub(crate) async fn renew_candidate(
    State(shared): State<HttpState>,
    path: Result<Path<String>, PathRejection>,
    client: Client,
) -> Result<Json<RenewalJson>, Problem> {
    let valid = candidates_of(&shared)?.renew(&path?.0, client.process()).await?;
    Ok(Json(RenewalJson { valid_ms: u64::try_from(valid.as_millis()).unwrap_or(0) }))
}

/// Release a leadership or shards
///
/// Stop the work first, because the successor starts at once. The candidate stays. The body may be the `leading` or
/// `release` line itself, or an array of such lines. If the candidate does not hold one of them, the status is 409 and
/// nothing is released. Add `"failed": true` to each line whose work has failed.
#[utoipa::path(
    post,
    path = "/v1/candidates/{id}/release",
    params(("id" = String, Path, description = "The ID in the first line of the candidate's stream")),
    request_body(content = ReleaseJson, content_type = "application/json"),
    responses((status = 204, description = "The candidate no longer holds them"), Problem)
)]
pub(crate) async fn release_holding(
    State(shared): State<HttpState>,
    path: Result<Path<String>, PathRejection>,
    RequestBody(body): RequestBody,
) -> Result<StatusCode, Problem> {
    let candidates = candidates_of(&shared)?;
    let release = ReleaseJson::parse(&body).map_err(|error| {
        Problem::bad_request(format!(
            r#"{error}; send a JSON object such as {{"token": 12}} or {{"token": 12, "shard": 3}}, or an array of them"#
        ))
    })?;
    candidates.release(&path?.0, release.into_list()).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Take no further work
///
/// A stopping client sends this first, and then releases each shard as soon as its work has ended. The candidate ends when
/// it holds nothing.
#[utoipa::path(
    post,
    path = "/v1/candidates/{id}/stop",
    params(("id" = String, Path, description = "The ID in the first line of the candidate's stream")),
    responses((status = 204, description = "The candidate gets no further work"), Problem)
)]
pub(crate) async fn stop_candidate(
    State(shared): State<HttpState>,
    path: Result<Path<String>, PathRejection>,
) -> Result<StatusCode, Problem> {
    candidates_of(&shared)?.stop(&path?.0).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Withdraw a candidate
///
/// Releases all that the candidate holds, and ends it. Stop all its work first, because the successors start at once.
#[utoipa::path(
    delete,
    path = "/v1/candidates/{id}",
    params(("id" = String, Path, description = "The ID in the first line of the candidate's stream")),
    responses((status = 204, description = "The candidate has ended"), Problem)
)]
pub(crate) async fn withdraw_candidate(
    State(shared): State<HttpState>,
    path: Result<Path<String>, PathRejection>,
) -> Result<StatusCode, Problem> {
    candidates_of(&shared)?.withdraw(&path?.0).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn candidates_of(shared: &HttpState) -> Result<&dyn CandidateApi, Problem> {
    let not_a_peer = || Problem::not_found("a seed runs no candidates; send this request to a peer");
    shared.node.candidates().ok_or_else(not_a_peer)
}

pub(super) fn parse_ttl(text: Option<&str>) -> Result<CandidateTimes, Problem> {
    let Some(text) = text else { return Ok(CandidateTimes::DEFAULT) };
    let range = HTTP_CANDIDATE_TTL_RANGE;
    parse_any_duration(text).ok().filter(|ttl| range.contains(ttl)).map(CandidateTimes::with_ttl).ok_or_else(
        || {
            let (least, most) = (format_duration(*range.start()), range.end().as_secs());
            Problem::bad_request(format!("invalid ttl={text}; use a duration from {least} to {most}s"))
        },
    )
}

impl CandidateQuery {
    fn into_request(
        self,
        target: CandidateTarget,
        client: Client,
        body: &[u8],
    ) -> Result<CandidateRequest, Problem> {
        let times = parse_ttl(self.ttl.as_deref())?;
        let ends_with_sender = client.clone().declare(self.ends_with_pid)?.is_some();
        let running = match body.trim_ascii() {
            b"" | b"{}" => Vec::new(),
            _ if self.resume.is_some() => serde_json::from_slice(body).map_err(|error| {
                Problem::bad_request(format!(
                    r#"{error}; send a JSON array such as [{{"token": 12, "shard": 3}}]"#
                ))
            })?,
            // Options in a body must not be silently ignored.
            _ => {
                return Err(Problem::bad_request(
                    "this request takes no body; put options in the query, as in ?ttl=5s",
                ));
            }
        };
        let (name, address, sender, former_id) = (self.program, self.address, client.process(), self.resume);
        Ok(CandidateRequest { target, times, name, address, sender, ends_with_sender, former_id, running })
    }
}

/// Starts a candidate. The server drops the response when the connection closes, and that ends the candidate.
async fn stream(candidates: &dyn CandidateApi, request: CandidateRequest) -> Result<Response, Problem> {
    let lines = unfold(candidates.start(request).await?, |mut events| async move {
        let mut batch = Vec::new();
        events.recv_many(&mut batch, LINES_PER_WRITE_MAX).await;
        let text: String = batch.iter().filter_map(line).collect();
        (!batch.is_empty()).then_some((Ok::<_, !>(text), events))
    });
    Ok(([(CONTENT_TYPE, JSON_LINES)], Body::from_stream(lines)).into_response())
}

/// Returns one line of a stream.
pub(super) fn line(event: &impl Serialize) -> Option<String> {
    Some(format!("{}\n", escape_controls(&serde_json::to_string(event).ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_routes_of_candidates_match() {
        for path in ["/v1/candidates/1/renew", "/v1/elections/a/candidates", "/v1/shard-groups/a/candidates"]
        {
            assert!(is_candidate_path(path), "{path}");
        }
        for path in ["/", "/v1/elections/candidates", "/v1/services/candidates", "/v1/shard-groups/a/owners"]
        {
            assert!(!is_candidate_path(path), "{path}");
        }
    }

    #[test]
    fn lines_of_the_largest_group_fit_in_one_release() {
        let line = |shard| CandidateEvent::Release(Holding { token: (1 << 53) - 1, shard: Some(shard) });
        let lines: Vec<_> = (0..GROUP_SHARDS_MAX).map(line).collect();
        let body = serde_json::to_vec(&lines).unwrap();
        assert!(body.len() <= coterie_common::base::limits::CONTENT_BYTES_MAX);
        assert_eq!(ReleaseJson::parse(&body).unwrap().into_list().len(), lines.len());
    }

    #[test]
    fn each_line_of_a_release_can_report_a_failure() {
        let body = br#"[{"event":"leading","token":12.0,"shard":3,"failed":true},{"token":12,"shard":4}]"#;
        let stopped =
            |shard, failed| StoppedWork { holding: Holding { token: 12, shard: Some(shard) }, failed };
        assert_eq!(ReleaseJson::parse(body).unwrap().into_list(), [stopped(3, true), stopped(4, false)]);
        assert!(ReleaseJson::parse(br#"{"token":12,"failed":"yes"}"#).is_err());
    }

    #[test]
    fn line_is_compact_and_serves_as_the_body_of_a_release() {
        for (shard, text) in [
            (None, "{\"event\":\"release\",\"token\":12}\n"),
            (Some(0), "{\"event\":\"release\",\"token\":12,\"shard\":0}\n"),
        ] {
            let holding = Holding { token: 12, shard };
            assert_eq!(line(&CandidateEvent::Release(holding)).unwrap(), text);
            assert_eq!(serde_json::from_str::<Holding>(text).unwrap(), holding);
        }
    }
}
