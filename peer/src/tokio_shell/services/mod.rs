//! The services of the `peer` program's command line. The store of registrations runs their checks.

mod declaration;
mod options;

use std::collections::BTreeMap;

use coterie_common::Service;
use coterie_common::net::Failure;
use coterie_integrations::{ConfiguredService, ShortCheck};

use super::node::Handle;

pub(super) use options::{ChangeArgs, ServiceArgs};

/// The validated services of the command line, by ID.
#[derive(Debug)]
pub(super) struct ServicePlan(BTreeMap<String, ConfiguredService>);

impl ServicePlan {
    /// Gives a TCP check to each instance that has a port and no check.
    pub(super) fn with_default_tcp_check(mut self) -> Self {
        for service in self.0.values_mut().filter(|service| service.instance.port != 0) {
            service.check.get_or_insert(ShortCheck::TCP);
        }
        self
    }

    /// Publishes the services, and returns them. A service with a check starts unhealthy.
    pub(super) fn publish(self, handle: &Handle) -> Result<Vec<ConfiguredService>, Failure> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }
        let (plain, detailed): (Vec<_>, Vec<_>) = self.0.values().partition(|service| service.is_plain);
        let plain = plain.into_iter().map(|ConfiguredService { instance, check, .. }| {
            (instance.id.clone(), Service { port: instance.port, is_healthy: check.is_none() })
        });
        let detailed = detailed.into_iter().map(|ConfiguredService { instance, check, .. }| {
            (instance.id.clone(), instance.clone().with_health(check.is_none().into()))
        });
        let services = handle.services();
        let updated = services.update(|own| own.services = plain.collect());
        let updated = updated.and_then(|()| {
            services.update_instances(|own| own.extend(detailed.map(|(id, it)| (id, it.into()))))
        });
        updated.map_err(|error| Failure::usage(format!("--service: {error}")))?;
        Ok(self.0.into_values().collect())
    }
}
