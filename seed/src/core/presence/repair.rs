//! The leader's repair of a split overlay.
//!
//! Each peer chooses its own neighbours, so many simultaneous deaths can split the overlay into components. No peer can
//! see that, and Plumtree's local repair cannot either. The leader knows all links, and orders members to dial across
//! the split.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::message::SeedId;
use coterie_common::{Address, Instant, MemberId, Wire};
use rand::Rng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::components::components;
use super::topology::Topology;
use crate::core::registry::Registry;

/// The interval between two computations of the components. One takes a few milliseconds with 10,000 members. The value
/// trades that cost against the time for which broadcasts miss some members, and is not measured.
const PIECES_EVERY: Knob<Duration> = Knob::new("PIECES_EVERY", Duration::from_millis(500));

/// The time for which the overlay must be split before a repair, because new members are still dialling. The value is
/// not measured.
const PIECES_FOR: Knob<Duration> = Knob::new("PIECES_FOR", Duration::from_secs(1));

/// The minimum time between two rounds of orders. It is an estimate for a dial, its handshake and the link report.
const REPAIR_AGAIN: Knob<Duration> = Knob::new("REPAIR_AGAIN", Duration::from_secs(2));

/// The timers of the overlay repair.
#[derive(Clone, Debug, Default)]
pub(super) struct Repair {
    in_pieces_since: Option<Instant>,
    look_next: Instant,
    /// The earliest time of the next round of orders. An election does not reset it.
    repair_next: Instant,
}

/// The maximum number of orders per round. If there are more components, the smallest wait for the next round.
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
    pub(super) fn begin_anew(&mut self) {
        self.in_pieces_since = None;
    }

    /// Returns the dials that would reconnect the overlay, which are usually none. `holder` finds a seed that has a
    /// session with a member.
    pub(super) fn orders(
        &mut self,
        now: Instant,
        registry: &Registry,
        topology: &Topology,
        holder: impl Fn(MemberId) -> Option<SeedId>,
        rng: &mut impl Rng,
    ) -> Vec<DialOrder> {
        if now < self.look_next {
            return Vec::new();
        }
        self.look_next = now + PIECES_EVERY.get();
        let pieces = components(&links_of_members(registry, topology));
        if pieces.len() < 2 {
            self.in_pieces_since = None;
            return Vec::new();
        }
        let since = *self.in_pieces_since.get_or_insert(now);
        if now < since + PIECES_FOR.get() || now < self.repair_next {
            return Vec::new();
        }
        self.repair_next = now + REPAIR_AGAIN.get();
        let pieces = pieces.iter().map(|piece| OverlayPiece::new(registry, piece, &holder));
        join(pieces.collect(), rng)
    }
}

/// Builds the overlay graph. Every member is a node even if it reports no links, because JSON members appear only in
/// their neighbours' reports.
fn links_of_members(registry: &Registry, topology: &Topology) -> BTreeMap<Address, Vec<Address>> {
    let mut links: BTreeMap<Address, Vec<Address>> =
        registry.members().map(|member| (member.id.address, Vec::new())).collect();
    for (member, to) in topology.links() {
        if let Some(known) = links.get_mut(member) {
            known.clone_from(to);
        }
    }
    links
}

/// The members through which a component can be joined to others. A native member without a session is excluded,
/// because it cannot receive an order and may be dead.
#[derive(Debug, Default)]
struct OverlayPiece {
    /// The members that can be ordered to dial, each with the seed that delivers the order.
    dialers: Vec<(MemberId, SeedId)>,
    /// The members that can be dialled: the dialers and the JSON members.
    targets: Vec<Address>,
}

impl OverlayPiece {
    fn new(registry: &Registry, piece: &[Address], holder: &impl Fn(MemberId) -> Option<SeedId>) -> Self {
        let mut useful = OverlayPiece::default();
        for member in piece.iter().filter_map(|address| registry.at(*address)) {
            let via = holder(member.id).filter(|_| member.wire == Wire::Native);
            useful.dialers.extend(via.map(|via| (member.id, via)));
            if via.is_some() || member.wire == Wire::Json {
                useful.targets.push(member.id.address);
            }
        }
        useful
    }
}

/// Orders each component to dial a random member of the larger ones. A component of only JSON members is dialled
/// instead. If all members are isolated, the result is a random tree and no member gets all the dials.
fn join(mut pieces: Vec<OverlayPiece>, rng: &mut impl Rng) -> Vec<DialOrder> {
    // Shuffle so that `ORDERS_MAX` does not cut off the same components every round. Components without dialers come
    // last, because an earlier one must dial them.
    pieces.shuffle(rng);
    pieces.sort_by_key(|piece| (piece.dialers.is_empty(), Reverse(piece.targets.len())));
    let mut pieces = pieces.into_iter();
    let mut joined = pieces.next().unwrap_or_default();
    let mut orders = Vec::new();
    for piece in pieces {
        if orders.len() == ORDERS_MAX.get() {
            break;
        }
        let (from, to) = if piece.dialers.is_empty() { (&joined, &piece) } else { (&piece, &joined) };
        let (Some((member, via)), Some(target)) = (from.dialers.choose(rng), to.targets.choose(rng)) else {
            // One side has no usable member at the moment.
            continue;
        };
        assert_ne!(member.address, *target, "a member must not be ordered to dial itself");
        orders.push(DialOrder { member: *member, target: *target, via: *via });
        joined.dialers.extend(piece.dialers);
        joined.targets.extend(piece.targets);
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

    fn peers(numbers: std::ops::Range<usize>) -> OverlayPiece {
        let member = |number| MemberId { address: address(number), incarnation: Incarnation(1) };
        let dialers = numbers.clone().map(|number| (member(number), SeedId(number as u64 % 3))).collect();
        OverlayPiece { dialers, targets: numbers.map(address).collect() }
    }

    fn programs(numbers: std::ops::Range<usize>) -> OverlayPiece {
        OverlayPiece { dialers: Vec::new(), targets: numbers.map(address).collect() }
    }

    #[test]
    fn where_all_are_alone_nobody_is_dialled_by_everybody() {
        let pieces = (0..ORDERS_MAX.get()).map(|number| peers(number..number + 1)).collect();
        let orders = join(pieces, &mut StdRng::seed_from_u64(1));
        assert_eq!(orders.len(), ORDERS_MAX.get() - 1, "one round joins all components");
        let mut dialled: Vec<Address> = orders.iter().map(|order| order.target).collect();
        dialled.sort();
        let most = dialled.chunk_by(|a, b| a == b).map(<[Address]>::len).max();
        assert!(most < Some(20), "one member is dialled {most:?} times");
    }

    #[test]
    fn no_more_are_told_at_once_than_the_limit_says() {
        let pieces = (0..ORDERS_MAX.get() + 2).map(|number| peers(number..number + 1)).collect();
        assert_eq!(join(pieces, &mut StdRng::seed_from_u64(1)).len(), ORDERS_MAX.get());
    }

    #[test]
    fn programs_are_dialled_and_whoever_has_no_session_is_left_alone() {
        let nobody = OverlayPiece::default;
        let pieces = vec![programs(0..5), nobody(), peers(10..12), peers(20..21), nobody(), programs(30..31)];
        let orders = join(pieces, &mut StdRng::seed_from_u64(1));
        let told: BTreeSet<u16> = orders.iter().map(|order| order.member.address.port()).collect();
        let dialled: BTreeSet<u16> = orders.iter().map(|order| order.target.port()).collect();
        assert_eq!(orders.len(), 3);
        assert!(told.iter().all(|port| (10..21).contains(port)), "{orders:?}");
        assert!(dialled.iter().any(|port| *port < 5) && dialled.contains(&30), "{orders:?}");
        assert_eq!(join(vec![programs(0..5), programs(5..6)], &mut StdRng::seed_from_u64(1)), []);
    }
}
