//! The leader's repair of a split overlay.
//!
//! Each peer selects its neighbours independently, so many simultaneous deaths can split the overlay into components.
//! No peer can detect the split, and Plumtree's local repair cannot heal it. The leader knows all links, and orders
//! members to dial across the split.
//!
//! The JSON protocol neither repairs gossip nor carries every payload. The leader therefore connects the native members by
//! native links, and gives each JSON member a native neighbour.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::wire::message::SeedId;
use coterie_common::{Address, Instant, MemberId, Wire};
use rand::Rng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::components::components;
use super::topology::Topology;
use crate::core::registry::Registry;

/// The interval between two computations of the components. One takes a few milliseconds with 10,000 members. The value
/// trades that cost against the time for which broadcasts miss some members, and is not measured.
const CHECK_INTERVAL: Knob<Duration> = Knob::new("CHECK_INTERVAL", Duration::from_millis(500));

/// The time for which the overlay must be split before a repair, because new members are still dialling. The value is
/// not measured.
const SPLIT_GRACE: Knob<Duration> = Knob::new("SPLIT_GRACE", Duration::from_secs(1));

/// The minimum time between two rounds of orders. It is an estimate for a dial, its handshake and the link report.
const REPAIR_INTERVAL: Knob<Duration> = Knob::new("REPAIR_INTERVAL", Duration::from_secs(2));

/// The timers of the overlay repair.
#[derive(Clone, Debug, Default)]
pub(super) struct Repair {
    split_since: Option<Instant>,
    /// The last revision of the topology at which the overlay was connected.
    connected_at: Option<u64>,
    next_check: Instant,
    /// The earliest time of the next round of orders. An election does not reset it.
    next_repair: Instant,
}

/// The maximum number of dial orders per round of overlay repair. If there are more components, the smallest ones
/// wait for the next round.
const ORDERS_MAX: Knob<usize> = Knob::new("ORDERS_MAX", 1_000);

/// An order for one member to dial another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DialOrder {
    pub(crate) member: MemberId,
    pub(crate) target: Address,
    /// A seed that has a session with the member and delivers the order.
    pub(crate) via: SeedId,
}

impl Repair {
    /// Restarts the split timer after an election, because the seeds are only beginning to report links.
    pub(super) fn reset(&mut self) {
        self.split_since = None;
    }

    /// Returns the dials that would reconnect the overlay, which are usually none. `holder` finds a seed that has a
    /// session with a member.
    pub(super) fn poll_orders(
        &mut self,
        now: Instant,
        registry: &Registry,
        topology: &Topology,
        holder: impl Fn(MemberId) -> Option<SeedId>,
        rng: &mut impl Rng,
    ) -> Vec<DialOrder> {
        if now < self.next_check {
            return Vec::new();
        }
        self.next_check = now + CHECK_INTERVAL.get();
        if self.connected_at == Some(topology.revision()) {
            return Vec::new();
        }
        let groups = components(&links_of_members(registry, topology, &holder));
        if groups.len() < 2 {
            self.connected_at = Some(topology.revision());
            self.split_since = None;
            return Vec::new();
        }
        let since = *self.split_since.get_or_insert(now);
        if now < since + SPLIT_GRACE.get() || now < self.next_repair {
            return Vec::new();
        }
        self.next_repair = now + REPAIR_INTERVAL.get();
        let groups = groups.iter().map(|group| Component::new(registry, group, &holder));
        connect_components(groups.collect(), rng)
    }
}

/// Builds the overlay graph. Every member is a node even if it reports no links, because JSON members appear only in
/// their neighbours' reports. A JSON member keeps only one link, so that no path leads through it.
fn links_of_members(
    registry: &Registry,
    topology: &Topology,
    holder: &impl Fn(MemberId) -> Option<SeedId>,
) -> BTreeMap<Address, Vec<Address>> {
    let of_wire = |wire| -> BTreeMap<Address, Vec<Address>> {
        let members = registry.members().filter(|member| member.wire == wire);
        members.map(|member| (member.id.address, Vec::new())).collect()
    };
    let (mut links, mut leaves) = (of_wire(Wire::Native), of_wire(Wire::Json));
    let has_session = |address| registry.at(address).is_some_and(|member| holder(member.id).is_some());
    for (reporter, neighbours) in topology.links() {
        let Some(own) = links.get_mut(reporter) else { continue };
        for neighbour in neighbours {
            match leaves.get_mut(neighbour) {
                None => own.push(*neighbour),
                // Prefer a reporter with a session, because one without may be dead.
                Some(leaf) if leaf.is_empty() || has_session(*reporter) => *leaf = vec![*reporter],
                Some(_) => {}
            }
        }
    }
    links.append(&mut leaves);
    links
}

/// The members through which a component can be joined to others. A native member without a session is excluded,
/// because it cannot receive an order and may be dead.
#[derive(Debug, Default)]
struct Component {
    /// The members that can be ordered to dial, each with the seed that delivers the order.
    dialers: Vec<(MemberId, SeedId)>,
    /// The members that can be dialled: the dialers or, if there are none, the JSON members.
    targets: Vec<Address>,
}

impl Component {
    fn new(registry: &Registry, group: &[Address], holder: &impl Fn(MemberId) -> Option<SeedId>) -> Self {
        let mut useful = Component::default();
        for member in group.iter().filter_map(|address| registry.at(*address)) {
            let via = holder(member.id).filter(|_| member.wire == Wire::Native);
            useful.dialers.extend(via.map(|via| (member.id, via)));
            if member.wire == Wire::Json {
                useful.targets.push(member.id.address);
            }
        }
        if !useful.dialers.is_empty() {
            useful.targets = useful.dialers.iter().map(|(member, _)| member.address).collect();
        }
        useful
    }
}

/// Orders each component to dial a random member of the larger ones. A component of only JSON members is dialled
/// instead. If all members are isolated, the result is a random tree and no member gets all the dials.
fn connect_components(mut groups: Vec<Component>, rng: &mut impl Rng) -> Vec<DialOrder> {
    // Shuffle so that `ORDERS_MAX` does not cut off the same components every round. Components without dialers come
    // last, because an earlier one must dial them.
    groups.shuffle(rng);
    groups.sort_by_key(|group| (group.dialers.is_empty(), Reverse(group.targets.len())));
    let mut groups = groups.into_iter();
    let mut joined = groups.next().unwrap_or_default();
    let mut orders = Vec::new();
    for group in groups {
        if orders.len() == ORDERS_MAX.get() {
            break;
        }
        let (from, to) = if group.dialers.is_empty() { (&joined, &group) } else { (&group, &joined) };
        let (Some((member, via)), Some(target)) = (from.dialers.choose(rng), to.targets.choose(rng)) else {
            // One side has no usable member at the moment.
            continue;
        };
        assert_ne!(member.address, *target, "a member must not be ordered to dial itself");
        orders.push(DialOrder { member: *member, target: *target, via: *via });
        joined.dialers.extend(group.dialers);
        joined.targets.extend(group.targets);
    }
    orders
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use coterie_common::Incarnation;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    fn address(number: usize) -> Address {
        Address::new([127, 0, 0, 1].into(), u16::try_from(number).expect("a port"))
    }

    fn peers(numbers: std::ops::Range<usize>) -> Component {
        let member = |number| MemberId { address: address(number), incarnation: Incarnation(1) };
        let dialers = numbers.clone().map(|number| (member(number), SeedId(number as u64 % 3))).collect();
        Component { dialers, targets: numbers.map(address).collect() }
    }

    fn json_members(numbers: std::ops::Range<usize>) -> Component {
        Component { dialers: Vec::new(), targets: numbers.map(address).collect() }
    }

    #[test]
    fn isolated_members_dial_different_targets() {
        let groups = (0..ORDERS_MAX.get()).map(|number| peers(number..number + 1)).collect();
        let orders = connect_components(groups, &mut StdRng::seed_from_u64(1));
        assert_eq!(orders.len(), ORDERS_MAX.get() - 1, "one round joins all components");
        let mut dialled: Vec<Address> = orders.iter().map(|order| order.target).collect();
        dialled.sort();
        let most = dialled.chunk_by(|a, b| a == b).map(<[Address]>::len).max();
        assert!(most < Some(20), "one member is dialled {most:?} times");
    }

    #[test]
    fn orders_per_round_are_limited() {
        let groups = (0..ORDERS_MAX.get() + 2).map(|number| peers(number..number + 1)).collect();
        assert_eq!(connect_components(groups, &mut StdRng::seed_from_u64(1)).len(), ORDERS_MAX.get());
    }

    #[test]
    fn json_members_are_targets_only() {
        let empty = Component::default;
        let groups =
            vec![json_members(0..5), empty(), peers(10..12), peers(20..21), empty(), json_members(30..31)];
        let orders = connect_components(groups, &mut StdRng::seed_from_u64(1));
        let dialers: BTreeSet<u16> = orders.iter().map(|order| order.member.address.port()).collect();
        let dialled: BTreeSet<u16> = orders.iter().map(|order| order.target.port()).collect();
        assert_eq!(orders.len(), 3);
        assert!(dialers.iter().all(|port| (10..21).contains(port)), "{orders:?}");
        assert!(dialled.iter().any(|port| *port < 5) && dialled.contains(&30), "{orders:?}");
        assert_eq!(
            connect_components(vec![json_members(0..5), json_members(5..6)], &mut StdRng::seed_from_u64(1)),
            []
        );
    }
}
