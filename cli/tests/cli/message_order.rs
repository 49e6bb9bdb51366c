//! A seed may send other messages before its answer, and the commands skip them.

use std::io::Write;
use std::net::TcpListener;

use coterie_common::wire::codec::encode;
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Address, Message, Version, Wire};

use super::output::{stderr, stdout};
use crate::common::{ClusterLogs, TestCluster, run, unique_ip};

/// Once any member has advertised a service, the catalog precedes the member list.
#[test]
fn explain_works_after_a_service_has_existed() {
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0", "--service", "web:9"]);
    cluster.wait_for_all("SERVICES", &[0]);
    let (seed, dead) = (cluster.address(0).to_string(), cluster.address(1));
    cluster.kill(1);
    cluster.wait_for_death(0, dead, &[0]);
    let output = run(&["explain", "--seed", &seed]);
    assert!(output.status.success() && stdout(&output).contains(&dead.to_string()), "{output:?}");
}

#[test]
fn send_skips_messages_before_the_result() {
    let listener = TcpListener::bind((unique_ip(), 0)).unwrap();
    let seed = Address::from(listener.local_addr().unwrap());
    let peer = Address::new(seed.ip(), 6001);
    let answering = std::thread::spawn(move || {
        let (mut session, _) = listener.accept().unwrap();
        let pong = Message::Pong { nonce: 1, address: seed, run_id: None, incarnation: None, ready: true };
        let answers = [SessionMessage::Leads(true), SessionMessage::BroadcastResult(Ok(peer))];
        let messages = [Message::Session(SessionMessage::ClusterVersion(Version::LATEST)), pong];
        for message in messages.into_iter().chain(answers.map(Message::Session)) {
            session.write_all(&encode(&message, Wire::Native, seed)).unwrap();
        }
        // Closing the session with unread data would reset it.
        session
    });
    let output = run(&["send", "hello", "--seed", &seed.to_string()]);
    assert_eq!(stdout(&output), format!("passed to {peer} for broadcast\n"), "{}", stderr(&output));
    answering.join().unwrap();
}
