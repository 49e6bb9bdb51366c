//! Version negotiation with real nodes, by a client that poses as an older or a newer release.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use coterie_common::wire::codec::{decode, encode};
use coterie_common::wire::frame::Frames;
use coterie_common::wire::message::{CloseReason, SessionMessage};
use coterie_common::{Build, Message, Version, VersionRange, Wire};

use crate::common::{ClusterLogs, DEADLINE, TestCluster};

fn versions(min: u8, max: u8) -> Message {
    let versions = VersionRange { min: Version(min), max: Version(max) };
    Message::Versions(Build { versions, release: "9.0.0".to_owned() })
}

/// Sends `messages` on a new connection. Returns the replies up to the first status, pong or close.
fn exchange(node: SocketAddr, messages: &[Message]) -> Vec<Message> {
    let mut stream = TcpStream::connect(node).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let sent: Vec<u8> =
        messages.iter().flat_map(|message| encode(message, Wire::Native, node.into())).collect();
    stream.write_all(&sent).unwrap();
    let mut frames = Frames::default();
    let mut replies = Vec::new();
    loop {
        while let Some(payload) = frames.next_frame().unwrap() {
            replies.extend(decode(&payload).unwrap().message);
            if let Some(
                Message::Pong { .. } | Message::Close(_) | Message::Session(SessionMessage::Status(_)),
            ) = replies.last()
            {
                return replies;
            }
        }
        let mut chunk = [0; 4096];
        let count = stream.read(&mut chunk).unwrap();
        assert!(count > 0, "the node closed the connection after {replies:?}");
        frames.buffer().extend_from_slice(&chunk[..count]);
    }
}

#[test]
fn each_connection_negotiates_its_own_version() {
    let mut cluster = TestCluster::form(1, 2, &["--messages", "0"]);
    let seed = cluster.socket(0);
    let status = Message::Session(SessionMessage::StatusRequest);
    let ping = Message::Ping { nonce: 1 };

    let to_old = exchange(seed, std::slice::from_ref(&status));
    assert!(matches!(to_old[..], [Message::Session(SessionMessage::Status(_))]), "{to_old:?}");

    let to_newer = exchange(seed, &[versions(1, 200), status.clone()]);
    let announced = Message::Session(SessionMessage::ClusterVersion(Version::LATEST));
    assert_eq!(to_newer[..2], [Message::Versions(Build::own(Version::LATEST)), announced]);

    let unannounced = exchange(seed, &[Message::Session(SessionMessage::ReportsRequest)]);
    assert!(matches!(unannounced[..], [Message::Close(CloseReason::Protocol(_))]), "{unannounced:?}");

    let own = VersionRange::up_to(Version::LATEST).to_string();
    for node in [seed, cluster.socket(1)] {
        let to_incompatible = exchange(node, &[versions(199, 200), ping.clone()]);
        let [Message::Close(CloseReason::Rejected(reason))] = &to_incompatible[..] else {
            panic!("{to_incompatible:?}")
        };
        assert!(reason.contains("199-200") && reason.contains(&own), "{reason}");
        // A probe states no versions, so it works between any two releases.
        std::assert_matches!(exchange(node, std::slice::from_ref(&ping))[..], [.., Message::Pong { .. }]);
    }
    cluster.poll_logs();
    assert!(cluster.seen.iter().all(|(_, event)| event.event != "DEAD_CONFIRMED"));
}
