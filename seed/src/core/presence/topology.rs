//! The overlay's links, as the members report them.
//!
//! Peers report to the seeds that they have sessions with, and the seeds forward the reports to the leader. Each report
//! carries the member's sequence number. Otherwise a seed that was partitioned could overwrite newer links with old
//! ones, and a split overlay would look connected.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::wire::message::Links;
use coterie_common::{Address, MemberId};

/// The overlay graph as this seed knows it.
#[derive(Clone, Debug, Default)]
pub(super) struct Topology {
    /// The latest report of each member, including members that this registry does not contain yet.
    links: BTreeMap<Address, (MemberId, Links)>,
    /// The number of reports that name each address. It gives the degree of JSON members, which send no reports.
    ///
    /// Invariant: the counts match `links`, and none is 0.
    inbound_counts: BTreeMap<Address, u32>,
    /// The members whose links have changed since the last report to the leader.
    changed: BTreeSet<Address>,
    /// A number that rises with each change of the members or their links.
    revision: u64,
}

impl Topology {
    /// Returns the number of members with a link report.
    pub(super) fn len(&self) -> usize {
        self.links.len()
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// Stores a report that came directly from a member, and queues it for the leader.
    pub(super) fn handle_link_report(&mut self, member: MemberId, links: Links) {
        // Forward it even if the links are unchanged, because the leader may have received different ones in between.
        if self.put(member, links) {
            self.changed.insert(member.address);
        }
    }

    /// Stores a report if it is newer than the known one, and returns whether it was. Several seeds forward the same
    /// member's reports, and one that was partitioned forwards old ones.
    pub(super) fn put(&mut self, member: MemberId, links: Links) -> bool {
        let order = |member: &MemberId, links: &Links| (member.incarnation, links.number);
        let known = self.links.get(&member.address);
        if known.is_some_and(|(id, known)| order(id, known) >= order(&member, &links)) {
            return false;
        }
        self.revision += 1;
        links.to.iter().for_each(|to| *self.inbound_counts.entry(*to).or_insert(0) += 1);
        let before = self.links.insert(member.address, (member, links));
        self.uncount(before);
        true
    }

    /// Subtracts the links of a replaced or dropped report from `inbound_counts`.
    fn uncount(&mut self, before: Option<(MemberId, Links)>) {
        for to in before.map_or_default(|(_, links)| links.to) {
            let count = self.inbound_counts.get_mut(&to);
            let Some(count) = count else { panic!("the link to {to} was never counted") };
            *count -= 1;
            if *count == 0 {
                self.inbound_counts.remove(&to);
            }
        }
    }

    /// Drops any report that another incarnation made for the address of a newly admitted member.
    pub(super) fn admit(&mut self, member: MemberId) {
        self.revision += 1;
        if self.links.get(&member.address).is_some_and(|(reporter, _)| *reporter != member) {
            let before = self.links.remove(&member.address);
            self.uncount(before);
        }
    }

    /// Drops the report of a removed member. A report from another incarnation at the same address is kept.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.revision += 1;
        if self.links.get(&member.address).is_some_and(|(known, _)| *known == member) {
            let before = self.links.remove(&member.address);
            self.uncount(before);
            self.changed.remove(&member.address);
        }
    }

    /// Returns the reported neighbours of each member.
    pub(super) fn links(&self) -> impl Iterator<Item = (&Address, &Vec<Address>)> {
        self.links.iter().map(|(member, (_, links))| (member, &links.to))
    }

    /// Returns the known number of links of `member`.
    pub(super) fn degree(&self, member: Address) -> u32 {
        // Take the larger count, because the member's own report may be delayed or missing.
        let own = self.links.get(&member).map_or(0, |(_, links)| links.to.len() as u32);
        own.max(self.inbound_counts.get(&member).copied().unwrap_or(0))
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub(super) fn verify(&self) {
        let mut inbound_counts: BTreeMap<Address, u32> = BTreeMap::new();
        for (address, (member, links)) in &self.links {
            assert_eq!(*address, member.address, "a link report is stored under the wrong address");
            links.to.iter().for_each(|to| *inbound_counts.entry(*to).or_insert(0) += 1);
        }
        assert_eq!(self.inbound_counts, inbound_counts, "the link counts do not match the reports");
    }

    /// Returns the link reports for the leader: all those of the `held` members if `whole` is set, otherwise the
    /// changed ones. A change is sent only once. If it is lost, the next connection starts with a complete report.
    pub(super) fn take_reports(&mut self, whole: bool, held: &BTreeSet<MemberId>) -> Vec<(MemberId, Links)> {
        let changed = std::mem::take(&mut self.changed);
        if whole {
            self.links.values().filter(|(member, _)| held.contains(member)).cloned().collect()
        } else {
            changed.iter().filter_map(|address| self.links.get(address).cloned()).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::Incarnation;

    #[test]
    fn admission_drops_other_incarnations_links() {
        let at = |port| Address::new([127, 0, 0, 1].into(), port);
        let member = |incarnation| MemberId { address: at(1), incarnation: Incarnation(incarnation) };
        let mut topology = Topology::default();
        topology.handle_link_report(member(4), Links { number: 1, to: vec![at(2), at(3)] });
        topology.admit(member(4));
        assert_eq!(
            (topology.degree(at(1)), topology.degree(at(2))),
            (2, 1),
            "the member's own report is kept"
        );
        topology.admit(member(5));
        assert_eq!((topology.len(), topology.degree(at(1)), topology.degree(at(2))), (0, 0, 0));
        topology.verify();
    }
}
