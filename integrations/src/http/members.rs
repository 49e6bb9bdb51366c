//! The `/v1/view` and `/v1/members` routes.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::header::ETAG;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use coterie_common::wire::message::ClusterId;
use coterie_common::{
    Address, Advertisement, Catalog, Endpoint, Epoch, Member, MemberId, Service, Tags, View,
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use utoipa::ToSchema;

use crate::http::deaths::EndedJson;
use crate::http::instances::InstanceDetailsJson;
use crate::http::long_poll::{if_none_match, parse_wait};
use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::known::KnownMembers;

/// A member of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub struct MemberJson<'a> {
    /// The member's address, as `IP:PORT`.
    address: String,
    /// The epoch at which the member joined. A peer that joins again gets a higher incarnation.
    incarnation: u64,
    /// The member's tags.
    tags: &'a BTreeMap<String, String>,
    /// The services that the member offers at a port of its own IP address, by name. `instances` is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    services: Option<BTreeMap<String, MemberServiceJson>>,
    /// Whether the member is draining.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    draining: Option<bool>,
    /// All instances of the member.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    instances: Option<Vec<MemberInstanceJson>>,
}

/// An instance that a member advertises.
#[derive(Debug, Serialize, ToSchema)]
struct MemberInstanceJson {
    /// The name of the service.
    service: String,
    /// Whether the instance or its member is draining.
    draining: bool,
    #[serde(flatten)]
    details: InstanceDetailsJson,
}

fn instances_of(catalog: &Catalog, member: MemberId) -> Vec<MemberInstanceJson> {
    let describe = |endpoint: &Endpoint| MemberInstanceJson {
        service: endpoint.instance.service.clone(),
        draining: endpoint.is_draining(),
        details: endpoint.into(),
    };
    catalog.endpoints_of(member).iter().map(describe).collect()
}

/// A service that a member advertises.
#[derive(Debug, Serialize, ToSchema)]
struct MemberServiceJson {
    /// The service's port at the member's IP address.
    port: u16,
    /// Whether the member reports the service as healthy.
    healthy: bool,
}

/// Returns a member's services, and whether it is draining.
fn services_of(advertisement: Option<&Advertisement>) -> (BTreeMap<String, MemberServiceJson>, bool) {
    let Some(Advertisement { services, is_draining }) = advertisement else { return Default::default() };
    let describe = |(name, service): (&String, &Service)| {
        (name.clone(), MemberServiceJson { port: service.port, healthy: service.is_healthy })
    };
    (services.iter().map(describe).collect(), *is_draining)
}

impl<'a> MemberJson<'a> {
    /// Describes `member` with its services and drain state, which the conversion from a `Member` omits.
    pub fn new(member: &'a Member, catalog: &Catalog) -> Self {
        let (services, draining) = services_of(catalog.advertisement_of(member.id));
        let instances = Some(instances_of(catalog, member.id));
        MemberJson { services: Some(services), draining: Some(draining), instances, ..member.into() }
    }
}

impl<'a> From<&'a Member> for MemberJson<'a> {
    fn from(member: &'a Member) -> Self {
        let address = member.id.address.to_string();
        MemberJson {
            address,
            incarnation: member.id.incarnation.0,
            tags: &member.tags,
            services: None,
            draining: None,
            instances: None,
        }
    }
}

/// A view: the member list at one epoch.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ViewJson<'a> {
    /// The version of the view. It increases with every change.
    epoch: u64,
    /// The members at that epoch.
    members: Vec<MemberJson<'a>>,
    /// The cluster ID, as 32 hexadecimal digits. It changes after a new bootstrap, a recovery or a restore.
    cluster_id: Option<String>,
}

impl<'a> ViewJson<'a> {
    pub(crate) fn new(view: &'a View, catalog: &Catalog) -> Self {
        ViewJson {
            epoch: view.epoch.0,
            members: view.members().map(|member| MemberJson::new(member, catalog)).collect(),
            cluster_id: view.cluster().map(ClusterId::to_hex),
        }
    }
}

/// The query of `/v1/view`: the epoch that the client has, and how long to wait for a newer one.
#[derive(Debug, Deserialize)]
pub(crate) struct ViewQuery {
    epoch: Option<u64>,
    wait: Option<String>,
}

/// The current and former members at one address.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = LivesJson)]
pub(crate) struct AddressHistoryJson {
    /// The address, as `IP:PORT`.
    address: String,
    /// The incarnation of the current member. Null if the address has no member.
    incarnation: Option<u64>,
    /// The tags of the current member. Empty if the address has no member.
    tags: BTreeMap<String, String>,
    /// The services of the current member, by name. Empty if the address has no member.
    services: BTreeMap<String, MemberServiceJson>,
    /// Whether the current member is draining.
    draining: bool,
    /// All instances of the current member. Empty if the address has no member.
    instances: Vec<MemberInstanceJson>,
    /// The departures from this address, newest first. Null if no seed answers.
    ended: Option<Vec<EndedJson>>,
}

/// Get the view
///
/// Returns this node's view, which may lag behind the seeds. To long-poll, send `wait` together with `epoch` or
/// `If-None-Match`. `If-None-Match` is safer, because epochs can repeat if all data directories are lost or rolled
/// back to older copies.
#[utoipa::path(
    get,
    path = "/v1/view",
    params(
        ("epoch" = Option<u64>, Query, format = "uint64", maximum = 18_446_744_073_709_551_615_usize,
            description = "The epoch that the client already has"),
        ("wait" = Option<String>, Query, pattern = "^[0-9]{1,3}(ms|s)$",
            description = "How long to wait for a newer view, for example `30s`. Capped at 60 s")
    ),
    responses((status = 200, description = "The view", body = ViewJson), (status = 304, description = "The view has not changed"), Problem)
)]
pub(crate) async fn view(
    State(shared): State<HttpState>,
    query: Result<Query<ViewQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let Query(query) = query?;
    let tag = if_none_match(&headers);
    let mut known = shared.known.subscribe();
    // The client has this node's present view. If the seeds are restored meanwhile, the next epoch may be any number.
    let current = Some(known.borrow().cursor()).filter(|newest| query.epoch == Some(newest.epoch.0));
    let has_changed = |known: &KnownMembers| current.is_some_and(|current| known.cursor() != current);
    if let Some(wait) = query.wait {
        let wait = parse_wait(&wait)?;
        let _reader = shared.acquire_reader_permit()?;
        let is_newer = |known: &KnownMembers| match (query.epoch, &tag) {
            // Compare whole cursors, because epochs restart if the seeds lose their data.
            (None, Some(tag)) => known.cursor() != *tag,
            (epoch, _) => known.view().epoch > epoch.map_or_default(Epoch) || has_changed(known),
        };
        // A timeout is not an error. If the client's view is still current, it gets a 304 below.
        let _ = timeout(wait, known.wait_for(is_newer)).await;
    }
    // One borrow, because the node may change its view between two.
    let (view, catalog, newest) = shared
        .loaded()
        .map(|known| (Arc::clone(known.view()), Arc::clone(known.catalog()), known.cursor()))?;
    let is_known = query
        .epoch
        .map_or(tag == Some(newest), |epoch| epoch == view.epoch.0 && current.is_none_or(|it| it == newest));
    let tag = [(ETAG, format!("\"{newest}\""))];
    Ok(if is_known {
        (StatusCode::NOT_MODIFIED, tag).into_response()
    } else {
        (tag, Json(ViewJson::new(&view, &catalog))).into_response()
    })
}

/// A tag as `KEY=VALUE`.
#[derive(ToSchema)]
#[schema(pattern = "^[^=]+=")]
#[expect(dead_code, reason = "it describes a query parameter")]
pub(crate) struct TagFilter(String);

/// The tags that the `tag` parameters of a query require.
#[derive(Debug, Default)]
pub(crate) struct RequiredTags(Vec<(String, String)>);

impl RequiredTags {
    pub(crate) fn parse(query: &[(String, String)]) -> Result<Self, Problem> {
        Self::parse_named("tag", query)
    }

    /// Parses the `KEY=VALUE` pairs of the repeatable `parameter`.
    pub(crate) fn parse_named(parameter: &str, query: &[(String, String)]) -> Result<Self, Problem> {
        let tags = query.iter().filter(|(name, _)| name == parameter).map(|(_, filter)| {
            let tag = filter.split_once('=').filter(|(key, _)| !key.is_empty());
            tag.map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or_else(|| {
                Problem::bad_request(format!(
                    "invalid {parameter}={filter}: expected KEY=VALUE, as in {parameter}=role=cache"
                ))
            })
        });
        tags.collect::<Result<_, _>>().map(RequiredTags)
    }

    pub(crate) fn are_in(&self, tags: &Tags) -> bool {
        self.0.iter().all(|(key, value)| tags.get(key) == Some(value))
    }
}

/// List members
#[utoipa::path(
    get,
    path = "/v1/members",
    params((
        "tag" = inline(Option<Vec<TagFilter>>), Query,
        description = "A required tag, for example `role=cache`. If repeated, a member must have all of the tags"
    )),
    responses((status = 200, description = "The members that have all the given tags", body = [MemberJson]), Problem)
)]
pub(crate) async fn members(
    State(shared): State<HttpState>,
    query: Result<Query<Vec<(String, String)>>, QueryRejection>,
) -> Result<Response, Problem> {
    let Query(query) = query?;
    let required = RequiredTags::parse(&query)?;
    let (view, catalog) = shared.view_and_catalog()?;
    let mut members = ViewJson::new(&view, &catalog).members;
    members.retain(|member| required.are_in(member.tags));
    Ok(Json(members).into_response())
}

/// Get a member and the history of its address
#[utoipa::path(
    get,
    path = "/v1/members/{address}",
    params(("address" = String, Path, description = "The member's address, for example `10.0.0.7:6001`")),
    responses((status = 200, description = "The member at the address and its predecessors", body = AddressHistoryJson), Problem)
)]
pub(crate) async fn member(
    State(shared): State<HttpState>,
    address: Result<Path<String>, PathRejection>,
) -> Result<Json<AddressHistoryJson>, Problem> {
    let Path(address) = address?;
    let parsed: Address = address
        .parse()
        .map_err(|_| Problem::bad_request(format!("{address:?} is not an address; expected IP:PORT")))?;
    let (view, catalog) = shared.view_and_catalog()?;
    let member = view.at(parsed);
    let ended = match shared.departures_where(|tombstone| tombstone.id.address == parsed).await {
        // The address has no member now, and only the seeds know whether it had one.
        Err(problem) if member.is_none() => return Err(problem),
        ended => ended.ok(),
    };
    if member.is_none() && ended.as_ref().is_none_or(Vec::is_empty) {
        return Err(Problem::not_found(format!("{address} is not a member and has no recorded departure")));
    }
    let incarnation = member.map(|member| member.id.incarnation.0);
    let tags = member.map_or_default(|member| member.tags.clone());
    let (services, draining) = services_of(member.and_then(|member| catalog.advertisement_of(member.id)));
    let instances = member.map_or_default(|member| instances_of(&catalog, member.id));
    let address = parsed.to_string();
    Ok(Json(AddressHistoryJson { address, incarnation, tags, services, draining, instances, ended }))
}
