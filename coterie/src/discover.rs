//! The instances of a service as the endpoints of a tower load balancer.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use coterie_common::{Instance, MemberId, check_service_name};
use futures_core::Stream;
use tower::discover::Change;

use crate::{CatalogChanges, Error, LocalMember};

impl LocalMember {
    /// Returns the available instances of `service` as a [`tower::discover::Discover`]. Requires the `tower` feature.
    ///
    /// An instance is available if it is healthy and its member is not draining. Each time an instance becomes
    /// available, `make_service` creates the client for it. That function runs while the balancer is polled, so it must
    /// not block. The call itself sends nothing.
    ///
    /// The stream has one [instance](crate::Catalog::instances) per member. For all registered instances, use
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
        check_service_name(service).map_err(|error| Error::Usage(error.to_string()))?;
        let catalogs = Some(self.catalog_changes());
        Ok(Discover { service: service.to_owned(), catalogs, endpoints: Endpoints::default(), make_service })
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
    service: String,
    /// `None` after the member has stopped.
    catalogs: Option<CatalogChanges>,
    endpoints: Endpoints,
    make_service: F,
}

// The function is never pinned.
impl<F> Unpin for Discover<F> {}

impl<F> fmt::Debug for Discover<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Discover")
            .field("service", &self.service)
            .field("endpoints", &self.endpoints)
            .finish_non_exhaustive()
    }
}

impl<S, F: FnMut(Instance) -> S> Stream for Discover<F> {
    type Item = Result<Change<MemberId, S>, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            let Some(catalogs) = &mut this.catalogs else { return Poll::Ready(Some(Err(Error::Ended))) };
            match Pin::new(catalogs).poll_next(cx) {
                Poll::Ready(Some(catalog)) => this.endpoints.plan(catalog.available(&this.service)),
                Poll::Ready(None) => this.catalogs = None,
                Poll::Pending => break,
            }
        }
        let change = match this.endpoints.next_change() {
            Some(Change::Insert(member, instance)) => Change::Insert(member, (this.make_service)(instance)),
            Some(Change::Remove(member)) => Change::Remove(member),
            None => return Poll::Pending,
        };
        Poll::Ready(Some(Ok(change)))
    }
}

/// The endpoints that the reader has, and the changes that it still needs.
#[derive(Debug, Default)]
struct Endpoints {
    /// The port of each instance that was inserted and not removed since.
    inserted: BTreeMap<MemberId, u16>,
    /// The changes that turn `inserted` into the available instances, removals first.
    planned: VecDeque<Change<MemberId, Instance>>,
}

impl Endpoints {
    /// Replaces the planned changes with those that lead to `available`.
    fn plan(&mut self, available: &[Instance]) {
        let ports: BTreeMap<_, _> =
            available.iter().map(|instance| (instance.member, instance.port)).collect();
        // A new port needs a removal too. After a bare insertion, tower uses the old client until the new one is ready.
        let removed = self.inserted.iter().filter(|(member, port)| ports.get(member) != Some(port));
        let added =
            available.iter().filter(|instance| self.inserted.get(&instance.member) != Some(&instance.port));
        let removals = removed.map(|(member, _)| Change::Remove(*member));
        self.planned =
            removals.chain(added.map(|instance| Change::Insert(instance.member, *instance))).collect();
    }

    fn next_change(&mut self) -> Option<Change<MemberId, Instance>> {
        let change = self.planned.pop_front()?;
        match &change {
            Change::Insert(member, instance) => self.inserted.insert(*member, instance.port),
            Change::Remove(member) => self.inserted.remove(member),
        };
        Some(change)
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation};

    use super::*;

    /// Plans for instances given as incarnation and port, and describes the next `count` changes.
    fn advance(endpoints: &mut Endpoints, available: &[(u64, u16)], count: usize) -> Vec<String> {
        let instance = |&(incarnation, port): &(u64, u16)| {
            let address = Address::new([10, 0, 0, 1].into(), 6_001);
            let member = MemberId { address, incarnation: Incarnation(incarnation) };
            Instance { member, port, is_healthy: true, is_draining: false }
        };
        endpoints.plan(&available.iter().map(instance).collect::<Vec<_>>());
        let describe = |change: Change<MemberId, Instance>| match change {
            Change::Insert(member, instance) => format!("+{}:{}", member.incarnation.0, instance.port),
            Change::Remove(member) => format!("-{}", member.incarnation.0),
        };
        std::iter::from_fn(|| endpoints.next_change()).take(count).map(describe).collect()
    }

    #[test]
    fn only_changed_instances_are_replaced() {
        let mut endpoints = Endpoints::default();
        assert_eq!(advance(&mut endpoints, &[(1, 80), (2, 80)], 9), ["+1:80", "+2:80"]);
        assert_eq!(advance(&mut endpoints, &[(1, 80), (2, 80)], 9), [""; 0]);
        assert_eq!(advance(&mut endpoints, &[(1, 81), (2, 80)], 9), ["-1", "+1:81"]);
        assert_eq!(advance(&mut endpoints, &[(1, 81), (3, 80)], 9), ["-2", "+3:80"]);
    }

    #[test]
    fn newer_catalog_replaces_undelivered_changes() {
        let mut endpoints = Endpoints::default();
        assert_eq!(advance(&mut endpoints, &[(1, 80), (2, 80)], 1), ["+1:80"]);
        assert_eq!(advance(&mut endpoints, &[(1, 81)], 1), ["-1"]);
        assert_eq!(advance(&mut endpoints, &[(1, 80)], 9), ["+1:80"]);
    }
}
