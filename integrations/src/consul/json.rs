//! Members and instances in the forms of Consul's nodes, services and checks.

use std::collections::BTreeMap;
use std::net::IpAddr;

use coterie_common::{Endpoint, Health, Member, ServiceInstance, Tags};
use serde::Serialize;

use super::directory::{Directory, Subject, is_draining, is_plain};

pub(super) const PASSING: &str = "passing";
pub(super) const WARNING: &str = "warning";
pub(super) const CRITICAL: &str = "critical";

/// The name of the check of a draining instance. Spring Cloud recognises maintenance by this exact name.
pub(super) const INSTANCE_DRAIN_CHECK: &str = "Service Maintenance Mode";

/// The ID, or its prefix, and the name of each check that the catalog shows.
const MEMBERSHIP: (&str, &str) = ("serfHealth", "Cluster membership");
const HEALTH: (&str, &str) = ("service:", "Health of the instance");
const NODE_DRAIN: (&str, &str) = ("_node_maintenance", "Node Maintenance Mode");
const INSTANCE_DRAIN: (&str, &str) = ("_service_maintenance:", INSTANCE_DRAIN_CHECK);

pub(super) const CHECK_IDS: [&str; 4] = [MEMBERSHIP.0, HEALTH.0, NODE_DRAIN.0, INSTANCE_DRAIN.0];
pub(super) const CHECK_NAMES: [&str; 4] = [MEMBERSHIP.1, HEALTH.1, NODE_DRAIN.1, INSTANCE_DRAIN.1];

/// The type of the checks that stand for a drain.
pub(super) const MAINTENANCE: &str = "maintenance";

/// Returns the status of a check with this result.
pub(super) fn status(health: Health) -> &'static str {
    match health {
        Health::Healthy => PASSING,
        Health::Degraded => WARNING,
        Health::Unhealthy => CRITICAL,
    }
}

/// Returns the tags of an instance. A plain service has none of its own, and passes its member's as `member_tags`.
pub(super) fn service_tags(instance: &ServiceInstance, member_tags: Option<&Tags>) -> Vec<String> {
    let of_member = member_tags.into_iter().flatten().map(|(key, value)| format!("{key}={value}"));
    instance.tags.iter().cloned().chain(of_member).collect()
}

/// Returns the name of an instance's service as its client wrote it.
pub(super) fn service_name(instance: &ServiceInstance) -> &str {
    instance.consul.as_ref().and_then(|it| it.spelling.as_deref()).unwrap_or(&instance.service)
}

/// Returns an ID in the form of a UUID. It differs for each admission of a member.
pub(super) fn node_id(member: &Member) -> String {
    let (run, port) = (member.life.0, member.id.address.port());
    let incarnation = member.id.incarnation.0 & 0xffff_ffff_ffff;
    format!(
        "{:08x}-{:04x}-{:04x}-{port:04x}-{incarnation:012x}",
        run >> 32,
        (run >> 16) & 0xffff,
        run & 0xffff
    )
}

/// Returns the keys under which `TaggedAddresses` lists an address of this family.
fn address_keys(ip: IpAddr) -> [&'static str; 2] {
    if ip.is_ipv4() { ["lan_ipv4", "wan_ipv4"] } else { ["lan_ipv6", "wan_ipv6"] }
}

/// An object without fields.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct EmptyJson {}

/// The proxy settings of a service that is no proxy.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ProxyJson {
    mesh_gateway: EmptyJson,
    expose: EmptyJson,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct IndexesJson {
    create_index: u64,
    modify_index: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NodeJson<'a> {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: IpAddr,
    datacenter: &'a str,
    tagged_addresses: BTreeMap<&'static str, IpAddr>,
    meta: &'a Tags,
    #[serde(flatten)]
    indexes: IndexesJson,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaggedAddressJson<'a> {
    address: &'a str,
    port: u16,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct WeightsJson {
    passing: u16,
    warning: u16,
}

/// An instance, as its own agent lists it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: Vec<String>,
    /// Empty if the instance has the address of its node.
    address: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tagged_addresses: BTreeMap<&'a str, TaggedAddressJson<'a>>,
    meta: &'a BTreeMap<String, String>,
    port: u16,
    weights: WeightsJson,
    enable_tag_override: bool,
}

impl<'a> ServiceJson<'a> {
    pub(super) fn new(instance: &'a ServiceInstance, tags: Vec<String>) -> Self {
        let address = instance.address.as_deref().unwrap_or_default();
        let keys = address.parse().into_iter().flat_map(address_keys);
        let mut tagged_addresses: BTreeMap<&str, _> =
            keys.map(|key| (key, TaggedAddressJson { address, port: instance.port })).collect();
        for (key, given) in instance.consul.iter().flat_map(|it| &it.tagged_addresses) {
            tagged_addresses.insert(key, TaggedAddressJson { address: &given.address, port: given.port });
        }
        ServiceJson {
            id: &instance.id,
            service: service_name(instance),
            tags,
            address,
            tagged_addresses,
            meta: &instance.metadata,
            port: instance.port,
            weights: WeightsJson { passing: instance.weight, warning: instance.weight },
            enable_tag_override: instance.consul.as_ref().is_some_and(|it| it.enable_tag_override),
        }
    }
}

/// An instance, as the catalog lists it beside its node.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NodeServiceJson<'a> {
    #[serde(flatten)]
    service: ServiceJson<'a>,
    proxy: ProxyJson,
    connect: EmptyJson,
    #[serde(flatten)]
    indexes: IndexesJson,
}

/// An instance and its node in one object.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CatalogServiceJson<'a> {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: IpAddr,
    datacenter: &'a str,
    tagged_addresses: BTreeMap<&'static str, IpAddr>,
    node_meta: &'a Tags,
    service_kind: &'static str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: Vec<String>,
    service_address: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    service_tagged_addresses: BTreeMap<&'a str, TaggedAddressJson<'a>>,
    service_weights: WeightsJson,
    service_meta: &'a BTreeMap<String, String>,
    service_port: u16,
    service_enable_tag_override: bool,
    service_proxy: ProxyJson,
    service_connect: EmptyJson,
    #[serde(flatten)]
    indexes: IndexesJson,
}

impl<'a> CatalogServiceJson<'a> {
    pub(super) fn new(node: NodeJson<'a>, service: NodeServiceJson<'a>) -> Self {
        let NodeServiceJson { service, proxy, connect, indexes } = service;
        CatalogServiceJson {
            id: node.id,
            node: node.node,
            address: node.address,
            datacenter: node.datacenter,
            tagged_addresses: node.tagged_addresses,
            node_meta: node.meta,
            service_kind: "",
            service_id: service.id,
            service_name: service.service,
            service_tags: service.tags,
            service_address: service.address,
            service_tagged_addresses: service.tagged_addresses,
            service_weights: service.weights,
            service_meta: service.meta,
            service_port: service.port,
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: proxy,
            service_connect: connect,
            indexes,
        }
    }
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CheckJson<'a> {
    node: String,
    #[serde(rename = "CheckID")]
    check_id: String,
    name: &'static str,
    pub(super) status: &'static str,
    notes: &'static str,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: Vec<String>,
    r#type: &'static str,
    definition: EmptyJson,
    #[serde(flatten)]
    indexes: IndexesJson,
}

/// Describes the members and instances of a directory.
#[derive(Clone, Copy)]
pub(super) struct Renderer<'a> {
    pub(super) directory: &'a Directory,
    datacenter: &'a str,
}

impl<'a> Renderer<'a> {
    pub(super) fn new(directory: &'a Directory, datacenter: &'a str) -> Self {
        Renderer { directory, datacenter }
    }

    /// Returns the indexes of a node. `Member::updated` would change the answer for one service whenever another
    /// service of the member changes.
    fn node_indexes(member: &Member) -> IndexesJson {
        IndexesJson { create_index: member.id.incarnation.0, modify_index: member.id.incarnation.0 }
    }

    fn service_indexes(self, endpoint: &Endpoint) -> IndexesJson {
        let modify_index = self.directory.index(&Subject::Service(endpoint.instance.service.clone()));
        IndexesJson { create_index: endpoint.member.incarnation.0, modify_index }
    }

    pub(super) fn node(self, member: &'a Member) -> NodeJson<'a> {
        let address = member.id.address.ip();
        let keys = ["lan", "wan"].into_iter().chain(address_keys(address));
        NodeJson {
            id: node_id(member),
            node: self.directory.names().name(member),
            address,
            datacenter: self.datacenter,
            tagged_addresses: keys.map(|key| (key, address)).collect(),
            meta: &member.tags,
            indexes: Self::node_indexes(member),
        }
    }

    /// Returns the tags of an instance of `member`.
    pub(super) fn tags(self, member: &Member, endpoint: &Endpoint) -> Vec<String> {
        let is_plain = is_plain(self.directory.catalog(), endpoint);
        service_tags(&endpoint.instance, is_plain.then_some(&member.tags))
    }

    pub(super) fn service<'e>(self, member: &Member, endpoint: &'e Endpoint) -> NodeServiceJson<'e> {
        NodeServiceJson {
            service: ServiceJson::new(&endpoint.instance, self.tags(member, endpoint)),
            proxy: ProxyJson::default(),
            connect: EmptyJson {},
            indexes: self.service_indexes(endpoint),
        }
    }

    /// Returns the check that a member in the view always passes.
    fn membership_check(self, member: &Member) -> CheckJson<'static> {
        CheckJson {
            node: self.directory.names().name(member),
            check_id: MEMBERSHIP.0.to_owned(),
            name: MEMBERSHIP.1,
            status: PASSING,
            notes: "",
            output: "",
            service_id: "",
            service_name: "",
            service_tags: Vec::new(),
            r#type: "",
            definition: EmptyJson {},
            indexes: Self::node_indexes(member),
        }
    }

    /// Returns the checks that concern all instances of `member`.
    pub(super) fn node_checks(self, member: &Member) -> Vec<CheckJson<'static>> {
        let membership = self.membership_check(member);
        let drain = is_draining(self.directory.catalog(), member.id).then(|| CheckJson {
            check_id: NODE_DRAIN.0.to_owned(),
            name: NODE_DRAIN.1,
            status: CRITICAL,
            r#type: MAINTENANCE,
            ..membership.clone()
        });
        drain.into_iter().chain([membership]).collect()
    }

    /// Returns the checks of one instance. Each instance has one, because some clients skip an instance without any.
    pub(super) fn service_checks<'e>(self, member: &Member, endpoint: &'e Endpoint) -> Vec<CheckJson<'e>> {
        let instance = &*endpoint.instance;
        let health = CheckJson {
            check_id: format!("{}{}", HEALTH.0, instance.id),
            name: HEALTH.1,
            status: status(instance.health),
            output: instance.reason.as_deref().unwrap_or_default(),
            service_id: &instance.id,
            service_name: service_name(instance),
            service_tags: self.tags(member, endpoint),
            indexes: self.service_indexes(endpoint),
            ..self.membership_check(member)
        };
        let drain = instance.is_draining.then(|| CheckJson {
            check_id: format!("{}{}", INSTANCE_DRAIN.0, instance.id),
            name: INSTANCE_DRAIN.1,
            status: CRITICAL,
            output: "",
            r#type: MAINTENANCE,
            ..health.clone()
        });
        drain.into_iter().chain([health]).collect()
    }
}
