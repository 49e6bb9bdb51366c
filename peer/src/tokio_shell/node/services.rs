//! The application's handle to this peer's services and to the catalog, and the node's end of it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use coterie_common::base::limits::CLAIMS_MAX;
use coterie_common::history::Claims;
use coterie_common::wire::message::DrainCause;
use coterie_common::{Advertisement, Catalog, ServiceError, ServiceInstance, check_instance_totals};
use tokio::sync::watch;

use crate::core::{Input, Outcomes, Peer, ServiceNotes};

/// The services that the application wants.
#[derive(Debug, Default)]
struct Desired {
    advertisement_revision: Revision,
    instances_revision: Revision,
    advertisement: Advertisement,
    /// The reasons of the advertisement, and the cause of the last change of its maintenance mode.
    notes: ServiceNotes,
    /// The latest claims about instances, each with its revision and the instance's ID.
    instance_claims: VecDeque<(u64, String, String)>,
    /// The registered instances, by ID.
    instances: BTreeMap<String, Arc<ServiceInstance>>,
    /// Whether the application has started to read the catalog.
    reads_catalog: bool,
}

impl Desired {
    fn has_untaken_changes(&self) -> bool {
        self.advertisement_revision.is_untaken() || self.instances_revision.is_untaken()
    }
}

/// The revision of one record: the number of the input that brings its last change to the core.
#[derive(Debug, Default)]
struct Revision {
    number: u64,
    /// The number of inputs so far. The node counts them while it holds the read lock of the desired services.
    taken: AtomicU64,
}

impl Revision {
    /// Records a change. The changes between two inputs share a revision.
    fn raise(&mut self) {
        self.number = *self.taken.get_mut() + 1;
    }

    fn is_untaken(&self) -> bool {
        self.taken.load(Ordering::Relaxed) != self.number
    }

    /// Returns whether the core needs an input, and counts that input.
    fn take(&self) -> bool {
        self.taken.swap(self.number, Ordering::Relaxed) != self.number
    }
}

/// The results that the core has published.
#[derive(Clone, Debug, Default, PartialEq)]
struct Progress {
    advertisement: Outcomes,
    instances: Outcomes,
    /// Whether the published catalog is kept while members rejoin.
    is_catalog_kept: bool,
}

/// The application's end: it changes this peer's advertisement and reads the catalog.
#[derive(Clone, Debug)]
pub struct Services {
    desired: watch::Sender<Desired>,
    progress: watch::Receiver<Progress>,
    catalog: watch::Receiver<Option<Arc<Catalog>>>,
}

impl Services {
    /// Returns a receiver of the catalog, which is `None` until the peer first has a complete one. The last catalog
    /// stays while the seeds have no quorum or members are rejoining. The receiver closes when the peer stops.
    pub fn catalog(&self) -> watch::Receiver<Option<Arc<Catalog>>> {
        self.catalog.clone()
    }

    /// Returns whether this peer has a catalog in which `service` has no available instance. A catalog that it keeps
    /// while members rejoin counts as such, because the seeds may have none.
    pub fn is_down(&self, service: &str) -> bool {
        let is_kept = self.progress.borrow().is_catalog_kept;
        self.catalog
            .borrow()
            .as_ref()
            .is_some_and(|catalog| is_kept || catalog.available_endpoints(service).is_empty())
    }

    /// Asks the seeds to push each withdrawal of an instance at once, for as long as this peer runs. Until then they
    /// may batch withdrawals like joins.
    pub fn start_reading(&self) {
        if !self.desired.borrow().reads_catalog {
            self.desired.send_modify(|desired| desired.reads_catalog = true);
        }
    }

    /// Returns the desired advertisement, which may not be committed yet.
    pub fn desired(&self) -> Advertisement {
        self.desired.borrow().advertisement.clone()
    }

    /// Returns the reason of the desired drain, or an empty string.
    pub(super) fn drain_reason(&self) -> String {
        let desired = self.desired.borrow();
        let claim = desired.notes.claims.get(Claims::MEMBER).filter(|_| desired.advertisement.is_draining);
        claim.and_then(|claim| DrainCause::reason_in(claim)).unwrap_or_default().to_owned()
    }

    /// Waits until the desired advertisement is not draining.
    #[cfg(feature = "cli")]
    pub(crate) async fn drain_ended(&self) {
        let _ = self.desired.subscribe().wait_for(|desired| !desired.advertisement.is_draining).await;
    }

    /// Changes the desired advertisement without waiting. The peer sends it until it is committed, and again after each
    /// rejoin. `change` must not call this handle.
    ///
    /// # Errors
    ///
    /// If the result is invalid or the peer has stopped, returns the reason and changes nothing.
    pub fn update(&self, change: impl FnOnce(&mut Advertisement)) -> Result<(), ServiceError> {
        self.update_with_notes(|advertisement, _| change(advertisement))
    }

    /// Like [`update`](Self::update). `change` can also set the reasons of unhealthy services, and claim why it starts or
    /// ends the maintenance mode.
    pub(crate) fn update_with_notes(
        &self,
        change: impl FnOnce(&mut Advertisement, &mut ServiceNotes),
    ) -> Result<(), ServiceError> {
        self.modify(|desired| {
            let mut advertisement = desired.advertisement.clone();
            let mut notes =
                ServiceNotes { reasons: desired.notes.reasons.clone(), claims: Claims::default() };
            change(&mut advertisement, &mut notes);
            advertisement.check()?;
            check_ids(&advertisement, &desired.instances)?;
            notes.reasons.retain(|name, _| advertisement.services.get(name).is_some_and(|it| !it.is_healthy));
            if advertisement.is_draining == desired.advertisement.is_draining && notes.claims.is_empty() {
                notes.claims = desired.notes.claims.clone();
            }
            if advertisement != desired.advertisement || notes != desired.notes {
                desired.advertisement_revision.raise();
            }
            (desired.advertisement, desired.notes) = (advertisement, notes);
            Ok(())
        })
    }

    /// Returns the desired registered instances by ID, which may not be committed yet.
    pub fn desired_instances(&self) -> BTreeMap<String, Arc<ServiceInstance>> {
        self.desired.borrow().instances.clone()
    }

    /// Changes the desired registered instances, as [`update`](Self::update) changes the advertisement. The key of an
    /// instance must be its ID.
    ///
    /// # Errors
    ///
    /// If the result is invalid or the peer has stopped, returns the reason and changes nothing.
    pub fn update_instances(
        &self,
        change: impl FnOnce(&mut BTreeMap<String, Arc<ServiceInstance>>),
    ) -> Result<(), ServiceError> {
        self.update_instances_with_claim(None, change)
    }

    /// Like [`update_instances`](Self::update_instances). `claim` is the ID of an instance, and the cause of its change.
    pub(crate) fn update_instances_with_claim(
        &self,
        claim: Option<(&str, &str)>,
        change: impl FnOnce(&mut BTreeMap<String, Arc<ServiceInstance>>),
    ) -> Result<(), ServiceError> {
        self.modify(|desired| {
            let mut instances = desired.instances.clone();
            change(&mut instances);
            let mut changed = instances.values().filter(|it| desired.instances.get(&it.id) != Some(it));
            changed.try_for_each(|instance| instance.check_for_catalog())?;
            check_instance_totals(instances.values().map(Arc::as_ref))?;
            check_ids(&desired.advertisement, &instances)?;
            if instances != desired.instances {
                desired.instances_revision.raise();
            }
            desired.instances = instances;
            if let Some((id, text)) = claim {
                let claims = &mut desired.instance_claims;
                claims.drain(..claims.len().saturating_sub(CLAIMS_MAX - 1));
                claims.push_back((desired.instances_revision.number, id.to_owned(), text.to_owned()));
            }
            Ok(())
        })
    }

    /// Runs `change`, and wakes the node and `drain_ended` if a change is waiting. Several changes can share a revision.
    fn modify(
        &self,
        change: impl FnOnce(&mut Desired) -> Result<(), ServiceError>,
    ) -> Result<(), ServiceError> {
        if self.desired.is_closed() {
            return Err(ServiceError::Stopped);
        }
        let mut result = Ok(());
        self.desired.send_if_modified(|desired| {
            result = change(desired);
            desired.has_untaken_changes()
        });
        result
    }

    /// Waits without a time limit until the seeds have committed the desired advertisement, or a later one. They
    /// omit the services that the token does not allow, which is not an error.
    ///
    /// # Errors
    ///
    /// Returns the reason if the seeds reject the advertisement or the peer stops. After a rejection, the peer retries
    /// on each new session, and otherwise once a minute.
    pub async fn committed(&self) -> Result<(), ServiceError> {
        let revision = self.desired.borrow().advertisement_revision.number;
        self.wait_for_result(|it| it.advertisement.of(revision, None)).await
    }

    /// Waits without a time limit until the seeds have decided about the desired instances, or later ones. If `id` is not
    /// among them, its removal is then committed.
    ///
    /// # Errors
    ///
    /// Returns the reason if the seeds refuse the instance `id` or the peer stops. The peer retries as it does for an
    /// advertisement.
    pub async fn instance_committed(&self, id: &str) -> Result<(), ServiceError> {
        let revision = self.desired.borrow().instances_revision.number;
        self.wait_for_result(|it| it.instances.of(revision, Some(id))).await
    }

    /// Passes each new progress to `result_of`, until that returns a result or the peer stops.
    async fn wait_for_result(
        &self,
        result_of: impl Fn(&Progress) -> Option<Result<(), ServiceError>>,
    ) -> Result<(), ServiceError> {
        let mut progress = self.progress.clone();
        loop {
            if let Some(result) = result_of(&progress.borrow_and_update()) {
                return result;
            }
            progress.changed().await.map_err(|_| ServiceError::Stopped)?;
        }
    }
}

/// Checks that no instance has the ID of an advertised service, which is its name.
fn check_ids(
    advertisement: &Advertisement,
    instances: &BTreeMap<String, Arc<ServiceInstance>>,
) -> Result<(), ServiceError> {
    match advertisement.services.keys().find(|name| instances.contains_key(*name)) {
        Some(name) => Err(ServiceError::Invalid(format!(
            "the ID {name:?} would name both an advertised service and a registered instance; use another ID"
        ))),
        None => Ok(()),
    }
}

/// The node's end: it turns changes of the desired services into inputs, and publishes the core's results.
#[derive(Debug)]
pub(super) struct ServiceChannels {
    desired: watch::Receiver<Desired>,
    /// Whether the core takes the application for a reader of the catalog.
    reads_catalog: bool,
    progress: watch::Sender<Progress>,
    catalog: watch::Sender<Option<Arc<Catalog>>>,
}

impl ServiceChannels {
    /// Creates both ends.
    pub(super) fn new() -> (Self, Services) {
        let desired = watch::channel(Desired::default());
        let progress = watch::channel(Progress::default());
        let catalog = watch::channel(None);
        (
            ServiceChannels {
                desired: desired.1,
                reads_catalog: true,
                progress: progress.0,
                catalog: catalog.0,
            },
            Services { desired: desired.0, progress: progress.1, catalog: catalog.1 },
        )
    }

    /// Waits for the next change of the desired services. The caller must pass it to the core at once.
    pub(super) async fn next(&mut self) -> Option<Input> {
        let is_new = |it: &Desired| it.has_untaken_changes() || it.reads_catalog != self.reads_catalog;
        drop(self.desired.wait_for(is_new).await.ok()?);
        self.try_next()
    }

    /// Like [`next`](Self::next), but returns `None` in place of waiting.
    pub(super) fn try_next(&mut self) -> Option<Input> {
        let desired = self.desired.borrow();
        if desired.reads_catalog != self.reads_catalog {
            self.reads_catalog = desired.reads_catalog;
            return Some(Input::ReadsServices(self.reads_catalog));
        }
        // The advertisement goes first, because it may drain the instances.
        if desired.advertisement_revision.take() {
            return Some(Input::SetServices(desired.advertisement.clone(), desired.notes.clone()));
        }
        desired.instances_revision.take().then(|| {
            let mut claims = Claims::default();
            let new = desired
                .instance_claims
                .iter()
                .filter(|(number, ..)| *number == desired.instances_revision.number);
            new.for_each(|(_, id, text)| claims.set(id, text));
            Input::SetInstances(desired.instances.values().cloned().collect(), claims)
        })
    }

    /// Publishes the state of `core`. Call it before the effects of a step, so that the catalog precedes the view.
    pub(super) fn publish(&self, core: &Peer) {
        if let Some(catalog) = core.complete_catalog()
            && !self.catalog.borrow().as_ref().is_some_and(|published| Arc::ptr_eq(published, catalog))
        {
            self.catalog.send_replace(Some(Arc::clone(catalog)));
        }
        let progress = Progress {
            advertisement: core.service_outcomes().clone(),
            instances: core.instance_outcomes(),
            is_catalog_kept: core.complete_catalog().is_none(),
        };
        if *self.progress.borrow() != progress {
            self.progress.send_replace(progress);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_change_of_a_revision_wakes_its_watchers() {
        let (_node, services) = ServiceChannels::new();
        services.update(|it| it.is_draining = true).unwrap();
        let watcher = services.desired.subscribe();
        services.update(|it| it.is_draining = false).unwrap();
        assert!(watcher.has_changed().unwrap());
    }
}
