//! The handle to a peer's registrations.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use coterie_common::base::clock::{Clock, wall};
use coterie_common::net::Failure;
use coterie_common::{Health, Instant};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::InstanceHost;
use super::definition::{Declarations, Definition};
use super::error::{RegistrationError, WAIT_TIME_MAX};
use super::file::{RegistrationsFile, SaveProgress};
use super::id::RegistrationId::{self, Node};
use super::table::{OtherChecks, Registration, Report, Table};
use crate::Metric;

/// How long a report that changes an instance waits for the commit. A longer wait could delay the next report.
const REPORT_WAIT_TIME_MAX: Duration = Duration::from_millis(500);

/// The instances that programs have registered at one peer.
#[derive(Clone, Debug)]
pub struct Registrations(pub(super) Arc<Shared>);

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) host: Arc<dyn InstanceHost>,
    pub(super) clock: Clock,
    table: Mutex<Table>,
    /// Announces each change of the table.
    changes: watch::Sender<()>,
    /// `None` without a file that the peer can write.
    pub(super) saved: Option<watch::Sender<SaveProgress>>,
    /// Whether a file that the peer cannot write has a drain.
    has_read_only_drain: bool,
    /// Asks for a read of the directory, which answers with its error. It is unset without a directory.
    pub(super) reloads: OnceLock<mpsc::Sender<oneshot::Sender<Option<String>>>>,
    /// Whether the directory keeps degraded instances out of this peer's DNS answers.
    pub(super) only_passing: Arc<AtomicBool>,
    /// The number of attached processes.
    pub(super) attachments: AtomicUsize,
}

impl Registrations {
    /// Publishes the declared instances and those in `file`. Their checks do not run yet.
    pub(super) fn restore(
        host: Arc<dyn InstanceHost>,
        mut file: Option<&mut RegistrationsFile>,
        declarations: Option<&Declarations>,
    ) -> Result<Self, Failure> {
        let clock = Clock::start();
        let mut table = Table::new(Arc::clone(&host));
        declarations.map(|it| table.declare(clock.now(), it)).transpose().map_err(Failure::usage)?;
        // The directory may have taken over or removed an entry of the file.
        let mut is_outdated = false;
        if let Some(file) = &mut file {
            for saved in file.take_instances() {
                let id = saved.id.clone();
                let failure = |error: RegistrationError| Failure::usage(file.error(format!("{id}: {error}")));
                let restore = if declarations.is_some() { Table::restore_or_defer } else { Table::restore };
                restore(&mut table, clock.now(), wall(), saved).map_err(failure)?;
                is_outdated = declarations.is_some();
                if let Some(reason) = table.node_drain().filter(|_| id.is_node()) {
                    host.start_draining(reason, table.drain_resigns)
                        .map_err(|error| failure(error.into()))?;
                }
            }
        }
        let progress = SaveProgress { revision: table.revision, error: None, failures: 0 };
        if is_outdated {
            table.revision += 1;
        }
        let saved = file.filter(|it| it.is_writable()).map(|_| watch::Sender::new(progress));
        let has_read_only_drain = saved.is_none() && table.node_drain().is_some();
        let changes = watch::Sender::new(());
        Ok(Registrations(Arc::new(Shared {
            host,
            clock,
            table: Mutex::new(table),
            changes,
            saved,
            has_read_only_drain,
            reloads: OnceLock::new(),
            only_passing: Arc::default(),
            attachments: AtomicUsize::new(0),
        })))
    }

    /// Marks every registered instance unhealthy, and rejects all further changes. The file keeps the registrations.
    pub fn stop(&self) {
        self.edit(|table, _| table.stop());
    }

    /// Ends the checks of `--service`. Those instances keep their health.
    pub fn stop_service_checks(&self) {
        self.edit(|table, _| table.freeze_services());
    }

    /// Waits until the file has the latest reports. Call it before the peer exits.
    pub async fn flush(&self) {
        self.edit(|table, _| table.save_reports());
        if let Err(error) = self.complete(async { Ok(()) }).await {
            tracing::warn!("the registrations file is out of date: {error}");
        }
    }

    /// Returns the metrics of `store`, or zero values without one.
    pub fn metrics(store: Option<&Self>) -> [Metric; 5] {
        let mut checks =
            BTreeMap::from([Health::Healthy, Health::Degraded, Health::Unhealthy].map(|it| (it, 0)));
        let (mut instances, mut refused, mut expired) = (0, 0, 0);
        if let Some(table) = store.map(Self::table) {
            for check in table.registrations.values().flat_map(|it| &it.checks) {
                *checks.entry(check.health).or_default() += 1;
            }
            (instances, refused, expired) = (table.instances().count() as u64, table.refused, table.expired);
        }
        let checks = checks.into_iter().map(|(health, count)| (vec![("health", health.to_string())], count));
        let failures =
            store.and_then(|store| store.0.saved.as_ref()).map_or(0, |saved| saved.borrow().failures);
        [
            Metric::gauge(
                "registered_instances",
                "Number of instances that programs have registered at this peer",
                instances,
            ),
            Metric::gauge_family(
                "registered_checks",
                "Number of checks of registered instances with each `health`",
                checks,
            ),
            Metric::counter(
                "registrations_rolled_back",
                "Registrations that the seeds refused and the peer rolled back",
                refused,
            ),
            Metric::counter(
                "registrations_expired",
                "Instances that the peer deregistered because a check failed for too long",
                expired,
            ),
            Metric::counter(
                "registrations_file_failures",
                "Failed writes of the registrations file",
                failures,
            ),
        ]
    }

    // ---- reads ----

    /// Returns the setting that keeps degraded instances out of this peer's DNS answers.
    #[cfg(feature = "dns")]
    pub(crate) fn only_passing(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0.only_passing)
    }

    /// Returns all registrations, ordered by ID.
    pub(crate) fn list(&self) -> Vec<Registration> {
        self.table().instances().cloned().collect()
    }

    #[cfg(feature = "consul")]
    pub(crate) fn get(&self, id: &RegistrationId) -> Result<Registration, RegistrationError> {
        let found = self.table().registrations.get(id).cloned();
        found.ok_or_else(|| RegistrationError::UnknownInstance(id.as_str().to_owned()))
    }

    /// Like [`get`](Self::get), and also finds an instance of `--service`.
    pub(crate) fn find(&self, id: &RegistrationId) -> Result<Registration, RegistrationError> {
        self.table()
            .find(id)
            .cloned()
            .ok_or_else(|| RegistrationError::UnknownInstance(id.as_str().to_owned()))
    }

    /// Returns a receiver that wakes at least for each change.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    // ---- changes: each takes effect before its first wait, so a client that disconnects leaves nothing half done ----

    /// Adds or replaces an instance. If the seeds refuse it, the peer returns to the previous state.
    pub(crate) async fn register(
        &self,
        id: &RegistrationId,
        definition: Definition,
        others: OtherChecks,
    ) -> Result<(), RegistrationError> {
        let mut decision = self.edit(|table, now| table.register(now, id, definition, others))?;
        self.complete(async move {
            let decided = decision.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            let removed = || RegistrationError::Refused(format!("{id} was deregistered before its commit"));
            decided.unwrap_or_else(|| Err(removed()))
        })
        .await
    }

    pub(crate) async fn deregister(&self, id: &RegistrationId) -> Result<(), RegistrationError> {
        match self.change(id, |table, _| table.deregister(id)).await {
            // This may repeat a request that could not be saved.
            unknown @ Err(RegistrationError::UnknownInstance(_)) => self.complete(async { unknown }).await,
            result => result,
        }
    }

    /// Starts an instance's maintenance mode, or ends it if `reason` is `None`. `claim` names the requester in the history.
    pub(crate) async fn set_drain(
        &self,
        id: &RegistrationId,
        reason: Option<String>,
        claim: &str,
    ) -> Result<(), RegistrationError> {
        self.change(id, |table, _| table.set_drain(id, reason, Some(claim))).await
    }

    /// Makes the peer's drain outlast a restart, or not if `reason` is `None`. Every end of the drain ends that too.
    pub(crate) async fn set_node_drain(
        &self,
        reason: Option<String>,
        resigns: bool,
    ) -> Result<(), RegistrationError> {
        if reason.is_none() && !self.table().registrations.contains_key(&Node) {
            return Ok(());
        }
        self.edit(|table, _| table.set_node_drain(reason, resigns))?;
        self.complete(async { Ok(()) }).await
    }

    /// Saves an operator's drain in the file, or its end if `reason` is `None`. The error says why it is not saved.
    pub async fn save_drain(&self, reason: Option<String>, resigns: bool) -> Result<(), String> {
        if self.0.saved.is_none() && reason.is_some() != self.0.has_read_only_drain {
            return Err("the peer has no state directory that it can write".to_owned());
        }
        self.set_node_drain(reason, resigns).await.map_err(|error| error.to_string())
    }

    /// Records a report for a TTL check. It succeeds without a quorum too.
    pub(crate) async fn report(
        &self,
        id: &RegistrationId,
        report: Report<'_>,
    ) -> Result<(), RegistrationError> {
        if self.edit(|table, now| table.report(now, id, report))? {
            let _ = timeout(REPORT_WAIT_TIME_MAX, self.0.host.committed(id.as_str().to_owned())).await;
        }
        Ok(())
    }

    /// Changes the instance `id` in a way that the seeds do not refuse.
    async fn change(
        &self,
        id: &RegistrationId,
        change: impl FnOnce(&mut Table, Instant) -> Result<(), RegistrationError>,
    ) -> Result<(), RegistrationError> {
        self.edit(change)?;
        let committed = self.0.host.committed(id.as_str().to_owned());
        // A refusal concerns the instance's definition. The seeds have taken its new health, or do not list it.
        self.complete(async move {
            match committed.await.map_err(RegistrationError::from) {
                Err(RegistrationError::Stopping) => Err(RegistrationError::Stopping),
                Ok(()) | Err(_) => Ok(()),
            }
        })
        .await
    }

    /// Waits for the seeds' decision, and then until the file has the state that results.
    async fn complete(
        &self,
        decision: impl Future<Output = Result<(), RegistrationError>>,
    ) -> Result<(), RegistrationError> {
        let decided = timeout(WAIT_TIME_MAX, decision).await.unwrap_or(Err(RegistrationError::NotCommitted));
        let Some(mut saved) = self.0.saved.as_ref().map(watch::Sender::subscribe) else { return decided };
        let revision = self.table().revision;
        let error = match timeout(WAIT_TIME_MAX, saved.wait_for(|saved| saved.revision >= revision)).await {
            Ok(Ok(saved)) => saved.error.clone(),
            Ok(Err(_)) | Err(_) => {
                Some(format!("the registrations file was not written within {WAIT_TIME_MAX:?}"))
            }
        };
        match (decided, error) {
            (Ok(()) | Err(RegistrationError::UnknownInstance(_)), Some(error)) => {
                Err(RegistrationError::NotSaved(error))
            }
            (decided, _) => decided,
        }
    }

    pub(super) fn table(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the table, and wakes the driver.
    pub(super) fn edit<T>(&self, change: impl FnOnce(&mut Table, Instant) -> T) -> T {
        let result = change(&mut self.table(), self.0.clock.now());
        self.0.changes.send_replace(());
        result
    }
}

/// The operations for APIs that address a check by its ID alone, and that list the services of the command line too.
#[cfg(feature = "consul")]
impl Registrations {
    pub(crate) fn host(&self) -> &dyn InstanceHost {
        &*self.0.host
    }

    /// Returns the owner of the check `check`.
    pub(crate) fn owner_of(&self, check: &str) -> Option<RegistrationId> {
        self.table().owners.get(check).cloned()
    }

    /// Returns the owner of the check to which Consul would give the ID `alias`.
    pub(crate) fn owner_of_alias(&self, alias: &str) -> Option<RegistrationId> {
        self.table().instances().find(|it| it.check_with_alias(alias).is_some()).map(|it| it.id.clone())
    }

    /// Reads the directory now, if there is one. Fails if its files are not in effect afterwards.
    pub(crate) async fn reload(&self) -> Result<(), String> {
        let Some(reloads) = self.0.reloads.get() else { return Ok(()) };
        let (reply, answer) = oneshot::channel();
        let error = timeout(WAIT_TIME_MAX, async {
            reloads.send(reply).await.ok()?;
            answer.await.ok()
        });
        let late = || {
            format!(
                "--services-dir was not read within {WAIT_TIME_MAX:?}; its files keep changing, or its disk hangs"
            )
        };
        error.await.ok().flatten().ok_or_else(late)?.map_or(Ok(()), Err)
    }

    /// Adds or replaces one check of an instance.
    pub(crate) async fn add_check(
        &self,
        id: &RegistrationId,
        check: super::definition::CheckDefinition,
    ) -> Result<(), RegistrationError> {
        self.change(id, |table, now| table.add_check(now, id, check)).await
    }

    /// Removes one check of an instance.
    pub(crate) async fn remove_check(
        &self,
        id: &RegistrationId,
        check: &str,
    ) -> Result<(), RegistrationError> {
        self.change(id, |table, _| table.remove_check(id, check)).await
    }
}
