//! Candidates and the other clients of the HTTP server do not keep each other from working.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::pools::open;
use super::{ELECTION, form, group, lead, wait_for_metric};
use crate::common::candidate::Candidate;
use crate::common::http::{get, http_request};
use crate::common::is_open;

#[test]
fn candidates_are_limited_and_take_no_connection_from_other_clients() {
    let (_cluster, [peer]) = form(&[], &[]);
    let (leader, _) = lead(peer, ELECTION);
    let _readers: Vec<TcpStream> = (0..192).map(|_| open(peer, "GET /v1/events")).collect();
    let mut candidates = Vec::new();
    for (target, count) in [(ELECTION.to_owned(), 31), (group(1), 32)] {
        candidates.extend((0..count).map(|_| Candidate::start(peer, &target)));
        let (status, _, body) = http_request(peer, &format!("POST {target} HTTP/1.1"), "");
        assert!(status == 503 && body.contains("the maximum of 32 candidates"), "{status} {body}");
    }
    // The streams alone fill the 256 connections of a peer without candidates.
    let renew = |it: &Candidate| open(peer, &format!("POST /v1/candidates/{}/renew", it.id()));
    let mut kept: Vec<TcpStream> = candidates.iter().map(renew).collect();
    assert_eq!(get(peer, "/health").0, 200);
    assert!(!leader.renew().unwrap().is_zero());

    candidates.remove(0);
    wait_for_metric(peer, "http_candidates 63");
    let next = Candidate::start(peer, ELECTION);

    // An incomplete head times out after 10 s. The streams and the idle connections are older, and must stay open.
    let mut stalled = kept.pop().unwrap();
    stalled.write_all(b"GET /hea").unwrap();
    stalled.read_to_end(&mut Vec::new()).unwrap();
    assert!(kept.iter().all(is_open));
    assert!(!leader.renew().unwrap().is_zero() && next.renew().is_some());
}

/// Returns the `nice` value of the thread called `name`, and how often it has waited for work.
#[cfg(target_os = "linux")]
fn thread_state(process: u32, name: &str) -> (i32, u64) {
    let read =
        |thread: &std::path::Path, file| std::fs::read_to_string(thread.join(file)).unwrap_or_default();
    let mut threads =
        std::fs::read_dir(format!("/proc/{process}/task")).unwrap().map(|it| it.unwrap().path());
    let thread = threads.find(|thread| read(thread, "comm").trim() == name).unwrap();
    let nice = read(&thread, "stat").split(' ').nth(18).unwrap().parse().unwrap();
    let status = read(&thread, "status");
    let waits = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")).unwrap();
    (nice, waits.trim().parse().unwrap())
}

#[cfg(target_os = "linux")]
#[test]
fn renewals_do_not_use_the_thread_of_low_priority() {
    let (cluster, [peer]) = form(&[], &[]);
    let (leader, _) = lead(peer, ELECTION);
    let process = cluster.cluster.nodes[1].process.as_ref().unwrap().id();
    assert_eq!(thread_state(process, "http").0, thread_state(process, "coterie").0);
    let wakes_during = |request: &dyn Fn()| {
        let before = thread_state(process, "integrations").1;
        (0..200).for_each(|_| request());
        thread_state(process, "integrations").1 - before
    };
    assert!(wakes_during(&|| assert!(leader.renew().is_some())) < 50);
    assert!(wakes_during(&|| assert_eq!(get(peer, "/v1/members").0, 200)) >= 50);
}
