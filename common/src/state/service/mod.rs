//! The services that members advertise, and their health.
//!
//! The seeds keep one [`Advertisement`] and one list of [`ServiceInstance`]s for each member. A change to either advances
//! the view's epoch, so the [`Catalog`] is a function of the view: all nodes with the same view have the same catalog.

mod catalog;
mod changes;
mod consul_fields;
mod instance;
mod member_map;
mod pending;
mod update_encoding;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::limits::{HEALTH_REASON_BYTES_MAX, SERVICE_NAME_BYTES_MAX, SERVICES_PER_MEMBER_MAX};
use crate::base::short_line::is_short_line;
use crate::{Epoch, EventLine, MemberId, RejectReason, Rejection};

pub use catalog::{Availability, Catalog};
pub use changes::{
    InstanceChanges, MemberInstanceChanges, differing_ids, differing_instances, find_instance,
};
pub use consul_fields::{ConsulFields, TaggedAddress};
pub(crate) use instance::is_host;
pub use instance::{
    Endpoint, Health, MemberInstances, ServiceInstance, check_instance_totals, check_instances, health_reason,
};
pub use pending::PendingCatalog;

/// One service of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Service {
    /// The port at which the service listens, on the member's IP address. It is never 0.
    pub port: u16,
    /// Whether the service can take requests.
    pub is_healthy: bool,
}

/// The complete service state of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Advertisement {
    /// The member's services, by name.
    pub services: BTreeMap<String, Service>,
    /// Whether the member is in maintenance mode, in which none of its services is available.
    pub is_draining: bool,
}

impl Advertisement {
    /// Returns whether this is the state of a member that has advertised nothing.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && !self.is_draining
    }

    /// Returns the names and ports of the services that can take requests.
    pub fn available(&self) -> impl Iterator<Item = (&str, u16)> {
        let available = self.services.iter().filter(|(_, service)| service.is_healthy && !self.is_draining);
        available.map(|(name, service)| (name.as_str(), service.port))
    }

    fn list(&self) -> String {
        let show = |(name, service): (&String, &Service)| {
            format!("{name}:{}{}", service.port, if service.is_healthy { "" } else { ":unhealthy" })
        };
        let services: Vec<String> = self.services.iter().map(show).collect();
        if services.is_empty() { "none".to_owned() } else { services.join(",") }
    }

    /// Checks the names, the ports and the number of services.
    pub fn check(&self) -> Result<(), ServiceError> {
        if self.services.len() > SERVICES_PER_MEMBER_MAX {
            let detail = format!("a member can advertise at most {SERVICES_PER_MEMBER_MAX} services");
            return Err(ServiceError::Limit(detail));
        }
        for (name, service) in &self.services {
            check_service_name(name).map_err(|error| ServiceError::Invalid(error.to_string()))?;
            if service.port == 0 {
                let detail = format!("service {name} has port 0: use the port at which it listens");
                return Err(ServiceError::Invalid(detail));
            }
        }
        Ok(())
    }
}

impl fmt::Display for Advertisement {
    /// Formats the state as `api:81:unhealthy,web:80 draining`. No services are shown as `none`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.list())?;
        f.write_str(if self.is_draining { " draining" } else { "" })
    }
}

/// The reasons why advertised services are unhealthy, by name.
pub type HealthReasons = BTreeMap<String, String>;

/// A replacement of a member's advertisement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceUpdate {
    /// The member.
    pub member: MemberId,
    /// A number that rises with each change. A late or repeated update therefore has no effect.
    pub sequence: u64,
    /// The complete new state.
    pub advertisement: Advertisement,
    /// The reasons of its unhealthy services.
    pub reasons: HealthReasons,
}

impl ServiceUpdate {
    /// Creates an update without reasons.
    pub fn new(member: MemberId, sequence: u64, advertisement: Advertisement) -> Self {
        ServiceUpdate { member, sequence, advertisement, reasons: HealthReasons::new() }
    }

    /// Checks the advertisement, and that each reason is short and belongs to one of its services.
    pub fn check(&self) -> Result<(), ServiceError> {
        let is_valid = |(name, reason): (&String, &String)| {
            self.advertisement.services.contains_key(name) && is_short_line(reason, HEALTH_REASON_BYTES_MAX)
        };
        if !self.reasons.iter().all(is_valid) {
            return Err(ServiceError::Invalid("a reason is too long, or belongs to no service".to_owned()));
        }
        self.advertisement.check()
    }

    /// Returns the `SERVICES` line for the event log. `epoch` is that of a view that has the update.
    pub fn line(&self, epoch: Epoch) -> EventLine {
        EventLine::new("SERVICES")
            .with("peer", self.member.address)
            .with("incarnation", self.member.incarnation)
            .with("epoch", epoch)
            .with("services", self.advertisement.list())
            .show("draining", self.advertisement.is_draining)
    }
}

/// The part of the catalog that belongs to one message with a view or with view changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogUpdate {
    /// The epoch of the resulting catalog.
    pub epoch: Epoch,
    /// The last committed update of each member that the message concerns, ordered by member. Members that the
    /// message removes are not listed.
    pub members: Vec<Arc<ServiceUpdate>>,
    /// The instances of each member whose instances the message concerns, ordered by member. The encoding of this type is
    /// released, so they travel in a message of their own. [`PendingCatalog`] puts both together.
    #[serde(skip)]
    pub instances: Vec<Arc<MemberInstances>>,
}

impl CatalogUpdate {
    /// Creates an update that concerns no registered instance.
    pub fn new(epoch: Epoch, members: Vec<Arc<ServiceUpdate>>) -> Self {
        CatalogUpdate { epoch, members, instances: Vec::new() }
    }
}

/// Checks the name of a service. It must be one lower-case DNS label.
pub fn check_service_name(name: &str) -> Result<(), InvalidServiceName> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let has_valid_length = (1..=SERVICE_NAME_BYTES_MAX).contains(&name.len());
    if has_valid_length && name.bytes().all(is_allowed) && !name.starts_with('-') && !name.ends_with('-') {
        Ok(())
    } else {
        Err(InvalidServiceName(name.chars().take(2 * SERVICE_NAME_BYTES_MAX).collect()))
    }
}

/// Checks a name that the catalog can have. Consul's API also registers names with `_` and `.`.
pub fn check_catalog_name(name: &str) -> Result<(), String> {
    if check_service_name(&name.replace(['_', '.'], "-")).is_ok() && !name.contains("..") {
        return Ok(());
    }
    let name: String = name.chars().take(2 * SERVICE_NAME_BYTES_MAX).collect();
    Err(format!(
        "invalid service name {name:?}: use 1 to {SERVICE_NAME_BYTES_MAX} lower-case ASCII letters, digits, '-', '_' and \
         single dots, and start and end with a letter or a digit"
    ))
}

/// The error for a string that cannot name a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidServiceName(String);

impl fmt::Display for InvalidServiceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "invalid service name {:?}: use 1 to {SERVICE_NAME_BYTES_MAX} lower-case ASCII letters, digits and '-', \
             and start and end with a letter or a digit",
            self.0
        )
    }
}

impl std::error::Error for InvalidServiceName {}

/// The reason why an advertisement or an instance is not committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceError {
    /// A name, a port or another field is invalid.
    Invalid(String),
    /// The member has too many services, or the cluster has too many instances.
    Limit(String),
    /// The cluster version is too low.
    NeedsUpgrade(String),
    /// The scope of the member's token does not allow the service or the address.
    NotAllowed(String),
    /// The peer has left or stopped.
    Stopped,
}

impl From<&Rejection> for ServiceError {
    /// Converts the seeds' rejection of a valid advertisement.
    fn from(rejection: &Rejection) -> Self {
        let detail = crate::base::log_event::escape_controls(rejection.message()).to_string();
        if rejection.reason == RejectReason::Limit {
            ServiceError::Limit(detail)
        } else if rejection.reason == RejectReason::NotAllowed {
            ServiceError::NotAllowed(detail)
        } else {
            ServiceError::NeedsUpgrade(detail)
        }
    }
}

impl fmt::Display for ServiceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ServiceError::Invalid(detail)
            | ServiceError::Limit(detail)
            | ServiceError::NotAllowed(detail)
            | ServiceError::NeedsUpgrade(detail) => f.write_str(detail),
            ServiceError::Stopped => f.write_str("this peer has left the cluster or stopped"),
        }
    }
}

impl std::error::Error for ServiceError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_names_are_lower_case_dns_labels() {
        let longest = "a".repeat(SERVICE_NAME_BYTES_MAX);
        for name in ["a", "7", "web-2", &longest] {
            assert_eq!(check_service_name(name), Ok(()));
        }
        for name in ["", "Web", "-a", "a-", "a.b", "a_b", "é", "a\n", &format!("{longest}a")] {
            assert!(check_service_name(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn catalog_names_may_have_underscores_and_dots() {
        for name in ["web-2", "a_b", "a.b_c", "a__b"] {
            assert_eq!(check_catalog_name(name), Ok(()));
        }
        for name in ["", "Web", "_a", "a.", "a..b", "a/b", &"a".repeat(SERVICE_NAME_BYTES_MAX + 1)] {
            assert!(check_catalog_name(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn advertisement_needs_ports_and_few_services() {
        let with = |count: usize, port| Advertisement {
            services: (0..count).map(|n| (format!("s{n}"), Service { port, is_healthy: true })).collect(),
            is_draining: false,
        };
        assert_eq!(with(SERVICES_PER_MEMBER_MAX, 80).check(), Ok(()));
        std::assert_matches!(with(SERVICES_PER_MEMBER_MAX + 1, 80).check(), Err(ServiceError::Limit(_)));
        std::assert_matches!(with(1, 0).check(), Err(ServiceError::Invalid(_)));
    }
}
