//! How a member and an embedded seed wait for their address.

use std::time::Duration;

use coterie::Error;
use coterie::testing::TestCluster;
use coterie_test_support::with_deadline;
use tokio::net::TcpSocket;

/// Returns a socket that holds a port and does not listen, as an outgoing connection does, and its address.
fn held_port() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

#[tokio::test]
async fn auto_joins_at_the_address_that_reaches_a_seed() {
    let cluster = TestCluster::start(1).await.unwrap();
    let join = coterie::join("auto:0").seeds([cluster.seeds[0].address().to_string()]);
    let member = with_deadline("joining", join.into_future()).await.unwrap();
    assert!(member.id().unwrap().address.ip().is_loopback());
}

#[tokio::test]
async fn timeout_covers_the_wait_for_the_address() {
    let (_socket, address) = held_port();
    let limit = Duration::from_millis(200);
    let join = coterie::join("auto:0").seeds([&address]).timeout(limit);
    let late = with_deadline("the timeout", join.into_future()).await.unwrap_err();
    let expected = "failed to join within 200ms: no seed was reachable";
    assert!(matches!(&late, Error::NotAdmitted(text) if text.starts_with(expected)), "{late}");

    let data = tempfile::tempdir().unwrap();
    let seed = coterie::seed(&address).seeds([&address]).data_dir(data.path()).timeout(limit);
    let late = with_deadline("the timeout", seed.into_future()).await.unwrap_err();
    let expected = format!("failed to start within 200ms: cannot listen on {address}");
    assert!(matches!(&late, Error::System(text) if text.starts_with(&expected)), "{late}");
}

#[tokio::test]
async fn keyless_seed_leaves_the_loopback_only_if_allowed() {
    let (_socket, held) = held_port();
    let directory = tempfile::tempdir().unwrap();
    let seed =
        |address: &str| coterie::seed(address).seeds([address]).data_dir(directory.path().join("data"));
    let everywhere = || seed(&held).listen(([0, 0, 0, 0], 0).into());
    for refused in [everywhere(), everywhere().insecure(false), seed("203.0.113.1:5011")] {
        let error = with_deadline("the refusal", refused.into_future()).await.unwrap_err();
        let names_both_ways = |text: &str| text.contains("coterie keygen") && text.contains("insecure(true)");
        assert!(matches!(&error, Error::Usage(text) if names_both_ways(text)), "{error}");
    }
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    with_deadline("the start", everywhere().insecure(true).into_future()).await.unwrap().stop().await;
}

#[tokio::test]
async fn seed_binds_the_listen_address() {
    let (_socket, held) = held_port();
    let data = tempfile::tempdir().unwrap();
    let seed = coterie::seed(&held).seeds([&held]).data_dir(data.path()).listen(([127, 0, 0, 1], 0).into());
    let seed = with_deadline("the start", seed.into_future()).await.unwrap();
    assert_eq!(seed.address().to_string(), held);
    seed.stop().await;
}
