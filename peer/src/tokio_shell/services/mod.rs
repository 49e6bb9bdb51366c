//! The services that the `peer` program advertises, and their health checks.

mod declaration;
mod monitor;
mod options;

use std::collections::BTreeMap;

use coterie_common::net::Failure;
use coterie_common::{Service, ServiceInstance};
use coterie_supervision::{CheckTarget, HealthCheck, Schedule, spawn_checks_thread};
use tokio::task::JoinSet;

use super::node::Handle;
use monitor::Monitor;

pub(super) use options::{ChangeArgs, ServiceArgs};

/// The validated services of the command line.
#[derive(Debug)]
pub(super) struct ServicePlan {
    /// The instances by ID.
    services: BTreeMap<String, PlannedService>,
    schedule: Schedule,
}

#[derive(Debug)]
struct PlannedService {
    instance: ServiceInstance,
    /// Whether the instance is only a name and a port, which cluster version 4 can store.
    is_plain: bool,
    check: Option<HealthCheck>,
}

/// The running health checks. Dropping this ends them.
#[derive(Debug)]
pub(super) struct RunningChecks(JoinSet<()>);

impl ServicePlan {
    /// Whether the peer advertises no service.
    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Gives a TCP check to each instance that has a port and no check.
    pub(super) fn with_default_tcp_check(mut self) -> Self {
        for service in self.services.values_mut().filter(|service| service.instance.port != 0) {
            service.check.get_or_insert(HealthCheck::Tcp(CheckTarget::Service));
        }
        self
    }

    /// Advertises the services and starts their checks. A service with a check starts unhealthy.
    pub(super) fn start(self, handle: &Handle) -> Result<RunningChecks, Failure> {
        let mut running = RunningChecks(JoinSet::new());
        if self.is_empty() {
            return Ok(running);
        }
        let (plain, detailed): (Vec<_>, Vec<_>) =
            self.services.values().partition(|service| service.is_plain);
        let plain = plain.into_iter().map(|PlannedService { instance, check, .. }| {
            (instance.id.clone(), Service { port: instance.port, is_healthy: check.is_none() })
        });
        let detailed = detailed.into_iter().map(|PlannedService { instance, check, .. }| {
            (instance.id.clone(), instance.clone().with_health(check.is_none().into()))
        });
        let services = handle.services();
        let updated = services.update(|own| own.services = plain.collect());
        let updated = updated.and_then(|()| {
            services.update_instances(|own| own.extend(detailed.map(|(id, it)| (id, it.into()))))
        });
        updated.map_err(|error| Failure::usage(format!("--service: {error}")))?;
        let mut thread = None;
        for PlannedService { instance, is_plain, check } in self.services.into_values() {
            let Some(check) = check else { continue };
            let runtime = thread.take().map_or_else(spawn_checks_thread, Ok)?;
            let check = at_own_address(check, &instance);
            let monitor = Monitor { handle: handle.clone(), instance, is_plain, check };
            running.0.spawn_on(monitor.run(self.schedule), thread.insert(runtime));
        }
        Ok(running)
    }
}

/// Makes a check without a host connect to the address of `instance`, if that is not the member's.
fn at_own_address(mut check: HealthCheck, instance: &ServiceInstance) -> HealthCheck {
    if let HealthCheck::Tcp(target) | HealthCheck::Http(target, _) | HealthCheck::Https(target, _) =
        &mut check
        && *target == CheckTarget::Service
        && let Some(host) = &instance.address
    {
        *target = CheckTarget::Named(host.clone(), instance.port);
    }
    check
}

impl RunningChecks {
    /// Ends all checks. The services keep their health.
    pub(super) fn stop(&mut self) {
        self.0.abort_all();
    }
}
