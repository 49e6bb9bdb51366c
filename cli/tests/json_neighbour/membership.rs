//! Registration, listing and restarts of a JSON peer.

use std::collections::{BTreeMap, BTreeSet};

use coterie_local_cluster::LogEvent;
use serde_json::json;

use super::json_peer::{JsonPeer, Kind, Received};
use super::shared::{assert_no_event, is_registered, native_cluster, native_names, sorted, wait_for_members};
use super::wire::{address_in, addresses, round_trip, text};
use crate::common::{ClusterLogs, TestCluster, run, wait_for_success, wait_until};

#[test]
fn registering_with_every_seed_creates_one_member() {
    let mut cluster = native_cluster(3, 3);
    let first = JsonPeer::start(&cluster);
    let second = JsonPeer::start(&cluster);
    for seed in cluster.seeds() {
        let answer = first.register(cluster.socket(seed));
        assert_eq!(answer["status"], "ok", "{answer}");
        assert_eq!(
            sorted(addresses(&answer["peer_list"])),
            native_names(&cluster),
            "the list must have every member but the requester: {answer}"
        );
    }
    // Registering again on an open session is idempotent.
    let seed = cluster.socket(0);
    first.send_to_seed(seed, &first.register_request());
    first.wait_for("a second answer on the same connection", |h| h.is("REGISTER_RESPONSE"));
    let again = first
        .received()
        .into_iter()
        .find(|h| h.is("REGISTER_RESPONSE"))
        .expect("the wait above succeeded")
        .message;
    assert_eq!(again["status"], "ok", "{again}");

    // The second peer's join comes later in the log, so by then the seeds have logged everything about the first.
    second.join(&cluster);
    let seeds = cluster.seeds();
    cluster
        .wait_for("the second JSON peer at every seed", 0, &seeds, |_, e| is_registered(e, &second.name()));
    let mut admissions = BTreeSet::new();
    for seed in seeds {
        let log = cluster.whole_log(seed);
        let lines: Vec<&LogEvent> = log.iter().filter(|e| is_registered(e, &first.name())).collect();
        assert_eq!(lines.len(), 1, "one REGISTERED at seed {seed}: {lines:?}");
        admissions.insert((lines[0].get("incarnation").to_owned(), lines[0].get("epoch").to_owned()));
    }
    assert_eq!(admissions.len(), 1, "one incarnation, one epoch: {admissions:?}");
    wait_for_members(&mut cluster, 5);

    let listed = run(&["members", "--seed", &seed.to_string()]);
    let listed = String::from_utf8(listed.stdout).expect("text");
    let reached = wait_for_success(&["reach", "--seed", &seed.to_string()]);
    let reached = String::from_utf8(reached.stdout).expect("text");
    assert!(reached.starts_with("8 of 8 nodes are ready"), "`reach` must ping JSON peers in JSON: {reached}");
    let own = |line: &&str| line.split(' ').next() == Some(first.name().as_str());
    assert_eq!(listed.lines().filter(own).count(), 1, "{listed}");
    let open = first.connections(|c| matches!(c.kind, Kind::Seed(_)) && !c.ended);
    assert_eq!(open.len(), 3, "no registration closed the connection of another");
}

#[test]
fn peer_list_omits_only_the_requester() {
    let mut cluster = native_cluster(3, 2);
    let first = JsonPeer::joined(&cluster);
    let second = JsonPeer::joined(&cluster);
    wait_for_members(&mut cluster, 4);
    let own = &first;
    let request =
        json!({"type": "PEER_LIST_REQUEST", "ip": own.me().ip().to_string(), "port": own.me().port()});
    for seed in cluster.seeds() {
        let seed = cluster.socket(seed);
        first.send_to_seed(seed, &request);
        let is_list = |h: &Received| h.is("PEER_LIST_RESPONSE") && first.seed_of(h.connection) == Some(seed);
        first.wait_for("a peer list on the open session", is_list);
        let list = first.received().into_iter().find(is_list).expect("the wait above succeeded").message;
        let mut expected = native_names(&cluster);
        expected.push(second.name());
        assert_eq!(sorted(addresses(&list["peer_list"])), sorted(expected), "{list}");

        // A non-member may also request the list, and gets all members.
        let non_member_request = json!({"type": "PEER_LIST_REQUEST", "ip": "192.0.2.7", "port": 9});
        let answer = round_trip(seed, &non_member_request);
        assert_eq!(answer["type"], "PEER_LIST_RESPONSE");
        let mut all_members = native_names(&cluster);
        all_members.extend([first.name(), second.name()]);
        assert_eq!(sorted(addresses(&answer["peer_list"])), sorted(all_members), "{answer}");
    }
}

/// `peer_list` omits the requester, which the request identifies by address.
#[test]
fn peer_list_omits_requester_on_new_connection() {
    let mut cluster = native_cluster(1, 2);
    let program = JsonPeer::joined(&cluster);
    wait_for_members(&mut cluster, 3);
    let request = json!({"type": "PEER_LIST_REQUEST", "ip": program.me().ip().to_string(), "port": program.me().port()});
    let answer = round_trip(cluster.socket(0), &request);
    assert_eq!(sorted(addresses(&answer["peer_list"])), native_names(&cluster), "{answer}");
}

#[test]
fn json_peer_cannot_take_live_native_address() {
    let mut cluster = native_cluster(3, 2);
    let owner = cluster.peers()[0];
    let address = cluster.socket(owner);
    let registered = |cluster: &TestCluster, seed: usize| {
        cluster.whole_log(seed).iter().filter(|e| is_registered(e, &address.to_string())).count()
    };
    for seed in cluster.seeds() {
        for run_id in [None, Some(0)] {
            let mut request =
                json!({"type": "REGISTER_REQUEST", "ip": address.ip().to_string(), "port": address.port()});
            if let Some(run_id) = run_id {
                request["life"] = json!(run_id);
            }
            let answer = round_trip(cluster.socket(seed), &request);
            assert_eq!(answer["status"], "rejected", "{answer}");
            assert_eq!(text(&answer, "reason"), "address_in_use", "{answer}");
            assert_eq!(answer["retry"], false, "{answer}");
            assert_eq!(answer["peer_list"], json!([]), "{answer}");
        }
    }
    // This join comes later in the log than any entry that the attempts could have caused.
    let program = JsonPeer::joined(&cluster);
    let seeds = cluster.seeds();
    cluster.wait_for("a later registration", 0, &seeds, |_, e| is_registered(e, &program.name()));
    for seed in seeds {
        assert_eq!(registered(&cluster, seed), 1, "the owner's own registration at seed {seed}");
    }
    wait_for_members(&mut cluster, 3);
    assert_no_event(&cluster, "DEAD_CONFIRMED", "dead", address);
    assert!(cluster.seen.iter().all(|(_, e)| e.event != "DECLARED_DEAD"));
}

#[test]
fn registration_times_out_until_quorum_returns() {
    let mut cluster = native_cluster(3, 0);
    cluster.kill(1);
    cluster.kill(2);
    let program = JsonPeer::start(&cluster);
    let answer = program.register(cluster.socket(0));
    assert_eq!(answer["status"], "timeout", "{answer}");
    assert_eq!(answer["retry"], true, "{answer}");
    cluster.start(1);
    cluster.start(2);
    let mut answer = json!(null);
    wait_until("a registration to be granted", || {
        answer = program.register(cluster.socket(0));
        answer["status"] == "ok"
    });
    program.join(&cluster);
    let mark = 0;
    let seeds = cluster.seeds();
    // A restarted seed may catch up only after the commit. It then logs a `VIEW` instead of `REGISTERED`.
    let is_known =
        |e: &LogEvent| is_registered(e, &program.name()) || e.event == "VIEW" && e.get("members") == "1";
    cluster.wait_for("the registration at every seed", mark, &seeds, |_, e| is_known(e));
}

#[test]
fn quick_json_restart_keeps_incarnation() {
    // The JSON peer has no neighbours, so no peer notices the restart. The seeds would after their default timeouts.
    let mut cluster = TestCluster::form_with_long_timeouts(3, 0, &[]);
    let mut program = JsonPeer::joined(&cluster);
    let me = program.me();
    program.kill();
    let again = JsonPeer::start_at(me);
    again.join(&cluster);
    let other = JsonPeer::joined(&cluster);
    let seeds = cluster.seeds();
    cluster.wait_for("a later registration", 0, &seeds, |_, e| is_registered(e, &other.name()));
    for seed in seeds {
        let lines = cluster.whole_log(seed).into_iter().filter(|e| is_registered(e, &me.to_string())).count();
        assert_eq!(lines, 1, "one entry at seed {seed}");
    }
    assert_eq!(again.connections(|c| matches!(c.kind, Kind::Seed(_)) && !c.ended).len(), 3);
}

#[test]
fn responsive_member_survives_session_loss() {
    let mut cluster = native_cluster(3, 1);
    let program = JsonPeer::joined(&cluster);
    wait_for_members(&mut cluster, 2);
    for session in program.connections(|c| matches!(c.kind, Kind::Seed(_))) {
        program.close(session);
    }
    // The seeds notice the absence, probe the member and find it alive.
    let name = program.name();
    let refuted = |e: &LogEvent| {
        e.event == "DEAD_REJECTED" && e.get("dead") == name && e.get("reason").starts_with("alive")
    };
    cluster.wait("the absent member to be found alive", 0, |events| events.iter().any(|(_, e)| refuted(e)));
    let answer =
        round_trip(cluster.socket(0), &json!({"type": "PEER_LIST_REQUEST", "ip": "192.0.2.7", "port": 9}));
    assert!(addresses(&answer["peer_list"]).contains(&program.name()), "{answer}");
    cluster.poll_logs();
    assert_no_event(&cluster, "DEAD_CONFIRMED", "dead", program.me());
}

#[test]
fn replacement_is_not_announced_as_death() {
    let mut cluster = TestCluster::prepare(1, 1, &[], &["--messages", "0"]);
    cluster.start(0);
    cluster.wait_for_all("LEADER", &[0]);
    let peer = cluster.peers()[0];
    let mut old = JsonPeer::start_at(cluster.socket(peer));
    let watcher = JsonPeer::start(&cluster);
    old.join(&cluster);
    watcher.join(&cluster);
    // The JSON peer has no neighbours, so no peer reports it before the new process joins.
    old.kill();
    cluster.start(peer);
    cluster.wait_for_all("JOINED", &[peer]);
    let mut victim = JsonPeer::joined(&cluster);
    victim.dial(cluster.socket(peer));
    wait_for_members(&mut cluster, 3);
    victim.kill();
    watcher.wait_for("a later death", |h| {
        h.is("DEAD_CONFIRMED") && address_in(&h.message, "dead_") == victim.name()
    });
    assert_eq!(watcher.death_notices(old.me()), BTreeMap::new(), "a replacement is not a death");
    assert_no_event(&cluster, "DEAD_CONFIRMED", "dead", old.me());
    // The watcher may receive the death before the seed has logged it.
    let last = victim.name();
    cluster.wait_for("the later death", 0, &[0], |_, e| e.event == "DEAD_CONFIRMED" && e.get("dead") == last);
    let lines: Vec<LogEvent> =
        cluster.whole_log(0).into_iter().filter(|e| is_registered(e, &old.name())).collect();
    assert_eq!(lines.len(), 2, "expected the old and the new registration: {lines:?}");
}
