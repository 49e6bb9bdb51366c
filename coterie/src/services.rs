//! Service discovery: this member's own services, and the catalog of all members' services.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use coterie_common::{Advertisement, Catalog, Service, ServiceError};
use futures_core::Stream;
use tokio::sync::watch;

use crate::error::Error;
use crate::member::LocalMember;

impl LocalMember {
    /// Returns the services of all members, as this member last received them.
    ///
    /// Publish a service with [`register`](Self::register), and find it with [`Catalog::available_endpoints`].
    ///
    /// The catalog is an immutable snapshot, and the call only clones an `Arc`. It is never older than
    /// [`view`](Self::view), so it has no instance of a member whose departure the view shows. While the seeds have no
    /// quorum, the member keeps its last catalog.
    ///
    /// The exceptions are a restore of the seeds, and an outage in which they have lost this member and most others. The
    /// member then keeps its last catalog, with the former member IDs, until
    /// the members have had time to rejoin. That catalog shows no change, not even this member's own.
    ///
    /// From the first call of this method or of [`catalog_changes`](Self::catalog_changes) on, the seeds push each
    /// withdrawal of an instance to this member at once. In a large cluster, the first catalog may be seconds old.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.services().start_reading();
        self.services().catalog().borrow().clone().unwrap_or_default()
    }

    /// Returns a stream that yields the current catalog, and then the catalog after each change.
    pub fn catalog_changes(&self) -> CatalogChanges {
        self.services().start_reading();
        CatalogChanges { update: Box::pin(std::future::ready(Some(self.services().catalog()))) }
    }

    /// Advertises a healthy service called `name` at `port` of this member's IP address. It replaces any service of
    /// this member with that name.
    ///
    /// **Superseded** by [`register`](Self::register), unless the cluster version is still 4.
    ///
    /// A name has 1 to 63 lower-case ASCII letters, digits and `-`, and starts and ends with a letter or a digit. The
    /// call waits until this member's [`catalog`](Self::catalog) shows the change, for at most 10 s. The member
    /// advertises its services again whenever it rejoins.
    ///
    /// # Errors
    ///
    /// - [`Error::Usage`] if the name is invalid or is the ID of a [registered](Self::register) instance, or the port is 0.
    /// - [`Error::Limit`] if this member would have more than 32 services, or the cluster more than 25,000 instances
    ///   (100,000 with large views).
    ///   The quota of the member's token has the same effect.
    /// - [`Error::NotAllowed`] if the member's token does not allow the service.
    /// - [`Error::NeedsUpgrade`] if the cluster version is below 4.
    /// - [`Error::Unsure`] if the change is not committed within 10 s, for example because there is no quorum.
    /// - [`Error::Ended`] if this member has stopped.
    ///
    /// After `NeedsUpgrade` or `Unsure`, the member keeps the change and commits it as soon as it can. After the other
    /// errors, the service is not advertised.
    ///
    /// # Cancellation
    ///
    /// After its first poll, the change continues even if the future is dropped.
    pub async fn advertise(&self, name: impl Into<String>, port: u16) -> Result<(), Error> {
        let name = name.into();
        let mut is_new = false;
        let service = Service { port, is_healthy: true };
        self.services()
            .update(|own| is_new = own.services.insert(name.clone(), service).is_none())
            .map_err(to_error)?;
        let result = self.wait_for_service(&name).await;
        if matches!(result, Err(Error::NotAllowed(_))) || (is_new && matches!(result, Err(Error::Limit(_)))) {
            // The service must not appear later. At the cluster's limit, the seeds would also reject changes of health.
            self.services().update(|own| _ = own.services.remove(&name)).map_err(to_error)?;
        }
        result
    }

    /// Marks this member's service `name` as healthy or unhealthy. An unhealthy service stays in the catalog, but is
    /// not [available](Catalog::available_endpoints). Health never affects membership.
    ///
    /// **Superseded** by [`set_instance_health`](Self::set_instance_health). It applies only to advertised services.
    ///
    /// Each change is a Raft log entry, so damp a check that may flap. A call that changes nothing sends nothing. The
    /// call waits, and can be cancelled, as [`advertise`](Self::advertise) describes.
    ///
    /// # Errors
    ///
    /// [`Error::Usage`] if this member does not advertise `name`, and otherwise as [`advertise`](Self::advertise).
    pub async fn set_healthy(&self, name: &str, is_healthy: bool) -> Result<(), Error> {
        let mut is_advertised = false;
        let change = |own: &mut Advertisement| {
            is_advertised =
                own.services.get_mut(name).map(|service| service.is_healthy = is_healthy).is_some();
        };
        self.services().update(change).map_err(to_error)?;
        if !is_advertised {
            return Err(Error::Usage(format!("this member has no service {name:?}; advertise it first")));
        }
        self.wait_for_service(name).await
    }

    /// Stops advertising the service `name`. It is not an error if this member has no such service.
    ///
    /// **Superseded** by [`deregister`](Self::deregister). It applies only to advertised services.
    ///
    /// The call waits, and can be cancelled, as [`advertise`](Self::advertise) describes.
    ///
    /// # Errors
    ///
    /// As [`advertise`](Self::advertise).
    pub async fn withdraw(&self, name: &str) -> Result<(), Error> {
        self.change_services(|own| _ = own.services.remove(name)).await
    }

    /// Starts or ends maintenance mode. While a member is draining, none of its services is
    /// [available](Catalog::available_endpoints). It stays a member, and keeps its leaderships and hashed shards. It hands the
    /// shards of its [groups](crate::ShardGroup) over, but the call does not wait for that.
    ///
    /// The call waits, and can be cancelled, as [`advertise`](Self::advertise) describes. Other members may learn of
    /// the change slightly later, so keep serving for a moment.
    ///
    /// # Errors
    ///
    /// As [`advertise`](Self::advertise).
    pub async fn set_draining(&self, is_draining: bool) -> Result<(), Error> {
        self.change_services(|own| own.is_draining = is_draining).await
    }

    async fn change_services(&self, change: impl FnOnce(&mut Advertisement)) -> Result<(), Error> {
        self.services().update(change).map_err(to_error)?;
        self.wait_for_commit(self.services().committed()).await
    }

    async fn wait_for_service(&self, name: &str) -> Result<(), Error> {
        self.wait_for_commit(self.services().service_committed(name)).await
    }

    pub(crate) async fn wait_for_commit(
        &self,
        committed: impl Future<Output = Result<(), ServiceError>>,
    ) -> Result<(), Error> {
        self.limit_commit("the services were", async { committed.await.map_err(to_error) }).await
    }
}

pub(crate) fn to_error(error: ServiceError) -> Error {
    match error {
        ServiceError::Invalid(detail) => Error::Usage(detail),
        ServiceError::Limit(detail) => Error::Limit(detail),
        ServiceError::NeedsUpgrade(detail) => Error::NeedsUpgrade(detail),
        ServiceError::NotAllowed(detail) => Error::NotAllowed(detail),
        ServiceError::Stopped => Error::Ended,
    }
}

type CatalogReceiver = watch::Receiver<Option<Arc<Catalog>>>;

/// A stream of catalogs, returned by [`LocalMember::catalog_changes`].
///
/// The stream keeps only the latest catalog, so a slow reader skips some. It does not keep the member running.
pub struct CatalogChanges {
    /// Returns the receiver when it has a catalog to yield, or `None` if the member has stopped.
    update: Pin<Box<dyn Future<Output = Option<CatalogReceiver>> + Send + Sync>>,
}

impl CatalogChanges {
    /// Returns the current catalog on the first call. Later calls wait for a change, without a time limit, and return
    /// `None` once the member has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future loses no change, so the method is safe to use in `select!`.
    pub async fn next(&mut self) -> Option<Arc<Catalog>> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Arc<Catalog>>> {
        let Some(mut receiver) = std::task::ready!(self.update.as_mut().poll(cx)) else {
            // A completed future must not be polled again.
            self.update = Box::pin(std::future::ready(None));
            return Poll::Ready(None);
        };
        let catalog = receiver.borrow_and_update().clone().unwrap_or_default();
        self.update = Box::pin(async move { receiver.changed().await.ok().map(|()| receiver) });
        Poll::Ready(Some(catalog))
    }
}

impl Stream for CatalogChanges {
    type Item = Arc<Catalog>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Arc<Catalog>>> {
        self.get_mut().poll(cx)
    }
}

impl fmt::Debug for CatalogChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CatalogChanges").finish_non_exhaustive()
    }
}
