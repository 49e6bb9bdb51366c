//! The `/v1/prometheus/targets` route: service instances in the format of Prometheus's HTTP service discovery.

#![allow(unused_qualifications, reason = "utoipa generates them for a struct of query parameters")]

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use coterie_common::{Endpoint, Tags};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::http::instances::{address_of, is_healthy};
use crate::http::members::TagFilter;
use crate::http::problem::Problem;
use crate::http::services::{DetailsQuery, Filter, ServiceName, StateQuery, check_name};
use crate::http::state::HttpState;

const LABEL_PREFIX: &str = "__meta_coterie_";

/// One instance as a target group of Prometheus.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TargetGroupJson {
    /// The address of the instance, as `IP:PORT` or `HOST:PORT`.
    targets: Vec<String>,
    /// The labels for relabeling. Each name starts with `__meta_coterie_`.
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct TargetsQuery {
    service: Option<String>,
}

/// List Prometheus targets
///
/// Returns the instances of services for `http_sd_configs`. Unhealthy and draining instances are included unless a
/// filter excludes them. While the node has no view, the status is 503, so Prometheus keeps its previous targets.
#[utoipa::path(
    get,
    path = "/v1/prometheus/targets",
    params(
        ("service" = inline(Option<ServiceName>), Query, description = "Only instances of this service"),
        StateQuery,
        ("tag" = inline(Option<Vec<TagFilter>>), Query, description = "A tag that the member must have, for example `zone=a`. Repeatable"),
        DetailsQuery
    ),
    responses((status = 200, description = "One target group for each instance that has a port", body = [TargetGroupJson]), Problem)
)]
pub(crate) async fn targets(
    State(shared): State<HttpState>,
    query: Result<Query<TargetsQuery>, QueryRejection>,
    filter: Filter,
) -> Result<Json<Vec<TargetGroupJson>>, Problem> {
    let Query(TargetsQuery { service }) = query?;
    service.as_deref().map(check_name).transpose()?;
    let (view, catalog) = shared.view_and_catalog()?;
    let names =
        catalog.endpoint_names().filter(|name| service.as_deref().is_none_or(|wanted| wanted == *name));
    let instances = names.flat_map(|name| filter.instances(&view, &catalog, name));
    Ok(Json(instances.filter_map(|(endpoint, tags)| target_group(endpoint, tags)).collect()))
}

/// Returns `None` for an instance without a port, because Prometheus would scrape port 80.
fn target_group(endpoint: &Endpoint, tags: &Tags) -> Option<TargetGroupJson> {
    let (address, instance) = (address_of(endpoint)?, &endpoint.instance);
    let own = [
        ("service", instance.service.clone()),
        ("id", instance.id.clone()),
        ("host", endpoint.host()),
        ("port", instance.port.to_string()),
        ("weight", instance.weight.to_string()),
        ("member", endpoint.member.address.to_string()),
        ("incarnation", endpoint.member.incarnation.0.to_string()),
        ("health", instance.health.to_string()),
        ("healthy", is_healthy(endpoint).to_string()),
        ("draining", endpoint.is_draining().to_string()),
        ("available", endpoint.is_available().to_string()),
    ];
    let ip = endpoint.ip().map(|ip| ("ip", ip.to_string()));
    // With the outer commas, the pattern `.*,canary,.*` matches a tag in any position.
    let instance_tags =
        (!instance.tags.is_empty()).then(|| ("instance_tags", format!(",{},", instance.tags.join(","))));
    let mut labels = pair_labels("tag", tags);
    labels.extend(pair_labels("metadata", &instance.metadata));
    let own = own.into_iter().chain(ip).chain(instance_tags);
    labels.extend(own.map(|(name, value)| (format!("{LABEL_PREFIX}{name}"), value)));
    Some(TargetGroupJson { targets: vec![address], labels })
}

/// Returns a label for each pair. Prometheus rejects the whole response if one label name is invalid.
///
/// If several keys give the same name, the key that needed no replacement wins, or else the first in byte order.
fn pair_labels(kind: &str, pairs: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    for (key, value) in pairs {
        let valid_key = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let name = format!("{LABEL_PREFIX}{kind}_{valid_key}");
        if valid_key == *key || !labels.contains_key(&name) {
            labels.insert(name, value.clone());
        }
    }
    labels
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Catalog, Incarnation, MemberId, ServiceInstance};

    use super::*;

    #[test]
    fn every_tag_key_gives_a_valid_label_name() {
        let keys = ["a-b", "a_b", "a~b", "c-d", "c.d", "größe", "1\n"];
        let labels =
            pair_labels("tag", &keys.into_iter().map(|key| (key.to_owned(), key.to_owned())).collect());
        let labels =
            labels.iter().map(|(name, key)| (name.strip_prefix("__meta_coterie_tag_").unwrap(), &**key));
        assert_eq!(
            Vec::from_iter(labels),
            [("1_", "1\n"), ("a_b", "a_b"), ("c_d", "c-d"), ("gr__e", "größe")]
        );
    }

    #[test]
    fn ipv6_target_has_brackets() {
        let address = Address::new(std::net::Ipv6Addr::LOCALHOST.into(), 6_001);
        let member = MemberId { address, incarnation: Incarnation(4) };
        let mut catalog = Catalog::default();
        catalog.set_instances(member, vec![ServiceInstance::new("web", 80)]);
        let group = target_group(&catalog.endpoints("web")[0], &Tags::new()).unwrap();
        assert_eq!((&*group.targets[0], &*group.labels["__meta_coterie_ip"]), ("[::1]:80", "::1"));
    }
}
