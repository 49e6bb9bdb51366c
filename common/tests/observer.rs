//! An observer's timeouts, against a seed that only pings.

use std::time::Duration;

use coterie_common::net::Authenticator;
use coterie_common::net::observer::Observer;
use coterie_common::wire::message::SessionMessage;
use coterie_common::wire::transfer::PROGRESS_NONCE;
use coterie_common::{Address, Message, Wire, wire::codec};
use coterie_test_support::DEADLINE;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

/// Returns whether an observer sees a transfer after a ping with `nonce`.
async fn is_transferring_after_ping(nonce: u64) -> bool {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let seed = Address::from(listener.local_addr().unwrap());
    let mut observer = Observer::open(&Authenticator::default(), &seed.to_string()).await.unwrap();
    let (mut stream, _) = listener.accept().await.unwrap();
    // The second message ends `next` after the observer has handled the ping.
    let messages =
        [Message::Ping { nonce }, Message::Session(SessionMessage::PingEvery(Duration::from_secs(1)))];
    let bytes = messages.map(|message| codec::encode(&message, Wire::Native, seed)).concat();
    stream.write_all(&bytes).await.unwrap();
    tokio::time::timeout(DEADLINE, observer.next()).await.unwrap().unwrap();
    observer.is_transferring()
}

/// A seed keeps pinging a member's session to measure the round trip. Those pings must not postpone a timeout.
#[tokio::test]
async fn only_a_progress_ping_counts_as_a_transfer() {
    assert!(is_transferring_after_ping(PROGRESS_NONCE).await);
    assert!(!is_transferring_after_ping(7).await);
}
