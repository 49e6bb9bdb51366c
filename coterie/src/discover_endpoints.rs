//! All endpoints of a service, including registered instances, for a tower load balancer.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use coterie_common::{Catalog, Endpoint, MemberId};
use futures_core::Stream;
use tower::discover::Change;

use crate::balancer_changes::{BalancerChanges, Target};
use crate::{Error, LocalMember};

impl LocalMember {
    /// Returns the [available endpoints](Catalog::available_endpoints) of `service` as a
    /// [`tower::discover::Discover`]. Requires the `tower` feature.
    ///
    /// Each time an endpoint becomes available, `make_service` creates the client for it. That function runs while the
    /// balancer is polled, so it must not block. If an endpoint changes in any way, the stream removes it and inserts it
    /// again, so the client may depend on its tags or its weight.
    ///
    /// ```no_run
    /// use tower::balance::p2c::Balance;
    /// use tower::load::{CompleteOnResponse, PendingRequestsDiscover};
    /// use tower::{ServiceExt, service_fn};
    ///
    /// # async fn example(member: coterie::LocalMember) -> Result<(), tower::BoxError> {
    /// let endpoints = member.discover_endpoints("web", |endpoint| {
    ///     service_fn(move |()| tokio::net::TcpStream::connect(endpoint.authority()))
    /// })?;
    /// let mut balancer = Balance::new(PendingRequestsDiscover::new(endpoints, CompleteOnResponse::default()));
    /// let connection = (&mut balancer).oneshot(()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Usage`] if `service` is not a valid service name.
    pub fn discover_endpoints<S, F: FnMut(Endpoint) -> S>(
        &self,
        service: &str,
        make_service: F,
    ) -> Result<DiscoverEndpoints<F>, Error> {
        Ok(DiscoverEndpoints { changes: BalancerChanges::new(self, service)?, make_service })
    }
}

/// A stream of the changes to a service's available endpoints, returned by [`LocalMember::discover_endpoints`].
///
/// Its key is the member and the instance's ID.
///
/// Each poll compares the newest catalog with the endpoints that the stream has already inserted. A reader that lags
/// therefore skips intermediate states, and a rejoin or a reset of the epochs needs no handling.
///
/// The stream does not keep the member running. After the member has stopped, every poll yields [`Error::Ended`]. The
/// stream never ends, because a balancer would then keep its last endpoints forever.
#[must_use = "a stream does nothing unless it is polled"]
pub struct DiscoverEndpoints<F> {
    changes: BalancerChanges<Endpoint>,
    make_service: F,
}

// The function is never pinned.
impl<F> Unpin for DiscoverEndpoints<F> {}

impl<F> fmt::Debug for DiscoverEndpoints<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiscoverEndpoints").field("changes", &self.changes).finish_non_exhaustive()
    }
}

impl<S, F: FnMut(Endpoint) -> S> Stream for DiscoverEndpoints<F> {
    type Item = Result<Change<(MemberId, String), S>, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        this.changes.poll(cx, &mut this.make_service).map(Some)
    }
}

impl Target for Endpoint {
    type Key = (MemberId, String);

    fn key(&self) -> Self::Key {
        (self.member, self.instance.id.clone())
    }

    fn available<'a>(catalog: &'a Catalog, service: &str) -> &'a [Self] {
        catalog.available_endpoints(service)
    }
}
