//! Turns catalogs into the insertions and removals that a tower load balancer needs.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use coterie_common::{Endpoint, MemberId, check_catalog_name};
use futures_core::Stream;
use tower::discover::Change;

use crate::{CatalogChanges, Error, LocalMember};

impl LocalMember {
    /// Returns the [available endpoints](crate::Catalog::available_endpoints) of `service` as a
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
        check_catalog_name(service).map_err(Error::Usage)?;
        Ok(DiscoverEndpoints {
            service: service.to_owned(),
            catalogs: self.catalog_changes(),
            plan: Plan::default(),
            make_service,
        })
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
    service: String,
    catalogs: CatalogChanges,
    plan: Plan,
    make_service: F,
}

// The function is never pinned.
impl<F> Unpin for DiscoverEndpoints<F> {}

impl<F> fmt::Debug for DiscoverEndpoints<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiscoverEndpoints")
            .field("service", &self.service)
            .field("plan", &self.plan)
            .finish_non_exhaustive()
    }
}

impl<S, F: FnMut(Endpoint) -> S> Stream for DiscoverEndpoints<F> {
    type Item = Result<Change<(MemberId, String), S>, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        while let Poll::Ready(catalog) = Pin::new(&mut this.catalogs).poll_next(cx) {
            let Some(catalog) = catalog else { return Poll::Ready(Some(Err(Error::Ended))) };
            this.plan.update(catalog.available_endpoints(&this.service));
        }
        let change = match this.plan.next_change() {
            Some(Change::Insert(key, endpoint)) => Change::Insert(key, (this.make_service)(endpoint)),
            Some(Change::Remove(key)) => Change::Remove(key),
            None => return Poll::Pending,
        };
        Poll::Ready(Some(Ok(change)))
    }
}

/// An endpoint's member and the ID of its instance.
type Key = (MemberId, String);

/// The endpoints that the reader has, and the changes that it still needs.
#[derive(Debug, Default)]
struct Plan {
    /// The endpoints that were inserted and not removed since.
    inserted: BTreeMap<Key, Endpoint>,
    /// The changes that turn `inserted` into the available endpoints, removals first.
    changes: VecDeque<Change<Key, Endpoint>>,
}

impl Plan {
    /// Replaces the planned changes with those that lead to `available`.
    fn update(&mut self, available: &[Endpoint]) {
        let wanted: BTreeMap<Key, &Endpoint> = available
            .iter()
            .map(|endpoint| ((endpoint.member, endpoint.instance.id.clone()), endpoint))
            .collect();
        // A changed endpoint needs a removal too. After a bare insertion, tower uses the old client until the new one is ready.
        let removed = self.inserted.iter().filter(|(key, old)| wanted.get(*key) != Some(old));
        let added = wanted.iter().filter(|(key, new)| self.inserted.get(*key) != Some(**new));
        let removals = removed.map(|(key, _)| Change::Remove(key.clone()));
        self.changes = removals
            .chain(added.map(|(key, new)| Change::Insert(key.clone(), Endpoint::clone(new))))
            .collect();
    }

    fn next_change(&mut self) -> Option<Change<Key, Endpoint>> {
        let change = self.changes.pop_front()?;
        match &change {
            Change::Insert(key, endpoint) => self.inserted.insert(key.clone(), endpoint.clone()),
            Change::Remove(key) => self.inserted.remove(key),
        };
        Some(change)
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Catalog, Incarnation, ServiceInstance};

    use super::*;

    /// Plans for instances given as incarnation and port, and describes the next `count` changes.
    fn advance(plan: &mut Plan, available: &[(u64, u16)], count: usize) -> Vec<String> {
        let mut catalog = Catalog::default();
        for &(incarnation, port) in available {
            let address = Address::new([10, 0, 0, 1].into(), 6_001);
            let member = MemberId { address, incarnation: Incarnation(incarnation) };
            catalog.set_instances(member, vec![ServiceInstance::new("web", port)]);
        }
        plan.update(catalog.available_endpoints("web"));
        let describe = |change: Change<Key, Endpoint>| match change {
            Change::Insert((member, _), it) => format!("+{}:{}", member.incarnation.0, it.instance.port),
            Change::Remove((member, _)) => format!("-{}", member.incarnation.0),
        };
        std::iter::from_fn(|| plan.next_change()).take(count).map(describe).collect()
    }

    #[test]
    fn only_changed_instances_are_replaced() {
        let mut plan = Plan::default();
        assert_eq!(advance(&mut plan, &[(1, 80), (2, 80)], 9), ["+1:80", "+2:80"]);
        assert_eq!(advance(&mut plan, &[(1, 80), (2, 80)], 9), [""; 0]);
        assert_eq!(advance(&mut plan, &[(1, 81), (2, 80)], 9), ["-1", "+1:81"]);
        assert_eq!(advance(&mut plan, &[(1, 81), (3, 80)], 9), ["-2", "+3:80"]);
    }

    #[test]
    fn newer_catalog_replaces_undelivered_changes() {
        let mut plan = Plan::default();
        assert_eq!(advance(&mut plan, &[(1, 80), (2, 80)], 1), ["+1:80"]);
        assert_eq!(advance(&mut plan, &[(1, 81)], 1), ["-1"]);
        assert_eq!(advance(&mut plan, &[(1, 80)], 9), ["+1:80"]);
    }
}
