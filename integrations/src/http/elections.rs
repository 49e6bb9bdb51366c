//! The `/v1/elections` routes.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::header::ETAG;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use coterie_common::state::election::check_name;
use coterie_common::wire::message::Waiting;
use coterie_common::{Campaign, Epoch, KnownLeaders, Leaders, View};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use utoipa::ToSchema;

use crate::cursor::Cursor;
use crate::http::long_poll::{if_none_match, parse_wait};
use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::program::ProgramJson;

/// The leaders of all elections.
#[derive(Debug, Serialize, ToSchema)]
pub struct ElectionsJson<'a> {
    /// The index of the log entry that last changed a leader, or 0. It is independent of the view's epoch.
    epoch: u64,
    /// The elections that have a leader, sorted by name.
    elections: Vec<ElectionJson<'a>>,
}

impl<'a> ElectionsJson<'a> {
    /// Describes `leaders`, with the names that they have in `view`.
    pub fn new(leaders: &'a Leaders, view: &'a View) -> Self {
        let elections = leaders.elections.keys().map(|election| ElectionJson::new(election, leaders, view));
        ElectionsJson { epoch: leaders.epoch.0, elections: elections.collect() }
    }
}

/// An election and its leader.
#[derive(Debug, Serialize, ToSchema)]
pub struct ElectionJson<'a> {
    /// The name of the election.
    election: &'a str,
    /// The leader. Null if the election has no candidate.
    leader: Option<LeaderJson<'a>>,
}

impl<'a> ElectionJson<'a> {
    /// Describes the leader of `election`, with the name that it has in `view`.
    pub fn new(election: &'a str, leaders: &Leaders, view: &'a View) -> Self {
        let leader = leaders.elections.get(election).map(|&Campaign { member, token, .. }| LeaderJson {
            address: member.address.to_string(),
            incarnation: member.incarnation.0,
            token,
            name: view.get(member).and_then(|member| member.tags.get("name")).map(String::as_str),
            program: leaders.programs.get(election).map(ProgramJson::from),
        });
        ElectionJson { election, leader }
    }
}

/// The member that leads an election.
#[derive(Debug, Serialize, ToSchema)]
struct LeaderJson<'a> {
    /// The member's address, as `IP:PORT`.
    address: String,
    /// The epoch at which the member joined.
    incarnation: u64,
    /// The fencing token. It rises with each new leader of the election.
    token: u64,
    /// The member's `name` tag. Null if it has none, or if the member is not in this node's view yet.
    name: Option<&'a str>,
    /// The program that leads. It is absent if the member itself does.
    #[serde(skip_serializing_if = "Option::is_none")]
    program: Option<ProgramJson>,
}

/// The candidates behind the leader of an election.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct WaitingJson {
    /// Their number.
    count: u64,
    /// The first of them, in the order in which they would lead.
    candidates: Vec<WaitingCandidateJson>,
}

/// A candidate that waits in an election.
#[derive(Debug, Serialize, ToSchema)]
struct WaitingCandidateJson {
    /// The address of its member, as `IP:PORT`.
    address: String,
    /// The program that waits. It is absent if the member itself does.
    #[serde(skip_serializing_if = "Option::is_none")]
    program: Option<ProgramJson>,
}

impl From<&Waiting> for WaitingJson {
    fn from(Waiting { count, first }: &Waiting) -> Self {
        let candidates = first.iter().map(|(address, program)| WaitingCandidateJson {
            address: address.to_string(),
            program: program.as_ref().map(ProgramJson::from),
        });
        WaitingJson { count: *count, candidates: candidates.collect() }
    }
}

/// The query of `/v1/elections`.
#[derive(Debug, Deserialize)]
pub(crate) struct ElectionsQuery {
    epoch: Option<u64>,
    wait: Option<String>,
}

/// The query of `/v1/elections/{name}`.
#[derive(Debug, Deserialize)]
pub(crate) struct ElectionQuery {
    token: Option<u64>,
    /// Always rejected. A client that sends it has confused this route with `/v1/elections`.
    epoch: Option<String>,
    wait: Option<String>,
}

/// An election's name.
#[derive(ToSchema)]
#[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$")]
#[expect(dead_code, reason = "it describes a path parameter")]
pub(crate) struct ElectionName(String);

/// List the leaders of all elections
///
/// Returns the leaders that this node knows, which may lag behind the seeds. To long-poll, send `wait` together with
/// `epoch` or `If-None-Match`.
#[utoipa::path(
    get,
    path = "/v1/elections",
    params(
        ("epoch" = Option<u64>, Query, format = "uint64", maximum = 18_446_744_073_709_551_615_usize,
            description = "The epoch of the leaders that the client already has"),
        ("wait" = Option<String>, Query, pattern = "^[0-9]{1,3}(ms|s)$",
            description = "How long to wait for a change of any leader, for example `30s`. Capped at 60 s")
    ),
    responses((status = 200, description = "The leaders", body = ElectionsJson), (status = 304, description = "No leader has changed"), Problem)
)]
pub(crate) async fn elections(
    State(shared): State<HttpState>,
    query: Result<Query<ElectionsQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let Query(ElectionsQuery { epoch, wait }) = query?;
    respond(&shared, Scope::All, epoch, wait.as_deref(), &headers).await
}

/// Get the leader of an election
///
/// An election without a candidate has a null `leader`. To long-poll, send `wait` together with `token` or
/// `If-None-Match`.
#[utoipa::path(
    get,
    path = "/v1/elections/{name}",
    params(
        ("name" = inline(ElectionName), Path, description = "The name of the election, for example `scheduler`"),
        ("token" = Option<u64>, Query, format = "uint64", maximum = 18_446_744_073_709_551_615_usize,
            description = "The token of the leader that the client knows, or 0 for none"),
        ("wait" = Option<String>, Query, pattern = "^[0-9]{1,3}(ms|s)$",
            description = "How long to wait for a change of this leader, for example `30s`. Capped at 60 s")
    ),
    responses((status = 200, description = "The election", body = ElectionJson), (status = 304, description = "The leader has not changed"), Problem)
)]
pub(crate) async fn election(
    State(shared): State<HttpState>,
    name: Result<Path<String>, PathRejection>,
    query: Result<Query<ElectionQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let Path(name) = name?;
    check_name(&name).map_err(|error| Problem::bad_request(error.to_string()))?;
    let Query(ElectionQuery { token, epoch, wait }) = query?;
    if epoch.is_some() {
        return Err(Problem::bad_request(
            "`epoch` applies only to /v1/elections; use `token` for one election",
        ));
    }
    respond(&shared, Scope::One(&name), token, wait.as_deref(), &headers).await
}

/// List the candidates that wait in an election
///
/// Returns the number of candidates behind the leader, and the first 1,024. A peer queries a seed for them.
#[utoipa::path(
    get,
    path = "/v1/elections/{name}/waiting",
    params(("name" = inline(ElectionName), Path, description = "The name of the election, for example `scheduler`")),
    responses((status = 200, description = "The waiting candidates", body = WaitingJson), Problem)
)]
pub(crate) async fn waiting_candidates(
    State(shared): State<HttpState>,
    name: Result<Path<String>, PathRejection>,
) -> Result<Json<WaitingJson>, Problem> {
    let Path(name) = name?;
    check_name(&name).map_err(|error| Problem::bad_request(error.to_string()))?;
    shared.own_view()?;
    let (_, mut session) = shared.seeds().any_status_with_session().await?;
    let all = session.waiting(Some(&name)).await;
    let mut all = all.map_err(|failure| Problem(StatusCode::SERVICE_UNAVAILABLE, failure.to_string()))?;
    Ok(Json(WaitingJson::from(&all.remove(&name).unwrap_or_default())))
}

/// The elections that a request concerns. A scope's *position* is the epoch of all leaders, or one leader's token.
#[derive(Clone, Copy)]
enum Scope<'a> {
    All,
    One(&'a str),
}

impl Scope<'_> {
    /// Fails if this node knows that a leader in this scope is wrong. Omitting it would give one epoch two answers.
    fn check_known(self, leaders: &KnownLeaders) -> Result<(), Problem> {
        let unknown = match self {
            Scope::All => leaders.unknown.first(),
            Scope::One(name) => leaders.unknown.get(name),
        };
        let Some(name) = unknown else { return Ok(()) };
        let detail =
            format!("this peer no longer leads {name}, and does not know its successor; ask another node");
        Err(Problem(StatusCode::SERVICE_UNAVAILABLE, detail))
    }

    /// Returns the ETag: the position, and a hash of the leaders because positions repeat after a restore.
    fn cursor(self, leaders: &Leaders) -> Cursor {
        let mut hasher = DefaultHasher::new();
        let mut add = |name: &str, leader: &Campaign| {
            (name, leader.member, leader.token, leaders.programs.contains_key(name)).hash(&mut hasher);
        };
        let position = match self {
            Scope::All => {
                leaders.elections.iter().for_each(|(name, leader)| add(name, leader));
                leaders.epoch.0
            }
            Scope::One(name) => {
                leaders.elections.get(name).inspect(|leader| add(name, leader)).map_or(0, |it| it.token)
            }
        };
        Cursor { epoch: Epoch(position), history_id: hasher.finish() }
    }

    /// Returns whether `leaders` are newer than `position`. A node that lags behind the client must not answer early.
    fn is_after(self, leaders: &Leaders, position: u64) -> bool {
        match self {
            Scope::All => leaders.epoch.0 > position,
            Scope::One(name) => match leaders.elections.get(name) {
                Some(leader) => leader.token > position,
                None => position > 0 && leaders.epoch.0 > position,
            },
        }
    }
}

/// Answers a client that is at `position`, after waiting up to `wait` for a change in `scope`.
async fn respond(
    shared: &HttpState,
    scope: Scope<'_>,
    position: Option<u64>,
    wait: Option<&str>,
    headers: &HeaderMap,
) -> Result<Response, Problem> {
    let wait = wait.map(parse_wait).transpose()?;
    shared.own_view()?;
    let mut receiver = shared.node.leaders();
    let current = scope.cursor(&receiver.borrow().announced);
    // The state that the client has, if this node can tell.
    let known = match position {
        Some(position) => Some(current).filter(|current| current.epoch.0 == position),
        None => if_none_match(headers),
    };
    if let Some(wait) = wait {
        let _reader = shared.acquire_reader_permit()?;
        let is_newer = |leaders: &KnownLeaders| match known {
            _ if scope.check_known(leaders).is_err() => true,
            Some(known) => scope.cursor(&leaders.announced) != known,
            None => scope.is_after(&leaders.announced, position.unwrap_or_default()),
        };
        // A timeout is not an error. If the client's state is still current, it gets a 304 below.
        let _ = timeout(wait, receiver.wait_for(is_newer)).await;
    }
    let leaders = receiver.borrow().clone();
    scope.check_known(&leaders)?;
    let leaders = leaders.announced;
    let view = shared.own_view()?;
    let newest = scope.cursor(&leaders);
    let tag = [(ETAG, format!("\"{newest}\""))];
    Ok(match scope {
        _ if known == Some(newest) => (StatusCode::NOT_MODIFIED, tag).into_response(),
        Scope::All => (tag, Json(ElectionsJson::new(&leaders, &view))).into_response(),
        Scope::One(name) => (tag, Json(ElectionJson::new(name, &leaders, &view))).into_response(),
    })
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation, MemberId};

    use super::*;

    /// Returns the leaders at `epoch`, from each one's election, port and token.
    fn leaders(epoch: u64, elections: &[(&str, u16, u64)]) -> Leaders {
        let campaign = |&(name, port, token): &(&str, u16, u64)| {
            let address = Address::new([127, 0, 0, 1].into(), port);
            let member = MemberId { address, incarnation: Incarnation(1) };
            (name.to_owned(), Campaign { member, number: 1, token })
        };
        Leaders::new(Epoch(epoch), elections.iter().map(campaign).collect())
    }

    #[test]
    fn election_etag_changes_only_with_its_own_leader() {
        let before = leaders(5, &[("a", 1, 5)]);
        let other_election = leaders(6, &[("a", 1, 5), ("b", 2, 6)]);
        let restored = leaders(5, &[("a", 2, 5)]);
        let differs = |scope: Scope<'_>, after| scope.cursor(&before) != scope.cursor(after);
        assert!(!differs(Scope::One("a"), &other_election) && !differs(Scope::One("c"), &other_election));
        assert!(differs(Scope::All, &other_election) && differs(Scope::One("b"), &other_election));
        assert!(differs(Scope::All, &restored) && differs(Scope::One("a"), &restored));
    }

    #[test]
    fn lagging_node_has_no_newer_election_leader() {
        let is_newer = |leaders: Leaders| Scope::One("a").is_after(&leaders, 7);
        assert!(!is_newer(leaders(8, &[("a", 1, 5)])), "the predecessor still leads here");
        assert!(!is_newer(leaders(6, &[])), "the campaign has not arrived here");
        assert!(is_newer(leaders(9, &[("a", 2, 8)])) && is_newer(leaders(9, &[])));
    }
}
