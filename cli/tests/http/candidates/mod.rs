//! Campaigns and shard groups over HTTP. `leases` tests that two clients never overlap.

pub(crate) mod failures;
mod leases;
mod limits;
mod pools;
mod programs;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::json;

use crate::common::candidate::{Candidate, Line};
use crate::common::http::{get, http_address, http_request, json};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, wait_until};

/// With this `ttl`, no candidate expires before a wait of the test fails.
const ELECTION: &str = "/v1/elections/jobs/candidates?ttl=60s";

fn group(shards: u32) -> String {
    format!("/v1/shard-groups/jobs/candidates?shards={shards}&ttl=60s")
}

/// Starts one seed and `N` peers, and returns the peers' HTTP addresses. The first peer has the index 1.
fn form<const N: usize>(seed_args: &[&str], peer_args: &[&str]) -> (TestCluster, [SocketAddr; N]) {
    let common = [&["--http", "0"], &LONG_TIMEOUTS[..]].concat();
    let peer_args = [&common[..], &["--messages", "0"], peer_args].concat();
    let mut cluster = TestCluster::prepare(1, N, &[&common, seed_args].concat(), &peer_args);
    cluster.start_all();
    let peers = std::array::from_fn(|number| http_address(&cluster, number + 1));
    (cluster, peers)
}

/// Starts a candidate, and waits until it has its first token.
fn lead(peer: SocketAddr, target: &str) -> (Candidate, Line) {
    let candidate = Candidate::start(peer, target);
    let line = candidate.expect("leading");
    (candidate, line)
}

fn write(peer: SocketAddr, request: &str) -> u16 {
    http_request(peer, &format!("{request} HTTP/1.1"), "").0
}

fn wait_for_metric(peer: SocketAddr, sample: &str) {
    wait_until(sample, || get(peer, "/metrics").2.contains(&format!("\ncoterie_{sample}\n")));
}

fn shards_of(lines: &[Line]) -> BTreeSet<u64> {
    lines.iter().map(|line| line.json["shard"].as_u64().unwrap()).collect()
}

#[test]
fn http_clients_of_one_peer_lead_in_turn() {
    let (mut cluster, [peer]) = form(&[], &[]);
    let (first, led) = lead(peer, ELECTION);
    assert!(first.deadline() > led.at, "a renewal precedes the leadership");
    assert_eq!(json(peer, "/v1/elections/jobs")["leader"]["token"], led.token());
    let second = Candidate::start(peer, ELECTION);
    assert!(second.renew().unwrap().is_zero(), "a waiting client may not act");
    assert_eq!(second.release(&led.json), 409, "the token is another client's");
    wait_for_metric(peer, "http_candidates 2");

    assert_eq!([first.release(&led.json), first.release(&led.json)], [204, 409]);
    let next = second.expect("leading");
    assert!(next.token() > led.token() && first.renew().unwrap().is_zero());

    // A closed stream waits for its last renewal, which the lease limits.
    second.close();
    let again = first.expect("leading");
    assert!(again.token() > next.token());
    assert_eq!(first.release(&led.json), 409, "a late release must not end the later leadership");

    assert_eq!(first.withdraw(), 204);
    first.expect_loss("withdrawn");
    assert_eq!(first.renew(), None);
    wait_until("a vacancy", || json(peer, "/v1/elections/jobs")["leader"].is_null());
    wait_for_metric(peer, "http_candidates 0");
    for (number, reason) in [("1", "withdrawn"), ("2", "closed")] {
        cluster.wait_for(reason, 0, &[1], |_, e| {
            let found = [e.get("candidate"), e.get("election"), e.get("reason")];
            e.event == "HTTP_CANDIDATE_ENDED" && found == [number, "jobs", reason]
        });
    }
    assert!(cluster.whole_log(1).iter().all(|event| !event.line.contains(first.id())), "the ID is secret");
}

#[test]
fn http_client_that_stops_renewing_loses_what_it_holds() {
    let (_cluster, [peer]) = form(&[], &[]);
    let targets = [ELECTION.to_owned(), group(1)];
    let clients = targets.map(|target| {
        let (leader, _) = lead(peer, &target.replace("60s", "2s"));
        let waiting = Candidate::start(peer, &target.replace("60s", "200ms"));
        waiting.hang();
        waiting.expect_loss("expired");
        (leader.hang(), leader, Candidate::start(peer, &target))
    });
    for (deadline, leader, next) in clients {
        assert!(next.expect("leading").at >= deadline);
        leader.expect_loss("expired");
        assert_eq!(leader.renew(), None);
    }
    wait_for_metric(peer, "http_candidates_expired_total 4");
}

#[test]
fn http_clients_of_one_peer_share_shards_and_hand_them_over() {
    let (_cluster, [peer, other]) = form(&[], &[]);
    let first = Candidate::start(peer, &group(4));
    let all = [(); 4].map(|()| first.expect("leading"));
    assert_eq!(shards_of(&all), (0..4).collect());
    assert_eq!(first.release(&json!({"token": all[0].token()})), 409, "the shard is missing");

    let second = Candidate::start(peer, &group(4));
    let requested = [(); 2].map(|()| first.expect("release"));
    assert!(second.renew().unwrap().is_zero() && !first.renew().unwrap().is_zero());
    requested.iter().for_each(|line| assert_eq!(first.release(&line.json), 204));
    let moved = [(); 2].map(|()| second.expect("leading"));
    assert_eq!(shards_of(&moved), shards_of(&requested));
    assert!(moved.iter().all(|line| line.token() > all[0].token()));

    // A drain moves the shards of each client as it releases them, and the candidates stay.
    assert_eq!(write(peer, "PUT /v1/drain"), 204);
    let third = Candidate::start(other, &group(4));
    for client in [&second, &first] {
        let requested = [(); 2].map(|()| client.expect("release"));
        requested.iter().for_each(|line| assert_eq!(client.release(&line.json), 204));
        assert_eq!(shards_of(&[(); 2].map(|()| third.expect("leading"))), shards_of(&requested));
    }
    assert_eq!([first.withdraw(), third.withdraw(), write(peer, "DELETE /v1/drain")], [204; 3]);
    assert_eq!(shards_of(&[(); 4].map(|()| second.expect("leading"))), (0..4).collect());
}

#[test]
fn list_of_shards_is_released_completely_or_not_at_all() {
    let (_cluster, [peer]) = form(&[], &[]);
    let first = Candidate::start(peer, &group(1_024));
    for _ in 0..1_024 {
        first.expect("leading");
    }
    let second = Candidate::start(peer, &group(1_024));
    let requested: Vec<Line> = (0..512).map(|_| first.expect("release")).collect();
    let list: Vec<_> = requested.iter().map(|line| &line.json).collect();
    assert_eq!(first.release(&json!([list[0], {"token": 1, "shard": 0}])), 409);
    assert_eq!([json!([]), json!(list), json!(list)].map(|body| first.release(&body)), [204, 204, 409]);
    let moved: Vec<Line> = (0..512).map(|_| second.expect("leading")).collect();
    assert_eq!(shards_of(&moved), shards_of(&requested));
}

#[test]
fn http_client_gets_every_shard_of_the_largest_group() {
    let (_cluster, [peer]) = form(&[], &[]);
    let owner = Candidate::start(peer, &group(16_384));
    let lines: Vec<Line> = (0..16_384).map(|_| owner.expect("leading")).collect();
    assert_eq!(shards_of(&lines).len(), 16_384);
    assert!(!owner.renew().unwrap().is_zero());
    owner.close();
    wait_until("the outage", || json(peer, "/v1/shard-groups/jobs")["unowned"] == 16_384);
}

#[test]
fn documented_requests_of_candidates_succeed() {
    let (_cluster, [peer]) = form(&[], &[]);
    let rows = include_str!("../../../../docs/reference/http.md").lines();
    let requests = rows.filter_map(|row| row.strip_prefix("| `")?.split('`').next());
    let (about_one, starts): (Vec<&str>, Vec<&str>) =
        requests.filter(|request| request.contains("/candidates")).partition(|it| it.contains("/ID"));
    assert_eq!((starts.len(), about_one.len()), (2, 4));
    for start in starts {
        for request in &about_one {
            let (candidate, line) = lead(peer, start.strip_prefix("POST ").unwrap());
            let request = request.replace("ID", candidate.id());
            let body = if request.ends_with("/release") { line.json.to_string() } else { String::new() };
            let (status, _, text) = http_request(peer, &format!("{request} HTTP/1.1"), &body);
            assert!([200, 204].contains(&status), "{request}: {status} {text}");
            candidate.withdraw();
        }
    }
}

#[test]
fn bad_requests_for_candidates_name_their_cause() {
    let (cluster, [peer]) = form(&[], &[]);
    let (owner, _) = lead(peer, &group(1));
    let seed = http_address(&cluster, 0);
    let release = format!("POST /v1/candidates/{}/release", owner.id());
    for (at, request, body, status, detail) in [
        (seed, "POST /v1/elections/a/candidates", "", 404, "send this request to a peer"),
        (seed, "POST /v1/shard-groups/a/candidates?shards=1", "", 404, "send this request to a peer"),
        (seed, "POST /v1/candidates/1/renew", "", 404, "send this request to a peer"),
        (peer, "POST /v1/elections/a%20b/candidates", "", 400, "invalid election name"),
        (peer, "POST /v1/elections/a/candidates?ttl=199ms", "", 400, "from 200ms to 60s"),
        (peer, "POST /v1/elections/a/candidates?ttl=61s", "", 400, "from 200ms to 60s"),
        (peer, "POST /v1/elections/a/candidates?ttl=5", "", 400, "invalid ttl=5;"),
        (peer, "POST /v1/elections/a/candidates?shards=2", "", 400, "an election has no `shards`"),
        (peer, "POST /v1/elections/a/candidates?tll=2s", "", 400, "unknown field `tll`"),
        (peer, "POST /v1/elections/a/candidates?program=a%20b", "", 400, "program name"),
        (peer, "POST /v1/elections/a/candidates?address=db", "", 400, "use HOST:PORT"),
        (peer, "POST /v1/elections/a/candidates?resume=12", "", 400, "invalid `resume`"),
        (peer, "POST /v1/elections/a/candidates", r#"{"ttl":"9s"}"#, 400, "takes no body"),
        (peer, "POST /v1/shard-groups/a/candidates", "", 400, "number of shards is missing"),
        (peer, "POST /v1/shard-groups/a/candidates?shards=0", "", 400, "between 1 and 16384"),
        (peer, "POST /v1/shard-groups/a/candidates?shards=16385", "", 400, "between 1 and 16384"),
        (peer, "POST /v1/candidates/1/renew", "", 404, "has ended or is unknown"),
        (peer, "DELETE /v1/candidates/1", "", 404, "has ended or is unknown"),
        (peer, &release, "", 400, "send a JSON object"),
        (peer, &release, r#"{"token":1,"shard":0}"#, 409, "does not hold shard 0 with token 1"),
        (peer, &release, r#"{"token":1.798E15,"shard":0.0}"#, 409, "shard 0 with token 1798000000000000"),
        (peer, &release, r#" [{"shard":0}]"#, 400, "missing field `token`"),
        (peer, &release, r#"{"token":1.5}"#, 400, "1.5 is negative or has a fraction"),
        (peer, &release, r#"{"token":1,"shard":4294967296}"#, 400, "too large"),
        (peer, "GET /v1/elections/a/candidates", "", 405, "use POST"),
        (peer, "POST /v1/candidates/1", "", 405, "use DELETE"),
        (
            peer,
            "POST /v1/elections/a/candidates HTTP/1.1\r\nX-Real-IP: 10.0.0.9\r\nX:",
            "",
            403,
            "needs a token",
        ),
    ] {
        let (found, head, text) = http_request(at, &format!("{request} HTTP/1.1"), body);
        assert!(found == status && text.contains(detail), "{request}: {found} {text}");
        assert!(head.contains("application/problem+json"), "{request}: {head}");
    }
    assert_rejected(peer, "/v1/shard-groups/jobs/candidates?shards=2", "has 1 shards");
    assert!(!owner.renew().unwrap().is_zero());
}

/// Asserts that a candidate is rejected with `cause`. If the seeds answer late, the stream carries the rejection.
fn assert_rejected(peer: SocketAddr, target: &str, cause: &str) {
    let (status, _, text) = http_request(peer, &format!("POST {target} HTTP/1.1"), "");
    assert!((status == 409 || text.contains(r#""reason":"rejected""#)) && text.contains(cause), "{text}");
}

#[test]
fn stopping_client_hands_over_each_shard_and_gets_no_other() {
    let (_cluster, [peer]) = form(&[], &[]);
    let stopping = Candidate::start(peer, &group(2));
    let [quick, slow] = [(); 2].map(|()| stopping.expect("leading"));
    assert_eq!([stopping.stop(), stopping.release(&quick.json)], [204, 204]);
    let other = Candidate::start(peer, &group(2));
    assert_eq!(other.expect("leading").json["shard"], quick.json["shard"]);
    assert!(!stopping.renew().unwrap().is_zero(), "the slow shard keeps its owner");

    // The shard is free again, and the stopping client is the only candidate.
    assert_eq!(other.withdraw(), 204);
    wait_until("the free shard", || json(peer, "/v1/shard-groups/jobs")["unowned"] == 1);
    assert_eq!(stopping.release(&slow.json), 204);
    let rest: Vec<_> = std::iter::from_fn(|| stopping.next_line()).map(|line| line.json).collect();
    assert!(rest.iter().all(|line| line["event"] != "leading"), "{rest:?}");
    assert_eq!(rest.last().unwrap()["reason"], "withdrawn");
}
