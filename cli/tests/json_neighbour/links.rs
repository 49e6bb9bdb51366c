//! Links with a JSON peer, and gossip over them.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;

use super::json_peer::{Behaviour, Connection, JsonPeer, Kind, Received};
use super::shared::{
    assert_no_event, gossip_lines, native_cluster, native_names, wait_for_gossip, wait_for_members,
};
use super::wire::{address_in, sha256_hex, text};
use crate::common::wait_until;
use crate::common::{ClusterLogs, TestCluster};

#[test]
fn duplicate_connections_form_one_link() {
    let mut cluster = native_cluster(1, 1);
    let peer = cluster.peers()[0];
    let program = JsonPeer::joined(&cluster);
    wait_until("the native peer to dial the JSON peer", || program.is_neighbour_of(cluster.socket(peer)));
    let older = program.connections(|c| c.kind == Kind::Accepted && c.neighbour.is_some())[0];
    let newer = program.dial(cluster.socket(peer));
    // A PONG shows that the HELLO before it has been read.
    let is_pong = |h: &Received| h.is("PONG") && h.connection == newer;
    program.send_on(
        newer,
        &json!({"type": "PING", "from_ip": program.me().ip().to_string(), "from_port": program.me().port()}),
    );
    program.wait_for("a PONG on the newer connection", is_pong);
    let mark = cluster.mark();

    // The native peer reads both connections.
    program.send_on(older, &program.gossip("on the older"));
    program.send_on(newer, &program.gossip("on the newer"));
    program.send_on(older, &program.gossip("on both"));
    program.send_on(newer, &program.gossip("on both"));
    for content in ["on the older", "on the newer", "on both"] {
        wait_for_gossip(&mut cluster, mark, content, &[peer]);
    }
    // The native peer writes each message once, on the newer connection.
    cluster.write_stdin(peer, "native 1");
    program.wait_for("gossip from the native peer", |h| h.is("GOSSIP") && h.message["content"] == "native 1");
    cluster.write_stdin(peer, "native 2");
    program.wait_for("more gossip from the native peer", |h| {
        h.is("GOSSIP") && h.message["content"] == "native 2"
    });
    let crossings = |content: &str| -> Vec<u64> {
        let all =
            program.received().into_iter().filter(|h| h.is("GOSSIP") && h.message["content"] == content);
        all.map(|h| h.connection).collect()
    };
    assert_eq!((crossings("native 1"), crossings("native 2")), (vec![newer], vec![newer]));
    for content in ["on the older", "on the newer", "on both"] {
        assert_eq!(crossings(content), Vec::<u64>::new(), "{content:?} came back");
        let lines = gossip_lines(&cluster, peer, content);
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert_eq!(
            (lines[0].get("origin"), lines[0].get("from")),
            (program.name().as_str(), program.name().as_str())
        );
    }
    let of_the_link = |c: &Connection| c.neighbour.is_some();
    assert_eq!(
        program.connections(|c| of_the_link(c) && c.ended),
        Vec::<u64>::new(),
        "the native peer closes neither connection"
    );

    assert_link_ends_with_last_connection(&mut cluster, &program, older, newer);
}

/// Checks that a link survives while any of its connections is open, and goes down when the last one closes.
fn assert_link_ends_with_last_connection(
    cluster: &mut TestCluster,
    program: &JsonPeer,
    older: u64,
    newer: u64,
) {
    let peer = cluster.peers()[0];
    let mark = cluster.mark();
    let third = program.dial(cluster.socket(peer));
    program.close(newer);
    program.send_on(third, &program.gossip("on a third"));
    wait_for_gossip(cluster, mark, "on a third", &[peer]);
    program.close(third);
    cluster.write_stdin(peer, "after the close");
    // A message in flight on the third connection may be lost, so retry until one arrives on the older connection.
    let mut tries = 0;
    wait_until("gossip on the remaining connection", || {
        tries += 1;
        cluster.write_stdin(peer, &format!("try {tries}"));
        program.count(|h| h.is("GOSSIP") && h.connection == older) > 0
    });
    cluster.poll_logs();
    assert_no_event(cluster, "LINK_DOWN", "peer", program.me());
    assert_no_event(cluster, "SUSPICION", "suspect", program.me());
    program.close(older);
    let name = program.name();
    cluster.wait_for("the end of the link", mark, &[peer], |_, e| {
        e.event == "LINK_DOWN" && e.get("peer") == name
    });
    // The JSON peer answers probes, so it stays a member.
    cluster.wait_for("the end of the suspicion", mark, &[peer], |_, e| {
        e.event == "SUSPICION_DROPPED" && e.get("suspect") == name
    });
    assert_no_event(cluster, "DEAD_CONFIRMED", "dead", program.me());
}

#[test]
fn passive_json_peer_receives_gossip() {
    let mut cluster = native_cluster(3, 4);
    let program = JsonPeer::joined(&cluster);
    let peers = cluster.peers();
    let any = |program: &JsonPeer| !program.connections(|c| !c.ended && c.neighbour.is_some()).is_empty();
    wait_until("a native peer to dial the JSON peer", || any(&program));
    let linked = program.connections(|c| c.neighbour.is_some())[0];
    let hello =
        program.received().into_iter().find(|h| h.connection == linked).expect("HELLO is the first frame");
    assert!(hello.is("HELLO"), "{hello:?}");
    assert!(
        native_names(&cluster).contains(&address_in(&hello.message, "")),
        "HELLO must carry the listening address: {hello:?}"
    );

    let origin = peers[3];
    cluster.write_stdin(origin, "forwarded message");
    program.wait_for("gossip", |h| h.is("GOSSIP") && h.message["content"] == "forwarded message");
    let received =
        program.received().into_iter().find(|h| h.is("GOSSIP")).expect("the wait above succeeded").message;
    assert_eq!(text(&received, "hash"), sha256_hex("forwarded message"));
    assert_eq!(address_in(&received, "origin_"), cluster.address(origin).to_string());
    assert!(native_names(&cluster).contains(&address_in(&received, "sender_")), "{received}");
    assert_eq!(text(&received, "id").len(), 64, "{received}");
}

#[test]
fn gossip_crosses_wire_formats_once() {
    let mut cluster = native_cluster(1, 4);
    let first = JsonPeer::joined(&cluster);
    let second = JsonPeer::joined(&cluster);
    wait_for_members(&mut cluster, 6);
    let peers = cluster.peers();
    let links: Vec<u64> = [peers[0], peers[1]].map(|p| first.dial(cluster.socket(p))).to_vec();
    let other_links: Vec<u64> = [peers[1], peers[2]].map(|p| second.dial(cluster.socket(p))).to_vec();
    for (program, linked) in [(&first, [peers[0], peers[1]]), (&second, [peers[1], peers[2]])] {
        let name = program.name();
        cluster.wait_for("the links", 0, &linked, |_, e| e.event == "LINK_UP" && e.get("peer") == name);
    }
    let mark = cluster.mark();

    // These messages have no `id`. One also lacks `hash`, and one has quotes and non-ASCII characters.
    let odd = "with \"quotes\" and ümlauts \u{1f600}";
    let mut bare = first.gossip("bare");
    bare.as_object_mut().expect("an object").remove("hash");
    for message in [first.gossip("duplicate content"), first.gossip(odd), bare] {
        first.send_on(links[0], &message);
    }
    // Without an `id`, equal content is the same message, whichever peer sends it.
    first.send_on(links[0], &first.gossip("duplicate content"));
    first.send_on(links[1], &first.gossip("duplicate content"));
    for content in ["duplicate content", odd, "bare"] {
        wait_for_gossip(&mut cluster, mark, content, &peers);
        second.wait_for("gossip at the second JSON peer", |h| {
            h.is("GOSSIP") && h.message["content"] == content
        });
    }
    second.send_on(other_links[1], &first.gossip("duplicate content"));
    first.send_on(links[0], &first.gossip("final from first peer"));
    first.send_on(links[1], &first.gossip("final from first peer"));
    second.send_on(other_links[1], &second.gossip("final from second peer"));
    wait_for_gossip(&mut cluster, mark, "final from first peer", &peers);
    wait_for_gossip(&mut cluster, mark, "final from second peer", &peers);
    for content in ["duplicate content", odd, "bare", "final from first peer"] {
        for peer in &peers {
            let lines = gossip_lines(&cluster, *peer, content);
            assert_eq!(lines.len(), 1, "{content:?} at {peer}: {lines:?}");
            assert_eq!(lines[0].get("origin"), first.name(), "{lines:?}");
        }
    }

    // A native peer may broadcast the same content twice. Both JSON peers check the hash of what they receive.
    cluster.write_stdin(peers[3], "twice");
    cluster.write_stdin(peers[3], "twice");
    cluster.write_stdin(peers[3], "after twice");
    let receivers = &peers[..3];
    wait_for_gossip(&mut cluster, mark, "after twice", receivers);
    for peer in receivers {
        // JSON peers drop repeated content, so the last message can overtake the second.
        wait_until("both messages", || gossip_lines(&cluster, *peer, "twice").len() >= 2);
        let lines = gossip_lines(&cluster, *peer, "twice");
        assert_eq!(lines.len(), 2, "expected two messages with equal content at {peer}: {lines:?}");
        assert!(lines.iter().all(|e| e.get("origin") == cluster.address(peers[3]).to_string()), "{lines:?}");
    }
    for program in [&first, &second] {
        program.wait_for("gossip from the native peer", |h| {
            h.is("GOSSIP") && h.message["content"] == "after twice"
        });
        let received = program
            .received()
            .into_iter()
            .find(|h| h.message["content"] == "after twice")
            .expect("the message was received");
        assert_eq!(address_in(&received.message, "origin_"), cluster.address(peers[3]).to_string());
    }
    // No link carried the same message twice.
    for program in [&first, &second] {
        let mut crossed = BTreeSet::new();
        for received in program.received().iter().filter(|h| h.is("GOSSIP")) {
            let from = address_in(&received.message, "sender_");
            assert!(
                crossed.insert((from, text(&received.message, "id").to_owned())),
                "twice over one link: {received:?}"
            );
        }
    }
}

/// A JSON peer that ignores `id` forwards the message without it. Native peers must still deliver it only once.
#[test]
fn forwarding_without_id_creates_no_duplicate() {
    let mut cluster = native_cluster(1, 2);
    let program =
        JsonPeer::start_with(&cluster, Behaviour { probe_time: Duration::ZERO, strips_unknown_fields: true });
    program.join(&cluster);
    wait_for_members(&mut cluster, 3);
    let peers = cluster.peers();
    let links: Vec<u64> = peers.iter().map(|peer| program.dial(cluster.socket(*peer))).collect();
    let name = program.name();
    cluster
        .wait_for("the JSON peer's links", 0, &peers, |_, e| e.event == "LINK_UP" && e.get("peer") == name);
    let mark = cluster.mark();
    cluster.write_stdin(peers[0], "native message");
    program.wait_for("gossip", |h| h.is("GOSSIP") && h.message["content"] == "native message");
    // Wait for the forwarding, so that the forwarded message precedes the next one on each link.
    let is_forwarded = || {
        program
            .state
            .seen_hashes
            .lock()
            .expect("the mutex is not poisoned")
            .contains(&sha256_hex("native message"))
    };
    wait_until("the JSON peer to forward the message", is_forwarded);
    for link in &links {
        program.send_on(*link, &program.gossip("afterwards"));
    }
    wait_for_gossip(&mut cluster, mark, "native message", &peers[1..]);
    wait_for_gossip(&mut cluster, mark, "afterwards", &peers);
    let lines = |peer: usize| gossip_lines(&cluster, peer, "native message");
    assert_eq!((lines(peers[0]), lines(peers[1]).len()), (vec![], 1), "{:?}", lines(peers[1]));
}

#[test]
fn minimal_pong_keeps_idle_link_alive() {
    let mut cluster = native_cluster(1, 1);
    let program = JsonPeer::joined(&cluster);
    let peer = cluster.peers()[0];
    program.dial(cluster.socket(peer));
    // An idle link is pinged every second, and three missed pings would raise a suspicion.
    wait_until("eight pings", || program.count(|h| h.is("PING")) >= 8);
    for ping in program.received().iter().filter(|h| h.is("PING")) {
        let from = address_in(&ping.message, "from_");
        assert!([peer, 0].iter().any(|i| from == cluster.address(*i).to_string()), "{ping:?}");
        assert_eq!(program.seed_of(ping.connection), None, "no PING on a session with a seed: {ping:?}");
    }
    cluster.poll_logs();
    assert_no_event(&cluster, "SUSPICION", "suspect", program.me());
}
