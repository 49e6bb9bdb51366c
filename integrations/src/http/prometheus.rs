//! The `/v1/prometheus/targets` route: service instances in the format of Prometheus's HTTP service discovery.

#![allow(unused_qualifications, reason = "utoipa generates them for a struct of query parameters")]

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use coterie_common::{Instance, Tags};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::http::members::TagFilter;
use crate::http::problem::Problem;
use crate::http::services::{Filter, ServiceName, StateQuery, check_catalog, check_name};
use crate::http::state::HttpState;

const LABEL_PREFIX: &str = "__meta_coterie_";

/// One instance as a target group of Prometheus.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TargetGroupJson {
    /// The address of the instance, as `IP:PORT`.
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
        ("tag" = inline(Option<Vec<TagFilter>>), Query, description = "A tag that the member must have, for example `zone=a`. Repeatable")
    ),
    responses((status = 200, description = "One target group for each instance", body = [TargetGroupJson]), Problem)
)]
pub(crate) async fn targets(
    State(shared): State<HttpState>,
    query: Result<Query<TargetsQuery>, QueryRejection>,
    filter: Filter,
) -> Result<Json<Vec<TargetGroupJson>>, Problem> {
    let Query(TargetsQuery { service }) = query?;
    service.as_deref().map(check_name).transpose()?;
    check_catalog(&shared).await?;
    let (view, catalog) = shared.view_and_catalog()?;
    let names = catalog.names().filter(|name| service.as_deref().is_none_or(|wanted| wanted == *name));
    let groups = names.flat_map(|name| {
        let instances = filter.instances(&view, &catalog, name);
        instances.into_iter().map(move |(instance, tags)| target_group(name, instance, tags))
    });
    Ok(Json(groups.collect()))
}

fn target_group(service: &str, instance: Instance, tags: &Tags) -> TargetGroupJson {
    let address = instance.address();
    let own = [
        ("service", service.to_owned()),
        ("ip", address.ip().to_string()),
        ("port", instance.port.to_string()),
        ("member", instance.member.address.to_string()),
        ("incarnation", instance.member.incarnation.0.to_string()),
        ("healthy", instance.is_healthy.to_string()),
        ("draining", instance.is_draining.to_string()),
        ("available", instance.is_available().to_string()),
    ];
    let mut labels = tag_labels(tags);
    labels.extend(own.map(|(name, value)| (format!("{LABEL_PREFIX}{name}"), value)));
    TargetGroupJson { targets: vec![address.to_string()], labels }
}

/// Returns a label for each tag. Prometheus rejects the whole response if one label name is invalid.
///
/// If several keys give the same name, the key that needed no replacement wins, or else the first in byte order.
fn tag_labels(tags: &Tags) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    for (key, value) in tags {
        let valid_key = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let name = format!("{LABEL_PREFIX}tag_{valid_key}");
        if valid_key == *key || !labels.contains_key(&name) {
            labels.insert(name, value.clone());
        }
    }
    labels
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation, MemberId};

    use super::*;

    #[test]
    fn every_tag_key_gives_a_valid_label_name() {
        let keys = ["a-b", "a_b", "a~b", "c-d", "c.d", "größe", "1\n"];
        let labels = tag_labels(&keys.into_iter().map(|key| (key.to_owned(), key.to_owned())).collect());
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
        let instance = Instance { member, port: 80, is_healthy: true, is_draining: false };
        let group = target_group("web", instance, &Tags::new());
        assert_eq!((&*group.targets[0], &*group.labels["__meta_coterie_ip"]), ("[::1]:80", "::1"));
    }
}
