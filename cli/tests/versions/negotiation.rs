//! Version negotiation with real nodes, and with a client or a relay that poses as another release.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};

use coterie_common::wire::codec::{decode, encode};
use coterie_common::wire::frame::Frames;
use coterie_common::wire::message::{CloseReason, Joiner, SessionMessage};
use coterie_common::{Address, Build, Message, RunId, Version, VersionRange, Wire};

use crate::common::{ClusterLogs, DEADLINE, TestCluster, run, succeed, unique_ip};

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

    let to_newer = exchange(seed, &[versions(1, 200), status.clone()]);
    let announced = Message::Session(SessionMessage::ClusterVersion(Version::LATEST));
    // The seed's range begins with the client's.
    let stated = VersionRange { min: Version(1), max: Version::LATEST };
    assert_eq!(
        to_newer[..2],
        [Message::Versions(Build { versions: stated, ..Build::own(Version::LATEST) }), announced]
    );

    let own = VersionRange::up_to(Version::LATEST).to_string();
    for (node, request) in [(seed, status), (cluster.socket(1), ping.clone())] {
        let to_incompatible = exchange(node, &[versions(199, 200), request]);
        let [.., Message::Close(CloseReason::Rejected(reason))] = &to_incompatible[..] else {
            panic!("{to_incompatible:?}")
        };
        assert!(reason.contains("199-200") && reason.contains(&own), "{reason}");
        // A probe states no versions, so it works between any two releases.
        std::assert_matches!(exchange(node, std::slice::from_ref(&ping))[..], [.., Message::Pong { .. }]);
    }
    cluster.poll_logs();
    assert!(cluster.seen.iter().all(|(_, event)| event.event != "DEAD_CONFIRMED"));
}

#[test]
fn older_client_is_refused_with_the_remedy() {
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    let register = SessionMessage::Register(Joiner::new(Address::new(cluster.ip, 1), RunId(7)));
    for statement in [vec![versions(1, 7)], Vec::new()] {
        for request in
            [SessionMessage::StatusRequest, SessionMessage::Observe { linearizable: false }, register.clone()]
        {
            let messages = [&statement[..], &[Message::Session(request)]].concat();
            let replies = exchange(cluster.socket(0), &messages);
            let [.., Message::Close(CloseReason::Rejected(reason))] = &replies[..] else {
                panic!("{messages:?}: {replies:?}")
            };
            let remedy = concat!("install release ", env!("CARGO_PKG_VERSION"), " on the rejected node");
            assert!(reason.contains("supports 8-9") && reason.ends_with(remedy), "{reason}");
        }
    }
    // The previous release states this range.
    let replies =
        exchange(cluster.socket(0), &[versions(1, 8), Message::Session(SessionMessage::StatusRequest)]);
    std::assert_matches!(replies[..], [.., Message::Session(SessionMessage::Status(_))]);
    cluster.poll_logs();
    assert_eq!(cluster.seen.iter().filter(|(_, event)| event.event == "REGISTERED").count(), 1);
}

#[test]
fn max_cluster_version_below_the_oldest_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let (address, data) = (format!("{}:1", unique_ip()), directory.path().join("data"));
    let options = ["--seeds", &address, "--data-dir", data.to_str().unwrap(), "--log-file", "none"];
    let output = run(&[&["seed", &address, "--max-cluster-version", "7"], &options[..]].concat());
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{error}");
    assert!(error.contains("--max-cluster-version") && error.contains('8') && !data.exists(), "{error}");
}

/// Copies the messages of `seed` to `client`, as a seed of the previous release sends them at cluster `version`.
fn copy_as_previous_release(mut seed: TcpStream, mut client: TcpStream, version: u8) -> io::Result<()> {
    let (sender, mut frames, mut bytes) = (Address::from(seed.peer_addr()?), Frames::default(), [0; 4096]);
    while let count @ 1.. = seed.read(&mut bytes)? {
        frames.buffer().extend_from_slice(&bytes[..count]);
        while let Some(frame) = frames.next_frame().unwrap() {
            let message = match decode(&frame).unwrap().message {
                Some(Message::Versions(_)) => versions(1, 8),
                // Such a seed does not announce version 1.
                Some(Message::Session(SessionMessage::ClusterVersion(_))) if version == 1 => continue,
                Some(Message::Session(SessionMessage::ClusterVersion(_))) => {
                    Message::Session(SessionMessage::ClusterVersion(Version(version)))
                }
                Some(message) => message,
                None => continue,
            };
            client.write_all(&encode(&message, Wire::Native, sender))?;
        }
    }
    Ok(())
}

/// Starts a relay for `seed` that uses [`copy_as_previous_release`]. Returns its address.
fn start_relay(seed: SocketAddr, version: u8) -> String {
    let listener = TcpListener::bind((seed.ip(), 0)).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let Ok(mut server) = TcpStream::connect(seed) else { return };
            let (from, to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || copy_as_previous_release(from, to, version));
            std::thread::spawn(move || {
                io::copy(&mut client, &mut server).and(server.shutdown(Shutdown::Both))
            });
        }
    });
    address
}

#[test]
fn commands_refuse_a_cluster_below_the_oldest_version() {
    let cluster = TestCluster::form_with_long_timeouts(1, 1, &[]);
    let (seed, peer) = (cluster.address(0), cluster.address(1));
    let (backup, added) = (cluster.path().join("backup"), Address::new(cluster.ip, 1));
    let lines = format!(
        "status, members, services, elections, shards, top, doctor, reach, explain, explain --cluster, watch --for 1s, \
         upgrade, send hello, rtt {peer} {peer}, drain {peer}, tag {peer} a=b, revoke {peer}, seed-add {added}, \
         seed-can-stop {seed}, backup save {}",
        backup.display()
    );
    for version in [1, 7] {
        let relay = start_relay(seed.socket(), version);
        let refusal =
            format!("is at version {version}, but this program needs version 8; run `coterie upgrade` with");
        for line in lines.split(", ") {
            let output = run(&line.split(' ').chain(["--seed", &relay]).collect::<Vec<_>>());
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert!(output.status.code() == Some(1) && text.contains(&refusal), "{line}: {text}");
        }
    }
    let relay = start_relay(seed.socket(), 8);
    let [members, status] = ["members", "status"].map(|command| succeed(&[command, "--seed", &relay]));
    assert!(members.contains(&peer.to_string()) && !members.contains("draining"), "{members}");
    assert!(status.contains(&format!("\nseeds {seed}\n")) && !backup.exists(), "{status}");
}
