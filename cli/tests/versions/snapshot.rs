//! An upgraded cluster keeps its version and its leaders across a restart from a snapshot.

use std::path::Path;

use coterie_common::detection::presets::NetworkKind;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::event_log::{Events, Format};
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, EventLogOptions, tcp};
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Address, Leaders};
use coterie_seed::core::Registry;
use coterie_seed::raft::{self, Store};
use coterie_seed::tokio_shell::{Options, start};

use crate::common::{
    ClusterLogs, DEADLINE, LONG_TIMEOUTS, OLDEST_VERSION, POLL_INTERVAL, TestCluster, status,
    wait_for_success, wait_until,
};

/// Runs the only seed of a cluster in this process, and asks it for a snapshot. The
/// program takes one only after 5,000 entries. Returns the snapshot that the store then holds.
fn take_snapshot(address: Address, data: &Path) -> Option<Registry> {
    let own = SeedEntry { host: address.ip().to_string(), port: address.port(), key: None };
    let event_log =
        EventLogOptions { files: vec![], format: Format::Text, events: Events::None, stdout: false };
    let options = Options {
        patience: NetworkKind::Wan.patience(),
        raft: raft::Options { snapshot_every: 1, ..raft::Options::default() },
        ..Options::new(own.clone(), address, vec![own], data.to_owned(), event_log)
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let (handle, ended) = start(tcp::bind(address.socket()).unwrap(), options).unwrap();
        leaders(address).await;
        handle.snapshot().await;
        // A linearizable read usually takes long enough for the snapshot. If it does not, the caller tries again.
        leaders(address).await;
        handle.stop().await;
        ended.await.unwrap().unwrap();
    });
    drop(runtime);
    let mut store = None;
    wait_until("the seed to release its store", || store.insert(Store::open(data)).is_ok());
    store.unwrap().unwrap().snapshot().unwrap()
}

/// Returns the leaders that the seed at `address` announces to an observer, or `None` if it is not ready.
async fn observe(address: Address) -> Option<Leaders> {
    let mut session = Observer::open(&Authenticator::default(), &address.to_string()).await.ok()?;
    session.send(SessionMessage::Observe { linearizable: true });
    let announced = session.wait_for(DEADLINE, |message| match message {
        SessionMessage::Leaders { leaders, .. } => Some(Leaders::clone(&leaders)),
        _ => None,
    });
    announced.await.ok()
}

/// Waits until the seed at `address` announces leaders, and returns them.
async fn leaders(address: Address) -> Leaders {
    let announced = async {
        loop {
            match observe(address).await {
                Some(leaders) => return leaders,
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    tokio::time::timeout(DEADLINE, announced).await.expect("the seed announces leaders")
}

fn wait_for_leaders(address: Address) -> Leaders {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(leaders(address))
}

#[test]
fn upgraded_cluster_keeps_its_leader_across_restart_from_snapshot() {
    let seed_options = [&LONG_TIMEOUTS[..], &[OLDEST_VERSION]].concat();
    let mut cluster = TestCluster::prepare(1, 0, &seed_options, &["--messages", "0", "--campaign", "jobs"]);
    cluster.start_all();
    let seed = cluster.address(0);
    wait_until("the bootstrap", || status(seed.socket()).contains("cluster version 8"));
    cluster.stop(0);
    cluster.cluster.layout.seed_args = LONG_TIMEOUTS.map(str::to_owned).into();
    cluster.start(0);
    let upgraded = wait_for_success(&["upgrade", "--seed", &seed.to_string()]);
    let upgraded = String::from_utf8(upgraded.stdout).unwrap();
    assert!(upgraded.contains("from version 8 to version 9"), "{upgraded}");

    let leader = cluster.add_peer();
    cluster.wait_for_all("LEADING", &[leader]);
    let successor = cluster.add_peer();
    let before = wait_for_leaders(seed);
    assert_eq!(before.elections["jobs"].member.address, cluster.address(leader));

    cluster.stop(0);
    let data = cluster.cluster.nodes[0].record.data.clone().unwrap();
    let mut snapshot = None;
    wait_until("a snapshot with an election", || {
        snapshot = take_snapshot(seed, &data).map(|registry| registry.leaders());
        snapshot.as_ref().is_some_and(|leaders| *leaders != Leaders::default())
    });
    assert_eq!(snapshot.as_ref(), Some(&before));
    cluster.start(0);
    assert_eq!(wait_for_leaders(seed), before);
    assert!(status(seed.socket()).contains("cluster version 9"));
    assert!(cluster.whole_log(leader).iter().all(|event| event.event != "LEADERSHIP_ENDED"));

    cluster.kill(leader);
    cluster.wait_for_all("LEADING", &[successor]);
    let after = wait_for_leaders(seed).elections["jobs"];
    assert_eq!(after.member.address, cluster.address(successor));
    assert!(after.token > before.elections["jobs"].token);
}
