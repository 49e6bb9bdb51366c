//! The `/v1/ended` and `/v1/deaths` routes: departures, and the evidence for each death.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use coterie_common::net::observer::Circumstances;
use coterie_common::wire::message::{Evidence, JurorVote, SeedFinding, Stages};
use coterie_common::{Ended, Ending, Tags, Timestamp};
use serde::Serialize;
use utoipa::ToSchema;

use crate::confirmed::query_confirmation_times;
use crate::http::problem::Problem;
use crate::http::state::HttpState;

/// A departure: a member that left, died or was replaced.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct EndedJson {
    /// The member's address, as `IP:PORT`.
    address: String,
    /// The member's incarnation.
    incarnation: u64,
    /// The first epoch whose view does not contain the member.
    epoch: u64,
    /// `left`, `died`, or `replaced` (a new incarnation joined at the same address).
    how: &'static str,
    /// Present only for a death: `refused` (a TCP connection was refused), `other_life` (a process with another run ID
    /// answered), `silent` (a majority of the seeds got no answer in time) or `forgotten` (the seeds no longer have the
    /// reason). No value proves that the process has stopped: a firewall or a proxy can refuse in its place, and its
    /// address can pass to another host.
    #[serde(skip_serializing_if = "Option::is_none")]
    certainty: Option<String>,
    /// The member's last tags. The seeds drop the tags of old departures.
    tags: Tags,
}

impl EndedJson {
    pub(crate) fn new(tombstone: Ended, tags: Tags) -> Self {
        let (how, certainty) = match tombstone.how {
            Ending::Left => ("left", None),
            Ending::Died(certainty) => ("died", Some(certainty.to_string())),
            Ending::Replaced => ("replaced", None),
        };
        let address = tombstone.id.address.to_string();
        let incarnation = tombstone.id.incarnation.0;
        EndedJson { address, incarnation, epoch: tombstone.epoch.0, how, certainty, tags }
    }
}

/// The vote of a juror: a peer that checked the suspect for the reporter.
#[derive(Debug, Serialize, ToSchema)]
struct JurorJson {
    /// The juror's address.
    address: String,
    /// The juror's incarnation.
    incarnation: u64,
    /// Whether the juror voted that the suspect is dead.
    dead: bool,
    /// When the reporter received the vote, by the reporter's clock.
    at: String,
}

/// The probe result of a seed that voted for the death.
#[derive(Debug, Serialize, ToSchema)]
struct SeedFindingJson {
    /// The seed's address, as written in the seed list.
    seed: String,
    /// `refused` (the TCP connection was refused), `other_life` (a process with another run ID answered) or `silent`
    /// (the probe timed out).
    finding: String,
    /// The result of an ICMP echo request to the member's host: `answers`, `silent` or `unknown`.
    host: String,
    /// The time of the result, by the leader's clock.
    at: String,
}

/// The time at which one node learned of the death.
#[derive(Debug, Serialize, ToSchema)]
struct ConfirmedJson {
    /// The address of a member, or of a seed as written in the seed list.
    node: String,
    /// The time, converted to the leader's clock with an estimated offset.
    at: String,
}

/// The time of each stage of the detection, in RFC 3339 format.
#[derive(Debug, Serialize, ToSchema)]
struct StagesJson {
    /// When the reporter began to suspect the member, by the reporter's clock. Null if unknown or if no peer reported.
    suspected: Option<String>,
    /// When the reporter sent its report, by the reporter's clock. Null if no peer reported.
    reported: Option<String>,
    /// When the leader opened the ballot (the vote among the seeds), by the leader's clock.
    opened: String,
    /// When the ballot had enough votes to pass, by the leader's clock.
    passed: String,
    /// When the leader proposed the removal to the Raft log, by the leader's clock.
    proposed: String,
}

/// The record of how a death was detected and confirmed.
#[derive(Debug, Serialize, ToSchema)]
pub struct EvidenceJson {
    /// The dead member's address.
    address: String,
    /// The dead member's incarnation.
    incarnation: u64,
    /// The epoch at which the member was removed.
    epoch: u64,
    /// What started the suspicion, for example `connection_lost` or `pings_missed`.
    cause: String,
    /// The address of the peer that reported the death first. Null if the seeds detected it without a report.
    reporter: Option<String>,
    /// The votes that the reporter collected from peers.
    jurors: Vec<JurorJson>,
    /// The probe results of the seeds that voted for the death.
    seeds: Vec<SeedFindingJson>,
    /// The pause tolerance that the member had stated, in milliseconds. Absent if it had none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pause_tolerance_ms: Option<u64>,
    /// The witness that has proved the exit of the member's process, in words. Absent without such a proof.
    #[serde(skip_serializing_if = "Option::is_none")]
    exit_proved_by: Option<String>,
    /// The time of each stage.
    stages: StagesJson,
    /// When each node learned of the death. At most 100 nodes are queried; nodes without a record are omitted.
    confirmed: Vec<ConfirmedJson>,
}

impl EvidenceJson {
    /// Combines the evidence with the time at which each node learned of the death.
    pub fn new(
        evidence: Evidence,
        Circumstances { pause_tolerance, witness }: Circumstances,
        confirmed: Vec<(String, Timestamp)>,
    ) -> Self {
        let Evidence { dead, epoch, cause, reporter, jurors, ballot: _, seeds, stages } = evidence;
        let juror = |JurorVote { juror, dead, at }| {
            let address = juror.address.to_string();
            let incarnation = juror.incarnation.0;
            JurorJson { address, incarnation, dead, at: at.to_string() }
        };
        let found = |SeedFinding { seed, finding, host, at }| {
            let finding = finding.to_string();
            let host = host.to_string();
            let at = at.to_string();
            SeedFindingJson { seed, finding, host, at }
        };
        let Stages { suspected, reported, opened, carried: passed, proposed } = stages;
        EvidenceJson {
            address: dead.address.to_string(),
            incarnation: dead.incarnation.0,
            epoch: epoch.0,
            cause: cause.to_string(),
            reporter: reporter.map(|address| address.to_string()),
            jurors: jurors.into_iter().map(juror).collect(),
            seeds: seeds.into_iter().map(found).collect(),
            pause_tolerance_ms: pause_tolerance.map(|time| time.as_millis() as u64),
            exit_proved_by: witness.map(|it| it.to_string()),
            stages: StagesJson {
                suspected: suspected.as_ref().map(Timestamp::to_string),
                reported: reported.as_ref().map(Timestamp::to_string),
                opened: opened.to_string(),
                passed: passed.to_string(),
                proposed: proposed.to_string(),
            },
            confirmed: confirmed
                .into_iter()
                .map(|(node, at)| ConfirmedJson { node, at: at.to_string() })
                .collect(),
        }
    }
}

/// List departures
///
/// Returns the members that left, died or were replaced. The seeds keep the last 10,000 departures. An incarnation is
/// the epoch at which the member joined, so this list and the current view together give the members of past epochs.
#[utoipa::path(get, path = "/v1/ended", responses((status = 200, description = "The departures, newest first", body = [EndedJson]), Problem))]
pub(crate) async fn ended(State(shared): State<HttpState>) -> Result<Json<Vec<EndedJson>>, Problem> {
    shared.departures_where(|_| true).await.map(Json)
}

/// List deaths
///
/// Returns the deaths among the last 10,000 departures.
#[utoipa::path(get, path = "/v1/deaths", responses((status = 200, description = "The deaths, newest first", body = [EndedJson]), Problem))]
pub(crate) async fn deaths(State(shared): State<HttpState>) -> Result<Json<Vec<EndedJson>>, Problem> {
    shared.departures_where(is_death).await.map(Json)
}

/// Get the evidence for a death
///
/// Returns the cause, the votes, the time of each stage, and when each node learned of the death.
#[utoipa::path(
    get,
    path = "/v1/deaths/{incarnation}",
    params(("incarnation" = u64, Path, description = "The incarnation of the dead member")),
    responses((status = 200, description = "The evidence for the death", body = EvidenceJson), Problem)
)]
pub(crate) async fn death(
    State(shared): State<HttpState>,
    incarnation: Result<Path<String>, PathRejection>,
) -> Result<Json<EvidenceJson>, Problem> {
    let Path(incarnation) = incarnation?;
    let invalid =
        |_| Problem::bad_request(format!("invalid incarnation {incarnation:?}: expected a whole number"));
    let number: u64 = incarnation.parse().map_err(invalid)?;
    let is_match =
        |(tombstone, _): &(Ended, Tags)| tombstone.id.incarnation.0 == number && is_death(tombstone);
    let unknown =
        || Problem::not_found(format!("no record of a death for incarnation {number}; see /v1/deaths"));
    let (tombstone, _) = shared.ended().await?.find(is_match).ok_or_else(unknown)?;
    let (evidence, circumstances) = shared.seeds().evidence(tombstone.id).await?.ok_or_else(unknown)?;
    let status = shared.seeds().any_status().await?;
    let view = shared.view()?;
    let confirmed = query_confirmation_times(
        &shared.options.auth,
        &status,
        view.members().map(|member| &**member),
        tombstone.id,
    )
    .await;
    Ok(Json(EvidenceJson::new(evidence, circumstances, confirmed)))
}

/// Whether the member died, as opposed to leaving or being replaced.
pub(crate) fn is_death(tombstone: &Ended) -> bool {
    matches!(tombstone.how, Ending::Died(_))
}

impl HttpState {
    /// Returns the departures that the seeds remember, newest first.
    async fn ended(&self) -> Result<impl Iterator<Item = (Ended, Tags)>, Problem> {
        Ok(self.seeds().past().await?.into_iter().flat_map(|past| past.ended.into_iter().rev()))
    }

    /// Returns the JSON of the departures that satisfy `is_wanted`, newest first.
    pub(crate) async fn departures_where(
        &self,
        is_wanted: impl Fn(&Ended) -> bool,
    ) -> Result<Vec<EndedJson>, Problem> {
        let wanted = self.ended().await?.filter(|(tombstone, _)| is_wanted(tombstone));
        Ok(wanted.map(|(tombstone, tags)| EndedJson::new(tombstone, tags)).collect())
    }
}
