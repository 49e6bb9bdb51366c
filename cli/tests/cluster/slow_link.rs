//! Downloads through a proxy that limits the bandwidth from a seed.

use std::io;
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coterie_common::Role;
use coterie_common::net::Authenticator;
use coterie_common::net::observer::Observer;
use coterie_common::wire::message::SessionMessage;
use coterie_local_cluster::process::NodeProcess;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::common::http::{get, http_address};
use crate::common::{TestCluster, command, varied_text, wait_until};

const MEMBERS: usize = 3;
const TAG_BYTES: usize = 15_000;

/// Starts a proxy for `seed` that adds the seed's bytes to `total`. Returns its address.
async fn start_proxy(seed: SocketAddr, total: Arc<AtomicUsize>) -> SocketAddr {
    let listener = TcpListener::bind((seed.ip(), 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, seed, Arc::clone(&total)));
        }
    });
    address
}

/// Passes at most 5,000 bytes per second to `client`.
async fn relay(client: TcpStream, seed: SocketAddr, total: Arc<AtomicUsize>) -> io::Result<()> {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_seed, mut to_seed) = TcpStream::connect(seed).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_seed).await });
    let mut buffer = [0; 500];
    while let count @ 1.. = from_seed.read(&mut buffer).await? {
        total.fetch_add(count, Ordering::Relaxed);
        to_client.write_all(&buffer[..count]).await?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

#[test]
fn view_is_compressed() {
    let mut cluster = TestCluster::form_seeds(1, "--http 0");
    cluster.cluster.layout.peer_args.push(format!("--tag=a={}", "x".repeat(TAG_BYTES)));
    cluster.add_peer();
    let metrics = get(http_address(&cluster, 0), "/metrics").2;
    let sent = metrics.lines().find_map(|it| it.strip_prefix("coterie_session_bytes_sent_total "));
    let bytes: usize = sent.unwrap().parse().unwrap();
    assert!(bytes < TAG_BYTES, "{bytes} bytes");
}

/// Each download takes at least 6 s, which exceeds the timeouts of a session and of an answer.
#[tokio::test(flavor = "multi_thread")]
async fn joiner_and_observer_download_the_view_once() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 0, &[]);
    for number in 0..MEMBERS {
        cluster.cluster.layout.peer_args.push(format!("--tag=a={}", varied_text(number, TAG_BYTES)));
        cluster.add_peer();
        cluster.cluster.layout.peer_args.pop();
    }
    let (seed, total) = (cluster.socket(0), Arc::new(AtomicUsize::new(0)));
    let observed = tokio::spawn(async move {
        let proxy = start_proxy(seed, Arc::default()).await.to_string();
        let mut session = Observer::open(&Authenticator::default(), &proxy).await?;
        let is_list = |message| matches!(message, SessionMessage::List(_)).then_some(());
        session.request(SessionMessage::ListRequest { requester: None }, is_list).await
    });
    // The joiner takes the two proxies for two seeds.
    let first = start_proxy(seed, Arc::clone(&total)).await;
    let second = start_proxy(seed, Arc::clone(&total)).await;
    let (list, log) = (cluster.path().join("proxies.csv"), cluster.path().join("joiner.log"));
    std::fs::write(&list, format!("{first}\n{second}\n")).unwrap();
    let index = cluster.cluster.add(Role::Peer).unwrap();
    let mut joiner = command();
    joiner.args(["peer", &cluster.address(index).to_string(), "--messages", "0"]).stdout(Stdio::null());
    let _joiner = NodeProcess::spawn(joiner.arg("--config").arg(list).arg("--log-file").arg(&log)).unwrap();
    wait_until("the join", || std::fs::read_to_string(&log).is_ok_and(|log| log.contains("JOINED")));
    let bytes = total.load(Ordering::Relaxed);
    let once = MEMBERS * TAG_BYTES;
    assert!(
        (once * 7 / 10..once * 14 / 10).contains(&bytes),
        "the joiner got {bytes} bytes for {once} of tags"
    );
    observed.await.unwrap().unwrap();
}
