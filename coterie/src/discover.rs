//! One instance of a service per member, for a tower load balancer. `discover_endpoints` supersedes it.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use coterie_common::{Catalog, Instance, MemberId};
use futures_core::Stream;
use tower::discover::Change;

use crate::balancer_changes::{BalancerChanges, Target};
use crate::{Error, LocalMember};

impl LocalMember {
    /// Returns at most one available instance of `service` per member, as a [`tower::discover::Discover`]. Requires the
    /// `tower` feature.
    ///
    /// **Superseded** by [`discover_endpoints`](Self::discover_endpoints). It works in the same way, but omits a member's
    /// further instances and those at other addresses.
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
/// It is superseded by [`DiscoverEndpoints`](crate::DiscoverEndpoints), and skips states and fails in the same way. Its
/// key is the member. If an instance changes its port, the stream removes it and inserts it again.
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
