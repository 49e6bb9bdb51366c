//! The `/v1/versions` route: the cluster version, and each node's release and supported versions.

use axum::Json;
use axum::extract::State;
use coterie_common::Member;
use coterie_common::net::observer::ANSWER_TIME_MAX;
use serde::Serialize;
use utoipa::ToSchema;

use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::versions::{BuildJson, NodeBuild, SurveyScope, VersionSurvey};

/// The versions of the cluster and its nodes.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct VersionsJson {
    /// The cluster version. Null if no seed of a cluster answered.
    cluster_version: Option<u8>,
    /// All seeds, including those without a vote.
    seeds: Vec<SeedBuildJson>,
    /// The members in this node's view.
    members: Vec<MemberBuildJson>,
}

/// The program of a seed.
#[derive(Debug, Serialize, ToSchema)]
struct SeedBuildJson {
    /// The seed's address, as written in the seed list.
    seed: String,
    /// The seed's release and supported versions.
    build: BuildJson,
    /// The error, if the query of this seed failed.
    error: Option<String>,
}

/// The program of a member.
#[derive(Debug, Serialize, ToSchema)]
struct MemberBuildJson {
    /// The member's address, as `IP:PORT`.
    address: String,
    /// The epoch at which the member joined.
    incarnation: u64,
    /// The member's release and supported versions.
    build: BuildJson,
}

/// List the release and the supported versions of every node
#[utoipa::path(get, path = "/v1/versions", responses((status = 200, description = "The cluster version and each node's build", body = VersionsJson), Problem))]
pub(crate) async fn versions(State(shared): State<HttpState>) -> Result<Json<VersionsJson>, Problem> {
    let first = shared.seeds().any_status().await?;
    let view = shared.view()?;
    let survey =
        VersionSurvey::take(&shared.options.auth, &first, SurveyScope::SeedsAndMembers, ANSWER_TIME_MAX)
            .await;
    let seeds = survey.seeds.iter().map(|(seed, build)| SeedBuildJson {
        seed: seed.clone(),
        build: build.as_ref().unwrap_or(&NodeBuild::Unknown).into(),
        error: build.as_ref().err().cloned(),
    });
    let member = |member: &Member| MemberBuildJson {
        address: member.id.address.to_string(),
        incarnation: member.id.incarnation.0,
        build: survey.member(member).into(),
    };
    Ok(Json(VersionsJson {
        cluster_version: survey.cluster_version.map(|version| version.0),
        seeds: seeds.collect(),
        members: view.members().map(AsRef::as_ref).map(member).collect(),
    }))
}
