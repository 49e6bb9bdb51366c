//! The application's handle to this peer's services and to the catalog, and the node's end of it.

use std::sync::Arc;

use coterie_common::{Advertisement, Catalog, ServiceError};
use tokio::sync::watch;

use crate::core::{Input, Peer};

/// The advertisement that the application wants.
#[derive(Clone, Debug, Default)]
struct Desired {
    /// The number of changes so far.
    revision: u64,
    advertisement: Advertisement,
}

/// The state of the last revision that the core has received.
#[derive(Clone, Debug, Default, PartialEq)]
struct Progress {
    revision: u64,
    /// `None` until the seeds have committed or rejected the revision.
    outcome: Option<Result<(), ServiceError>>,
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

    /// Returns the desired advertisement, which may not be committed yet.
    pub fn desired(&self) -> Advertisement {
        self.desired.borrow().advertisement.clone()
    }

    /// Changes the desired advertisement without waiting. The peer sends it until it is committed, and again after each
    /// rejoin. `change` must not call this handle.
    ///
    /// # Errors
    ///
    /// If the result is invalid or the peer has stopped, returns the reason and changes nothing.
    pub fn update(&self, change: impl FnOnce(&mut Advertisement)) -> Result<(), ServiceError> {
        if self.desired.is_closed() {
            return Err(ServiceError::Stopped);
        }
        let mut result = Ok(());
        self.desired.send_if_modified(|desired| {
            let mut advertisement = desired.advertisement.clone();
            change(&mut advertisement);
            result = advertisement.check();
            let is_changed = result.is_ok() && advertisement != desired.advertisement;
            if is_changed {
                *desired = Desired { revision: desired.revision + 1, advertisement };
            }
            is_changed
        });
        result
    }

    /// Waits without a time limit until the seeds have committed the desired advertisement, or a later one.
    ///
    /// # Errors
    ///
    /// Returns the reason if the seeds reject the advertisement or the peer stops. After a rejection, the peer retries
    /// when the cluster is upgraded, and otherwise once a minute.
    pub async fn committed(&self) -> Result<(), ServiceError> {
        let revision = self.desired.borrow().revision;
        let mut progress = self.progress.clone();
        let decided = progress.wait_for(|it| it.revision >= revision && it.outcome.is_some()).await;
        decided.ok().and_then(|progress| progress.outcome.clone()).unwrap_or(Err(ServiceError::Stopped))
    }
}

/// The node's end: it turns changes of the desired advertisement into inputs, and publishes the core's results.
#[derive(Debug)]
pub(super) struct ServiceChannels {
    desired: watch::Receiver<Desired>,
    /// The last revision that the core has received.
    revision: u64,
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
            ServiceChannels { desired: desired.1, revision: 0, progress: progress.0, catalog: catalog.0 },
            Services { desired: desired.0, progress: progress.1, catalog: catalog.1 },
        )
    }

    /// Waits for the next change of the desired advertisement. The caller must pass it to the core at once.
    pub(super) async fn next(&mut self) -> Option<Input> {
        self.desired.changed().await.ok()?;
        let Desired { revision, advertisement } = self.desired.borrow_and_update().clone();
        self.revision = revision;
        Some(Input::SetServices(advertisement))
    }

    /// Publishes the state of `core`. Call it before the effects of a step, so that the catalog precedes the view.
    pub(super) fn publish(&self, core: &Peer) {
        if let Some(catalog) = core.complete_catalog()
            && !self.catalog.borrow().as_ref().is_some_and(|published| Arc::ptr_eq(published, catalog))
        {
            self.catalog.send_replace(Some(Arc::clone(catalog)));
        }
        let progress = Progress { revision: self.revision, outcome: core.services_outcome() };
        if *self.progress.borrow() != progress {
            self.progress.send_replace(progress);
        }
    }
}
