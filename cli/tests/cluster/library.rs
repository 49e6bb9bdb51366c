//! A peer that runs inside the test process, as it does in an application that uses the library.

use std::path::Path;
use std::time::Duration;

use crate::common::{ClusterLogs, DEADLINE, POLL_INTERVAL, TestCluster};
use coterie_common::base::limits::CONTENT_BYTES_MAX;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::event_log::{Events, Format};
use coterie_common::net::{Authenticator, EventLogOptions, tcp};
use coterie_common::{Address, Timeouts};
use coterie_peer::core::Config;
use coterie_peer::tokio_shell::{self as peer, Handle};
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
        http_monitor: None,
        dns: None,
        consul: None,
        journal: EventLogOptions {
            files: vec![log.to_str().unwrap().to_owned()],
            format: Format::Text,
            events: Events::Membership,
            stdout: false,
        },
        console: false,
        core: Config { messages: 0, patience: Timeouts::new(Duration::from_secs(4)), ..Config::default() },
        auth: Authenticator::default(),
    };
    peer::start(listener, options).unwrap().0
}

/// Forty messages of the maximum size exceed a link's send queue. While the neighbour is paused, `broadcast` must wait.
/// An overflow would close the link and make both ends suspect each other.
#[tokio::test(flavor = "multi_thread")]
async fn broadcast_burst_waits_for_slow_neighbour() {
    let mut cluster = TestCluster::form_with_long_timeouts(3, 1, &["--log-events", "membership"]);
    let neighbour = cluster.peers()[0];
    let logs = tempfile::tempdir().unwrap();
    let log = logs.path().join("peer.log");
    let sender = start(&cluster, &log);
    let linked = async {
        while sender.status().await.is_none_or(|status| status.neighbours.is_empty()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    timeout(DEADLINE, linked).await.expect("the two peers link");
    let mark = cluster.mark();
    cluster.pause(neighbour);
    let mut broadcasts = tokio::spawn({
        let sender = sender.clone();
        async move {
            for number in 0..40 {
                sender.broadcast(vec![number; CONTENT_BYTES_MAX]).await;
            }
        }
    });
    // The pause is too short to raise a suspicion.
    let is_waiting = timeout(Duration::from_millis(300), &mut broadcasts).await.is_err();
    cluster.resume(neighbour);
    assert!(is_waiting, "`broadcast` did not wait for the paused neighbour");
    timeout(DEADLINE, broadcasts).await.expect("all broadcasts complete").unwrap();
    sender.stop().await;
    cluster.wait_for("the neighbour to see the departure", mark, &[neighbour], |_, e| e.event == "LEFT");
    let logged = std::fs::read_to_string(log).unwrap();
    let of_neighbour = cluster.events_of(mark, neighbour).into_iter().map(|event| event.event.clone());
    let logged: Vec<String> = logged.lines().map(str::to_owned).chain(of_neighbour).collect();
    let is_bad = |line: &&String| line.contains("SUSPICION") || line.contains("connection_lost");
    assert_eq!(logged.iter().find(is_bad), None);
}
