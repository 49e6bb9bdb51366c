//! All endpoints of a service, including registered instances, for a tower load balancer.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use coterie_common::{Endpoint, MemberId, check_service_name};
use futures_core::Stream;
use tower::discover::Change;

use crate::{CatalogChanges, Error, LocalMember};

/// An endpoint's member and instance ID.
type Key = (MemberId, String);

impl LocalMember {
    /// Returns the [available endpoints](crate::Catalog::available_endpoints) of `service` as a
    /// [`tower::discover::Discover`]. Requires the `tower` feature.
    ///
    /// It works like [`discover`](Self::discover). If an endpoint changes in any way, the stream removes it and inserts it
    /// again, so `make_service` may depend on its tags or its weight.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Usage`] if `service` is not a valid service name.
    pub fn discover_endpoints<S, F: FnMut(Endpoint) -> S>(
        &self,
        service: &str,
        make_service: F,
    ) -> Result<DiscoverEndpoints<F>, Error> {
        check_service_name(service).map_err(|error| Error::Usage(error.to_string()))?;
        Ok(DiscoverEndpoints {
            service: service.to_owned(),
            catalogs: self.catalog_changes(),
            inserted: BTreeMap::new(),
            planned: VecDeque::new(),
            make_service,
        })
    }
}

/// A stream of the changes to a service's available endpoints, returned by [`LocalMember::discover_endpoints`].
///
/// Its key is the member and the instance's ID. It skips states and ends as [`Discover`](crate::Discover) does.
#[must_use = "a stream does nothing unless it is polled"]
pub struct DiscoverEndpoints<F> {
    service: String,
    catalogs: CatalogChanges,
    /// The endpoints that were inserted and not removed since.
    inserted: BTreeMap<Key, Endpoint>,
    /// The changes that turn `inserted` into the available endpoints, removals first.
    planned: VecDeque<Change<Key, Endpoint>>,
    make_service: F,
}

// The function is never pinned.
impl<F> Unpin for DiscoverEndpoints<F> {}

impl<F> fmt::Debug for DiscoverEndpoints<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiscoverEndpoints").field("service", &self.service).finish_non_exhaustive()
    }
}

impl<F> DiscoverEndpoints<F> {
    /// Replaces the planned changes with those that lead to `available`.
    fn plan(&mut self, available: &[Endpoint]) {
        let wanted: BTreeMap<Key, &Endpoint> =
            available.iter().map(|it| ((it.member, it.instance.id.clone()), it)).collect();
        let removed = self.inserted.iter().filter(|(key, old)| wanted.get(*key) != Some(old));
        let added = wanted.iter().filter(|(key, new)| self.inserted.get(*key) != Some(**new));
        let removals = removed.map(|(key, _)| Change::Remove(key.clone()));
        self.planned = removals
            .chain(added.map(|(key, new)| Change::Insert(key.clone(), Endpoint::clone(new))))
            .collect();
    }
}

impl<S, F: FnMut(Endpoint) -> S> Stream for DiscoverEndpoints<F> {
    type Item = Result<Change<Key, S>, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        while let Poll::Ready(catalog) = Pin::new(&mut this.catalogs).poll_next(cx) {
            let Some(catalog) = catalog else { return Poll::Ready(Some(Err(Error::Ended))) };
            this.plan(catalog.available_endpoints(&this.service));
        }
        let change = match this.planned.pop_front() {
            Some(Change::Insert(key, endpoint)) => {
                this.inserted.insert(key.clone(), endpoint.clone());
                Change::Insert(key, (this.make_service)(endpoint))
            }
            Some(Change::Remove(key)) => {
                this.inserted.remove(&key);
                Change::Remove(key)
            }
            None => return Poll::Pending,
        };
        Poll::Ready(Some(Ok(change)))
    }
}
