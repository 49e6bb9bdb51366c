//! Tests a path that silently drops large packets, such as a tunnel behind a firewall that drops ICMP.

use coterie_lab::HostKind;

use super::Hosts;
use super::common::{ClusterLogs, wait_until};

pub(crate) fn cluster_works_with_mtu_black_hole(kind: HostKind) {
    // The minimum MTU of IPv6.
    const PACKET_BYTES_MAX: u16 = 1_280;
    // The members have the same tag, so the compressed list has about one copy of it.
    let tag = format!("note={}", super::common::varied_text(0, 5_000));
    let mut hosts = Hosts::start_cluster_with(kind, 3, 5, &["--messages", "0", "--tag", &tag]);
    let peer = hosts.peers()[0];
    let leader = hosts.leader();
    let seed = hosts.seeds().into_iter().find(|seed| *seed != leader).expect("there are three");
    hosts.lab.drop_large_packets(peer, PACKET_BYTES_MAX).unwrap();
    hosts.lab.drop_large_packets(seed, PACKET_BYTES_MAX).unwrap();
    // The member list for a joiner takes several packets, and so do the entries that a seed missed.
    hosts.lab.stop(peer).unwrap();
    hosts.kill(seed);
    let mark = hosts.mark();
    hosts.start(peer);
    hosts
        .wait_for("the peer to rejoin", mark, &[peer], |_, e| e.event == "JOINED" && e.get("members") == "5");
    hosts.start(seed);
    hosts
        .wait_for("the seed to catch up", mark, &[seed], |_, e| e.event == "VIEW" && e.get("members") == "5");
    hosts.wait_for("a link", mark, &[peer], |_, e| e.event == "LINK_UP");
    // The peer still detects a real death, and is not removed itself.
    let victim = hosts.neighbours(peer)[0];
    let mark = hosts.mark();
    let dead = hosts.address(victim);
    hosts.kill(victim);
    hosts.wait_for_death(mark, dead, &hosts.all_but(&[victim]));
    let mark = hosts.mark();
    hosts.start(victim);
    hosts.wait_for("the peer to rejoin", mark, &hosts.seeds(), |_, e| e.event == "REGISTERED");
    hosts.assert_no_deaths(mark);
    // With an even smaller limit the peer cannot join, and warns what it is waiting for.
    hosts.lab.stop(peer).unwrap();
    hosts.lab.drop_large_packets(peer, 700).unwrap();
    hosts.start(peer);
    wait_until("the peer's warning", || {
        hosts.lab.stderr(peer).contains(" has not answered the registration yet")
    });
}

/// The joiner's long request, or else the long proposal, blocks the connections between the cores. Raft's work on.
pub(crate) fn leader_behind_a_black_hole_gives_way(kind: HostKind, is_inbound: bool) {
    const PACKET_BYTES_MAX: u16 = 1_000;
    let tag = format!("note={}", super::common::varied_text(0, 5_000));
    let mut hosts = Hosts::start_cluster_with(kind, 3, 2, &["--messages", "0", "--tag", &tag]);
    let (peer, leader) = (hosts.peers()[0], hosts.leader());
    hosts.lab.stop(peer).unwrap();
    hosts.lab.cut_outgoing(peer, leader).unwrap();
    for follower in hosts.seeds().into_iter().filter(|seed| *seed != leader) {
        let (from, to) = if is_inbound { (follower, leader) } else { (leader, follower) };
        hosts.lab.drop_large_packets_between(from, to, PACKET_BYTES_MAX).unwrap();
    }
    let mark = hosts.mark();
    hosts.start(peer);
    wait_until("the transfer", || {
        hosts.lab.stderr(leader).contains("only the leader's heartbeats get through")
    });
    hosts.wait_for("the join", mark, &[peer], |_, e| e.event == "JOINED");
    assert_ne!(hosts.leader(), leader);
    hosts.assert_no_deaths(mark);
}
