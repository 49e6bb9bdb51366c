//! The `/v1/problems` route: the cluster's problems, as a seed lists them.

use axum::Json;
use axum::extract::State;
use coterie_common::health::problems::ProblemList;
use coterie_common::net::problems::fetch_problems;
use serde::Serialize;
use utoipa::ToSchema;

use crate::http::problem::Problem;
use crate::http::state::HttpState;

/// The problems of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ProblemListJson {
    /// The seed that has computed the list. Null if no seed answers.
    seed: Option<String>,
    /// The problems, by severity. Within a severity, causes come before their effects.
    problems: Vec<ClusterProblemJson>,
    /// The number of problems beyond the limit of 32 for each kind.
    omitted: u64,
    /// Whether each seed can be stopped now. Null if no seed answers.
    seeds: Option<Vec<SeedStopJson>>,
}

/// Whether the quorum and all work would outlast the stop of one seed.
#[derive(Debug, Serialize, ToSchema)]
struct SeedStopJson {
    /// The seed's address.
    seed: String,
    /// Whether it can be stopped.
    can_stop: bool,
    /// Why it cannot, with the work that would stop. The wording may change.
    reason: Option<String>,
}

/// One problem of the cluster. The wording of its texts may change.
#[derive(Debug, Serialize, ToSchema)]
struct ClusterProblemJson {
    /// The kind, such as `no_quorum` or `instances_lost`. Later releases may add kinds.
    kind: String,
    /// `outage`, `warning` or `note`.
    severity: &'static str,
    /// When the seed first saw the problem, in RFC 3339 format. Null if that is unknown.
    since: Option<String>,
    /// What the problem affects: `cluster`, `seed`, `member`, `service`, `election` or `shard_group`.
    subject: String,
    /// Up to 8 names or addresses of those.
    names: Vec<String>,
    /// The number of all that it affects.
    count: u64,
    /// A phrase for a headline.
    summary: String,
    /// The whole description.
    detail: String,
    /// The likely cause, or `cause unknown`. Null if the description states the cause.
    cause: Option<String>,
    /// What an operator should do.
    next_step: String,
}

impl From<ProblemList> for ProblemListJson {
    fn from(list: ProblemList) -> Self {
        let omitted = list.omitted_count();
        let stop = |(seed, reason): (String, Option<String>)| SeedStopJson {
            seed,
            can_stop: reason.is_none(),
            reason,
        };
        let seeds = list.verdicts().map(|it| it.stops.into_iter().map(stop).collect());
        let problems = list.problems.into_iter().map(|it| ClusterProblemJson {
            cause: it.cause(),
            kind: it.kind,
            severity: it.severity.name(),
            since: it.since.map(|since| since.to_string()),
            subject: it.subject,
            names: it.names,
            count: it.count,
            summary: it.summary,
            detail: it.detail,
            next_step: it.next_step,
        });
        ProblemListJson { seed: list.seed, problems: problems.collect(), omitted, seeds }
    }
}

/// List the cluster's problems
///
/// Returns the list that `coterie doctor`, `coterie top` and the web page show. If no seed answers, that is the only
/// problem.
#[utoipa::path(get, path = "/v1/problems", responses((status = 200, description = "The problems", body = ProblemListJson), Problem))]
pub(crate) async fn problems(State(shared): State<HttpState>) -> Json<ProblemListJson> {
    Json(fetch_problems(&shared.options.auth, shared.node.seeds().await).await.into())
}
