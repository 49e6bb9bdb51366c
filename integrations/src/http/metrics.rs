//! The `/metrics` route.

use std::fmt;

use axum::extract::State;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use coterie_common::{Build, Version};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text, text};
use prometheus_client::registry::Registry;

use crate::hooks::health::HookHealth;
use crate::http::access::MaySeeMembers;
use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::metric::{Metric, PREFIX};

/// The start of the `Accept` header of a scraper that prefers OpenMetrics.
const OPEN_METRICS: &str = "application/openmetrics-text";

/// The samples of one scrape.
#[derive(Debug)]
struct Scrape(Vec<Metric>);

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|sample| sample.encode(&mut encoder))
    }
}

/// Returns the metrics that both seeds and peers export, with zero values.
pub fn common_metric_catalog() -> Vec<Metric> {
    let build = Metric::build_info(Build::own(Version::LATEST));
    NodeSummary::default()
        .metrics()
        .into_iter()
        .chain(HookHealth::default().metrics())
        .chain([build])
        .collect()
}

/// The epoch and size of a node's view, and the node's readiness.
#[derive(Default)]
struct NodeSummary {
    epoch: u64,
    members: usize,
    is_ready: bool,
}

impl NodeSummary {
    fn metrics(&self) -> [Metric; 3] {
        [
            Metric::gauge("epoch", "Epoch of this node's view", self.epoch),
            Metric::gauge("members", "Number of members in this node's view", self.members as u64),
            Metric::gauge("ready", "1 if the node is ready, otherwise 0", u64::from(self.is_ready)),
        ]
    }
}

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
    samples.extend(NodeSummary { epoch: view.epoch.0, members: view.len(), is_ready }.metrics());
    samples.extend(shared.options.hooks.metrics());
    let mut registry = Registry::with_prefix(PREFIX);
    registry.register_collector(Box::new(Scrape(samples)));
    let wants_open =
        headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(OPEN_METRICS.as_bytes()));
    let mut body = String::new();
    let (written, format) = if wants_open {
        (text::encode(&mut body, &registry), "application/openmetrics-text; version=1.0.0; charset=utf-8")
    } else {
        (prometheus_text::encode(&mut body, &registry), prometheus_text::CONTENT_TYPE)
    };
    written.map_err(|error| Problem(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    Ok(([(CONTENT_TYPE, format)], body).into_response())
}
