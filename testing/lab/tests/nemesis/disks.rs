//! Checks that a peer with a hung, full or read-only disk still serves its programs, and that its crash lets no two lead.
//!
//! Two peers have one HTTP candidate each. In each round, the disk of the waiting one fails. That candidate must then get the
//! leadership, and its peer must accept a registration. Finally the peer crashes, and the candidate tries to reclaim its work.

use std::net::SocketAddr;
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use coterie_lab::{HostKind, HostLayout, Lab, enter, may_make_disks, may_make_namespaces};
use coterie_local_cluster::LogEvent;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::duration_and_number;
use crate::common::candidate::{Candidate, Line};
use crate::common::http::http_request;
use crate::common::{program, wait_until};

const SEEDS: usize = 3;
const PEERS: [usize; 2] = [SEEDS, SEEDS + 1];

/// The host from which the test sends its requests.
const CLIENT_HOST: usize = SEEDS + 2;

const HTTP_PORT: u16 = 8500;
const TOKEN: &str = "the-token-of-the-disk-trial";
const ELECTION: &str = "/v1/elections/jobs/candidates?program=worker";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Hung,
    Full,
    ReadOnly,
}

fn http_address(lab: &Lab, peer: usize) -> SocketAddr {
    SocketAddr::new(lab.hosts[peer].address.ip(), HTTP_PORT)
}

fn header() -> String {
    format!("\r\nAuthorization: Bearer {TOKEN}")
}

/// Starts a peer, and waits until it has joined.
fn start(lab: &mut Lab, peer: usize) {
    lab.start(peer).unwrap();
    let at = http_address(lab, peer);
    wait_until("the peer", || {
        std::net::TcpStream::connect(at).is_ok() && http_request(at, "GET /ready HTTP/1.1", "").0 == 200
    });
}

fn campaign(lab: &Lab, peer: usize) -> Candidate {
    Candidate::start_with(http_address(lab, peer), ELECTION, &header())
}

/// Runs one round, in which `leader` hands over to a candidate at `victim`. Returns the next leader with its host and its line.
fn run_round(
    lab: &mut Lab,
    fault: Fault,
    (host, leader, led): (usize, Candidate, Line),
) -> (usize, Candidate, Line) {
    let victim = PEERS.into_iter().find(|it| *it != host).unwrap();
    match fault {
        Fault::Hung => lab.freeze_disk(victim).unwrap(),
        Fault::Full => lab.fill_disk(victim).unwrap(),
        Fault::ReadOnly => {
            lab.kill(victim).unwrap();
            lab.set_read_only(victim, true).unwrap();
            start(lab, victim);
        }
    }
    let (at, next) = (http_address(lab, victim), campaign(lab, victim));
    assert_eq!(leader.withdraw(), 204);
    let held = [next.expect("leading")];
    assert!(held[0].token() > led.token());
    let body = format!(r#"{{"service":"web","port":80,"tags":["t{}"]}}"#, held[0].token());
    let (status, _, answer) =
        http_request(at, &format!("PUT /v1/registrations/web HTTP/1.1{}", header()), &body);
    assert!(status < 300, "{status} {answer}");

    let rival = campaign(lab, host);
    lab.kill(victim).unwrap();
    if fault == Fault::Hung {
        lab.thaw_disk(victim).unwrap();
        wait_until("the exit", || !lab.is_running(victim));
    }
    start(lab, victim);
    let resumed = next.resume(at, ELECTION, &held);
    match fault {
        Fault::Hung => {}
        Fault::Full => lab.free_disk(victim).unwrap(),
        Fault::ReadOnly => lab.set_read_only(victim, false).unwrap(),
    }
    println!("{fault:?}: token {} is reclaimed: {}", held[0].token(), resumed.is_ok());
    let ends_at = resumed.map_or(next.deadline(), |resumed| {
        wait_until("a renewal", || !resumed.renew().unwrap().is_zero());
        let withdrawn_at = time_including_suspend();
        assert_eq!(resumed.withdraw(), 204);
        withdrawn_at
    });
    let line = rival.expect("leading");
    assert!(
        line.at >= ends_at && line.token() > held[0].token(),
        "two candidates lead: {line:?}, {ends_at:?}"
    );
    (host, rival, line)
}

#[test]
fn programs_work_and_never_overlap_while_their_peers_disk_fails() {
    assert!(may_make_namespaces() && may_make_disks(), "network namespaces and loop devices require root");
    let (seconds, number) = duration_and_number();
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), TOKEN).unwrap();
    let http = [format!("--http=0.0.0.0:{HTTP_PORT}"), format!("--http-token={}", token.path().display())];
    let peer_args = http.into_iter().chain(["--insecure", "--messages=0"].map(str::to_owned)).collect();
    let layout = HostLayout { seeds: SEEDS, peers: PEERS.len() + 1, seed_args: Vec::new(), peer_args };
    let mut lab = Lab::new(HostKind::Namespaces { program: program() }, &layout).unwrap();
    let trial = || {
        enter(&lab.network(CLIENT_HOST).unwrap()).unwrap();
        (0..SEEDS).for_each(|seed| lab.start(seed).unwrap());
        for peer in PEERS {
            lab.give_real_disk(peer, 16).unwrap();
            // A peer refuses to start if it cannot open a log file that its options name.
            std::fs::remove_file(&lab.hosts[peer].log).unwrap();
            start(&mut lab, peer);
        }
        let (mut rng, end) =
            (StdRng::seed_from_u64(number), time_including_suspend() + Duration::from_secs(seconds));
        let first = campaign(&lab, PEERS[0]);
        let line = first.expect("leading");
        let (mut leader, mut faults) = ((PEERS[0], first, line), [Fault::Hung, Fault::Full, Fault::ReadOnly]);
        while time_including_suspend() < end {
            faults.shuffle(&mut rng);
            for fault in faults {
                leader = run_round(&mut lab, fault, leader);
            }
        }
        let is_claim =
            |event: &LogEvent| event.event == "HTTP_CANDIDATE_STARTED" && event.number("reclaimed").is_some();
        assert!(lab.events().iter().any(|(_, event)| is_claim(event)), "no candidate has reclaimed its work");
    };
    if let Err(failure) = std::thread::scope(|scope| scope.spawn(trial).join()) {
        println!("the logs are in {}", lab.keep_files().display());
        std::panic::resume_unwind(failure);
    }
}
