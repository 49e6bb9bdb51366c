//! The stream behind both ways to feed a tower load balancer. It turns catalogs into insertions and removals.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::pin::Pin;
use std::task::{Context, Poll};

use coterie_common::{Catalog, check_catalog_name};
use futures_core::Stream;
use tower::discover::Change;

use crate::{CatalogChanges, Error, LocalMember};

/// An entry of the catalog for which a balancer keeps a client.
pub(crate) trait Target: Clone + PartialEq {
    type Key: Clone + Debug + Ord;

    fn key(&self) -> Self::Key;

    fn available<'a>(catalog: &'a Catalog, service: &str) -> &'a [Self];
}

/// The changes to the available targets of one service.
#[derive(Debug)]
pub(crate) struct BalancerChanges<T: Target> {
    service: String,
    catalogs: CatalogChanges,
    plan: Plan<T>,
}

impl<T: Target> BalancerChanges<T> {
    pub(crate) fn new(member: &LocalMember, service: &str) -> Result<Self, Error> {
        check_catalog_name(service).map_err(Error::Usage)?;
        Ok(BalancerChanges {
            service: service.to_owned(),
            catalogs: member.catalog_changes(),
            plan: Plan::new(),
        })
    }

    /// Polls for the next change towards the newest catalog. After the member has stopped, every poll fails.
    pub(crate) fn poll<S>(
        &mut self,
        cx: &mut Context<'_>,
        make_service: impl FnOnce(T) -> S,
    ) -> Poll<Result<Change<T::Key, S>, Error>> {
        while let Poll::Ready(catalog) = Pin::new(&mut self.catalogs).poll_next(cx) {
            let Some(catalog) = catalog else { return Poll::Ready(Err(Error::Ended)) };
            self.plan.update(T::available(&catalog, &self.service));
        }
        match self.plan.next_change() {
            Some(Change::Insert(key, target)) => Poll::Ready(Ok(Change::Insert(key, make_service(target)))),
            Some(Change::Remove(key)) => Poll::Ready(Ok(Change::Remove(key))),
            None => Poll::Pending,
        }
    }
}

/// The targets that the reader has, and the changes that it still needs.
#[derive(Debug)]
struct Plan<T: Target> {
    /// The targets that were inserted and not removed since.
    inserted: BTreeMap<T::Key, T>,
    /// The changes that turn `inserted` into the available targets, removals first.
    changes: VecDeque<Change<T::Key, T>>,
}

impl<T: Target> Plan<T> {
    fn new() -> Self {
        Plan { inserted: BTreeMap::new(), changes: VecDeque::new() }
    }

    /// Replaces the planned changes with those that lead to `available`.
    fn update(&mut self, available: &[T]) {
        let wanted: BTreeMap<T::Key, &T> = available.iter().map(|target| (target.key(), target)).collect();
        // A changed target needs a removal too. After a bare insertion, tower uses the old client until the new one is ready.
        let removed = self.inserted.iter().filter(|(key, old)| wanted.get(*key) != Some(old));
        let added = wanted.iter().filter(|(key, new)| self.inserted.get(*key) != Some(**new));
        let removals = removed.map(|(key, _)| Change::Remove(key.clone()));
        self.changes =
            removals.chain(added.map(|(key, new)| Change::Insert(key.clone(), T::clone(new)))).collect();
    }

    fn next_change(&mut self) -> Option<Change<T::Key, T>> {
        let change = self.changes.pop_front()?;
        match &change {
            Change::Insert(key, target) => self.inserted.insert(key.clone(), target.clone()),
            Change::Remove(key) => self.inserted.remove(key),
        };
        Some(change)
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation, Instance, MemberId};

    use super::*;

    /// Plans for instances given as incarnation and port, and describes the next `count` changes.
    fn advance(plan: &mut Plan<Instance>, available: &[(u64, u16)], count: usize) -> Vec<String> {
        let instance = |&(incarnation, port): &(u64, u16)| {
            let address = Address::new([10, 0, 0, 1].into(), 6_001);
            let member = MemberId { address, incarnation: Incarnation(incarnation) };
            Instance { member, port, is_healthy: true, is_draining: false }
        };
        plan.update(&available.iter().map(instance).collect::<Vec<_>>());
        let describe = |change: Change<MemberId, Instance>| match change {
            Change::Insert(member, instance) => format!("+{}:{}", member.incarnation.0, instance.port),
            Change::Remove(member) => format!("-{}", member.incarnation.0),
        };
        std::iter::from_fn(|| plan.next_change()).take(count).map(describe).collect()
    }

    #[test]
    fn only_changed_instances_are_replaced() {
        let mut plan = Plan::new();
        assert_eq!(advance(&mut plan, &[(1, 80), (2, 80)], 9), ["+1:80", "+2:80"]);
        assert_eq!(advance(&mut plan, &[(1, 80), (2, 80)], 9), [""; 0]);
        assert_eq!(advance(&mut plan, &[(1, 81), (2, 80)], 9), ["-1", "+1:81"]);
        assert_eq!(advance(&mut plan, &[(1, 81), (3, 80)], 9), ["-2", "+3:80"]);
    }

    #[test]
    fn newer_catalog_replaces_undelivered_changes() {
        let mut plan = Plan::new();
        assert_eq!(advance(&mut plan, &[(1, 80), (2, 80)], 1), ["+1:80"]);
        assert_eq!(advance(&mut plan, &[(1, 81)], 1), ["-1"]);
        assert_eq!(advance(&mut plan, &[(1, 80)], 9), ["+1:80"]);
    }
}
