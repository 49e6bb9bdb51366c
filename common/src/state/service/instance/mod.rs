//! Instances with an ID, an address, tags, metadata and a weight.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::consul_fields::ConsulFields;
use super::{Advertisement, Service, ServiceError, check_catalog_name, check_service_name};
use crate::base::limits::{
    CONSUL_INSTANCE_BYTES_MAX, HEALTH_REASON_BYTES_MAX, INSTANCE_BYTES_MAX, INSTANCE_BYTES_PER_MEMBER_MAX,
    INSTANCE_ID_BYTES_MAX, INSTANCES_PER_MEMBER_MAX,
};
use crate::base::short_line::{is_short_line, short_line};
use crate::{Epoch, EventLine, MemberId};

mod encoding;

/// The maximum length of a host name in DNS, in bytes.
const HOST_NAME_BYTES_MAX: usize = 253;

/// The maximum length of one label of a host name, in bytes.
const LABEL_BYTES_MAX: usize = 63;

/// The health that a member reports for one of its instances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// The instance takes requests.
    #[default]
    Healthy,
    /// The instance takes requests, but a check warns about it.
    Degraded,
    /// The instance must get no requests.
    Unhealthy,
}

impl From<bool> for Health {
    /// Converts `true` to `Healthy` and `false` to `Unhealthy`.
    fn from(is_healthy: bool) -> Self {
        if is_healthy { Health::Healthy } else { Health::Unhealthy }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Health::Healthy => "healthy",
            Health::Degraded => "degraded",
            Health::Unhealthy => "unhealthy",
        })
    }
}

/// An instance of a service, as its member registers it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ServiceInstance {
    /// The name of this instance among those of its member.
    pub id: String,
    /// The name of the service.
    pub service: String,
    /// The port at which the instance listens, or 0 if it has none.
    pub port: u16,
    /// The IP address or host name of the instance. `None` stands for the member's IP address.
    pub address: Option<String>,
    /// Labels by which clients select instances.
    pub tags: Vec<String>,
    /// Further facts for clients.
    pub metadata: BTreeMap<String, String>,
    /// The instance's share of requests, relative to the other instances. It is at least 1.
    pub weight: u16,
    /// The instance's health.
    pub health: Health,
    /// Whether this instance alone is in maintenance mode.
    pub is_draining: bool,
    /// Why the instance is not healthy, such as `ready: status 503`. It is one line of at most 64 bytes, which every
    /// member can read.
    pub reason: Option<String>,
    /// The fields that only Consul's API shows, if any is set.
    #[doc(hidden)]
    pub consul: Option<Arc<ConsulFields>>,
}

impl ServiceInstance {
    /// Creates a healthy instance at `port` of the member's IP address. Its ID is the service's name, and its weight is 1.
    pub fn new(service: impl Into<String>, port: u16) -> Self {
        let service = service.into();
        ServiceInstance {
            id: service.clone(),
            service,
            port,
            address: None,
            tags: Vec::new(),
            metadata: BTreeMap::new(),
            weight: 1,
            health: Health::Healthy,
            is_draining: false,
            reason: None,
            consul: None,
        }
    }

    /// Sets the ID.
    #[must_use]
    pub fn with_id(self, id: impl Into<String>) -> Self {
        ServiceInstance { id: id.into(), ..self }
    }

    /// Sets the IP address or host name.
    #[must_use]
    pub fn with_address(self, address: impl Into<String>) -> Self {
        ServiceInstance { address: Some(address.into()), ..self }
    }

    /// Adds a tag.
    #[must_use]
    pub fn with_tag(mut self, tag: impl Into<String>) -> Self {
        self.tags.push(tag.into());
        self
    }

    /// Sets one key of the metadata.
    #[must_use]
    pub fn with_metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.insert(key.into(), value.into());
        self
    }

    /// Sets the weight.
    #[must_use]
    pub fn with_weight(self, weight: u16) -> Self {
        ServiceInstance { weight, ..self }
    }

    /// Sets the health. A change of it clears the reason.
    #[must_use]
    pub fn with_health(self, health: Health) -> Self {
        let reason = self.reason.filter(|_| health == self.health);
        ServiceInstance { health, reason, ..self }
    }

    /// Returns whether the instance can take requests, unless its member is draining.
    pub fn is_available(&self) -> bool {
        self.health != Health::Unhealthy && !self.is_draining
    }

    /// Returns the size that counts against the limits, in bytes. It does not depend on the health, its reason or maintenance
    /// mode.
    pub fn size(&self) -> usize {
        encoding::size_without_reason(self)
    }

    /// Checks each field, and the size.
    pub fn check(&self) -> Result<(), ServiceError> {
        check_service_name(&self.service).map_err(|error| ServiceError::Invalid(error.to_string()))?;
        self.check_fields(INSTANCE_BYTES_MAX)
    }

    /// Like [`check`](Self::check), but allows the names and the size that Consul's API can register.
    #[doc(hidden)]
    pub fn check_for_catalog(&self) -> Result<(), ServiceError> {
        check_catalog_name(&self.service).map_err(ServiceError::Invalid)?;
        self.check_fields(CONSUL_INSTANCE_BYTES_MAX)
    }

    /// Returns whether both instances receive the same requests.
    #[doc(hidden)]
    pub fn has_target_of(&self, other: &ServiceInstance) -> bool {
        (&self.service, &self.address, self.port) == (&other.service, &other.address, other.port)
    }

    /// Returns what stays of this instance if its replacement is `refused`: the definition, with the replacement's state.
    ///
    /// If the replacement is elsewhere, its health does not describe this instance, which is then unhealthy.
    #[doc(hidden)]
    pub fn after_refusal_of(&self, refused: &ServiceInstance) -> Arc<Self> {
        let (health, reason) = if self.has_target_of(refused) {
            (refused.health, refused.reason.clone())
        } else {
            (Health::Unhealthy, None)
        };
        Arc::new(ServiceInstance { health, reason, is_draining: refused.is_draining, ..self.clone() })
    }

    fn check_fields(&self, bytes_max: usize) -> Result<(), ServiceError> {
        let has_control = |text: &str| text.chars().any(char::is_control);
        if !(1..=INSTANCE_ID_BYTES_MAX).contains(&self.id.len()) || has_control(&self.id) {
            return Err(ServiceError::Invalid(format!(
                "an instance of {} has an invalid ID: use 1 to {INSTANCE_ID_BYTES_MAX} bytes without control characters",
                self.service
            )));
        }
        let (id, size) = (&self.id, self.size());
        if size > bytes_max {
            return Err(ServiceError::Limit(format!(
                "instance {id:?} takes {size} bytes with its tags and metadata; the limit is {bytes_max}"
            )));
        }
        let problem = if let Some(address) = self.address.as_deref().filter(|address| !is_host(address)) {
            format!(
                "the address {address:?}: use the IP address or host name that clients connect to, without a port"
            )
        } else if self.weight == 0 {
            "weight 0: use 1 to 65535".to_owned()
        } else if let Some(tag) = self.tags.iter().find(|tag| has_control(tag)) {
            format!("a control character in the tag {tag:?}")
        } else if let Some(key) = self.metadata.keys().find(|key| key.is_empty() || has_control(key)) {
            format!("the metadata key {key:?}: a key must not be empty or contain a control character")
        } else if self.reason.as_ref().is_some_and(|it| !is_short_line(it, HEALTH_REASON_BYTES_MAX)) {
            format!("an invalid reason: use one line of at most {HEALTH_REASON_BYTES_MAX} bytes")
        } else if let Some(problem) = self.consul.as_ref().and_then(|it| it.find_problem(&self.service)) {
            problem
        } else {
            return Ok(());
        };
        Err(ServiceError::Invalid(format!("instance {id:?} has {problem}")))
    }

    /// Returns the instance as a [`Service`] of `member`, if that has the same name and address.
    fn as_service(&self, member: MemberId) -> Option<Service> {
        let is_at_member = self.address.as_ref().is_none_or(|it| it.parse() == Ok(member.address.ip()));
        let is_expressible = is_at_member && self.port != 0 && check_service_name(&self.service).is_ok();
        is_expressible.then(|| Service { port: self.port, is_healthy: self.is_available() })
    }
}

/// Returns the reason of an instance whose `check` has the short `result`. A long name is cut, so that the result stays.
pub fn health_reason(check: &str, result: &str) -> String {
    let check = short_line(check, HEALTH_REASON_BYTES_MAX.saturating_sub(result.len() + 2));
    short_line(&format!("{check}: {result}"), HEALTH_REASON_BYTES_MAX)
}

/// Returns whether `text` is a host name, or an IP address that names one host.
pub(crate) fn is_host(text: &str) -> bool {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return !ip.to_canonical().is_unspecified();
    }
    let name = text.trim_suffix('.');
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    // A name such as 10.0.0.256 is a mistyped IP address. A single label of digits may be a container's ID.
    let is_numeric = name.contains('.') && name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    name.len() <= HOST_NAME_BYTES_MAX && name.split('.').all(is_label) && !is_numeric
}

/// Checks the instances of one member. They must be in ascending order of their IDs.
pub fn check_instances<'a>(
    instances: impl IntoIterator<Item = &'a ServiceInstance>,
) -> Result<(), ServiceError> {
    let instances: Vec<_> = instances.into_iter().collect();
    instances.iter().try_for_each(|instance| instance.check_for_catalog())?;
    check_instance_totals(instances)
}

/// Does the work of [`check_instances`] for instances that are each valid: checks their order, number and size.
pub fn check_instance_totals<'a>(
    instances: impl IntoIterator<Item = &'a ServiceInstance>,
) -> Result<(), ServiceError> {
    let (mut count, mut bytes, mut last) = (0, 0, None);
    for instance in instances {
        if last.replace(&instance.id) >= Some(&instance.id) {
            return Err(ServiceError::Invalid(format!(
                "the ID {:?} is repeated or out of order",
                instance.id
            )));
        }
        count += 1;
        bytes += instance.size();
    }
    if count > INSTANCES_PER_MEMBER_MAX {
        Err(ServiceError::Limit(format!(
            "a member can register at most {INSTANCES_PER_MEMBER_MAX} instances"
        )))
    } else if bytes > INSTANCE_BYTES_PER_MEMBER_MAX {
        Err(ServiceError::Limit(format!(
            "the member's instances would take {bytes} bytes; the limit is {INSTANCE_BYTES_PER_MEMBER_MAX}"
        )))
    } else {
        Ok(())
    }
}

/// The instances that the seeds have committed for one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInstances {
    /// The member.
    pub member: MemberId,
    /// The sequence number of the member's last committed record.
    pub sequence: u64,
    /// The instances, ordered by ID.
    pub instances: Vec<Arc<ServiceInstance>>,
}

impl MemberInstances {
    /// Returns the `INSTANCES` line for the event log. `epoch` is that of a view that has the instances.
    pub fn line(&self, epoch: Epoch) -> EventLine {
        EventLine::new("INSTANCES")
            .with("peer", self.member.address)
            .with("incarnation", self.member.incarnation)
            .with("epoch", epoch)
            .with("instances", self.instances.len())
            .with("available", self.instances.iter().filter(|it| it.is_available()).count())
    }
}

impl Advertisement {
    /// Returns this advertisement of `member` with those of its `instances` that a [`Service`] can express.
    ///
    /// An advertisement has one port per service, at the member's own address. The first available instance takes it.
    #[doc(hidden)]
    #[must_use]
    pub fn with_instances(mut self, member: MemberId, instances: &[Arc<ServiceInstance>]) -> Self {
        let names: BTreeSet<&String> =
            self.services.keys().chain(instances.iter().map(|it| &it.service)).collect();
        let shown = |name: &String| Some((name.clone(), self.shown_service(member, instances, name)?));
        self.services = names.into_iter().filter_map(shown).collect();
        self
    }

    /// Returns the service `name` of [`with_instances`](Self::with_instances).
    fn shown_service(
        &self,
        member: MemberId,
        instances: &[Arc<ServiceInstance>],
        name: &str,
    ) -> Option<Service> {
        let advertised = self.services.get(name).filter(|_| instances.iter().all(|it| it.id != name));
        let registered =
            instances.iter().filter(|it| it.service == name).filter_map(|it| it.as_service(member));
        let mut all = advertised.copied().into_iter().chain(registered);
        all.clone().find(|it| it.is_healthy).or_else(|| all.next())
    }
}

/// An entry of the catalog: an instance, and the member that has advertised or registered it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Endpoint {
    /// The member.
    pub member: MemberId,
    /// The instance. That of an advertised [`Service`] has the service's name as its ID.
    pub instance: Arc<ServiceInstance>,
    /// Whether the whole member is in maintenance mode.
    pub is_member_draining: bool,
}

impl Endpoint {
    /// Returns the IP address or host name to connect to.
    pub fn host(&self) -> String {
        self.instance.address.clone().unwrap_or_else(|| self.member.address.ip().to_string())
    }

    /// Returns the IP address to connect to, or `None` if the instance has a host name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.instance.address.as_ref().map_or(Some(self.member.address.ip()), |address| address.parse().ok())
    }

    /// Returns `HOST:PORT`, with an IPv6 address in brackets.
    pub fn authority(&self) -> String {
        match self.ip() {
            Some(ip) => SocketAddr::new(ip, self.instance.port).to_string(),
            None => format!("{}:{}", self.host(), self.instance.port),
        }
    }

    /// Returns whether the instance or its member is in maintenance mode.
    pub fn is_draining(&self) -> bool {
        self.is_member_draining || self.instance.is_draining
    }

    /// Returns whether the instance should get requests: it is neither unhealthy nor draining.
    pub fn is_available(&self) -> bool {
        self.instance.is_available() && !self.is_member_draining
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn web() -> ServiceInstance {
        ServiceInstance::new("web", 80)
    }

    #[test]
    fn address_is_one_host() {
        let longest = format!("{0}.{0}.{0}.{1}", "a".repeat(63), "a".repeat(61));
        for address in ["10.0.0.1", "::1", "db", "DB_1.example.com.", "123456789012", &longest] {
            assert_eq!(web().with_address(address).check(), Ok(()), "{address}");
        }
        let too_long = format!("{longest}a");
        let malformed = ["", "[::1]", "db:80", "a b", "a..b", "-a", "10.0.0.256", "a\n", &too_long];
        for address in malformed.into_iter().chain(["0.0.0.0", "::", "::ffff:0.0.0.0"]) {
            let error = web().with_address(address).check().unwrap_err().to_string();
            assert!(error.contains("the address"), "{address}: {error}");
        }
    }

    #[test]
    fn errors_name_the_field() {
        assert_eq!(
            web().with_id("a/b:c é".repeat(31)).with_tag("").with_metadata("k", "a\nb").check(),
            Ok(())
        );
        assert_eq!(web().with_id("a".repeat(INSTANCE_ID_BYTES_MAX)).check(), Ok(()));
        for (instance, cause) in [
            (ServiceInstance::new("Web", 80), "invalid service name"),
            (web().with_id(""), "invalid ID"),
            (web().with_id("a\tb"), "invalid ID"),
            (web().with_id("a".repeat(INSTANCE_ID_BYTES_MAX + 1)), "invalid ID"),
            (web().with_weight(0), "weight 0"),
            (web().with_tag("a\u{1b}"), "the tag \"a\\u{1b}\""),
            (web().with_metadata("", "v"), "metadata key"),
            (web().with_tag("a".repeat(INSTANCE_BYTES_MAX)), "the limit is 8192"),
        ] {
            let error = instance.check().unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn reason_is_short_and_takes_nothing_of_the_limits() {
        let reason = health_reason(&"é\n".repeat(40), "status 503");
        assert!(reason.starts_with("é é") && reason.ends_with(": status 503"), "{reason}");
        let failed = ServiceInstance { reason: Some(reason), ..web().with_health(Health::Unhealthy) };
        assert_eq!((failed.check(), failed.size()), (Ok(()), web().size()));
        assert_eq!(failed.clone().with_health(Health::Healthy), web());
        assert!(ServiceInstance { reason: Some("a".repeat(65)), ..failed }.check().is_err());
    }

    #[test]
    fn wider_name_and_larger_size_are_only_for_consul() {
        let sized = |bytes: usize| web().with_tag("a".repeat(bytes - web().size() - 3));
        assert_eq!(sized(INSTANCE_BYTES_MAX).check(), Ok(()));
        for instance in [
            ServiceInstance::new("node_exporter", 1),
            ServiceInstance::new("go.micro.server", 1),
            sized(INSTANCE_BYTES_MAX + 1),
            sized(CONSUL_INSTANCE_BYTES_MAX),
        ] {
            assert_eq!(instance.check_for_catalog(), Ok(()));
            assert!(instance.check().is_err());
        }
        std::assert_matches!(
            sized(CONSUL_INSTANCE_BYTES_MAX + 1).check_for_catalog(),
            Err(ServiceError::Limit(_))
        );
    }

    #[test]
    fn instances_of_a_member_are_ordered_and_limited() {
        let many = |count: usize, tag_bytes: usize| -> Vec<ServiceInstance> {
            (0..count).map(|n| web().with_id(format!("{n:03}")).with_tag("a".repeat(tag_bytes))).collect()
        };
        assert_eq!(check_instances(&many(INSTANCES_PER_MEMBER_MAX, 1)), Ok(()));
        std::assert_matches!(
            check_instances(&many(INSTANCES_PER_MEMBER_MAX + 1, 1)),
            Err(ServiceError::Limit(_))
        );
        assert_eq!(check_instances(&many(8, 8_000)), Ok(()));
        std::assert_matches!(check_instances(&many(9, 8_000)), Err(ServiceError::Limit(_)));
        std::assert_matches!(check_instances(&[web(), web()]), Err(ServiceError::Invalid(_)));
    }
}
