//! The instances of a service as the endpoints of a tower load balancer.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use coterie_common::{Catalog, Instance, MemberId};
use futures_core::Stream;
use tower::discover::Change;

use crate::balancer_changes::{BalancerChanges, Target};
use crate::{Error, LocalMember};

impl LocalMember {
    /// Returns the available instances of `service` as a [`tower::discover::Discover`]. Requires the `tower` feature.
    ///
    /// An instance is available if it is healthy and its member is not draining. Each time an instance becomes
    /// available, `make_service` creates the client for it. That function runs while the balancer is polled, so it must
    /// not block. The call itself sends nothing.
    ///
    /// The stream has one [instance](Catalog::instances) per member. For all registered instances, use
    /// [`discover_endpoints`](Self::discover_endpoints).
    ///
    /// ```no_run
    /// use tower::balance::p2c::Balance;
    /// use tower::load::{CompleteOnResponse, PendingRequestsDiscover};
    /// use tower::{ServiceExt, service_fn};
    ///
    /// # async fn example(member: coterie::LocalMember) -> Result<(), tower::BoxError> {
    /// let instances = member.discover("web", |instance| {
    ///     service_fn(move |()| tokio::net::TcpStream::connect(instance.address()))
    /// })?;
    /// let mut balancer = Balance::new(PendingRequestsDiscover::new(instances, CompleteOnResponse::default()));
    /// let connection = (&mut balancer).oneshot(()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Usage`] if `service` is not a valid service name.
    pub fn discover<S, F: FnMut(Instance) -> S>(
        &self,
        service: &str,
        make_service: F,
    ) -> Result<Discover<F>, Error> {
        Ok(Discover { changes: BalancerChanges::new(self, service)?, make_service })
    }
}

/// A stream of the changes to a service's available instances, returned by [`LocalMember::discover`].
///
/// Each poll compares the newest catalog with the instances that the stream has already inserted. A reader that lags
/// therefore skips intermediate states, and a rejoin or a reset of the epochs needs no handling. If an instance changes
/// its port, the stream removes it and inserts it again.
///
/// The stream does not keep the member running. After the member has stopped, every poll yields [`Error::Ended`]. The
/// stream never ends, because a balancer would then keep its last endpoints forever.
#[must_use = "a stream does nothing unless it is polled"]
pub struct Discover<F> {
    changes: BalancerChanges<Instance>,
    make_service: F,
}

// The function is never pinned.
impl<F> Unpin for Discover<F> {}

impl<F> fmt::Debug for Discover<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Discover").field("changes", &self.changes).finish_non_exhaustive()
    }
}

impl<S, F: FnMut(Instance) -> S> Stream for Discover<F> {
    type Item = Result<Change<MemberId, S>, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        this.changes.poll(cx, &mut this.make_service).map(Some)
    }
}

impl Target for Instance {
    type Key = MemberId;

    fn key(&self) -> Self::Key {
        self.member
    }

    fn available<'a>(catalog: &'a Catalog, service: &str) -> &'a [Self] {
        catalog.available(service)
    }
}
