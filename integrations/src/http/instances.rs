//! The fields that describe an instance in every route that lists instances.

use std::collections::BTreeMap;

use coterie_common::{Endpoint, Health};
use serde::Serialize;
use utoipa::ToSchema;

/// The properties that a member has declared for an instance.
#[derive(Debug, Hash, Serialize, ToSchema)]
pub(crate) struct InstanceDetailsJson {
    /// The ID of the instance, which is unique within its member. By default it is the name of the service.
    id: String,
    /// The IP address or the host name of the instance. By default it is the member's IP address.
    host: String,
    /// The port of the instance. Null if it has none.
    #[schema(required = true)]
    port: Option<u16>,
    /// The tags of the instance.
    instance_tags: Vec<String>,
    /// The metadata of the instance.
    metadata: BTreeMap<String, String>,
    /// The share of requests that the instance should get, relative to the other instances. At least 1.
    weight: u16,
    /// `healthy`, `degraded` or `unhealthy`. A degraded instance still gets requests.
    health: String,
    /// Why the instance is not healthy, such as `ready: status 503`. Present only if its member has sent a reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

impl From<&Endpoint> for InstanceDetailsJson {
    fn from(endpoint: &Endpoint) -> Self {
        let instance = &endpoint.instance;
        InstanceDetailsJson {
            id: instance.id.clone(),
            host: endpoint.host(),
            port: port_of(endpoint),
            instance_tags: instance.tags.clone(),
            metadata: instance.metadata.clone(),
            weight: instance.weight,
            health: instance.health.to_string(),
            reason: instance.reason.clone(),
        }
    }
}

/// Returns the port of `endpoint`, if it has one.
pub(crate) fn port_of(endpoint: &Endpoint) -> Option<u16> {
    Some(endpoint.instance.port).filter(|port| *port != 0)
}

/// Returns `HOST:PORT`, if `endpoint` has a port. A client would add a default port to a bare host.
pub(crate) fn address_of(endpoint: &Endpoint) -> Option<String> {
    port_of(endpoint).map(|_| endpoint.authority())
}

/// Returns the value of the released fields `healthy`, which are true for a degraded instance too.
pub(crate) fn is_healthy(endpoint: &Endpoint) -> bool {
    endpoint.instance.health != Health::Unhealthy
}
