//! Read-only tokens on the cluster port. `everything` runs each command that reads with one.

use std::fs;
use std::path::Path;
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::Authenticator;
use coterie_common::net::key_file::read_key;
use coterie_common::net::observer::Observer;
use coterie_common::net::token_file::read_token;
use coterie_common::wire::message::{Credentials, SessionMessage};
use coterie_common::{
    Epoch, Incarnation, MemberId, Restriction, Rights, Role, Scope, SecretKey, Token, TokenSummary,
};
use tokio::runtime::Runtime;

use super::{write_restricted_token, write_scoped_token};
use crate::cluster::secure::key_of;
use crate::common::{ClusterLogs, DEADLINE, TestCluster, command, wait_until};

const CANNOT_BROADCAST: &str =
    "the token is read-only, so it cannot broadcast; use a join token or a seed's key";

/// Runs `coterie` with the words of `line` and only `token`. Returns whether it succeeded, and its output.
pub(super) fn run_with(cluster: &TestCluster, token: &Path, line: &str) -> (bool, String) {
    // A command would find the keys beside the seed list.
    let directory = tempfile::tempdir().unwrap();
    fs::copy(cluster.path().join("config.csv"), directory.path().join("config.csv")).unwrap();
    let mut command = command();
    command.current_dir(directory.path()).env("COTERIE_TOKEN_FILE", token).args(line.split(' '));
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

pub(super) fn client_key() -> SecretKey {
    SecretKey::from_bytes([9; 32])
}

/// Returns an authenticator for the cluster, with the client's key.
pub(super) fn authenticator(cluster: &TestCluster) -> Authenticator {
    let list = cluster.path().join("config.csv");
    let seeds = SeedList::parse(&list, &fs::read_to_string(&list).unwrap()).unwrap().seeds;
    let auth = Authenticator::for_seeds(&seeds).unwrap();
    auth.set_key(&client_key().into());
    auth
}

/// Opens a session with the first seed, and reads the view.
pub(super) async fn observe(cluster: &TestCluster, credentials: Credentials) -> Observer {
    let auth = authenticator(cluster);
    auth.set_credentials(credentials);
    let mut session = Observer::open(&auth, &cluster.address(0).to_string()).await.unwrap();
    let is_view = |message| matches!(message, SessionMessage::Whole { .. }).then_some(());
    session.request(SessionMessage::Observe { linearizable: true }, is_view).await.unwrap();
    session
}

pub(super) fn presenting(token: &Token) -> Credentials {
    Credentials { member: None, token: Some(token.clone()) }
}

/// Waits until the seed closes the session, and returns the error.
pub(super) async fn close_reason(mut session: Observer) -> String {
    session.wait_for(DEADLINE, |_| None::<()>).await.unwrap_err().to_string()
}

async fn summary_of(session: &mut Observer, token: &Token) -> TokenSummary {
    let find = |message| match message {
        SessionMessage::Tokens(part) => part.into_iter().find(|summary| summary.id == token.id()),
        _ => None,
    };
    session.request(SessionMessage::TokensRequest, find).await.unwrap()
}

#[test]
fn read_only_token_reads_and_changes_nothing() {
    let mut cluster = TestCluster::form_secure(1, 1);
    let joiner = cluster.cluster.add(Role::Peer).unwrap();
    let file = write_restricted_token(&cluster, "dashboard", Rights::ReadOnly);
    let (seed, peer) = (cluster.address(0), cluster.address(1));
    let needs_key = "needs the key of the seed that receives it";
    for (line, expected) in [
        ("send hello".to_owned(), CANNOT_BROADCAST),
        (
            format!("peer {} --log-file none", cluster.address(joiner)),
            "the token is read-only, so it cannot join",
        ),
        (format!("revoke {peer}"), needs_key),
        (format!("seed-remove {seed} --seed {seed}"), needs_key),
        ("backup save file".to_owned(), needs_key),
        (format!("drain {peer}"), "needs a seed's key"),
        (format!("tag {peer} a=b"), "needs a seed's key"),
    ] {
        let (succeeded, printed) = run_with(&cluster, &file, &line);
        assert!(!succeeded && printed.contains(expected), "{line}: {printed}");
    }
    let (succeeded, printed) = run_with(&cluster, &file, "watch --for 200ms");
    assert!(succeeded && printed.contains(": 1 members"), "{printed}");

    let token = read_token(&file).unwrap();
    Runtime::new().unwrap().block_on(async {
        // The address of a member grants nothing without that member's key.
        let mut session = observe(&cluster, Credentials { member: Some(peer), ..presenting(&token) }).await;
        let broadcast = SessionMessage::Broadcast { content: "hello".into(), via: "test".to_owned() };
        let is_result = |message| match message {
            SessionMessage::BroadcastResult(result) => Some(result),
            _ => None,
        };
        assert_eq!(session.request(broadcast, is_result).await.unwrap(), Err(CANNOT_BROADCAST.to_owned()));

        // With a join token, the seed would accept this as a member that its log does not have yet.
        let cluster_id = session.status().await.unwrap().cluster;
        let member = MemberId { address: session.me(), incarnation: Incarnation(1 << 40) };
        let run_id = client_key().public().run_id(member.address);
        session.send(SessionMessage::Cluster(cluster_id));
        session.send(SessionMessage::Open { member, run_id, epoch: Epoch(0) });
        let expected = format!("{seed}: the token is read-only, so it cannot open the session of a member");
        assert_eq!(close_reason(session).await, expected);
    });
}

#[test]
fn expiry_and_revocation_end_a_read_only_session() {
    let cluster = TestCluster::form_secure(1, 1);
    let seed = cluster.address(0);
    let file = write_restricted_token(&cluster, "dashboard", Rights::ReadOnly);
    let token = read_token(&file).unwrap();
    let key = read_key(&key_of(&cluster, 0)).unwrap().secret;
    Runtime::new().unwrap().block_on(async {
        let started = wall();
        let mut session = observe(&cluster, presenting(&token)).await;
        let summary = summary_of(&mut session, &token).await;
        assert_eq!((summary.signer, &summary.restriction), (Some(key.public()), &token.restriction));
        assert!(summary.last_read >= Some(started) && !summary.is_revoked, "{summary:?}");

        let until = wall().after(Duration::from_secs(4));
        let brief = Token::signed(&key, 2, until, 1)
            .restricted(&key, Restriction { name: None, rights: Rights::ReadOnly });
        let expired = format!(
            "{seed}: not_allowed: the token expired at {until}; create a new one with `coterie token`"
        );
        assert_eq!(close_reason(observe(&cluster, presenting(&brief)).await).await, expired);

        let revoke =
            command().current_dir(cluster.path()).args(["revoke", "--token"]).arg(&file).output().unwrap();
        assert!(revoke.status.success(), "{revoke:?}");
        assert_eq!(close_reason(session).await, format!("{seed}: not_allowed: the token was revoked"));

        let join_token = read_token(&cluster.path().join("join.token")).unwrap();
        let revoked = summary_of(&mut observe(&cluster, presenting(&join_token)).await, &token).await;
        assert!(revoked.is_revoked && revoked.restriction == token.restriction, "{revoked:?}");
        assert!(revoked.last_read > summary.last_read, "an open session counts as a read");
    });
    let (succeeded, printed) = run_with(&cluster, &file, "members");
    assert!(!succeeded && printed.contains("the token was revoked"), "{printed}");
}

#[test]
fn open_admission_warns_that_scopes_do_not_isolate() {
    let mut cluster = TestCluster::form_secure(1, 0);
    assert!(!cluster.stderr().contains("no isolation"));
    cluster.restart_seed(&["--admit", "open"]);
    wait_until("the warning", || cluster.stderr().contains("scoped and read-only tokens give no isolation"));
    wait_until("the advice", || cluster.stderr().contains("give every client a token, then restart"));
    let log = cluster.whole_log(0);
    assert_eq!(log.iter().rfind(|event| event.event == "LISTENING").unwrap().get("admit"), "open");
    let read_only = write_restricted_token(&cluster, "dashboard", Rights::ReadOnly);
    assert!(run_with(&cluster, &read_only, "send hello").1.contains(CANNOT_BROADCAST));

    let scoped = write_scoped_token(&cluster, "team-a", Scope::default());
    fs::copy(scoped, cluster.path().join("join.token")).unwrap();
    cluster.add_peer();
    let warning = "has a health warning: scopes give no isolation";
    wait_until("the doctor's finding", || run_with(&cluster, &read_only, "doctor").1.contains(warning));
}
