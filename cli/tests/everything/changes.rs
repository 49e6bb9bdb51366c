//! The commands and routes that broadcast, that change members, or that follow such changes.

use std::fs::{File, read_to_string};
use std::io::{BufRead, BufReader};

use coterie_local_cluster::NodeProcess;
use serde_json::{Value, json};

use super::fixture::{DRAINED, Expected, Fixture, Protocol, WEB, fits, start_peer};
use crate::common::http::{self as client, http_request};
use crate::common::{ClusterLogs, DEADLINE, LONG_TIMEOUTS};

/// Repeats `broadcast` until every member has `text`. A broadcast can miss a member whose first link is not up yet.
fn wait_for_delivery(fixture: &Fixture, text: &str, broadcast: impl Fn()) {
    let missing = || {
        broadcast();
        let lacks_text = |member: &&Expected| !read_to_string(&member.log).unwrap().contains(text);
        fixture.members.iter().filter(lacks_text).cloned().collect::<Vec<_>>()
    };
    fixture.wait_for(format!("no member without {text}"), missing, Vec::is_empty);
}

pub(super) fn send(fixture: &mut Fixture, name: &str) {
    wait_for_delivery(fixture, "by-command", || {
        let text = fixture.stdout(&format!("{name} by-command"));
        assert!(
            fixture.members.iter().any(|it| text == format!("passed to {} for broadcast\n", it.address)),
            "{text}"
        );
    });
}

pub(super) fn broadcast(fixture: &mut Fixture, name: &str) {
    for (node, text) in [(0, "from-seed"), (DRAINED, "from-peer")] {
        wait_for_delivery(fixture, text, || assert_eq!(fixture.write(node, name, text).0, 202));
    }
}

pub(super) fn messages(fixture: &mut Fixture, name: &str) {
    let (seed, peer) = (fixture.http(0), fixture.http(WEB));
    let request = |at| format!("{name} HTTP/1.0{}", client::login(at));
    assert_eq!(http_request(seed, &request(seed), "").0, 404);
    let stream = BufReader::new(client::send(peer, &request(peer), ""));
    // A keep-alive ends the wait.
    let mut lines = stream.lines().map(Result::unwrap).take_while(|line| line != ":");
    assert!(lines.any(|line| line == "event: start"));
    assert_eq!(fixture.write(DRAINED, "POST /v1/broadcast", "to-stream").0, 202);
    assert!(lines.any(|line| line.contains(r#""content":"to-stream""#)));
}

/// Checks that `change`, a command with `{}` for the member, says why it cannot change a JSON member.
fn assert_json_members_refuse(fixture: &Fixture, change: &str) {
    for member in fixture.members.iter().filter(|member| member.protocol == Protocol::Json) {
        fixture.assert_fails(&change.replace("{}", &member.address.to_string()), "uses the JSON protocol");
    }
}

/// A leader that is draining keeps its leadership.
pub(super) fn drain(fixture: &mut Fixture, name: &str) {
    let web = fixture.member("web").address;
    assert_eq!(
        fixture.stdout(&format!("{name} {web}")),
        format!(
            "{web} is draining\nshard group jobs: 4 shards released, but the group has no other candidate\n"
        )
    );
    fixture.member("web").is_draining = true;
    fixture.wait_for_state();
    assert_eq!(fixture.stdout(&format!("{name} {web} --undo")), format!("{web} is not draining\n"));
    fixture.member("web").is_draining = false;
    assert_json_members_refuse(fixture, &format!("{name} {{}}"));
}

/// `end_draining` undoes this case.
pub(super) fn start_draining(fixture: &mut Fixture, name: &str) {
    let without_token = http_request(fixture.http(WEB), &format!("{name} HTTP/1.1"), "");
    assert_eq!(without_token.0, 403);
    assert_eq!(fixture.write(WEB, name, "").0, 204);
    fixture.member("web").is_draining = true;
}

pub(super) fn end_draining(fixture: &mut Fixture, name: &str) {
    assert_eq!(fixture.write(WEB, name, "").0, 204);
    fixture.member("web").is_draining = false;
}

/// The new name must also appear in the election that the member leads. `edit_tags` undoes this case.
pub(super) fn tag(fixture: &mut Fixture, name: &str) {
    let web = fixture.member("web").address;
    assert_eq!(fixture.stdout(&format!("{name} {web} name=renamed")), format!("changed the tags of {web}\n"));
    fixture.member("web").name = Some("renamed");
    assert_json_members_refuse(fixture, &format!("{name} {{}} a=b"));
}

pub(super) fn edit_tags(fixture: &mut Fixture, name: &str) {
    assert_eq!(fixture.write(WEB, name, r#"{"name": "web"}"#).0, 204);
    fixture.member("renamed").name = Some("web");
}

/// Ends the maintenance mode of `drained`, and starts it again.
fn toggle_draining(fixture: &Fixture) {
    for request in ["DELETE /v1/drain", "PUT /v1/drain"] {
        assert_eq!(fixture.write(DRAINED, request, "").0, 204);
    }
}

pub(super) fn watch(fixture: &mut Fixture, name: &str) {
    let file = fixture.cluster.path().join("watch.txt");
    let _watch = NodeProcess::spawn(fixture.command(name).stdout(File::create(&file).unwrap())).unwrap();
    let read = || read_to_string(&file).unwrap();
    let members = format!("{} members\n", fixture.members.len());
    fixture.wait_for(&members, read, |text| text.ends_with(&members));
    toggle_draining(fixture);
    let change = format!("{} changed its tags or services; {members}", fixture.cluster.address(DRAINED));
    fixture.wait_for(&change, read, |text| text.matches(&change).count() == 2);
}

pub(super) fn events(fixture: &mut Fixture, name: &str) {
    let drained = fixture.member("drained").json();
    let streams = fixture.servers().into_iter().map(|node| {
        let at = fixture.http(node);
        let stream = BufReader::new(client::send(at, &format!("{name} HTTP/1.1{}", client::login(at)), ""));
        let data = |line: String| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok();
        let mut events = stream.lines().map(Result::unwrap).filter_map(data);
        let view = events.next().unwrap();
        assert!(fits(&view, &fixture.view_json()), "{view}");
        events
    });
    let streams: Vec<_> = streams.collect();
    toggle_draining(fixture);
    for mut events in streams {
        // The first event may already show the later state.
        let second = events.nth(1).unwrap();
        assert!(fits(&second, &json!({"changes": [{"what": "updated", "member": drained}]})), "{second}");
    }
}

/// The command prints its token, and the leader that the seeds name while it runs.
pub(super) fn lead(fixture: &mut Fixture, name: &str) {
    let options =
        format!("--address {}:0 --token-file join.token {}", fixture.cluster.ip, LONG_TIMEOUTS.join(" "));
    let script =
        "echo $COTERIE_LEAD_TOKEN; unset COTERIE_DIES_WITH; exec \"$0\" elections backup --linearizable";
    let mut command = fixture.command(&format!("{name} backup {options} -- sh -c"));
    let output = command.arg(script).arg(crate::common::program()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let [.., token, election] = text.lines().collect::<Vec<_>>()[..] else { panic!("{text}") };
    assert!(
        election.starts_with("backup leader=") && election.ends_with(&format!(" token={token}")),
        "{text}"
    );
}

/// Starts a peer with a service and an election, and waits until all nodes know them. Returns its index.
fn add_visitor(fixture: &mut Fixture) -> usize {
    let (index, visitor) =
        start_peer(&mut fixture.cluster, "visitor", &["--service=web:8009", "--campaign=visits"]);
    fixture.expect(Expected { web_port: Some(8_009), leads: Some("visits"), ..visitor });
    fixture.wait_for_state();
    index
}

/// Removes the visitor from the expected state, and waits until the seeds have recorded that it left.
fn remove_visitor(fixture: &mut Fixture) {
    let Expected { address, incarnation, .. } = *fixture.member("visitor");
    fixture.members.retain(|member| member.address != address);
    let expected = json!({"ended": [{"incarnation": incarnation, "how": "left"}]});
    fixture.wait_for_json(&format!("GET /v1/members/{address}"), &expected);
}

/// `revoke` revokes this token.
pub(super) fn token(fixture: &mut Fixture, name: &str) {
    let signer = fixture.cluster.address(1);
    let key = format!("seed_{}_{}.key", signer.ip(), signer.port());
    let token = fixture.stdout(&format!("token --key-file {key} --reusable"));
    std::fs::write(fixture.cluster.path().join("reusable.token"), token).unwrap();
    let options =
        format!("--address {}:0 --token-file reusable.token --join-timeout 30s", fixture.cluster.ip);
    assert_eq!(fixture.stdout(&format!("lead backup {options} -- echo admitted")), "admitted\n");
    let text = fixture.stdout(&format!("{name} --inspect reusable.token"));
    assert!(text.contains("\nuses          any number of addresses\n"), "{text}");
}

pub(super) fn inspect_token(fixture: &mut Fixture, name: &str) {
    let text = fixture.stdout(&format!("{name} --inspect reusable.token"));
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap()["signature_valid"], true);
}

pub(super) fn leave(fixture: &mut Fixture, name: &str) {
    let visitor = add_visitor(fixture);
    assert_eq!(fixture.write(visitor, name, "").0, 202);
    let process = fixture.cluster.cluster.nodes[visitor].process.as_mut().unwrap();
    assert_eq!(process.wait_or_kill(DEADLINE), Some(0));
    remove_visitor(fixture);
}

/// The other members have the visitor's token, so that token must stay valid.
pub(super) fn revoke(fixture: &mut Fixture, name: &str) {
    let visitor = add_visitor(fixture);
    let text = fixture.stdout(&format!("{name} {} --keep-token", fixture.cluster.address(visitor)));
    assert!(text.starts_with("revoked: the member is removed"), "{text}");
    remove_visitor(fixture);
    fixture.cluster.wait_for_all("LEADERSHIP_ENDED", &[visitor]);
    fixture.cluster.kill(visitor);

    let text = fixture.stdout(&format!("{name} --token reusable.token"));
    assert_eq!(text, "revoked: the token admits no new members, readers or operators\n");
    let options =
        format!("--address {}:0 --token-file reusable.token --join-timeout 30s", fixture.cluster.ip);
    fixture.assert_fails(&format!("lead backup {options} -- true"), "revoked");
}
