//! The work of programs across a restart of their peer.

use std::fs;
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::state_dir::{crash, option, restart, wait_for_statement};
use super::{add_peer, explain, form, set_options};
use crate::common::candidate::Candidate;
use crate::common::http::{http_address, http_request, json};
use crate::common::{ClusterLogs, TestCluster, wait_until};

const ELECTION: &str = "/v1/elections/jobs/candidates?ttl=60s&program=worker";
const GROUP: &str = "/v1/shard-groups/jobs/candidates?shards=2&ttl=60s&program=worker";

/// Returns a cluster, a rival peer, and a peer with its state directory.
fn form_with_peers() -> (TestCluster, usize, usize, TempDir) {
    let (mut cluster, files) = (form(false), tempfile::tempdir().unwrap());
    let rival = add_peer(&mut cluster, &["--http=0"]);
    let peer = add_peer(&mut cluster, &[&option(files.path()), "--http=0"]);
    (cluster, rival, peer, files)
}

fn quit(cluster: &mut TestCluster, peer: usize) {
    let id = cluster.cluster.nodes[peer].process.as_ref().unwrap().id();
    kill_process(Pid::from_raw(id.try_into().unwrap()).unwrap(), Signal::QUIT).unwrap();
    wait_until("the exit", || !cluster.cluster.is_alive(peer));
}

#[test]
fn work_keeps_its_tokens_through_crashes_and_planned_restarts() {
    let (mut cluster, rival, peer, files) = form_with_peers();
    let [mut leader, mut owner] =
        [ELECTION, GROUP].map(|it| Candidate::start(http_address(&cluster, peer), it));
    let (led, owned) = ([leader.expect("leading")], [(); 2].map(|()| owner.expect("leading")));
    let at_rival = http_address(&cluster, rival);
    let next = Candidate::start(at_rival, ELECTION);
    wait_until("the rival", || json(at_rival, "/v1/elections/jobs/waiting")["count"] == 1);
    for is_planned in [false, true, false] {
        wait_for_statement(&cluster, peer, files.path());
        if is_planned {
            quit(&mut cluster, peer);
        } else {
            cluster.kill(peer);
        }
        assert!(leader.next_line().is_none() && owner.next_line().is_none(), "no stream reports a loss");
        restart(&mut cluster, peer, "WORK_INHERITED");
        let at = http_address(&cluster, peer);
        assert_eq!(leader.resume_as(&"0".repeat(32), at, ELECTION, &led).err(), Some(404));
        assert_eq!(leader.resume(at_rival, ELECTION, &led).err(), Some(404));
        leader = leader.resume(at, ELECTION, &led).unwrap();
        owner = owner.resume(at, GROUP, &owned).unwrap();
        assert_eq!(leader.resume(at, ELECTION, &led).err(), Some(404), "a claim succeeds once");
        wait_until("the renewals", || [&leader, &owner].iter().all(|it| !it.renew().unwrap().is_zero()));
    }
    let found = &json(at_rival, "/v1/elections/jobs")["leader"];
    assert!(found["token"] == led[0].token() && found["program"]["name"] == "worker", "{found}");
    let owners = json(at_rival, "/v1/shard-groups/jobs/owners");
    for line in &owned {
        assert_eq!(
            owners["owners"][line.json["shard"].as_u64().unwrap() as usize]["owner"]["token"],
            line.token()
        );
    }
    assert!(next.renew().unwrap().is_zero());
    assert_eq!(leader.withdraw(), 204);
    assert!(next.expect("leading").token() > led[0].token());
}

#[test]
fn unclaimed_work_moves_after_its_renewal_and_a_waiting_program_delays_nothing() {
    let (mut cluster, rival, peer, files) = form_with_peers();
    let at = http_address(&cluster, peer);
    let leader = Candidate::start(at, &ELECTION.replace("60s", "4s"));
    leader.expect("leading");
    let _waiting = Candidate::start(at, ELECTION);
    wait_until("the queue", || json(at, "/v1/elections/jobs/waiting")["count"] == 1);
    let next = Candidate::start(http_address(&cluster, rival), ELECTION);
    let killed_at = time_including_suspend();
    crash(&mut cluster, peer, files.path());
    // The first successor crashes too, and the second has a shorter lease.
    restart(&mut cluster, peer, "WORK_INHERITED");
    crash(&mut cluster, peer, files.path());
    set_options(&mut cluster, &[&option(files.path()), "--http=0"]);
    cluster.cluster.layout.peer_args[1] = "--lease=2s".to_owned();
    restart(&mut cluster, peer, "WORK_INHERITED");
    assert!(next.expect("leading").at >= leader.deadline().max(killed_at + Duration::from_secs(4)));
}

#[test]
fn successor_inherits_in_a_secure_cluster_and_a_grant_writes_nothing() {
    let (mut cluster, files) = (form(true), tempfile::tempdir().unwrap());
    let (state, token) = (files.path().join("state"), files.path().join("http.token"));
    fs::write(&token, format!("{}\n", "7".repeat(32))).unwrap();
    let peer =
        add_peer(&mut cluster, &[&option(&state), "--http=0", &format!("--http-token={}", token.display())]);
    wait_for_statement(&cluster, peer, &state);
    let record = || fs::read_to_string(state.join("peer.lock")).unwrap();
    let before = record();
    let header = format!("\r\nAuthorization: Bearer {}", "7".repeat(32));
    let leader = Candidate::start_with(http_address(&cluster, peer), ELECTION, &header);
    let led = [leader.expect("leading")];
    assert_eq!(record(), before);
    cluster.kill(peer);
    restart(&mut cluster, peer, "WORK_INHERITED");
    let leader = leader.resume(http_address(&cluster, peer), ELECTION, &led).unwrap();
    wait_until("a renewal", || !leader.renew().unwrap().is_zero());
    let history = explain(&cluster, &["--since", "1h"]);
    assert!(history.contains("(program worker)") && history.contains("proved by its successor"), "{history}");
    cluster.wait_for_all("EXIT_PROVED", &cluster.seeds());
}

#[test]
fn drained_successor_asks_for_the_reclaimed_leadership() {
    let (mut cluster, _, peer, files) = form_with_peers();
    let leader = Candidate::start(http_address(&cluster, peer), ELECTION);
    let led = [leader.expect("leading")];
    crash(&mut cluster, peer, files.path());
    restart(&mut cluster, peer, "WORK_INHERITED");
    let at = http_address(&cluster, peer);
    assert!(http_request(at, "PUT /v1/drain?resign=true HTTP/1.1", "").0 < 300);
    assert_eq!(leader.resume(at, ELECTION, &led).unwrap().expect("release").token(), led[0].token());
}
