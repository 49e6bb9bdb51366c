//! Converts the registrations from and to the entries of the registrations file.

use coterie_common::{Instant, Timestamp};

use super::{Registration, Table, check_drain_reason};
use crate::registrations::check::Check;
use crate::registrations::definition::Definition;
use crate::registrations::error::RegistrationError;
use crate::registrations::file::SavedInstance;

impl Table {
    /// Adds an instance from the file. The seeds' refusal does not remove it, because no client would learn of that.
    ///
    /// Call it after `declare`. A declared instance takes only its state from the file.
    pub(in crate::registrations) fn restore(
        &mut self,
        now: Instant,
        wall: Timestamp,
        saved: SavedInstance,
    ) -> Result<(), RegistrationError> {
        let SavedInstance { id, mut registration, consul, is_declared, drain_reason, drain_resigns, reports } =
            saved;
        registration.checks.iter_mut().for_each(|check| check.initial_health = None);
        drain_reason.as_deref().map(check_drain_reason).transpose()?;
        let mut new = if id.is_node() || self.registrations.contains_key(&id) {
            let mut new = self.get(&id)?;
            // If the directory has taken over a registration, it has replaced that one's checks too.
            let is_added = |check: &str| (id.is_node() || is_declared) && !self.owners.contains_key(check);
            registration.checks.retain(|check| is_added(&check.id));
            self.merge_checks(now, &mut new, registration.checks)?;
            new
        } else if is_declared {
            self.former_drains.set(now, &id, drain_reason);
            return Ok(());
        } else {
            self.build(now, &id, Definition { consul, ..registration }, |_| false)?
        };
        self.check_among_others(&new)?;
        for check in &mut new.checks {
            check.restore(now, wall, reports.get(check.id()));
        }
        self.drain_resigns |= drain_resigns && drain_reason.is_some();
        self.put(&id, Some(Registration { drain_reason, ..new }))
    }

    /// Like `restore`, but keeps a registration that conflicts with the declarations for `restore_deferred`.
    pub(in crate::registrations) fn restore_or_defer(
        &mut self,
        now: Instant,
        wall: Timestamp,
        saved: SavedInstance,
    ) -> Result<(), RegistrationError> {
        match self.restore(now, wall, saved.clone()) {
            Err(RegistrationError::Refused(cause))
                if !saved.id.is_node() && !self.registrations.contains_key(&saved.id) =>
            {
                self.deferred.insert(saved.id.clone(), (saved, cause));
                Ok(())
            }
            result => result,
        }
    }

    /// Adds the deferred registrations that now fit. Describes one of those that are left.
    pub(in crate::registrations) fn restore_deferred(
        &mut self,
        now: Instant,
        wall: Timestamp,
    ) -> Option<String> {
        for (id, (saved, cause)) in std::mem::take(&mut self.deferred) {
            if self.restore_or_defer(now, wall, saved.clone()).is_err() {
                self.deferred.insert(id, (saved, cause));
            }
        }
        self.deferred.first_key_value().map(|(id, (_, cause))| format!("{id}: {cause}"))
    }

    /// Returns the content of the file. `wall` is the system's time at `now`.
    pub(in crate::registrations) fn to_saved(&self, now: Instant, wall: Timestamp) -> Vec<SavedInstance> {
        let is_of_process = |check: &Check| check.attached_as.is_some() || check.has_ended();
        let save = |it: &Registration| {
            // An attached process defines its instance again after a restart, as a file does.
            let is_declared = it.is_declared || it.checks.iter().any(is_of_process);
            let kept = || it.checks.iter().filter(|check| !is_of_process(check));
            let checks = kept().map(|check| &*check.definition).filter(|check| !check.is_declared);
            let checks = checks.cloned().collect();
            let registration = if is_declared {
                Definition { service: it.definition.service.clone(), checks, ..Definition::default() }
            } else {
                Definition { checks, ..(*it.definition).clone() }
            };
            let report = |check: &Check| Some((check.id().to_owned(), check.saved_report(now, wall)?));
            SavedInstance {
                id: it.id.clone(),
                consul: registration.consul.clone(),
                registration,
                is_declared,
                drain_reason: it.drain_reason.clone(),
                drain_resigns: it.id.is_node() && self.drain_resigns,
                reports: kept().filter_map(report).collect(),
            }
        };
        let has_state = |it: &SavedInstance| {
            it.drain_reason.is_some() || !it.reports.is_empty() || !it.registration.checks.is_empty()
        };
        let active = self.registrations.values().map(save).filter(|it| !it.is_declared || has_state(it));
        active.chain(self.deferred.values().map(|(saved, _)| saved.clone())).collect()
    }
}
