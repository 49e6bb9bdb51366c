//! An expired join token readmits its addresses, and allows nothing else.

use std::fs;
use std::process::Command;
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::net::key_file::read_key;
use coterie_common::net::observer::Observer;
use coterie_common::wire::message::{Credentials, SessionMessage};
use coterie_common::{Epoch, Incarnation, MemberId, Token};
use tokio::runtime::Runtime;

use super::read_only::{authenticator, client_key, close_reason, observe, presenting};
use crate::cluster::secure::key_of;
use crate::common::{ClusterLogs, DEADLINE, TestCluster, wait_until};

/// Adds a peer with an unscoped token that expires soon.
fn add_peer_with_brief_token(cluster: &mut TestCluster) -> (usize, Token) {
    let key = read_key(&key_of(cluster, 0)).unwrap().secret;
    let token = Token::signed(&key, 1, wall().after(Duration::from_secs(15)), Token::REUSABLE);
    fs::write(cluster.path().join("join.token"), token.to_string()).unwrap();
    (cluster.add_peer(), token)
}

fn restart(cluster: &mut TestCluster, peer: usize) {
    cluster.stop(peer);
    let mark = cluster.mark();
    cluster.start(peer);
    cluster.wait_for("the rejoin", mark, &[peer], |_, event| event.event == "JOINED");
}

#[test]
fn expired_token_allows_no_read_or_broadcast_for_a_members_address() {
    let mut cluster = TestCluster::form_secure(1, 0);
    let (peer, token) = add_peer_with_brief_token(&mut cluster);
    let (seed, address) = (cluster.address(0).to_string(), cluster.address(peer));
    let pass = Credentials { member: Some(address), ..presenting(&token) };
    let auth = authenticator(&cluster);
    auth.set_credentials(pass.clone());
    let runtime = Runtime::new().unwrap();
    let mut held = runtime.block_on(async {
        for session in [observe(&cluster, presenting(&token)).await, observe(&cluster, pass).await] {
            let reason = close_reason(session).await;
            assert!(reason.contains("the token expired"), "{reason}");
        }
        for request in [
            SessionMessage::Observe { linearizable: false },
            SessionMessage::StatusRequest,
            SessionMessage::Broadcast { content: "hello".into(), via: "test".to_owned() },
        ] {
            let session = Observer::open(&auth, &seed).await.unwrap();
            session.send(request);
            let reason = close_reason(session).await;
            assert!(reason.contains("the token expired"), "{reason}");
        }

        // The requests of a rejoin keep the session open, and return no member.
        let mut session = Observer::open(&auth, &seed).await.unwrap();
        let cluster_id = |message| match message {
            SessionMessage::Cluster(id) => id,
            _ => None,
        };
        let cluster_id = session.request(SessionMessage::Cluster(None), cluster_id).await.unwrap();
        let confirm = SessionMessage::Confirm(MemberId { address, incarnation: Incarnation(1) });
        let confirmed = |message| match message {
            SessionMessage::Confirmed { epoch, .. } => Some(epoch),
            other => assert_reveals_nothing(&other),
        };
        session.send(SessionMessage::ChangesSince(Epoch(0)));
        let epoch = session.request(confirm.clone(), confirmed).await.unwrap();
        let member = MemberId { address, incarnation: Incarnation(epoch.0 + 8) };
        let run_id = client_key().public().run_id(address);
        session.send(SessionMessage::Cluster(Some(cluster_id)));
        session.send(SessionMessage::Open { member, run_id, epoch: Epoch(0) });
        session.send(SessionMessage::Observe { linearizable: false });
        session.request(confirm, confirmed).await.unwrap();
        session
    });
    // Each restart commits a leave and a join, so the log passes the claimed incarnation.
    (0..4).for_each(|_| restart(&mut cluster, peer));
    let closed = runtime.block_on(held.wait_for(DEADLINE, |message| assert_reveals_nothing(&message)));
    let reason = closed.unwrap_err().to_string();
    assert!(!reason.contains("no answer"), "{reason}");
}

fn assert_reveals_nothing(message: &SessionMessage) -> Option<Epoch> {
    std::assert_matches!(
        message,
        SessionMessage::Cluster(_) | SessionMessage::SilenceMax(_) | SessionMessage::Silence(_)
    );
    None
}

#[test]
fn member_with_expired_token_rejoins_after_a_restart_and_a_removal() {
    let mut cluster = TestCluster::form_secure(3, 0);
    let deaths = cluster.path().join("deaths");
    cluster.cluster.layout.peer_args.push(format!("--on-death=cat >> {}", deaths.display()));
    let (peer, token) = add_peer_with_brief_token(&mut cluster);
    wait_until("the expiry", || wall() > token.until);
    restart(&mut cluster, peer);
    let mark = cluster.mark();
    cluster.pause(peer);
    cluster.wait_for("the removal", mark, &[0], |_, event| event.event == "DEAD_CONFIRMED");
    cluster.resume(peer);
    cluster.wait_for("the rejoin", mark, &[peer], |_, event| event.event == "JOINED");
    wait_until("--on-death", || fs::read_to_string(&deaths).is_ok_and(|text| text.contains("evidence")));
    assert!(!cluster.stderr().contains("later deaths stay queued"), "{}", cluster.stderr());
    let events = cluster.seeds().into_iter().flat_map(|seed| cluster.whole_log(seed));
    let denials: Vec<_> = events.filter(|it| it.event == "ACCESS_DENIED").map(|it| it.line).collect();
    assert!(denials.is_empty(), "{denials:?}");
}

#[test]
fn member_with_expired_token_detects_a_rollback() {
    let mut cluster = TestCluster::form_secure(1, 0);
    let (peer, token) = add_peer_with_brief_token(&mut cluster);
    let (data, copy) = (cluster.data_dir(0), cluster.path().join("copy"));
    cluster.stop(0);
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    cluster.start(0);
    (0..4).for_each(|_| restart(&mut cluster, peer));
    wait_until("the expiry", || wall() > token.until);
    cluster.kill(0);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(copy, data).unwrap();
    let mark = cluster.mark();
    cluster.start(0);
    for expected in ["EPOCHS_RESET", "JOINED"] {
        cluster.wait_for(expected, mark, &[peer], |_, event| event.event == expected);
    }
}
