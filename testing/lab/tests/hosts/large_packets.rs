//! Tests a path that silently drops large packets, such as a tunnel behind a firewall that drops ICMP.

use coterie_lab::Material;

use super::Hosts;
use super::common::{Watched, wait_until};

pub(crate) fn a_path_on_which_large_packets_are_lost_is_good_enough(material: Material) {
    // The minimum MTU of IPv6.
    const MOST: u16 = 1_280;
    let tag = format!("note={}", "x".repeat(900));
    let mut hosts = Hosts::form_with(material, 3, 5, &["--messages", "0", "--tag", &tag]);
    let peer = hosts.peers()[0];
    let leader = hosts.leader();
    let seed = hosts.seeds().into_iter().find(|seed| *seed != leader).expect("there are three");
    hosts.lab.lose_large(peer, MOST).unwrap();
    hosts.lab.lose_large(seed, MOST).unwrap();
    // The member list for a joiner takes several packets, and so do the entries that a seed missed.
    hosts.lab.stop(peer).unwrap();
    hosts.kill(seed);
    let mark = hosts.mark();
    hosts.start(peer);
    hosts
        .wait_for("the peer to rejoin", mark, &[peer], |_, e| e.event == "JOINED" && e.get("members") == "5");
    hosts.start(seed);
    hosts.wait_for("what it missed", mark, &[seed], |_, e| {
        e.event == "VIEW" && e.get("members") == "the seed to catch up"
    });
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
    hosts.assert_nobody_died(mark);
    // With an even smaller limit the peer cannot join, and warns what it is waiting for.
    hosts.lab.stop(peer).unwrap();
    hosts.lab.lose_large(peer, 700).unwrap();
    hosts.start(peer);
    wait_until("the peer's warning", || {
        hosts.lab.stderr(peer).contains(" has not answered the registration yet")
    });
}
