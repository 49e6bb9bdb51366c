//! Who died, and how each death was found.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use coterie_common::message::{Evidence, JurorVote, SeedFinding, Stages};
use coterie_common::{Ended, Ending, Tags, Timestamp};
use serde::Serialize;
use utoipa::ToSchema;

use crate::confirmed::when_confirmed;
use crate::problem::Problem;
use crate::server::HttpState;

/// A life that is over.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct EndedJson {
    address: String,
    incarnation: u64,
    /// The view in which it was gone.
    epoch: u64,
    /// `left`, `died`, or `replaced` by another life at the same address.
    how: &'static str,
    /// How sure a death is: `refused` and `other_life` are proof, `silent` is what a majority of the seeds found.
    #[serde(skip_serializing_if = "Option::is_none")]
    certainty: Option<String>,
    /// What it carried last. Of lives of long ago that is forgotten.
    tags: Tags,
}

impl EndedJson {
    pub(crate) fn new(life: Ended, tags: Tags) -> Self {
        let (how, certainty) = match life.how {
            Ending::Left => ("left", None),
            Ending::Died(certainty) => ("died", Some(certainty.to_string())),
            Ending::Replaced => ("replaced", None),
        };
        let (address, incarnation) = (life.id.address.to_string(), life.id.incarnation.0);
        EndedJson { address, incarnation, epoch: life.epoch.0, how, certainty, tags }
    }
}

/// A juror's vote.
#[derive(Debug, Serialize, ToSchema)]
struct JurorJson {
    address: String,
    incarnation: u64,
    dead: bool,
    /// When this vote came to the peer that reported the death, by that peer's clock.
    at: String,
}

/// What a seed found that voted for the death.
#[derive(Debug, Serialize, ToSchema)]
struct SeedFindingJson {
    seed: String,
    /// `refused`, `other_life` or `silent`.
    finding: String,
    /// What ICMP said of the host: `answers`, `silent` or `unknown`.
    host: String,
    /// When it was found, by the leader's clock.
    at: String,
}

/// When a node was told of the death.
#[derive(Debug, Serialize, ToSchema)]
struct ConfirmedJson {
    /// A seed as lists name it, or a member's address.
    node: String,
    /// By the clock of the seed that leads, as well as that can be told.
    at: String,
}

/// When what happened. The first two by the clock of the peer that reported it, the others by the leader's.
#[derive(Debug, Serialize, ToSchema)]
struct StagesJson {
    suspected: Option<String>,
    reported: Option<String>,
    opened: String,
    carried: String,
    proposed: String,
}

/// How a death was found.
#[derive(Debug, Serialize, ToSchema)]
pub struct EvidenceJson {
    address: String,
    incarnation: u64,
    epoch: u64,
    /// What made somebody doubt it.
    cause: String,
    /// The peer that reported it; none where no session and no link was known of it any more.
    reporter: Option<String>,
    jurors: Vec<JurorJson>,
    seeds: Vec<SeedFindingJson>,
    stages: StagesJson,
    /// Of the first hundred nodes those that remember it.
    confirmed: Vec<ConfirmedJson>,
}

impl EvidenceJson {
    /// The evidence, and when which node was told.
    pub fn new(evidence: Evidence, confirmed: Vec<(String, Timestamp)>) -> Self {
        let Evidence { dead, epoch, cause, reporter, jurors, ballot: _, seeds, stages } = evidence;
        let juror = |JurorVote { juror, dead, at }| {
            let (address, incarnation) = (juror.address.to_string(), juror.incarnation.0);
            JurorJson { address, incarnation, dead, at: at.to_string() }
        };
        let found = |SeedFinding { seed, finding, host, at }| {
            let (finding, host, at) = (finding.to_string(), host.to_string(), at.to_string());
            SeedFindingJson { seed, finding, host, at }
        };
        let Stages { suspected, reported, opened, carried, proposed } = stages;
        EvidenceJson {
            address: dead.address.to_string(),
            incarnation: dead.incarnation.0,
            epoch: epoch.0,
            cause: cause.to_string(),
            reporter: reporter.map(|address| address.to_string()),
            jurors: jurors.into_iter().map(juror).collect(),
            seeds: seeds.into_iter().map(found).collect(),
            stages: StagesJson {
                suspected: suspected.as_ref().map(Timestamp::to_string),
                reported: reported.as_ref().map(Timestamp::to_string),
                opened: opened.to_string(),
                carried: carried.to_string(),
                proposed: proposed.to_string(),
            },
            confirmed: confirmed
                .into_iter()
                .map(|(node, at)| ConfirmedJson { node, at: at.to_string() })
                .collect(),
        }
    }
}

/// The lives that are over, the last first, as far as the seeds remember them. With the members, whose numbers are the
/// epochs in which they joined, they tell who was in the cluster at each epoch since.
#[utoipa::path(get, path = "/v1/ended", responses((status = 200, description = "The departures, newest first", body = [EndedJson]), Problem))]
pub(crate) async fn ended(State(shared): State<HttpState>) -> Result<Json<Vec<EndedJson>>, Problem> {
    Ok(Json(shared.ended().await?.map(|(life, tags)| EndedJson::new(life, tags)).collect()))
}

/// Who died lately, the last first.
#[utoipa::path(get, path = "/v1/deaths", responses((status = 200, description = "The deaths, newest first", body = [EndedJson]), Problem))]
pub(crate) async fn deaths(State(shared): State<HttpState>) -> Result<Json<Vec<EndedJson>>, Problem> {
    let died = shared.ended().await?.filter(|(life, _)| matches!(life.how, Ending::Died(_)));
    Ok(Json(died.map(|(life, tags)| EndedJson::new(life, tags)).collect()))
}

/// How the death of one life was found, and when each node was told.
#[utoipa::path(
    get,
    path = "/v1/deaths/{incarnation}",
    params(("incarnation" = u64, Path, description = "the number of the life that died")),
    responses((status = 200, description = "The evidence of the death", body = EvidenceJson), Problem)
)]
pub(crate) async fn death(
    State(shared): State<HttpState>,
    incarnation: Result<Path<String>, PathRejection>,
) -> Result<Json<EvidenceJson>, Problem> {
    let Path(incarnation) = incarnation?;
    let wrong = |_| Problem::wrong(format!("{incarnation:?} is not an incarnation, a whole number"));
    let number: u64 = incarnation.parse().map_err(wrong)?;
    let is_it =
        |(life, _): &(Ended, Tags)| life.id.incarnation.0 == number && matches!(life.how, Ending::Died(_));
    let unknown = || Problem::not_found(format!("no death of incarnation {number} is remembered"));
    let (life, _) = shared.ended().await?.find(is_it).ok_or_else(unknown)?;
    let evidence = *shared.seeds().evidence(life.id).await?.ok_or_else(unknown)?;
    let (status, view) = (shared.seeds().any_status().await?, shared.view()?);
    let confirmed =
        when_confirmed(&shared.options.guard, &status, view.members().map(|member| &**member), life.id).await;
    Ok(Json(EvidenceJson::new(evidence, confirmed)))
}

impl HttpState {
    /// The lives that are over, the last first.
    pub(crate) async fn ended(&self) -> Result<impl Iterator<Item = (Ended, Tags)>, Problem> {
        Ok(self.seeds().past().await?.into_iter().flat_map(|past| past.ended.into_iter().rev()))
    }
}
