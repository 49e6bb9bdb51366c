//! Service discovery: this member's maintenance mode, and the catalog of all members' services.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use coterie_common::{Catalog, ServiceError};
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

    /// Starts or ends maintenance mode. While a member is draining, none of its services is
    /// [available](Catalog::available_endpoints). It stays a member, and keeps its leaderships and hashed shards. It hands the
    /// shards of its [groups](crate::ShardGroup) over, but the call does not wait for that.
    ///
    /// The call waits, and can be cancelled, as [`register`](Self::register) describes. Other members may learn of
    /// the change slightly later, so keep serving for a moment.
    ///
    /// # Errors
    ///
    /// [`Error::Unsure`] or [`Error::Ended`], as for [`register`](Self::register).
    pub async fn set_draining(&self, is_draining: bool) -> Result<(), Error> {
        self.services().update(|own| own.is_draining = is_draining).map_err(to_error)?;
        self.wait_for_commit(self.services().committed()).await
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
