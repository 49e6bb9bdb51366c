//! The `/v1/shard-groups` routes that summarise the groups and their candidates.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use coterie_common::state::shard_group::{CandidateId, CandidateSummary, GroupSummary, check_group_name};
use coterie_common::wire::message::Failures;
use coterie_common::{Program, View};
use serde::Serialize;
use utoipa::ToSchema;

use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::program::ProgramJson;

/// All shard groups.
#[derive(Debug, Serialize, ToSchema)]
pub struct ShardGroupsJson<'a> {
    /// The groups, sorted by name.
    groups: Vec<ShardGroupJson<'a>>,
}

impl<'a> ShardGroupsJson<'a> {
    /// Describes `groups` and their `failures`, with the names that their candidates have in `view`.
    pub fn new(groups: &'a [GroupSummary], failures: &'a Failures, view: &'a View) -> Self {
        ShardGroupsJson {
            groups: groups.iter().map(|group| ShardGroupJson::of(group, failures, view)).collect(),
        }
    }
}

/// A shard group and its candidates.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct ShardGroupJson<'a> {
    /// The name of the group.
    group: &'a str,
    /// The index of the log entry that last changed a shard. It is 0 if the group does not exist.
    epoch: u64,
    /// The number of shards. It is 0 if the group does not exist.
    shards: u32,
    /// The number of shards without an owner.
    unowned: u32,
    /// The number of shards whose release the seeds have requested.
    releasing: u32,
    /// The shards that have no owner because their work fails, in ascending order.
    failing_shards: &'a [u32],
    /// The candidates, sorted by address. A group that exists has none if its last candidate has failed.
    candidates: Vec<CandidateJson<'a>>,
}

impl<'a> ShardGroupJson<'a> {
    /// Describes the group `name`, which `groups` may lack.
    pub fn new(name: &'a str, groups: &'a [GroupSummary], failures: &'a Failures, view: &'a View) -> Self {
        let found = groups.iter().find(|group| group.name == name);
        found.map_or_else(
            || ShardGroupJson { group: name, ..ShardGroupJson::default() },
            |it| Self::of(it, failures, view),
        )
    }

    fn of(group: &'a GroupSummary, failures: &'a Failures, view: &'a View) -> Self {
        let own = failures.of_group(&group.name);
        let failing = own.map_or(&[][..], |it| &it.candidates);
        let candidate = |it: &CandidateSummary| CandidateJson {
            candidacy: CandidacyJson::new(it.id, group.programs.get(&it.id), view),
            owned: it.owned,
            releasing: it.releasing,
            releasing_seconds: it.releasing_for.as_secs_f64(),
            hanging: it.is_hanging(),
            withdrawing: it.is_withdrawing,
            failing: failing.iter().find(|(id, _)| *id == it.id).map_or(0, |(_, shards)| *shards),
            unreachable: failures.unreachable.contains(&it.id.member),
        };
        ShardGroupJson {
            group: &group.name,
            epoch: group.epoch.0,
            shards: group.shards,
            unowned: group.unowned,
            releasing: group.releasing(),
            failing_shards: own.map_or(&[], |it| &it.unowned),
            candidates: group.candidates.iter().map(candidate).collect(),
        }
    }
}

/// A member's candidacy in a shard group.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct CandidacyJson<'a> {
    /// The member's address, as `IP:PORT`.
    address: String,
    /// The epoch at which the member joined.
    incarnation: u64,
    /// The number that distinguishes the candidacies of one member.
    candidacy: u64,
    /// The member's `name` tag. Null if it has none, or if the member is not in this node's view.
    name: Option<&'a str>,
    /// The program that does the work. It is absent if the member itself does.
    #[serde(skip_serializing_if = "Option::is_none")]
    program: Option<ProgramJson>,
}

impl<'a> CandidacyJson<'a> {
    pub(crate) fn new(
        CandidateId { member, number }: CandidateId,
        program: Option<&Program>,
        view: &'a View,
    ) -> Self {
        CandidacyJson {
            address: member.address.to_string(),
            incarnation: member.incarnation.0,
            candidacy: number,
            name: view.get(member).and_then(|member| member.tags.get("name")).map(String::as_str),
            program: program.map(ProgramJson::from),
        }
    }
}

/// A candidate and its share of the shards.
#[derive(Debug, Serialize, ToSchema)]
struct CandidateJson<'a> {
    #[serde(flatten)]
    candidacy: CandidacyJson<'a>,
    /// The number of shards that it owns, including those that it must release.
    owned: u32,
    /// The number of shards that it must release.
    releasing: u32,
    /// The age of the oldest request for a release, or 0 if there is none.
    releasing_seconds: f64,
    /// Whether that request is at least 30 s old.
    hanging: bool,
    /// Whether it is handing all its shards over.
    withdrawing: bool,
    /// The number of shards that it declines for a pause, because their work has failed repeatedly.
    failing: u32,
    /// Whether the seeds cannot reach its member. It keeps its shards until its lease ends.
    unreachable: bool,
}

/// A shard group's name.
#[derive(ToSchema)]
#[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$")]
#[expect(dead_code, reason = "it describes a path parameter")]
pub(crate) struct ShardGroupName(String);

/// Returns the valid name of a group from the request's path.
pub(crate) fn group_name(path: Result<Path<String>, PathRejection>) -> Result<String, Problem> {
    let Path(name) = path?;
    check_group_name(&name).map_err(|rejection| Problem::bad_request(rejection.detail))?;
    Ok(name)
}

/// Fetches the groups and the failures from a seed. Fails while this node has no view, because the seeds may then lack
/// groups too.
async fn fetch(shared: &HttpState) -> Result<(Vec<GroupSummary>, Failures), Problem> {
    shared.own_view()?;
    shared.seeds().shard_groups().await
}

/// List the shard groups
///
/// Returns each group with its candidates. A peer queries a seed for them.
#[utoipa::path(
    get,
    path = "/v1/shard-groups",
    responses((status = 200, description = "The groups", body = ShardGroupsJson), Problem)
)]
pub(crate) async fn shard_groups(State(shared): State<HttpState>) -> Result<Response, Problem> {
    let (groups, failures) = fetch(&shared).await?;
    Ok(Json(ShardGroupsJson::new(&groups, &failures, &*shared.own_view()?)).into_response())
}

/// Get a shard group and its candidates
///
/// A group that does not exist has no shards and no candidates.
#[utoipa::path(
    get,
    path = "/v1/shard-groups/{name}",
    params(("name" = inline(ShardGroupName), Path, description = "The name of the group, for example `jobs`")),
    responses((status = 200, description = "The group", body = ShardGroupJson), Problem)
)]
pub(crate) async fn shard_group(
    State(shared): State<HttpState>,
    name: Result<Path<String>, PathRejection>,
) -> Result<Response, Problem> {
    let name = group_name(name)?;
    let (groups, failures) = fetch(&shared).await?;
    Ok(Json(ShardGroupJson::new(&name, &groups, &failures, &*shared.own_view()?)).into_response())
}
