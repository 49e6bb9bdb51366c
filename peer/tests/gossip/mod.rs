//! The promise for broadcasts, and the figures of docs/integrate/broadcasts.md.

mod network;

use coterie_common::wire::message::{Expired, Head, LinkMessage, OriginSummary, Span, SyncMessage};
use coterie_common::{Message, Wire};
use coterie_peer::core::MissCause::{Rejoined, Unrepaired, Unverifiable};
use coterie_peer::core::{ConnectionId, Input};

use network::Network;

const MIB: usize = 1 << 20;
const EVERYTHING: Span = Span { low: 0, high: u64::MAX };

/// Asserts that a peer has delivered exactly these numbers, in any order, and got no notice.
#[track_caller]
fn assert_complete(network: &Network, index: usize, numbers: impl IntoIterator<Item = u64>) {
    let mut delivered = network.nodes[index].delivered.clone();
    delivered.sort_unstable();
    assert_eq!((delivered, &network.nodes[index].missed), (numbers.into_iter().collect(), &Vec::new()));
}

fn copies(network: &Network, index: usize) -> usize {
    network.nodes[index].frames.iter().filter_map(Message::rumor).count()
}

/// Returns four peers in a ring, in which 1 and 2 each connect 0 with 3.
fn ring() -> Network {
    let mut network = Network::chain(2);
    network.join(&[0]);
    network.join(&[1, 2]);
    network
}

/// Returns peers 0 and 1 with a link, and the member 2 without one.
fn with_isolated_member() -> Network {
    let mut network = Network::chain(2);
    network.join(&[]);
    network
}

#[test]
fn gaps_in_the_middle_and_at_the_end_are_repaired() {
    let mut network = Network::chain(4);
    network.drops = |_, to, message| to == 2 && message.rumor().is_some_and(|rumor| rumor.sequence % 2 == 1);
    network.broadcast(0, 5, 10);
    assert_complete(&network, 3, [2, 4]);
    network.drops = |_, _, _| false;
    network.run(1);
    assert_complete(&network, 3, 1..=5);
    network.run(40);
    (1..4).for_each(|index| assert_complete(&network, index, 1..=5));
}

#[test]
fn idle_links_carry_no_gossip() {
    let mut network = ring();
    network.broadcast(0, 3, 10);
    network.run(5);
    network.nodes.iter_mut().for_each(|node| node.frames.clear());
    network.run(200);
    assert!(network.nodes.iter().all(|node| node.frames.is_empty()));
}

#[test]
fn history_is_repaired_up_to_its_limits_and_the_rest_is_reported() {
    for (count, bytes, seconds, repaired) in
        [(20, MIB, 1, 16), (20_003, 1, 1, 20_000), (3, 1, 120, 3), (3, 1, 121, 0)]
    {
        let mut network = Network::chain(0);
        network.config.signs = false;
        let (sender, receiver) = (network.join(&[]), network.join(&[]));
        network.broadcast(sender, count, bytes);
        network.run(seconds);
        network.link(receiver, sender);
        network.run(4);
        let lost = (count - repaired) as u64;
        assert_complete(&network, receiver, lost + 1..=count as u64);
        let expected = Vec::from_iter((lost > 0).then_some((Unrepaired, lost)));
        for seconds in [1, 40] {
            network.run(seconds);
            assert_eq!(network.nodes[receiver].missed, expected);
        }
        assert_eq!(network.nodes[receiver].core.counters().get("gossip_missed").copied().unwrap_or(0), lost);
    }
}

#[test]
fn loss_from_a_departed_sender_is_reported_for_ten_minutes() {
    for (seconds, expected) in [(599, &[(Unrepaired, 2)][..]), (601, &[])] {
        let mut network = with_isolated_member();
        network.broadcast(0, 2, 10);
        network.input(0, Input::Stop);
        network.run(seconds);
        network.link(2, 1);
        network.run(5);
        assert_eq!(network.nodes[2].missed, expected);
    }
}

#[test]
fn new_members_get_two_minutes_of_history_and_no_notice() {
    let mut network = Network::chain(1);
    network.broadcast(0, 2, 10);
    network.run(60);
    network.join(&[0]);
    network.broadcast(0, 1, 10);
    network.run(61);
    // The second of these learns everything through the first.
    network.join(&[]);
    network.join(&[2]);
    network.link(2, 1);
    network.run(40);
    assert_complete(&network, 1, 1..=3);
    assert_complete(&network, 2, [3]);
    assert_complete(&network, 3, [3]);
}

#[test]
fn rejoin_raises_a_notice_and_repeats_no_message() {
    let mut network = Network::chain(2);
    network.broadcast(0, 2, 10);
    network.remove(1);
    network.run(20);
    network.broadcast(0, 1, 10);
    assert_eq!(network.nodes[1].missed, [(Rejoined, 1)]);
    assert_eq!(network.nodes[1].delivered, [1, 2, 3]);
}

#[test]
fn lagging_view_loses_no_message_of_a_new_sender() {
    for has_left in [false, true] {
        let mut network = Network::chain(2);
        network.nodes[0].lags = true;
        let sender = network.join(&[1]);
        network.broadcast(sender, 200, 10);
        network.input(sender, if has_left { Input::Stop } else { Input::Wake });
        network.run(3);
        network.catch_up(0, false);
        network.run(40);
        assert_complete(&network, 0, 1..=200);
    }
}

#[test]
fn sender_that_a_whole_view_skips_raises_a_notice() {
    let mut network = Network::chain(2);
    network.nodes[0].lags = true;
    let sender = network.join(&[1]);
    network.broadcast(sender, 3, 10);
    network.input(sender, Input::Stop);
    network.run(3);
    network.catch_up(0, true);
    assert_eq!(network.nodes[0].missed, [(Unverifiable, 1)]);
}

#[test]
fn sender_that_left_before_the_join_is_neither_forged_nor_missed() {
    let mut network = Network::chain(2);
    network.broadcast(0, 3, 10);
    network.input(0, Input::Stop);
    let late = network.join(&[1]);
    network.run(40);
    assert_complete(&network, late, []);
    let counters = network.nodes[late].core.counters();
    assert_eq!((counters.get("gossip_forged"), counters.get("gossip_unknown_origin")), (None, None));
}

#[test]
fn only_messages_above_64_kib_reach_each_peer_once() {
    for (bytes, is_once) in [(64 << 10, false), ((64 << 10) + 1, true)] {
        let mut network = ring();
        network.link(2, 1);
        network.broadcast(0, 3, bytes);
        (1..4).for_each(|index| assert_complete(&network, index, 1..=3));
        network.run(10);
        assert_eq!((0..4).map(|index| copies(&network, index)).eq([0, 3, 3, 3]), is_once);
    }
}

#[test]
fn false_ranges_suppress_nothing_and_raise_no_notice() {
    let mut network = ring();
    network.broadcast(0, 1, 10);
    let origin = network.nodes[0].id;
    network.drops = |from, _, _| from == 1;
    let forged = Head::new(origin, EVERYTHING, Some(&network.nodes[1].core.key()));
    let expired = Some(Expired { sequence: u64::MAX, age_ms: u64::MAX });
    for head in [Some(forged), Some(Head::new(origin, EVERYTHING, None)), None].into_iter().cycle().take(30) {
        network.inject(
            1,
            3,
            SyncMessage::Summary(vec![OriginSummary { origin, head, held: Some(EVERYTHING), expired }]),
        );
    }
    network.broadcast(0, 2, MIB);
    network.run(2);
    assert_complete(&network, 3, 1..=3);
    network.run(40);
    assert_complete(&network, 3, 1..=3);
    let is_request =
        |frame: &&Message| matches!(frame, Message::Link(LinkMessage::Sync(SyncMessage::Request { .. })));
    assert_eq!(network.nodes[1].frames.iter().filter(is_request).count(), 1);
}

#[test]
fn false_offer_and_age_delay_a_notice_by_thirty_seconds_at_most() {
    let mut network = ring();
    network.broadcast(0, 1, 10);
    network.run(3);
    network.drops = |from, to, message| from == 1 || to == 3 && message.rumor().is_some();
    network.broadcast(0, 1, 10);
    network.run(1);
    let (origin, expired) = (network.nodes[0].id, Some(Expired { sequence: 2, age_ms: u64::MAX }));
    network.inject(
        1,
        3,
        SyncMessage::Summary(vec![OriginSummary { origin, head: None, held: Some(EVERYTHING), expired }]),
    );
    network.run(29);
    assert_complete(&network, 3, [1]);
    network.run(1);
    assert_eq!(network.nodes[3].missed, [(Unrepaired, 1)]);
}

#[test]
fn repeated_requests_are_served_once() {
    let mut network = Network::chain(2);
    network.broadcast(0, 3, 10);
    for spans in [vec![EVERYTHING; 5_000], vec![EVERYTHING], vec![Span { low: 3, high: 1 }], Vec::new()] {
        network.inject(1, 0, SyncMessage::Request { origin: network.nodes[0].id, spans });
    }
    assert_eq!(copies(&network, 1), 6);
    assert_complete(&network, 1, 1..=3);
}

#[test]
fn leave_waits_until_one_neighbour_has_the_broadcasts() {
    let mut network = with_isolated_member();
    network.drops = |_, to, _| to == 1;
    network.broadcast(0, 1_500, 10);
    network.input(0, Input::Stop);
    network.run(4);
    assert!(!network.nodes[0].has_exited);
    network.link(2, 0);
    assert!(network.nodes[0].has_exited && network.nodes[0].warnings.is_empty());
    assert_complete(&network, 2, 1..=1_500);
}

#[test]
fn leave_warns_after_five_seconds_without_a_confirmation() {
    let mut network = Network::chain(2);
    network.broadcast(0, 1, 10);
    network.drops = |_, _, message| message.rumor().is_some();
    network.broadcast(0, 2, 10);
    network.input(0, Input::Stop);
    network.run(5);
    assert!(network.nodes[0].has_exited);
    assert_eq!(
        network.nodes[0].warnings,
        ["leaving although no neighbour has confirmed 2 of this peer's broadcasts; they may be lost"]
    );
}

#[test]
fn rumor_that_its_senders_leave_overtakes_is_delivered() {
    let mut network = Network::chain(2);
    network.join(&[1]);
    network.drops = |_, to, _| to == 2;
    network.broadcast(1, 1, 10);
    let message = network.nodes[0].frames.iter().find(|frame| frame.rumor().is_some()).unwrap().clone();
    network.input(1, Input::Stop);
    assert!(network.nodes[2].core.accepts_after_close(ConnectionId(1), &message));
    network.input(2, Input::Frame { connection: ConnectionId(1), wire: Wire::Native, message });
    assert_complete(&network, 2, [1]);
}

#[test]
fn relay_that_leaves_after_confirming_passes_on_the_statement() {
    let mut network = Network::chain(3);
    network.drops = |_, to, message| to == 2 && message.rumor().is_some();
    network.broadcast(0, 1, 10);
    network.input(0, Input::Stop);
    network.input(1, Input::Stop);
    network.run(5);
    assert_eq!(network.nodes[2].missed, [(Unrepaired, 1)]);
}

#[test]
fn broadcast_that_a_removal_discards_raises_a_notice_at_the_others() {
    let mut network = Network::chain(2);
    network.remove(1);
    network.input(1, Input::Wake);
    network.broadcast(1, 1, 10);
    network.run(30);
    assert_eq!(network.nodes[0].missed, [(Unrepaired, 1)]);
    assert_eq!(network.nodes[1].missed, [(Rejoined, 1)]);
}
