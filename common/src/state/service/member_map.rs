//! A map by member whose copies share most of their entries.
//!
//! A node publishes a copy of its catalog after each change. With one map, each change would copy an entry per member.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::MemberId;

/// The number of buckets: a prime near the square root of a large cluster's size.
const BUCKETS: u64 = 101;

/// A map that is divided into buckets by incarnation. Each is sorted and none is empty, so equal contents compare equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberMap<T>(BTreeMap<u64, Arc<Vec<(MemberId, T)>>>);

fn bucket_of(member: MemberId) -> u64 {
    member.incarnation.0 % BUCKETS
}

fn position<T>(bucket: &[(MemberId, T)], member: MemberId) -> Result<usize, usize> {
    bucket.binary_search_by_key(&member, |(key, _)| *key)
}

impl<T: Clone> MemberMap<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, member: MemberId) -> Option<&T> {
        let bucket = self.0.get(&bucket_of(member))?;
        Some(&bucket[position(bucket, member).ok()?].1)
    }

    pub(super) fn insert(&mut self, member: MemberId, value: T) {
        let bucket = Arc::make_mut(self.0.entry(bucket_of(member)).or_default());
        match position(bucket, member) {
            Ok(index) => bucket[index].1 = value,
            Err(index) => bucket.insert(index, (member, value)),
        }
    }

    pub(super) fn remove(&mut self, member: MemberId) -> Option<T> {
        let bucket = self.0.get_mut(&bucket_of(member))?;
        let index = position(bucket, member).ok()?;
        let (_, value) = Arc::make_mut(bucket).remove(index);
        if bucket.is_empty() {
            self.0.remove(&bucket_of(member));
        }
        Some(value)
    }

    /// Returns the members in no particular order.
    pub(super) fn members(&self) -> impl Iterator<Item = MemberId> {
        self.0.values().flat_map(|bucket| bucket.iter().map(|(member, _)| *member))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, Incarnation};

    #[test]
    fn change_copies_one_bucket() {
        let id = |n| MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(n) };
        let mut map = MemberMap::default();
        (0..1_000).for_each(|n| map.insert(id(n), n));
        let mut copy = map.clone();
        assert_eq!(copy.remove(id(7)), Some(7));
        assert_eq!((map.get(id(7)), copy.get(id(7))), (Some(&7), None));
        assert_eq!(map.0.values().zip(copy.0.values()).filter(|(a, b)| !Arc::ptr_eq(a, b)).count(), 1);
        map.members().for_each(|member| _ = copy.remove(member));
        assert_eq!(copy, MemberMap::default());
    }
}
