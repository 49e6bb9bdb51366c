//! The instances of `--service`, with the checks that `--health-check` writes.
//!
//! They have the checks and the events of registrations, but stand apart from them: no request changes them, the file lacks
//! them, and the checks of the node do not apply to them.

use std::sync::Arc;

use coterie_common::{Health, Instant, ServiceInstance};
use coterie_supervision::Schedule;

use super::super::check::Check;
use super::super::definition::Definition;
use super::super::id::RegistrationId;
use super::super::short_check::ShortCheck;
use super::{Registration, Table, events, reason_among};

/// One instance of `--service`.
#[derive(Clone, Debug)]
pub struct ConfiguredService {
    /// The instance.
    pub instance: ServiceInstance,
    /// Whether the instance is only a name and a port, which the peer publishes in its advertisement.
    pub is_plain: bool,
    /// Its check from `--health-check`.
    pub check: Option<ShortCheck>,
    /// The timing and the thresholds of that check.
    pub schedule: Schedule,
}

/// An instance of `--service` in the table.
#[derive(Debug)]
pub(super) struct Configured {
    pub(super) registration: Registration,
    is_plain: bool,
    /// Whether its check connects to the peer's advertised address.
    is_at_peer: bool,
}

impl Table {
    /// Adds an instance that the peer has already published. It is unhealthy if it has a check.
    pub(in crate::registrations) fn configure(
        &mut self,
        now: Instant,
        service: ConfiguredService,
    ) -> Result<(), String> {
        let ConfiguredService { instance, is_plain, check, schedule } = service;
        let ServiceInstance { id, service, port, address, tags, metadata, weight, .. } = instance;
        let is_at_peer = address.is_none() && check.as_ref().is_some_and(ShortCheck::needs_service);
        let authority = match address.as_deref().unwrap_or_default() {
            host if host.contains(':') => format!("[{host}]:{port}"),
            host => format!("{host}:{port}"),
        };
        let mut checks = Vec::new();
        if let Some(check) = check {
            let mut definition = check.definition(&authority, schedule);
            definition.id = format!("{id}:1");
            checks.push(Check::new(definition, self.next_serial(), now)?);
        }
        let weight = Some(weight);
        let definition =
            Arc::new(Definition { service, port, address, tags, metadata, weight, ..Definition::default() });
        let id = RegistrationId::Instance(id);
        let registration = Registration { id: id.clone(), definition, checks, ..Registration::default() };
        self.configured.insert(id, Configured { registration, is_plain, is_at_peer });
        Ok(())
    }

    /// Returns the instances of `--service` whose checks must run.
    pub(in crate::registrations) fn checked_services(&self) -> impl Iterator<Item = &Registration> {
        let all = self.configured.values().map(|it| &it.registration);
        all.filter(|it| !it.checks.is_empty() && !self.are_services_frozen)
    }

    /// Ends the checks of `--service`. The instances keep their health.
    pub(in crate::registrations) fn freeze_services(&mut self) {
        self.are_services_frozen = true;
        // The driver compares its tasks with the table after each new serial number.
        self.next_serial();
    }

    /// Returns the port of `id`, if its check connects to the peer's advertised address.
    pub(in crate::registrations) fn own_port(&self, id: &RegistrationId) -> Option<u16> {
        self.configured.get(id).filter(|it| it.is_at_peer).map(|it| it.registration.definition.port)
    }

    /// Publishes, logs and stores a new result of the check of an instance of `--service`.
    pub(super) fn put_configured(&mut self, mut new: Registration) {
        let Some(old) = self.configured.get_mut(&new.id).filter(|_| !self.are_services_frozen) else {
            return;
        };
        new.reason = reason_among(&new.checks, new.own_health(), old.registration.reason.as_ref());
        let instance = new.instance();
        if instance != old.registration.instance() {
            // A change of health alone exceeds no limit, so this fails only if the peer has stopped.
            let _ = if old.is_plain {
                // An advertisement has no degraded state, and a degraded instance is available.
                let is_healthy = instance.health != Health::Unhealthy;
                self.host.set_service_health(&instance.id, is_healthy, instance.reason)
            } else {
                self.host.set_instance(new.id.as_str(), Some(instance), None)
            };
        }
        events::log_results(&mut self.events, &old.registration, &new);
        old.registration = new;
    }
}
