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
use coterie_common::{Catalog, Epoch, Instance, Tags, Version, View, check_service_name};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use utoipa::{IntoParams, ToSchema};

use crate::cursor::Cursor;
use crate::http::cluster_version::version_below;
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

/// A service on one member.
#[derive(Debug, Hash, Serialize, ToSchema)]
struct InstanceJson<'a> {
    /// The address of the service, as `IP:PORT`.
    address: String,
    /// The address of the member, as `IP:PORT`.
    member: String,
    /// The epoch at which the member joined.
    incarnation: u64,
    /// Whether the member reports the service as healthy.
    healthy: bool,
    /// Whether the member is draining.
    draining: bool,
    /// Whether the instance should get requests: it is healthy and not draining.
    available: bool,
    /// The member's tags.
    #[schema(value_type = std::collections::BTreeMap<String, String>)]
    tags: &'a Tags,
}

/// A service's name.
#[derive(ToSchema)]
#[schema(pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$")]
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
    /// Only instances whose member is draining, or only the others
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
}

impl FromRequestParts<HttpState> for Filter {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, _: &HttpState) -> Result<Self, Problem> {
        let Query(state) = Query::try_from_uri(&request.uri)?;
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(&request.uri)?;
        Ok(Filter { state, tags: RequiredTags::parse(&pairs)? })
    }
}

impl Filter {
    /// Returns the matching instances of `service`, each with its member's tags.
    pub(crate) fn instances<'a>(
        &self,
        view: &'a View,
        catalog: &Catalog,
        service: &str,
    ) -> Vec<(Instance, &'a Tags)> {
        let StateQuery { available, healthy, draining } = self.state;
        let has_state = |instance: &Instance| {
            available.is_none_or(|wanted| wanted == instance.is_available())
                && healthy.is_none_or(|wanted| wanted == instance.is_healthy)
                && draining.is_none_or(|wanted| wanted == instance.is_draining)
        };
        let with_tags = |instance: Instance| Some((instance, &view.get(instance.member)?.tags));
        let instances = catalog.instances(service).filter(has_state).filter_map(with_tags);
        instances.filter(|(_, tags)| self.tags.are_in(tags)).collect()
    }

    fn service<'a>(&self, view: &'a View, catalog: &Catalog, service: &'a str) -> ServiceJson<'a> {
        let describe = |(instance, tags): (Instance, &'a Tags)| InstanceJson {
            address: instance.address().to_string(),
            member: instance.member.address.to_string(),
            incarnation: instance.member.incarnation.0,
            healthy: instance.is_healthy,
            draining: instance.is_draining,
            available: instance.is_available(),
            tags,
        };
        ServiceJson {
            service,
            instances: self.instances(view, catalog, service).into_iter().map(describe).collect(),
        }
    }

    fn services<'a>(&self, view: &'a View, catalog: &'a Catalog) -> Vec<ServiceJson<'a>> {
        let services = catalog.names().map(|name| self.service(view, catalog, name));
        services.filter(|service| !service.instances.is_empty()).collect()
    }
}

/// List services
///
/// Returns the instances that this node knows, which may lag behind the seeds. To long-poll, send `wait` together with
/// `epoch` or `If-None-Match`. The status is 409 if the cluster needs `coterie upgrade` first.
#[utoipa::path(
    get,
    path = "/v1/services",
    params(
        StateQuery,
        ("tag" = inline(Option<Vec<TagFilter>>), Query, description = "A tag that the member must have, for example `zone=a`. Repeatable"),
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
/// `If-None-Match`. The status is 409 if the cluster needs `coterie upgrade` first.
#[utoipa::path(
    get,
    path = "/v1/services/{name}",
    params(
        ("name" = inline(ServiceName), Path, description = "The name of the service, for example `web`"),
        StateQuery,
        ("tag" = inline(Option<Vec<TagFilter>>), Query, description = "A tag that the member must have, for example `zone=a`. Repeatable"),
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
    check_service_name(name).map_err(|error| Problem::bad_request(error.to_string()))
}

/// Fails while the node has no view, or if the cluster's version has no services.
pub(crate) async fn check_catalog(shared: &HttpState) -> Result<(), Problem> {
    let (view, catalog) = shared.view_and_catalog()?;
    let needed = Version::FOURTH;
    if catalog.names().next().is_none()
        && let Some(version) = version_below(shared, &view, needed).await
    {
        let detail = format!(
            "services need cluster version {needed}, but the cluster is at version {version}; run `coterie upgrade`"
        );
        return Err(Problem(StatusCode::CONFLICT, detail));
    }
    Ok(())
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
    check_catalog(shared).await?;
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
    if let Some(wait) = wait {
        let _reader = shared.acquire_reader_permit()?;
        let is_newer = |known: &KnownMembers| match client_etag {
            Some(etag) => etag_of(known.view(), known.catalog()) != etag,
            None => poll.epoch.is_none_or(|epoch| known.view().epoch.0 > epoch),
        };
        // A timeout is not an error. If the client's instances are still current, it gets a 304 below.
        let _ = timeout(wait, shared.known.subscribe().wait_for(is_newer)).await;
    }
    let (view, catalog) = shared.view_and_catalog()?;
    let etag = etag_of(&view, &catalog);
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
