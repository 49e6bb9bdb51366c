//! The services that the `peer` program advertises, and their health checks.

mod monitor;
mod options;

use std::collections::BTreeMap;

use coterie_common::Service;
use coterie_common::net::Failure;
use coterie_supervision::{CheckTarget, HealthCheck, spawn_checks_thread};
use tokio::task::JoinSet;

use super::node::Handle;
use monitor::{Monitor, Schedule};

pub(super) use options::{ChangeArgs, ServiceArgs};

/// The validated services of the command line.
#[derive(Debug)]
pub(super) struct ServicePlan {
    services: BTreeMap<String, PlannedService>,
    schedule: Schedule,
}

#[derive(Debug)]
struct PlannedService {
    port: u16,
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

    /// Gives a TCP check to each service that has no check.
    pub(super) fn with_default_tcp_check(mut self) -> Self {
        for service in self.services.values_mut() {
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
        let advertised = self.services.iter().map(|(name, service)| {
            (name.clone(), Service { port: service.port, is_healthy: service.check.is_none() })
        });
        let updated = handle.services().update(|own| own.services = advertised.collect());
        updated.map_err(|error| Failure::usage(format!("--service: {error}")))?;
        let mut thread = None;
        for (name, PlannedService { port, check }) in self.services {
            let Some(check) = check else { continue };
            let runtime = thread.take().map_or_else(spawn_checks_thread, Ok)?;
            let monitor = Monitor { handle: handle.clone(), name, port, check, schedule: self.schedule };
            running.0.spawn_on(monitor.run(), thread.insert(runtime));
        }
        Ok(running)
    }
}

impl RunningChecks {
    /// Ends all checks. The services keep their health.
    pub(super) fn stop(&mut self) {
        self.0.abort_all();
    }
}
