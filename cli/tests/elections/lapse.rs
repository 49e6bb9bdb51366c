//! A leader that cannot open connections to the seeds, but still answers their probes.

use std::net::SocketAddr;

use coterie::LossReason;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::common::http::{get, http_address};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, run, wait_until};
use crate::elections::library::{join, lead, queue, with_deadline};

/// Relays connections to `seed` while `is_open` is true. Returns the relay's address.
async fn relay(seed: SocketAddr, is_open: watch::Receiver<bool>) -> SocketAddr {
    let listener = TcpListener::bind((seed.ip(), 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut is_open = is_open.clone();
            tokio::spawn(async move {
                let copy =
                    async { copy_bidirectional(&mut client, &mut TcpStream::connect(seed).await?).await };
                tokio::select! {
                    biased;
                    _ = is_open.wait_for(|is_open| !is_open) => {}
                    _ = copy => {}
                }
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_without_lease_is_succeeded_and_stays_a_member() {
    let mut cluster = TestCluster::prepare(1, 0, &[&["--lease", "2s"], &LONG_TIMEOUTS[..]].concat(), &[]);
    cluster.start_all();
    let (is_open, relay_state) = watch::channel(true);
    let relay = relay(cluster.socket(0), relay_state).await.to_string();
    let cut_off = with_deadline(coterie::join(format!("{}:0", cluster.ip)).seeds([relay])).await.unwrap();
    let id = cut_off.id().unwrap();
    let first = lead(&cut_off).await;
    let healthy = join(&cluster).await;
    let next = queue(&healthy).await;

    is_open.send_replace(false);
    let second = with_deadline(next).await.unwrap().unwrap();
    assert!(!first.is_leader() && second.token() > first.token());
    assert_eq!(with_deadline(first.lost()).await, LossReason::LeaseLapsed);
    cluster.wait_for("the event", 0, &[0], |_, event| {
        event.event == "CAMPAIGNS_ENDED" && event.get("peer") == id.address.to_string()
    });

    is_open.send_replace(true);
    let last_token = second.token();
    second.resign().await.unwrap();
    assert!(lead(&cut_off).await.token() > last_token);
    assert_eq!(cut_off.id(), Some(id), "the member was never removed");
}

/// No other member has a lease, so the seeds do not end the campaign.
#[tokio::test(flavor = "multi_thread")]
async fn leader_without_lease_is_reported_as_an_outage() {
    let options = [&["--lease", "2s", "--http", "0"], &LONG_TIMEOUTS[..]].concat();
    let mut cluster = TestCluster::prepare(1, 0, &options, &[]);
    cluster.start_all();
    let (is_open, relay_state) = watch::channel(true);
    let relay = relay(cluster.socket(0), relay_state).await.to_string();
    let cut_off = with_deadline(coterie::join(format!("{}:0", cluster.ip)).seeds([relay])).await.unwrap();
    let leadership = lead(&cut_off).await;
    let (leader, seed, http) =
        (leadership.id().address, cluster.address(0).to_string(), http_address(&cluster, 0));
    let shows = |command: &str, text: &str| {
        String::from_utf8(run(&[command, "--seed", &seed]).stdout).unwrap().contains(text)
    };
    tokio::task::block_in_place(|| {
        wait_until("an acting leader", || shows("status", &format!("election jobs: {leader} leads\n")));
        is_open.send_replace(false);
        let gauge = "coterie_election_leader_active{election=\"jobs\"} 0\n";
        wait_until("the metric", || get(http, "/metrics").2.contains(gauge));
        assert!(get(http, "/v1/seeds").2.contains(r#""leaders_without_grant":["jobs"]"#));
        assert!(shows("status", "is first, but has no lease from this seed (OUTAGE)"));
        assert!(shows("doctor", &format!("WARN  election jobs: {leader} is first")));
        assert!(shows("top", "OUTAGE: election jobs has no acting leader"));
    });
}
