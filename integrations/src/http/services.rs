//! The `/v1/services` routes.

#![allow(unused_qualifications, reason = "utoipa generates them for a struct of query parameters")]

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{FromRequestParts, Path, Query, State};
use axum::http::header::ETAG;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use coterie_common::{Catalog, Endpoint, Epoch, Tags, View, check_catalog_name};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use utoipa::{IntoParams, ToSchema};

use crate::cursor::Cursor;
use crate::http::instances::{InstanceDetailsJson, address_of, is_healthy};
use crate::http::long_poll::{if_none_match, parse_wait};
use crate::http::members::{RequiredTags, TagFilter};
use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::known::KnownMembers;

/// All services and their instances.
#[derive(Debug, Serialize, ToSchema)]
pub struct ServicesJson<'a> {
    /// The epoch of the view.
    epoch: u64,
    /// The services that have a matching instance, sorted by name.
    services: Vec<ServiceJson<'a>>,
}

impl<'a> ServicesJson<'a> {
    /// Describes every instance in `catalog` whose member is in `view`.
    pub fn new(view: &'a View, catalog: &'a Catalog) -> Self {
        ServicesJson { epoch: view.epoch.0, services: Filter::default().services(view, catalog) }
    }

    /// Removes all services except `name`.
    pub fn retain(&mut self, name: &str) {
        self.services.retain(|service| service.service == name);
    }
}

/// A service and its instances.
#[derive(Debug, Hash, Serialize, ToSchema)]
pub(crate) struct ServiceJson<'a> {
    /// The name of the service.
    service: &'a str,
    /// The matching instances.
    instances: Vec<InstanceJson<'a>>,
}

/// One service and its instances, at an epoch.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ServiceViewJson<'a> {
    /// The epoch of the view.
    epoch: u64,
    /// The name of the service.
    service: &'a str,
    /// The matching instances.
    instances: Vec<InstanceJson<'a>>,
}

/// An instance of a service.
#[derive(Debug, Hash, Serialize, ToSchema)]
struct InstanceJson<'a> {
    /// The address of the instance, as `IP:PORT`, or as `HOST:PORT` if it has a host name. Absent without a port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    address: Option<String>,
    /// The address of the member, as `IP:PORT`.
    member: String,
    /// The epoch at which the member joined.
    incarnation: u64,
    /// Whether the member reports the instance as healthy or degraded.
    healthy: bool,
    /// Whether the instance or its member is draining.
    draining: bool,
    /// Whether the instance should get requests: it is healthy and not draining.
    available: bool,
    /// The member's tags.
    #[schema(value_type = std::collections::BTreeMap<String, String>)]
    tags: &'a Tags,
    #[serde(flatten)]
    details: InstanceDetailsJson,
}

/// A service's name.
#[derive(ToSchema)]
#[schema(pattern = "^[a-z0-9]([a-z0-9_.-]{0,61}[a-z0-9])?$")]
#[expect(dead_code, reason = "it describes a parameter")]
pub(crate) struct ServiceName(String);

/// The query parameters that select instances by their state.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct StateQuery {
    /// If `true`, only instances that are healthy and not draining. If `false`, only the others
    available: Option<bool>,
    /// Only instances that are healthy, or only those that are not
    healthy: Option<bool>,
    /// Only instances that are draining or whose member is, or only the others
    draining: Option<bool>,
}

/// The query parameters of a long poll.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct PollQuery {
    /// The epoch of the response that the client already has
    #[param(format = "int64", minimum = 0)]
    epoch: Option<u64>,
    /// How long to wait for a change of the matching instances, for example `30s`. Capped at 55 s
    #[param(pattern = "^[0-9]{1,3}(ms|s)$")]
    wait: Option<String>,
}

/// The conditions that an instance must meet to be listed.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    state: StateQuery,
    tags: RequiredTags,
    instance_tags: Vec<String>,
    metadata: RequiredTags,
}

impl FromRequestParts<HttpState> for Filter {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, _: &HttpState) -> Result<Self, Problem> {
        let Query(state) = Query::try_from_uri(&request.uri)?;
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(&request.uri)?;
        let instance_tags = pairs.iter().filter(|(name, _)| name == "instance_tag");
        Ok(Filter {
            state,
            tags: RequiredTags::parse(&pairs)?,
            instance_tags: instance_tags.map(|(_, tag)| tag.clone()).collect(),
            metadata: RequiredTags::parse_named("metadata", &pairs)?,
        })
    }
}

impl Filter {
    /// Returns the matching instances of `service`, each with its member's tags.
    pub(crate) fn instances<'a>(
        &self,
        view: &'a View,
        catalog: &'a Catalog,
        service: &str,
    ) -> Vec<(&'a Endpoint, &'a Tags)> {
        let StateQuery { available, healthy, draining } = self.state;
        let is_match = |endpoint: &&Endpoint| {
            available.is_none_or(|wanted| wanted == endpoint.is_available())
                && healthy.is_none_or(|wanted| wanted == is_healthy(endpoint))
                && draining.is_none_or(|wanted| wanted == endpoint.is_draining())
                && self.instance_tags.iter().all(|tag| endpoint.instance.tags.contains(tag))
                && self.metadata.are_in(&endpoint.instance.metadata)
        };
        let with_tags = |endpoint: &'a Endpoint| Some((endpoint, &view.get(endpoint.member)?.tags));
        let instances = catalog.endpoints(service).iter().filter(is_match).filter_map(with_tags);
        instances.filter(|(_, tags)| self.tags.are_in(tags)).collect()
    }

    fn service<'a>(&self, view: &'a View, catalog: &'a Catalog, service: &'a str) -> ServiceJson<'a> {
        let describe = |(endpoint, tags): (&Endpoint, &'a Tags)| InstanceJson {
            address: address_of(endpoint),
            member: endpoint.member.address.to_string(),
            incarnation: endpoint.member.incarnation.0,
            healthy: is_healthy(endpoint),
            draining: endpoint.is_draining(),
            available: endpoint.is_available(),
            tags,
            details: endpoint.into(),
        };
        ServiceJson {
            service,
            instances: self.instances(view, catalog, service).into_iter().map(describe).collect(),
        }
    }

    fn services<'a>(&self, view: &'a View, catalog: &'a Catalog) -> Vec<ServiceJson<'a>> {
        let services = catalog.endpoint_names().map(|name| self.service(view, catalog, name));
        services.filter(|it| !it.instances.is_empty()).collect()
    }
}

/// The query parameters that select instances by their own tags and metadata.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it describes parameters")]
pub(crate) struct DetailsQuery {
    /// A tag that the instance must have, for example `canary`. Repeatable
    instance_tag: Option<Vec<String>>,
    /// An entry that the instance's metadata must have, for example `version=2`. Repeatable
    #[param(inline)]
    metadata: Option<Vec<TagFilter>>,
}

/// List services
///
/// Returns the instances that this node knows, which may lag behind the seeds. To long-poll, send `wait` together with
/// `epoch` or `If-None-Match`.
#[utoipa::path(
    get,
    path = "/v1/services",
    params(
        StateQuery,
        ("tag" = inline(Option<Vec<TagFilter>>), Query, description = "A tag that the member must have, for example `zone=a`. Repeatable"),
        DetailsQuery,
        PollQuery
    ),
    responses((status = 200, description = "The services", body = ServicesJson), (status = 304, description = "The matching instances have not changed"), Problem)
)]
pub(crate) async fn services(
    State(shared): State<HttpState>,
    filter: Filter,
    poll: Result<Query<PollQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    respond(&shared, None, &filter, &poll?.0, &headers).await
}

/// Get the instances of a service
///
/// A service that no member advertises has no instances. To long-poll, send `wait` together with `epoch` or
/// `If-None-Match`.
#[utoipa::path(
    get,
    path = "/v1/services/{name}",
    params(
        ("name" = inline(ServiceName), Path, description = "The name of the service, for example `web`"),
        StateQuery,
        ("tag" = inline(Option<Vec<TagFilter>>), Query, description = "A tag that the member must have, for example `zone=a`. Repeatable"),
        DetailsQuery,
        PollQuery
    ),
    responses((status = 200, description = "The service", body = ServiceViewJson), (status = 304, description = "The matching instances have not changed"), Problem)
)]
pub(crate) async fn service(
    State(shared): State<HttpState>,
    name: Result<Path<String>, PathRejection>,
    filter: Filter,
    poll: Result<Query<PollQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let Path(name) = name?;
    check_name(&name)?;
    respond(&shared, Some(&name), &filter, &poll?.0, &headers).await
}

pub(crate) fn check_name(name: &str) -> Result<(), Problem> {
    check_catalog_name(name).map_err(Problem::bad_request)
}

/// Answers a request for the service `name`, or for all services, after waiting for a change if the client asks to.
async fn respond(
    shared: &HttpState,
    name: Option<&str>,
    filter: &Filter,
    poll: &PollQuery,
    headers: &HeaderMap,
) -> Result<Response, Problem> {
    let wait = poll.wait.as_deref().map(parse_wait).transpose()?;
    shared.view_and_catalog()?;
    // The ETag covers only the listed instances. Other changes of the view end no poll, and every node has the same tag.
    let etag_of = |view: &View, catalog: &Catalog| {
        let mut hasher = DefaultHasher::new();
        match name {
            Some(name) => filter.service(view, catalog, name).hash(&mut hasher),
            None => filter.services(view, catalog).hash(&mut hasher),
        }
        Cursor { epoch: Epoch(0), history_id: hasher.finish() }
    };
    let (view, catalog) = shared.view_and_catalog()?;
    // The instances that the client has, if this node can determine them.
    let client_etag = match poll.epoch {
        Some(epoch) => (epoch == view.epoch.0).then(|| etag_of(&view, &catalog)),
        None => if_none_match(headers),
    };
    drop((view, catalog));
    // A watcher has followed this peer's predecessor until its end, so the saved view can only be older.
    let has_newer = |known: &KnownMembers| wait.is_some() && client_etag.is_some() && known.is_saved();
    if let Some(wait) = wait {
        let _reader = shared.acquire_reader_permit()?;
        let is_newer = |known: &KnownMembers| match client_etag {
            _ if has_newer(known) => false,
            Some(etag) => etag_of(known.view(), known.catalog()) != etag,
            None => poll.epoch.is_none_or(|epoch| known.view().epoch.0 > epoch),
        };
        // A timeout is not an error. If the client's instances are still current, it gets a 304 below.
        let _ = timeout(wait, shared.known.subscribe().wait_for(is_newer)).await;
    }
    let (view, catalog) = shared.view_and_catalog()?;
    let etag =
        client_etag.filter(|_| has_newer(&shared.known.borrow())).unwrap_or_else(|| etag_of(&view, &catalog));
    let header = [(ETAG, format!("\"{etag}\""))];
    let epoch = view.epoch.0;
    Ok(match name {
        _ if client_etag == Some(etag) => (StatusCode::NOT_MODIFIED, header).into_response(),
        Some(name) => {
            let ServiceJson { service, instances } = filter.service(&view, &catalog, name);
            (header, Json(ServiceViewJson { epoch, service, instances })).into_response()
        }
        None => {
            (header, Json(ServicesJson { epoch, services: filter.services(&view, &catalog) })).into_response()
        }
    })
}
