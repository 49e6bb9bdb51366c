//! A join that reaches a seed of the previous release, whose cluster was never upgraded.

use std::time::Duration;

use coterie::Error;
use coterie_common::net::{Authenticator, ConnectionEvent, connection, tcp};
use coterie_common::wire::message::{ClusterId, SessionMessage};
use coterie_common::{Address, Build, Message, Version, VersionRange, Wire};
use coterie_test_support::with_deadline;
use tokio::sync::mpsc;

/// Answers handshakes and pings as release 0.5.0 does at cluster version 7. Panics at any other request.
async fn serve(listener: tcp::TcpListener, address: Address) -> ! {
    let versions = VersionRange { min: Version(1), max: Version::OLDEST };
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let (events, mut inbox) = mpsc::channel::<((), ConnectionEvent)>(8);
        let outbox = connection::spawn((), &Authenticator::default(), stream, events);
        let send = |message| _ = outbox.send_message(&message, Wire::Native, address);
        while let Some(((), ConnectionEvent::Message { message, .. })) = inbox.recv().await {
            match message {
                Message::Versions(_) => {
                    send(Message::Versions(Build { versions, release: "0.5.0".to_owned() }));
                }
                Message::Session(SessionMessage::Cluster(_)) => {
                    send(Message::Session(SessionMessage::Cluster(Some(ClusterId([1; 16])))));
                }
                Message::Ping { nonce } => {
                    send(Message::Session(SessionMessage::ClusterVersion(Version(7))));
                    send(Message::Pong { nonce, address, run_id: None, incarnation: None, ready: true });
                }
                Message::Session(SessionMessage::ReadsServices(_)) => {}
                Message::Close(_) => break,
                other => panic!("the member has used the session: {other:?}"),
            }
        }
    }
}

#[tokio::test]
async fn join_names_the_upgrade() {
    let socket = tcp::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = Address::from(socket.local_addr().unwrap());
    let join = coterie::join("127.0.0.1:0").seeds([address.to_string()]).timeout(Duration::from_secs(2));
    let error = tokio::select! {
        never = serve(tcp::adopt(socket).unwrap(), address) => match never {},
        result = with_deadline("the timeout", join.into_future()) => result.unwrap_err(),
    };
    let names_upgrade =
        |text: &str| text.contains("is at cluster version 7") && text.contains("`coterie upgrade`");
    assert!(matches!(&error, Error::NotAdmitted(text) if names_upgrade(text)), "{error}");
}
