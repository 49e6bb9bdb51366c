//! The `/metrics` route.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use coterie_common::health::metric::{Metric, Metrics};

use crate::http::access::MaySeeMembers;
use crate::http::problem::Problem;
use crate::http::state::HttpState;

/// The start of the `Accept` header of a scraper that prefers OpenMetrics.
const OPEN_METRICS: &str = "application/openmetrics-text";

/// Get this node's metrics in the Prometheus or OpenMetrics text format
#[utoipa::path(
    get,
    path = "/metrics",
    responses((status = 200, description = "The metrics", content((String = "text/plain"), (String = "application/openmetrics-text"))), Problem)
)]
pub(crate) async fn metrics(
    State(shared): State<HttpState>,
    MaySeeMembers(may_see_members): MaySeeMembers,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let mut samples = shared.node.metrics().await;
    if !may_see_members {
        samples.iter_mut().for_each(Metric::remove_addresses);
    }
    let view = shared.known.borrow().view().clone();
    let is_ready = shared.check_ready().await.is_ok();
    samples.extend(Metric::node_gauges(view.epoch, view.len() as u64, is_ready));
    samples.extend(shared.options.metrics.metrics());
    let metrics = Metrics::from_iter(samples);
    let wants_open =
        headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(OPEN_METRICS.as_bytes()));
    let (format, body) = if wants_open {
        (Metrics::OPEN_METRICS_CONTENT_TYPE, metrics.to_open_metrics())
    } else {
        (Metrics::CONTENT_TYPE, metrics.to_string())
    };
    Ok(([(CONTENT_TYPE, format)], body).into_response())
}
