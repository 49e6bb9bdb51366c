//! The `/v1/history` route: what has changed in the cluster, and why.

use std::num::NonZeroU32;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use coterie_common::base::clock::wall;
use coterie_common::history::{HistoryQuery, HistorySubject};
use coterie_common::{check_catalog_name, state::election, state::shard_group};
use serde::Deserialize;

use crate::history::{HistoryJson, parse_time};
use crate::http::problem::Problem;
use crate::http::state::HttpState;

/// The default number of events in an answer.
const LIMIT: u32 = 1_000;

/// A misspelled subject would return every event, so an unknown parameter is an error.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HistoryParameters {
    service: Option<String>,
    election: Option<String>,
    shard_group: Option<String>,
    shard: Option<u32>,
    member: Option<String>,
    cluster: Option<bool>,
    since: Option<String>,
    until: Option<String>,
    limit: Option<NonZeroU32>,
}

impl HistoryParameters {
    pub(super) fn into_query(self) -> Result<HistoryQuery, String> {
        if self.shard.is_some() && self.shard_group.is_none() {
            return Err("shard needs shard_group".to_owned());
        }
        let mut subjects = Vec::new();
        if let Some(name) = self.service {
            check_catalog_name(&name)?;
            subjects.push(HistorySubject::Service(name));
        }
        if let Some(name) = self.election {
            election::check_name(&name).map_err(|error| error.to_string())?;
            subjects.push(HistorySubject::Election(name));
        }
        if let Some(name) = self.shard_group {
            shard_group::check_group_name(&name).map_err(|error| error.message().to_owned())?;
            subjects.push(HistorySubject::Shards(name, self.shard));
        }
        if let Some(text) = self.member {
            let address = text.parse().map_err(|_| format!("invalid member {text:?}: expected IP:PORT"))?;
            subjects.push(HistorySubject::Member(address));
        }
        subjects.extend(self.cluster.unwrap_or_default().then_some(HistorySubject::Cluster));
        if subjects.len() > 1 {
            return Err("give at most one of service, election, shard_group, member and cluster".to_owned());
        }
        let now = wall();
        let time = |name: &str, text: Option<String>| {
            text.map(|text| {
                parse_time(&text, now).map_err(|error| format!("invalid {name} {text:?}: {error}"))
            })
            .transpose()
        };
        let (since, until) = (time("since", self.since)?, time("until", self.until)?);
        if since.zip(until).is_some_and(|(since, until)| since > until) {
            return Err("since is later than until".to_owned());
        }
        let limit = Some(self.limit.map_or(LIMIT, NonZeroU32::get));
        Ok(HistoryQuery { subject: subjects.pop().unwrap_or_default(), since, until, limit })
    }
}

/// Get the history
///
/// Returns what has changed and why, as `coterie explain --format json` does. Without a subject, it returns the events of
/// all subjects. For an election or one shard, the first event can precede `since`: it shows the holder at that time.
#[utoipa::path(
    get,
    path = "/v1/history",
    params(
        ("service" = Option<String>, Query, description = "Only the instances of this service"),
        ("election" = Option<String>, Query, description = "Only the leaders of this election"),
        ("shard_group" = Option<String>, Query, description = "Only the shards of this group"),
        ("shard" = Option<u32>, Query, format = "uint32", maximum = 4_294_967_295_usize, description = "Only this shard of `shard_group`"),
        ("member" = Option<String>, Query, description = "Only what concerns the members at this `IP:PORT`"),
        ("cluster" = Option<bool>, Query, description = "If `true`, only the seeds, the cluster's settings and the states of the members"),
        ("since" = Option<String>, Query, description = "The earliest time: RFC 3339, or a duration before now such as `12h`"),
        ("until" = Option<String>, Query, description = "The latest time, in the same form"),
        ("limit" = Option<u32>, Query, format = "uint32", maximum = 4_294_967_295_usize, minimum = 1, description = "The maximum number of events, 1,000 by default. The newest ones count"),
    ),
    responses((status = 200, description = "The events, oldest first", body = HistoryJson), Problem)
)]
pub(crate) async fn history(
    State(shared): State<HttpState>,
    parameters: Result<Query<HistoryParameters>, QueryRejection>,
) -> Result<Json<HistoryJson>, Problem> {
    let query = parameters?.0.into_query().map_err(Problem::bad_request)?;
    let (part, is_stale) = shared.seeds().history(&query).await?;
    Ok(Json(HistoryJson::new(part, is_stale)))
}
