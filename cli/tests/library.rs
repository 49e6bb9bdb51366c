//! A peer that runs inside the test process, as it does in an application that uses the library.

use std::path::Path;
use std::time::Duration;

use crate::common::{DEADLINE, LOOK_EVERY, TestCluster, Watched};
use coterie_common::limits::CONTENT_BYTES_MAX;
use coterie_common::net::journal::{Events, Format};
use coterie_common::net::{Guard, JournalOptions, tcp};
use coterie_common::seed_list::SeedEntry;
use coterie_common::{Address, Patience};
use coterie_peer::core::Config;
use coterie_peer::shell::{self as peer, Handle};
use tokio::time::timeout;

/// Starts a peer at a free port, with its log in a file.
fn start(cluster: &TestCluster, log: &Path) -> Handle {
    let listener = tcp::bind((cluster.ip, 0).into()).unwrap();
    let address = Address::from(listener.local_addr().unwrap());
    let seeds = cluster.seeds().into_iter().map(|seed| cluster.address(seed));
    let seeds = seeds.map(|at| SeedEntry { host: at.ip().to_string(), port: at.port(), key: None });
    let options = peer::Options {
        address,
        seeds: seeds.collect(),
        config: "test".to_owned(),
        http: None,
        journal: JournalOptions {
            files: vec![log.to_str().unwrap().to_owned()],
            format: Format::Text,
            events: Events::Membership,
            stdout: false,
        },
        console: false,
        core: Config { messages: 0, patience: Patience::new(Duration::from_secs(4)), ..Config::default() },
        guard: Guard::default(),
    };
    peer::start(listener, options).unwrap().0
}

/// Forty messages of the maximum size exceed an outbox. While the neighbour is paused, `broadcast` must wait. An
/// overflow would close the link and make both ends suspect each other.
#[tokio::test(flavor = "multi_thread")]
async fn whoever_says_much_at_once_waits_for_its_neighbours_and_nobody_is_suspected() {
    let mut cluster = TestCluster::form_with_long_timeouts(3, 1, &["--log-events", "membership"]);
    let neighbour = cluster.peers()[0];
    let logs = tempfile::tempdir().unwrap();
    let log = logs.path().join("peer.log");
    let speaker = start(&cluster, &log);
    let linked = async {
        while speaker.look().await.is_none_or(|look| look.neighbours.is_empty()) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    timeout(DEADLINE, linked).await.expect("the two peers link");
    let mark = cluster.mark();
    cluster.pause(neighbour);
    let mut talk = tokio::spawn({
        let speaker = speaker.clone();
        async move {
            for number in 0..40 {
                speaker.broadcast(vec![number; CONTENT_BYTES_MAX]).await;
            }
        }
    });
    // The pause is too short to raise a suspicion.
    let is_waiting = timeout(Duration::from_millis(300), &mut talk).await.is_err();
    cluster.resume(neighbour);
    assert!(is_waiting, "`broadcast` did not wait for the paused neighbour");
    timeout(DEADLINE, talk).await.expect("all broadcasts complete").unwrap();
    speaker.stop().await;
    cluster.wait_for("the neighbour to see the departure", mark, &[neighbour], |_, e| e.event == "LEFT");
    let told = std::fs::read_to_string(log).unwrap();
    let of_neighbour = cluster.events_of(mark, neighbour).into_iter().map(|event| event.event.clone());
    let told: Vec<String> = told.lines().map(str::to_owned).chain(of_neighbour).collect();
    let is_bad = |line: &&String| line.contains("SUSPICION") || line.contains("connection_lost");
    assert_eq!(told.iter().find(is_bad), None);
}
