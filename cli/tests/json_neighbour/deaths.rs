//! Failure detection with a JSON peer as juror, reporter and suspect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use coterie_local_cluster::LogEvent;
use serde_json::json;

use super::program::{Connection, Habits, Heard, Kind, Program};
use super::shared::{
    coterie_address, is_registered, link_with_all, native, none_about, patient, wait_for_gossip,
    wait_for_members,
};
use super::wire::{address_in, addresses};
use crate::common::Watched;
use crate::common::wait_until;

#[test]
fn its_vote_counts_in_a_jury_and_it_is_told_the_verdict() {
    let mut cluster = patient(3, 2, "4s");
    let program = Program::joined(&cluster);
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
    let everybody: Vec<usize> = cluster.seeds().into_iter().chain([survivor]).collect();
    let address = cluster.address(victim);
    cluster.wait_for_death(mark, address, &everybody);

    let request = program
        .heard()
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
    wait_until("DEAD_CONFIRMED from every seed", || program.deaths_told(dead).len() == seeds.len());
    let once: BTreeMap<SocketAddr, usize> = seeds.into_iter().map(|seed| (seed, 1)).collect();
    assert_eq!(program.deaths_told(dead), once, "each session delivers the death once");
}

#[test]
fn a_juror_that_is_busy_for_two_seconds_is_not_accused() {
    let mut cluster = native(1, 2);
    let program = Program::start_with(&cluster, Habits { busy: Duration::from_secs(2), strips: false });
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
    let question =
        program.heard().iter().position(|h| h.is("SUSPECT_REQUEST")).expect("the wait above succeeded");
    wait_until("pings after the check", || {
        program.heard()[question..].iter().filter(|h| h.is("PING")).count() >= 2
    });
    cluster.look();
    none_about(&cluster, "SUSPICION", "suspect", program.me());
    none_about(&cluster, "DEAD_CONFIRMED", "dead", program.me());
}

#[test]
fn it_reports_a_death_without_votes_and_the_seeds_find_out_for_themselves() {
    let mut cluster = native(3, 1);
    let program = Program::joined(&cluster);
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

    wait_until("DEAD_CONFIRMED from every seed", || program.deaths_told(dead).len() == 3);
    assert!(program.deaths_told(dead).values().all(|times| *times == 1), "{:?}", program.deaths_told(dead));
}

#[test]
fn a_false_report_about_a_living_peer_is_refused_and_nobody_dies() {
    let mut cluster = native(3, 2);
    let program = Program::joined(&cluster);
    let watcher = Program::joined(&cluster);
    wait_for_members(&mut cluster, 4);
    let mark = cluster.mark();
    let accused = cluster.peers()[0];
    let victim = cluster.peers()[1];
    let seeds = cluster.seeds();
    // Send every seed a false report about a native peer and one about another JSON peer.
    for wrongly in [cluster.socket(accused), watcher.me()] {
        for seed in &seeds {
            program.report(cluster.socket(*seed), wrongly);
        }
        let name = wrongly.to_string();
        cluster.wait_for("the rejection at every seed", mark, &seeds, |_, e| {
            e.event == "DEAD_REJECTED" && e.get("dead") == name && e.get("reason").starts_with("alive")
        });
    }
    // A real death follows, so any wrong removal would already be in the log.
    let dead = cluster.address(victim);
    cluster.kill(victim);
    program.report(cluster.socket(0), cluster.socket(victim));
    let everybody: Vec<usize> = seeds.iter().copied().chain([accused]).collect();
    cluster.wait_for_death(mark, dead, &everybody);
    for wrongly in [cluster.socket(accused), watcher.me()] {
        none_about(&cluster, "DEAD_CONFIRMED", "dead", wrongly);
        assert_eq!(program.deaths_told(wrongly), BTreeMap::new());
    }
    assert!(cluster.seen.iter().all(|(_, e)| e.event != "DECLARED_DEAD"));
    assert_eq!(
        program.connections(|c| matches!(c.kind, Kind::Seed(_)) && !c.ended).len(),
        3,
        "the reporter keeps its sessions"
    );
}

#[test]
fn when_it_dies_everybody_confirms_it_and_when_it_registers_again_it_is_back() {
    let mut cluster = native(3, 3);
    let mut program = Program::joined(&cluster);
    let watcher = Program::joined(&cluster);
    let me = program.me();
    wait_for_members(&mut cluster, 5);
    let peers = cluster.peers();
    link_with_all(&mut cluster, &program);
    let name = program.name();
    let mark = cluster.mark();
    program.kill();
    let everybody: Vec<usize> = (0..6).collect();
    cluster.wait_for_death(mark, coterie_address(me), &everybody);
    let confirmed: Vec<&LogEvent> =
        cluster.seen[mark..].iter().map(|(_, e)| e).filter(|e| e.event == "DEAD_CONFIRMED").collect();
    assert_eq!(confirmed.len(), 6, "each node logs the death once: {confirmed:?}");
    let epochs: BTreeSet<&str> = confirmed.iter().map(|e| e.get("epoch")).collect();
    assert_eq!(epochs.len(), 1, "all nodes log the same epoch: {epochs:?}");
    let old: u64 = confirmed[0].number("incarnation").expect("a number");
    let accused: Vec<&str> = cluster.seen[mark..]
        .iter()
        .filter(|(_, e)| e.event == "SUSPICION")
        .map(|(_, e)| e.get("suspect"))
        .collect();
    assert!(
        !accused.is_empty() && accused.iter().all(|a| *a == name),
        "only the JSON peer is suspected: {accused:?}"
    );
    wait_until("DEAD_CONFIRMED from every seed", || watcher.deaths_told(me).len() == 3);

    let again = Program::start_at(me);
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
    again.say_on(link, &again.gossip("back again"));
    wait_for_gossip(&mut cluster, mark, "back again", &peers);
    // On each session, the death arrives before any list that contains the new incarnation.
    for seed in cluster.seeds() {
        let seed = cluster.socket(seed);
        watcher.tell_seed(seed, &json!({"type": "PEER_LIST_REQUEST", "ip": watcher.me().ip().to_string(), "port": watcher.me().port()}));
        let on_it = |h: &Heard| watcher.seed_of(h.connection) == Some(seed);
        let is_listed =
            |h: &Heard| h.is("PEER_LIST_RESPONSE") && addresses(&h.message["peer_list"]).contains(&name);
        watcher.wait_for("the rejoined peer in a peer list", |h| on_it(h) && is_listed(h));
        let heard: Vec<Heard> = watcher.heard().into_iter().filter(|h| on_it(h)).collect();
        let told = heard.iter().position(|h| h.is("DEAD_CONFIRMED"));
        assert!(told.is_some() && told < heard.iter().position(is_listed), "{heard:?}");
    }
    assert!(
        watcher.deaths_told(me).values().all(|times| *times == 1),
        "each session delivers the death once: {:?}",
        watcher.deaths_told(me)
    );
}

#[test]
fn when_it_stands_still_with_open_sockets_its_neighbours_have_it_confirmed_dead() {
    let mut cluster = native(3, 2);
    let program = Program::joined(&cluster);
    let watcher = Program::joined(&cluster);
    wait_for_members(&mut cluster, 4);
    link_with_all(&mut cluster, &program);
    let name = program.name();
    let mark = cluster.mark();
    program.pause();
    let everybody: Vec<usize> = (0..5).collect();
    cluster.wait_for_death(mark, coterie_address(program.me()), &everybody);
    let cause = cluster.seen[mark..]
        .iter()
        .find(|(_, e)| e.event == "SUSPICION")
        .map(|(_, e)| e.get("cause").to_owned());
    assert_eq!(cause.as_deref(), Some("pings_missed"));
    wait_until("DEAD_CONFIRMED from every seed", || watcher.deaths_told(program.me()).len() == 3);

    // After it resumes, the JSON peer finds its links and sessions closed and registers again.
    program.resume();
    let ours = |c: &Connection| matches!(c.kind, Kind::Seed(_)) || c.neighbour.is_some();
    wait_until("the native nodes to close their connections", || {
        program.connections(|c| ours(c) && !c.ended).is_empty()
    });
    let mark = cluster.mark();
    program.join(&cluster);
    cluster.wait_for("the JSON peer to rejoin", mark, &[0, 1, 2], |_, e| is_registered(e, &name));
    wait_for_members(&mut cluster, 4);
}

#[test]
fn when_it_stands_still_without_a_neighbour_the_seeds_find_it_dead_by_themselves() {
    let mut cluster = native(3, 0);
    let program = Program::joined(&cluster);
    let watcher = Program::joined(&cluster);
    let mark = cluster.mark();
    program.pause();
    let seeds = cluster.seeds();
    cluster.wait_for_death(mark, coterie_address(program.me()), &seeds);
    assert!(cluster.seen[mark..].iter().all(|(_, e)| e.event != "DEAD_REPORT"), "no peer reported the death");
    wait_until("DEAD_CONFIRMED from every seed", || watcher.deaths_told(program.me()).len() == 3);
    // The watcher's sessions were just as silent, but it answers probes.
    none_about(&cluster, "DEAD_CONFIRMED", "dead", watcher.me());
    assert_eq!(watcher.connections(|c| matches!(c.kind, Kind::Seed(_)) && !c.ended).len(), 3);
    wait_until("a probe of the watcher", || watcher.count(|h| h.is("PING")) > 0);
}
