//! The JSON form of a registration, which the HTTP API and the file share. The doc comments are public text.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::net::options::parse_duration;
use coterie_common::{ConsulFields, Health, ServiceInstance};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use super::id::RegistrationId;

/// An instance of a service, and its checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = RegistrationRequest)]
pub(crate) struct Definition {
    /// The name of the service: one lower-case DNS label.
    pub(crate) service: String,
    /// The port at which the instance listens. The default, 0, means that it has none.
    #[serde(default)]
    pub(crate) port: u16,
    /// The IP address or host name of the instance. The default is the peer's IP address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) address: Option<String>,
    /// Labels by which clients select instances.
    #[serde(default, deserialize_with = "or_empty", skip_serializing_if = "is_default")]
    pub(crate) tags: Vec<String>,
    /// Further facts for clients.
    #[serde(default, deserialize_with = "or_empty", skip_serializing_if = "is_default")]
    pub(crate) metadata: BTreeMap<String, String>,
    /// The instance's share of requests, from 1 to 65535. The default is 1.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) weight: Option<u16>,
    /// The weight while the instance is degraded. The default is `weight`, and 0 counts as 1.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) degraded_weight: Option<u16>,
    /// The checks. The instance has the worst health among them, and is healthy if it has none.
    #[serde(default, deserialize_with = "or_empty", skip_serializing_if = "is_default")]
    pub(crate) checks: Vec<CheckDefinition>,
    /// The fields that only Consul's API sets.
    #[serde(skip)]
    pub(crate) consul: Option<Arc<ConsulFields>>,
    /// The addresses of a program that has a network of its own, and that clients reach at the peer's address.
    #[serde(skip)]
    pub(crate) network: Vec<IpAddr>,
}

impl Definition {
    /// Returns the service, and the address and port at which clients reach it.
    pub(super) fn endpoint(&self) -> (&str, Option<&str>, u16) {
        (&self.service, self.address.as_deref(), self.port)
    }

    /// Returns the instance that the peer publishes.
    pub(crate) fn to_instance(&self, id: &str, health: Health) -> ServiceInstance {
        let degraded_weight = self.degraded_weight.filter(|_| health == Health::Degraded);
        let weight = degraded_weight.map(|weight| weight.max(1)).or(self.weight).unwrap_or(1);
        let mut instance = ServiceInstance::new(&self.service, self.port)
            .with_id(id)
            .with_weight(weight)
            .with_health(health);
        instance.address.clone_from(&self.address);
        instance.tags.clone_from(&self.tags);
        instance.metadata.clone_from(&self.metadata);
        instance.consul.clone_from(&self.consul);
        instance
    }
}

/// A health check. It has exactly one of `ttl`, `http`, `tcp` and `grpc`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[schema(as = CheckRequest)]
pub(crate) struct CheckDefinition {
    /// A name that is unique on this peer. The default is the instance's ID, a colon, and the check's position from 1.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) id: String,
    /// A name for people.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) name: String,
    /// A description for people.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) notes: String,
    /// The program reports its own health. The check fails this long after the last report.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) ttl: Option<Time>,
    /// The peer requests this URL. A 2xx status is healthy, and 429 is degraded.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) http: Option<String>,
    /// The peer connects to this `HOST:PORT`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) tcp: Option<String>,
    /// The peer asks the gRPC server at `HOST:PORT` for its health, or at `HOST:PORT/SERVICE` for that of one service.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) grpc: Option<String>,
    /// The time from the end of one probe to the start of the next. The default is 2s.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) interval: Option<Time>,
    /// The time after which a probe fails. The default is 1s.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) timeout: Option<Time>,
    /// The consecutive passed probes that make a failed check healthy again. The default is 2.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) rise: Option<u32>,
    /// The consecutive failed probes that make the check unhealthy. The default is 2.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) fall: Option<u32>,
    /// The consecutive failed probes that make the check degraded, until it reaches `fall`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) degraded_fall: Option<u32>,
    /// The method of the HTTP request. The default is `GET`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) method: Option<String>,
    /// The headers of the HTTP request.
    #[serde(deserialize_with = "or_empty", skip_serializing_if = "is_default")]
    pub(crate) headers: BTreeMap<String, String>,
    /// The body of the HTTP request.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) body: String,
    /// Whether an HTTP check follows redirects on the same host.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) follow_redirects: bool,
    /// Whether a TCP check also performs a TLS handshake, or a gRPC check uses TLS.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) tls: bool,
    /// Whether the check accepts any certificate.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) tls_skip_verify: bool,
    /// The name that the certificate must have. The default is the host.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) tls_server_name: Option<String>,
    /// The peer deregisters the instance when this check has been unhealthy and failing for this duration.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) deregister_after: Option<Time>,
    /// The health of a new check until its first result. The default is `unhealthy`, which also applies after a restart.
    /// A probe that is added to an available instance at the same address starts with that instance's health.
    #[serde(skip_serializing)]
    #[schema(value_type = Option<HealthJson>)]
    pub(crate) initial_health: Option<Health>,
    /// Whether a request on Consul's port is registering this check. That restarts its TTL.
    #[serde(skip)]
    pub(crate) is_consul_request: bool,
    /// The program and the arguments of a script check. Neither a request nor the registrations file can set them.
    #[serde(skip)]
    pub(crate) script: Vec<String>,
    /// The shell command of `--health-check`. Neither a request nor a file can set it.
    #[serde(skip)]
    pub(crate) command: Option<String>,
    /// Whether `--health-check` has written this check.
    #[serde(skip)]
    pub(crate) is_configured: bool,
    /// The ID that Consul would give this TTL check of a file, if that differs. Reports can use it.
    #[serde(skip)]
    pub(crate) alias: Option<String>,
    /// Whether a file of `--services-dir` defines this check.
    #[serde(skip)]
    pub(crate) is_declared: bool,
}

/// An instance with all its checks, or the checks of the node, as the files of `--services-dir` define them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Declaration {
    /// The file and the line of the definition.
    pub(crate) origin: String,
    pub(crate) definition: Definition,
}

/// All declarations of a peer.
pub(crate) type Declarations = BTreeMap<RegistrationId, Declaration>;

/// The health of a check or an instance. A degraded instance still takes requests.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = CheckHealth)]
#[expect(dead_code, reason = "it only describes `Health` in the OpenAPI document")]
pub(crate) enum HealthJson {
    Healthy,
    Degraded,
    Unhealthy,
}

/// A duration with a unit, such as `500ms`, `10s` or `2m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(as = CheckTime, value_type = String)]
pub(crate) struct Time(pub(crate) Duration);

impl TryFrom<String> for Time {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        parse_duration(&text).map(Time).map_err(|error| format!("duration {text:?}: {error}"))
    }
}

impl From<Time> for String {
    fn from(time: Time) -> Self {
        humantime::format_duration(time.0).to_string()
    }
}

/// Reads `null` as an empty collection. Go encodes an empty slice or map that way.
fn or_empty<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(input: D) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
