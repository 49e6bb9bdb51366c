//! Applies the instances and checks that the files of `--services-dir` declare.
//!
//! Requests cannot replace or remove them. They can report, start a maintenance mode and add further checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::INSTANCES_PER_MEMBER_MAX;
use coterie_common::{Health, Instant, ServiceError, check_instance_totals};

use super::{Registration, Table, check_among};
use crate::registrations::definition::{Declaration, Declarations};
use crate::registrations::error::RegistrationError::{self, Refused};
use crate::registrations::id::RegistrationId::{self, Node};

/// How long the maintenance mode of a deleted instance is remembered. Some tools delete all files before they write new
/// ones, and a deployment stops a process before it starts the next.
const DRAIN_REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// The reasons of the maintenance modes of deleted instances, each with its expiry, oldest first.
#[derive(Debug, Default)]
pub(super) struct FormerDrains(Vec<(RegistrationId, String, Instant)>);

impl FormerDrains {
    pub(super) fn set(&mut self, now: Instant, id: &RegistrationId, reason: Option<String>) {
        self.forget(id);
        self.0.extend(reason.map(|reason| (id.clone(), reason, now + DRAIN_REMEMBERED_FOR)));
        self.0.drain(..self.0.len().saturating_sub(INSTANCES_PER_MEMBER_MAX));
    }

    pub(super) fn forget(&mut self, id: &RegistrationId) {
        self.0.retain(|(other, ..)| other != id);
    }

    pub(super) fn get(&self, now: Instant, id: &RegistrationId) -> Option<String> {
        self.0
            .iter()
            .find(|(other, _, until)| other == id && now < *until)
            .map(|(_, reason, _)| reason.clone())
    }
}

impl Registration {
    /// Fails if a file defines the check `id` of this registration.
    pub(super) fn check_is_not_declared(&self, id: &str) -> Result<(), RegistrationError> {
        let is_declared = self.check(id).is_some_and(|check| check.definition.is_declared);
        if is_declared { Err(belongs_to_a_file("check", id)) } else { Ok(()) }
    }
}

impl Table {
    /// Fails if a file defines the instance `id`.
    pub(super) fn check_is_not_declared(&self, id: &RegistrationId) -> Result<(), RegistrationError> {
        let is_declared = self.registrations.get(id).is_some_and(|it| it.is_declared);
        if is_declared { Err(belongs_to_a_file("instance", id.as_str())) } else { Ok(()) }
    }

    /// Replaces all earlier declarations. One takes over a registration with its ID. After an error, nothing has changed.
    pub(in crate::registrations) fn declare(
        &mut self,
        now: Instant,
        declarations: &Declarations,
    ) -> Result<(), String> {
        let mut next = self.registrations.clone();
        next.retain(|_, it| !it.is_declared);
        let none = Declaration::default();
        let of_node =
            (next.contains_key(&Node) && !declarations.contains_key(&Node)).then_some((&Node, &none));
        for (id, declaration) in declarations.iter().chain(of_node) {
            let new = self.build_declared(now, id, declaration).map_err(|error| declaration.error(&error))?;
            next.insert(id.clone(), new);
        }
        for (id, declaration) in declarations {
            check_among(&next, &next[id]).map_err(|error| declaration.error(&error))?;
        }
        self.check_totals(&next).map_err(|error| format!("--services-dir: {error}"))?;
        for old in self.registrations.values().filter(|old| !next.contains_key(&old.id)) {
            self.former_drains.set(now, &old.id, old.drain_reason.clone());
        }
        self.replace_declared(next).map_err(|error| error.to_string())
    }

    fn build_declared(
        &mut self,
        now: Instant,
        id: &RegistrationId,
        declaration: &Declaration,
    ) -> Result<Registration, RegistrationError> {
        let old = self.registrations.get(id).cloned();
        let keeps_added = id.is_node() || old.as_ref().is_some_and(|old| old.is_declared);
        let mut definition = declaration.definition.clone();
        // The node's first probe counts from its first result too, unless the peer is starting.
        if id.is_node() && old.is_none() && !self.registrations.is_empty() {
            for probe in definition.checks.iter_mut().filter(|check| check.ttl.is_none()) {
                probe.initial_health.get_or_insert(Health::Healthy);
            }
        }
        let mut new =
            self.build(now, id, definition, |check| keeps_added && !check.definition.is_declared)?;
        new.is_declared = !id.is_node();
        if old.is_none() {
            new.drain_reason = self.former_drains.get(now, id);
        }
        Ok(old
            .filter(|old| old.is_declared == new.is_declared && old.has_definitions_of(&new))
            .unwrap_or(new))
    }

    /// Checks the limits of a member that has the registrations `next` and the instances of its command line.
    fn check_totals(&self, next: &BTreeMap<RegistrationId, Registration>) -> Result<(), ServiceError> {
        let mut instances = self.host.instances();
        instances.retain(|id, _| !self.registrations.contains_key(&id.as_str().into()));
        instances.extend(
            next.values().filter(|it| !it.id.is_node()).map(|it| (it.id.as_str().to_owned(), it.instance())),
        );
        check_instance_totals(instances.values())
    }

    fn replace_declared(
        &mut self,
        mut next: BTreeMap<RegistrationId, Registration>,
    ) -> Result<(), RegistrationError> {
        let removed: Vec<_> =
            self.registrations.keys().filter(|id| !next.contains_key(*id)).cloned().collect();
        removed.iter().try_for_each(|id| self.remove(id, super::Removal::File))?;
        next.retain(|id, new| {
            self.registrations.get(id).is_none_or(|old| !Arc::ptr_eq(&old.definition, &new.definition))
        });
        // The node's checks precede new instances. Instances that shrink precede the others, so that each step fits.
        let mut changed: Vec<_> = next.into_values().collect();
        changed.sort_by_cached_key(|new| {
            let old = self.registrations.get(&new.id);
            (!new.id.is_node(), old.is_none_or(|old| new.instance().size() > old.instance().size()))
        });
        for new in changed {
            let id = new.id.clone();
            // The seeds' refusal of an earlier request must not roll back this definition.
            self.undecided.remove(&id);
            self.put(&id, Some(new))?;
            self.revision += 1;
        }
        Ok(())
    }
}

impl Declaration {
    fn error(&self, error: &RegistrationError) -> String {
        format!("{}: {error}", self.origin)
    }
}

fn belongs_to_a_file(kind: &str, id: &str) -> RegistrationError {
    Refused(format!(
        "the {kind} {id:?} belongs to --services-dir of this peer; use another ID, or edit its file"
    ))
}
