//! The instances that last as long as their processes.
//!
//! A process *attaches* to an instance with a request that stays open. Each attached process has one TTL check. Several
//! processes can share an instance, as workers share a port, and the instance then has the health of the best one.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::Instant;
use tokio::sync::watch;

use super::{Decision, Registration, Removal, Table};
use crate::registrations::check::Check;
use crate::registrations::definition::Definition;
use crate::registrations::error::RegistrationError::{self, Invalid, Refused, UnknownCheck};
use crate::registrations::id::RegistrationId;

/// How long the instance of a crashed process stays listed as unhealthy. The seeds report an outage from that entry.
const CRASH_LISTED_FOR: Duration = Duration::from_mins(10);

/// How a process leaves its instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    /// The process has asked for it.
    Orderly,
    /// Its request has ended without that.
    Crash,
}

impl Registration {
    /// Returns whether a process is attached to this instance.
    pub(super) fn is_attached(&self) -> bool {
        self.checks.iter().any(|check| check.attached_as.is_some())
    }

    /// Returns the checks that decide the health. Of the attached processes, only the healthiest counts.
    pub(crate) fn deciding_checks(&self) -> impl Iterator<Item = &Check> {
        let of_processes = self.checks.iter().filter(|check| check.attached_as.is_some());
        let others = self.checks.iter().filter(|check| check.attached_as.is_none());
        others.chain(of_processes.min_by_key(|check| check.health))
    }

    /// Returns this instance without the process of `check`, or `None` if no other is attached. It has the definition of
    /// the newest process.
    fn without_process(&self, check: &str) -> Option<Registration> {
        let checks: Vec<Check> = self.checks.iter().filter(|it| it.id() != check).cloned().collect();
        let definition = checks.iter().rev().find_map(|it| it.attached_as.clone())?;
        Some(Registration { definition, checks, ..self.clone() })
    }
}

impl Table {
    /// Attaches a process to the instance `id`, and returns the ID of its check. It takes over any other registration.
    pub(in crate::registrations) fn attach(
        &mut self,
        now: Instant,
        id: &RegistrationId,
        mut definition: Definition,
    ) -> Result<(String, watch::Receiver<Decision>), RegistrationError> {
        let check_id = format!("{}:process-{}", id.as_str(), self.next_serial());
        match &mut definition.checks[..] {
            [check] if check.ttl.is_some() && check.id.is_empty() && check.deregister_after.is_none() => {
                check.id.clone_from(&check_id);
            }
            _ => {
                let advice = r#"send exactly one check with a TTL, such as "checks": [{"ttl": "5s"}]"#;
                return Err(Invalid(format!("{advice}; it takes no id and no deregister_after")));
            }
        }
        self.check_is_not_declared(id)?;
        let old = self.registrations.get(id);
        let (is_new, shared) = (old.is_none(), old.filter(|it| it.is_attached()).map(|it| &it.definition));
        let is_shared = shared.is_some();
        if shared.is_some_and(|it| it.endpoint() != definition.endpoint()) {
            return Err(Refused(format!(
                "a running process has {id} with another service, address or port; give each instance its own ID"
            )));
        }
        // A host publishes each port for one container, so clients would never reach the other.
        if shared.is_some_and(|it| it.network != definition.network) {
            return Err(Refused(format!(
                "a process in another network has {id} at this port of the host; register the port that the host \
                 publishes for this container"
            )));
        }
        let mut new = self.build(now, id, definition, |_| is_shared)?;
        if let Some(check) = new.checks.last_mut() {
            check.attached_as = Some(Arc::clone(&new.definition));
        }
        if is_new {
            new.drain_reason = self.former_drains.get(now, id);
            self.remove_one_crashed(now, &new.definition.service)?;
        }
        Ok((check_id, self.propose(id, new)?))
    }

    /// Removes a crashed instance of `service`, which a new one replaces. A crash loop would otherwise fill the peer.
    fn remove_one_crashed(&mut self, now: Instant, service: &str) -> Result<(), RegistrationError> {
        let has_crashed =
            |it: &&Registration| it.definition.service == service && it.checks.iter().any(Check::has_ended);
        let crashed = self.instances().find(has_crashed).cloned();
        crashed.map_or(Ok(()), |crashed| self.remove_keeping_drain(now, &crashed, Removal::Replaced))
    }

    fn remove_keeping_drain(
        &mut self,
        now: Instant,
        old: &Registration,
        removal: Removal,
    ) -> Result<(), RegistrationError> {
        self.former_drains.set(now, &old.id, old.drain_reason.clone());
        self.remove(&old.id, removal)
    }

    /// Ends the part of the process with `check`. The last process takes the instance out of service.
    pub(in crate::registrations) fn detach(
        &mut self,
        now: Instant,
        id: &RegistrationId,
        check: &str,
        departure: Departure,
    ) -> Result<(), RegistrationError> {
        // A refusal of another process's definition must not bring this process back.
        if let Some(undecided) = self.undecided.get_mut(id)
            && let Some(fallback) = undecided.fallback.take_if(|it| it.check(check).is_some())
        {
            undecided.fallback = fallback.without_process(check);
        }
        let old = self.get(id)?;
        let Some(mut ended) = old.check(check).filter(|it| it.attached_as.is_some()).cloned() else {
            return Err(UnknownCheck(format!("{id} has no process with the check {check:?}")));
        };
        match (old.without_process(check), departure) {
            (Some(rest), _) => {
                // Other instances may have taken the bytes that the earlier definition needs.
                if self.put(id, Some(rest.clone())).is_err() {
                    self.put_health(id, Registration { definition: old.definition, ..rest });
                }
            }
            (None, Departure::Orderly) => self.remove_keeping_drain(now, &old, Removal::Request)?,
            (None, Departure::Crash) => {
                ended.end(now, CRASH_LISTED_FOR);
                self.put_health(id, Registration { checks: vec![ended], ..old });
            }
        }
        Ok(())
    }

    /// Fails if a process is attached to the instance `id`. No other request may replace or remove such an instance.
    pub(super) fn check_is_not_attached(&self, id: &RegistrationId) -> Result<(), RegistrationError> {
        if self.registrations.get(id).is_some_and(Registration::is_attached) {
            return Err(Refused(format!(
                "{id} belongs to a running process; stop that process, or drain the instance"
            )));
        }
        Ok(())
    }
}
