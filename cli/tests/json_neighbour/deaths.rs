//! Failure detection with a JSON peer as juror, reporter and suspect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use coterie_local_cluster::LogEvent;
use serde_json::json;

use super::json_peer::{Behaviour, Connection, JsonPeer, Kind, Received};
use super::shared::{
    assert_no_event, cluster_with_timeout, coterie_address, is_registered, link_with_all, native_cluster,
    wait_for_gossip, wait_for_members,
};
use super::wire::{address_in, addresses};
use crate::common::ClusterLogs;
use crate::common::wait_until;

#[test]
fn json_peer_vote_counts_in_jury() {
    let mut cluster = cluster_with_timeout(3, 2, "4s");
    let program = JsonPeer::joined(&cluster);
    wait_for_members(&mut cluster, 3);
    let survivor = cluster.peers()[0];
    let victim = cluster.peers()[1];
    let dead = cluster.socket(victim);
    let victims_name = dead.to_string();
    cluster.wait_for("the link between the native peers", 0, &[survivor], |_, e| {
        e.event == "LINK_UP" && e.get("peer") == victims_name
    });
    let mark = cluster.mark();
    // A dying process closes its sockets one by one. Pause the JSON peer so that it probes after the listener is
    // closed.
    program.pause();
    cluster.kill(victim);
    program.resume();
    let live_nodes: Vec<usize> = cluster.seeds().into_iter().chain([survivor]).collect();
    let address = cluster.address(victim);
    cluster.wait_for_death(mark, address, &live_nodes);

    let request = program
        .received()
        .into_iter()
        .find(|h| h.is("SUSPECT_REQUEST"))
        .expect("the JSON peer received a vote request")
        .message;
    assert_eq!(address_in(&request, "suspect_"), dead.to_string());
    assert_eq!(address_in(&request, "requester_"), cluster.address(survivor).to_string());
    let vote = cluster.events_of(mark, survivor).into_iter().find(|e| e.event == "SUSPECT_RESPONSE").cloned();
    let vote = vote.expect("the JSON peer's vote arrived");
    assert_eq!((vote.get("from"), vote.get("alive")), (program.name().as_str(), "false"), "{}", vote.line);
    // The jury consists of the survivor and the JSON peer, so a majority needs both.
    let report = cluster.events_of(mark, survivor).into_iter().find(|e| e.event == "DEAD_REPORT").cloned();
    let report = report.expect("the survivor reported the death");
    assert_eq!(report.number("votes"), Some(2), "{}", report.line);

    let seeds: Vec<SocketAddr> = cluster.seeds().into_iter().map(|s| cluster.socket(s)).collect();
    wait_until("DEAD_CONFIRMED from every seed", || program.death_notices(dead).len() == seeds.len());
    let once: BTreeMap<SocketAddr, usize> = seeds.into_iter().map(|seed| (seed, 1)).collect();
    assert_eq!(program.death_notices(dead), once, "each session delivers the death once");
}

#[test]
fn busy_juror_is_not_suspected() {
    let mut cluster = native_cluster(1, 2);
    let program = JsonPeer::start_with(
        &cluster,
        Behaviour { probe_time: Duration::from_secs(2), strips_unknown_fields: false },
    );
    program.join(&cluster);
    wait_for_members(&mut cluster, 3);
    let survivor = cluster.peers()[0];
    let victim = cluster.peers()[1];
    program.dial(cluster.socket(survivor));
    let name = program.name();
    cluster.wait_for("the JSON peer's link", 0, &[survivor], |_, e| {
        e.event == "LINK_UP" && e.get("peer") == name
    });
    let mark = cluster.mark();
    let dead = cluster.address(victim);
    cluster.kill(victim);
    cluster.wait_for_death(mark, dead, &[0, survivor]);
    program.wait_for("the vote request", |h| h.is("SUSPECT_REQUEST"));
    // The JSON peer reads later pings on this connection only after its probe. If both sides dialled, the pings arrive
    // on the newer connection instead.
    let request_index =
        program.received().iter().position(|h| h.is("SUSPECT_REQUEST")).expect("the wait above succeeded");
    wait_until("pings after the check", || {
        program.received()[request_index..].iter().filter(|h| h.is("PING")).count() >= 2
    });
    cluster.poll_logs();
    assert_no_event(&cluster, "SUSPICION", "suspect", program.me());
    assert_no_event(&cluster, "DEAD_CONFIRMED", "dead", program.me());
}

#[test]
fn report_without_votes_opens_ballot() {
    let mut cluster = native_cluster(3, 1);
    let program = JsonPeer::joined(&cluster);
    wait_for_members(&mut cluster, 2);
    let victim = cluster.peers()[0];
    let dead = cluster.socket(victim);
    let name = dead.to_string();
    // The peers may learn of the join before a seed has logged it.
    cluster.wait_for("the victim's registration at every seed", 0, &cluster.seeds(), |_, e| {
        is_registered(e, &name)
    });
    let registered =
        cluster.seen.iter().find(|(_, e)| is_registered(e, &name)).expect("the wait above succeeded");
    let incarnation = registered.1.get("incarnation").to_owned();
    let mark = cluster.mark();
    cluster.kill(victim);
    program.report(cluster.socket(1), dead);
    let address = cluster.address(victim);
    let seeds = cluster.seeds();
    cluster.wait_for_death(mark, address, &seeds);

    let reports: Vec<&(usize, LogEvent)> =
        cluster.seen[mark..].iter().filter(|(_, e)| e.event == "DEAD_REPORT").collect();
    assert_eq!(reports.len(), 1, "only the JSON peer could report the death: {reports:?}");
    let (seed, report) = reports[0];
    assert_eq!(*seed, 1, "the receiving seed logs the report");
    assert_eq!(
        report.get("reporter"),
        program.name(),
        "the session identifies the reporter: {}",
        report.line
    );
    assert_eq!(
        (report.get("incarnation"), report.number("votes")),
        (incarnation.as_str(), Some(0)),
        "{}",
        report.line
    );
    let line = format!("Dead Node:{}:{}:1763617490.250000:{}", dead.ip(), dead.port(), program.me().ip());
    assert_eq!(report.get("report"), line);
    // Positions in `seen` do not order the events of two processes; their timestamps do.
    let proposals = cluster.seen.iter().filter(|(_, e)| e.event == "DEAD_PROPOSAL");
    let proposed = proposals.map(|(_, e)| &e.time).min().expect("a ballot was opened");
    let reported = &report.time;
    assert!(reported <= proposed, "the report opened the ballot: {reported:?} {proposed:?}");
    let votes: BTreeSet<&str> = cluster.seen[mark..]
        .iter()
        .filter(|(_, e)| e.event == "DEAD_VOTE" && e.get("vote") == "yes")
        .map(|(_, e)| e.get("voter"))
        .collect();
    assert!(votes.len() >= 2, "a quorum of seeds probed the victim: {votes:?}");

    wait_until("DEAD_CONFIRMED from every seed", || program.death_notices(dead).len() == 3);
    assert!(
        program.death_notices(dead).values().all(|times| *times == 1),
        "{:?}",
        program.death_notices(dead)
    );
}

#[test]
fn false_report_is_rejected() {
    let mut cluster = native_cluster(3, 2);
    let program = JsonPeer::joined(&cluster);
    let watcher = JsonPeer::joined(&cluster);
    wait_for_members(&mut cluster, 4);
    let mark = cluster.mark();
    let suspects = cluster.peers()[0];
    let victim = cluster.peers()[1];
    let seeds = cluster.seeds();
    // Send every seed a false report about a native peer and one about another JSON peer.
    for live_peer in [cluster.socket(suspects), watcher.me()] {
        for seed in &seeds {
            program.report(cluster.socket(*seed), live_peer);
        }
        let name = live_peer.to_string();
        cluster.wait_for("the rejection at every seed", mark, &seeds, |_, e| {
            e.event == "DEAD_REJECTED" && e.get("dead") == name && e.get("reason").starts_with("alive")
        });
    }
    // A real death follows, so any wrong removal would already be in the log.
    let dead = cluster.address(victim);
    cluster.kill(victim);
    program.report(cluster.socket(0), cluster.socket(victim));
    let live_nodes: Vec<usize> = seeds.iter().copied().chain([suspects]).collect();
    cluster.wait_for_death(mark, dead, &live_nodes);
    for live_peer in [cluster.socket(suspects), watcher.me()] {
        assert_no_event(&cluster, "DEAD_CONFIRMED", "dead", live_peer);
        assert_eq!(program.death_notices(live_peer), BTreeMap::new());
    }
    assert!(cluster.seen.iter().all(|(_, e)| e.event != "DECLARED_DEAD"));
    assert_eq!(
        program.connections(|c| matches!(c.kind, Kind::Seed(_)) && !c.ended).len(),
        3,
        "the reporter keeps its sessions"
    );
}

#[test]
fn killed_json_peer_is_removed_and_rejoins() {
    let mut cluster = native_cluster(3, 3);
    let mut program = JsonPeer::joined(&cluster);
    let watcher = JsonPeer::joined(&cluster);
    let me = program.me();
    wait_for_members(&mut cluster, 5);
    let peers = cluster.peers();
    link_with_all(&mut cluster, &program);
    let name = program.name();
    let mark = cluster.mark();
    program.kill();
    let live_nodes: Vec<usize> = (0..6).collect();
    cluster.wait_for_death(mark, coterie_address(me), &live_nodes);
    let confirmed: Vec<&LogEvent> =
        cluster.seen[mark..].iter().map(|(_, e)| e).filter(|e| e.event == "DEAD_CONFIRMED").collect();
    assert_eq!(confirmed.len(), 6, "each node logs the death once: {confirmed:?}");
    let epochs: BTreeSet<&str> = confirmed.iter().map(|e| e.get("epoch")).collect();
    assert_eq!(epochs.len(), 1, "all nodes log the same epoch: {epochs:?}");
    let old: u64 = confirmed[0].number("incarnation").expect("a number");
    let suspects: Vec<&str> = cluster.seen[mark..]
        .iter()
        .filter(|(_, e)| e.event == "SUSPICION")
        .map(|(_, e)| e.get("suspect"))
        .collect();
    assert!(
        !suspects.is_empty() && suspects.iter().all(|a| *a == name),
        "only the JSON peer is suspected: {suspects:?}"
    );
    wait_until("DEAD_CONFIRMED from every seed", || watcher.death_notices(me).len() == 3);

    let again = JsonPeer::start_at(me);
    let mark = cluster.mark();
    again.join(&cluster);
    cluster.wait_for("the new registration", mark, &[0, 1, 2], |_, e| is_registered(e, &name));
    let new = cluster.seen[mark..]
        .iter()
        .find(|(_, e)| is_registered(e, &name))
        .and_then(|(_, e)| e.number("incarnation"));
    assert!(new > Some(old), "a new incarnation: {new:?} after {old}");
    wait_for_members(&mut cluster, 5);
    // The JSON peer can broadcast again.
    let link = again.dial(cluster.socket(peers[0]));
    again.send_on(link, &again.gossip("after the rejoin"));
    wait_for_gossip(&mut cluster, mark, "after the rejoin", &peers);
    // On each session, the death arrives before any list that contains the new incarnation.
    for seed in cluster.seeds() {
        let seed = cluster.socket(seed);
        watcher.send_to_seed(seed, &json!({"type": "PEER_LIST_REQUEST", "ip": watcher.me().ip().to_string(), "port": watcher.me().port()}));
        let is_on_session = |h: &Received| watcher.seed_of(h.connection) == Some(seed);
        let is_listed =
            |h: &Received| h.is("PEER_LIST_RESPONSE") && addresses(&h.message["peer_list"]).contains(&name);
        watcher.wait_for("the rejoined peer in a peer list", |h| is_on_session(h) && is_listed(h));
        let received: Vec<Received> = watcher.received().into_iter().filter(|h| is_on_session(h)).collect();
        let death_index = received.iter().position(|h| h.is("DEAD_CONFIRMED"));
        assert!(death_index.is_some() && death_index < received.iter().position(is_listed), "{received:?}");
    }
    assert!(
        watcher.death_notices(me).values().all(|times| *times == 1),
        "each session delivers the death once: {:?}",
        watcher.death_notices(me)
    );
}

#[test]
fn stalled_json_peer_is_reported_by_neighbours() {
    let mut cluster = native_cluster(3, 2);
    let program = JsonPeer::joined(&cluster);
    let watcher = JsonPeer::joined(&cluster);
    wait_for_members(&mut cluster, 4);
    link_with_all(&mut cluster, &program);
    let name = program.name();
    let mark = cluster.mark();
    program.pause();
    let live_nodes: Vec<usize> = (0..5).collect();
    cluster.wait_for_death(mark, coterie_address(program.me()), &live_nodes);
    let cause = cluster.seen[mark..]
        .iter()
        .find(|(_, e)| e.event == "SUSPICION")
        .map(|(_, e)| e.get("cause").to_owned());
    assert_eq!(cause.as_deref(), Some("pings_missed"));
    wait_until("DEAD_CONFIRMED from every seed", || watcher.death_notices(program.me()).len() == 3);

    // After it resumes, the JSON peer finds its links and sessions closed and registers again.
    program.resume();
    let is_cluster_connection = |c: &Connection| matches!(c.kind, Kind::Seed(_)) || c.neighbour.is_some();
    wait_until("the native nodes to close their connections", || {
        program.connections(|c| is_cluster_connection(c) && !c.ended).is_empty()
    });
    let mark = cluster.mark();
    program.join(&cluster);
    cluster.wait_for("the JSON peer to rejoin", mark, &[0, 1, 2], |_, e| is_registered(e, &name));
    wait_for_members(&mut cluster, 4);
}

#[test]
fn seeds_detect_stalled_json_peer_without_neighbours() {
    let mut cluster = native_cluster(3, 0);
    let program = JsonPeer::joined(&cluster);
    let watcher = JsonPeer::joined(&cluster);
    let mark = cluster.mark();
    program.pause();
    let seeds = cluster.seeds();
    cluster.wait_for_death(mark, coterie_address(program.me()), &seeds);
    assert!(cluster.seen[mark..].iter().all(|(_, e)| e.event != "DEAD_REPORT"), "no peer reported the death");
    wait_until("DEAD_CONFIRMED from every seed", || watcher.death_notices(program.me()).len() == 3);
    // The watcher's sessions were just as silent, but it answers probes.
    assert_no_event(&cluster, "DEAD_CONFIRMED", "dead", watcher.me());
    assert_eq!(watcher.connections(|c| matches!(c.kind, Kind::Seed(_)) && !c.ended).len(), 3);
    wait_until("a probe of the watcher", || watcher.count(|h| h.is("PING")) > 0);
}
