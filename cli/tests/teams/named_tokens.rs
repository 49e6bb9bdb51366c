//! The tokens of people and jobs: their names in the records, their permits, and the end of their access.

use std::fs;
use std::io::{BufRead, BufReader, Read};

use coterie_common::net::key_file::read_key;
use coterie_common::net::probe::read_message;
use coterie_common::net::token_file::read_token;
use coterie_common::net::{Identity, Stream};
use coterie_common::wire::message::{
    ChangeMessage, ChangeRequest, LinkMessage, MemberChange, Permit, PermitSubject,
};
use coterie_common::{Address, Incarnation, MemberId, Message, SecretKey, Wire};

use super::read_only::{authenticator, close_reason, observe, presenting, run_with};
use super::{create_token, run_with_keys};
use crate::cluster::secure::key_of;
use crate::common::http::{get, http_address, json, member_count, send};
use crate::common::{ClusterLogs, DEADLINE, LONG_TIMEOUTS, TestCluster, command, wait_until};

/// Waits for a line of the history that has all `parts`.
pub(super) fn wait_for_event(cluster: &TestCluster, parts: &[&str]) {
    wait_until(&format!("{parts:?} in the history"), || {
        run_with_keys(cluster, "explain --since 1h")
            .lines()
            .any(|line| parts.iter().all(|it| line.contains(it)))
    });
}

#[test]
fn logs_and_history_name_the_operator() {
    let mut cluster = TestCluster::form_secure_before_upgrade(1, &LONG_TIMEOUTS);
    cluster.cluster.layout.peer_args.push("--accept-tag-changes".to_owned());
    let peer = cluster.add_peer();
    let (token, member) =
        (create_token(&cluster, "alice", "--backup --drain --name alice"), cluster.address(peer));
    let id = read_token(&token).unwrap().id().to_string();
    for (line, action, event) in [
        ("backup save file".to_owned(), "backup", "sent a backup"),
        (format!("drain {member}"), "drain", "started its drain"),
        (format!("drain {member} --undo"), "undo_drain", "ended its drain"),
        (format!("tag {member} a=b"), "tags", "changed its tags"),
    ] {
        let (is_done, text) = run_with(&cluster, &token, &line);
        assert!(is_done, "{text}");
        cluster.wait_for(action, 0, &[0], |_, it| {
            it.event == "OPERATOR_REQUEST"
                && [it.get("action"), it.get("name"), it.get("token")] == [action, "alice", &id]
        });
        wait_for_event(&cluster, &[event, "alice"]);
    }
    cluster.wait_for("the name", 0, &[peer], |_, it| {
        it.event == "CHANGE_REQUEST" && it.get("claim").contains("alice")
    });
    // The key allows this request, and the token names its sender.
    run_with_keys(&cluster, "upgrade --token-file alice.token");
    wait_for_event(&cluster, &["the cluster version rose to 9", "token alice"]);

    cluster.restart_seed(&["--changes-from", "nowhere", "--http", "0"]);
    wait_until("the seed", || get(http_address(&cluster, 0), "/ready").0 == 200);
    assert!(run_with_keys(&cluster, "tokens").contains("allows: backup save; drain and tag for all members"));
    assert!(run_with(&cluster, &token, "backup save file").1.contains("--changes-from"));
}

#[test]
fn operators_token_obeys_the_member_and_needs_a_quorum() {
    let mut cluster = TestCluster::form_secure_with(2, 1, &LONG_TIMEOUTS);
    cluster.cluster.layout.peer_args.push("--accept-changes-from=nowhere".to_owned());
    let (closed, token) = (cluster.add_peer(), create_token(&cluster, "alice", "--drain --name alice"));
    let (open, closed) = (cluster.address(2), cluster.address(closed));
    let expect = |cluster: &TestCluster, line: String, error: &str| {
        let (is_done, text) = run_with(cluster, &token, &line);
        assert!(!is_done && text.contains(error), "{line}: {text}");
    };
    expect(&cluster, format!("tag {open} a=b"), "needs --accept-tag-changes");
    expect(&cluster, format!("drain {closed}"), "--accept-changes-from nowhere");
    cluster.kill(1);
    expect(&cluster, format!("drain {open}"), "no seed has confirmed the token");
    assert!(cluster.whole_log(2).iter().all(|it| it.event != "CHANGE_REQUEST"));
}

#[test]
fn operators_token_is_no_key_and_has_no_other_rights() {
    let cluster = TestCluster::form_secure(1, 0);
    create_token(&cluster, "alice", "--drain --team shop --name alice");
    assert!(
        run_with_keys(&cluster, "token --inspect alice.token")
            .contains("drain and tag for the members of shop")
    );
    let create = format!("token --key-file {}", key_of(&cluster, 0).display());
    for (line, error) in [
        ("token --key-file alice.token".to_owned(), "alice.token"),
        (format!("seed {} --key-file alice.token", cluster.address(0)), "alice.token"),
        (format!("{create} --backup"), "needs --name"),
        (format!("{create} --name a --backup --team shop"), "--drain"),
        (format!("{create} --name a --drain --team a*"), "invalid token name"),
        (format!("{create} --name a --drain --service web"), "cannot be used with"),
        (format!("{create} --name a --drain --read-only"), "cannot be used with"),
        (format!("{create} --name a --drain --reusable"), "cannot be used with"),
    ] {
        let output = command().current_dir(cluster.path()).args(line.split(' ')).output().unwrap();
        let names_cause = String::from_utf8_lossy(&output.stderr).contains(error);
        assert!(output.status.code() == Some(2) && names_cause, "{line}: {output:?}");
    }
}

async fn ask(stream: &mut Stream, message: ChangeMessage) -> LinkMessage {
    let me = Address::from(stream.local_addr().unwrap());
    stream.send_message(&Message::Link(LinkMessage::Change(message)), Wire::Native, me).await.unwrap();
    read_message(stream, |it| if let Message::Link(it) = it { Some(it) } else { None })
        .await
        .unwrap()
        .unwrap()
}

#[tokio::test]
async fn permit_allows_one_change_of_one_member_once() {
    let cluster = TestCluster::form_secure_with(1, 1, &LONG_TIMEOUTS);
    let token = read_token(&create_token(&cluster, "alice", "--drain --name alice")).unwrap();
    let joined = cluster.whole_log(1).into_iter().find(|it| it.event == "JOINED").unwrap();
    let (address, incarnation) =
        (cluster.address(1), Incarnation(joined.get("incarnation").parse().unwrap()));
    let mut first = None;
    for flaw in ["none", "replay", "action", "member", "signer", "name"] {
        let mut stream =
            authenticator(&cluster).dial(address, Identity::Any(Wire::Native), DEADLINE).await.unwrap();
        let challenge = ask(&mut stream, ChangeMessage::ChallengeRequest).await;
        let LinkMessage::Change(ChangeMessage::Challenge(nonce)) = challenge else { panic!("{challenge:?}") };
        let (member, run_id) = (MemberId { address, incarnation }, stream.remote().unwrap().run_id(address));
        let mut subject = PermitSubject { member, run_id, nonce, action: "drain".to_owned() };
        let mut key = read_key(&key_of(&cluster, 0)).unwrap().secret;
        match flaw {
            "action" => subject.action = "tags".to_owned(),
            "member" => subject.member.address = cluster.address(0),
            "signer" => key = SecretKey::from_bytes([9; 32]),
            _ => {}
        }
        let mut permit = Permit::new(&key, &token, &subject);
        match flaw {
            "replay" => permit = first.clone().unwrap(),
            "name" => permit.operator = "bob".to_owned(),
            _ => first = Some(permit.clone()),
        }
        let request = ChangeRequest { permit: Some(permit), ..MemberChange::Draining(true).into() };
        let answer = format!("{:?}", ask(&mut stream, ChangeMessage::Request(Box::new(request))).await);
        assert!(
            answer.contains(if flaw == "none" { "Ok(())" } else { "signed the permit" }),
            "{flaw}: {answer}"
        );
    }
}

#[tokio::test]
async fn revocation_ends_one_persons_sessions_and_streams() {
    let cluster = TestCluster::form_secure_with(1, 1, &["--http", "0"]);
    let at = http_address(&cluster, 0);
    wait_until("the view", || member_count(at) == 1);
    let open = |name: &str, path: &str| {
        let token = fs::read_to_string(cluster.path().join(format!("{name}.token"))).unwrap();
        let headers = format!("Via: proxy\r\nConnection: close\r\nCoterie-Token: {}", token.trim());
        BufReader::new(send(at, &format!("GET {path} HTTP/1.1\r\n{headers}"), ""))
    };
    create_token(&cluster, "carol", "--read-only --name carol");
    let other = open("carol", "/v1/events");
    for (name, rights) in [("alice", "--drain"), ("bob", "--read-only")] {
        let token = read_token(&create_token(&cluster, name, &format!("{rights} --name {name}"))).unwrap();
        let session = observe(&cluster, presenting(&token)).await;
        let poll = open(name, &format!("/v1/view?wait=60s&epoch={}", json(at, "/v1/view")["epoch"]));
        let (mut stream, mut text) = (open(name, "/v1/events"), String::new());
        stream.read_line(&mut text).unwrap();
        assert!(text.contains("200"), "{text}");
        run_with_keys(&cluster, &format!("revoke --token-id {}", token.id()));
        assert!(close_reason(session).await.contains("revoked"));
        assert!(poll.lines().next().unwrap().unwrap().contains("403"));
        stream.read_to_string(&mut text).unwrap();
    }
    run_with_keys(&cluster, &format!("drain {}", cluster.address(1)));
    assert!(other.lines().any(|line| line.unwrap().contains(r#""draining":true"#)));
}
