//! What the clients and the operator of a scoped `peer` see.

use std::fs;
use std::net::SocketAddr;

use coterie_common::{Amounts, Quota, Scope};
use coterie_local_cluster::directory::{seed_list_path, stderr_path};
use serde_json::json;

use super::members::team_b;
use super::write_scoped_token;
use crate::common::candidate::Candidate;
use crate::common::http::{http_address, http_request, json};
use crate::common::{LONG_TIMEOUTS, TestCluster, run, wait_until};

const AUTHORIZATION: &str = "\r\nAuthorization: Bearer secret";

/// Sends an authorized request, and asserts the status and a part of the body.
#[track_caller]
fn expect(at: SocketAddr, request: &str, body: &str, status: u16, text: &str) {
    let (found, _, answer) = http_request(at, &format!("{request} HTTP/1.1{AUTHORIZATION}"), body);
    assert!(found == status && answer.contains(text), "{request} {body}: {found} {answer}");
}

#[test]
fn peer_refuses_only_what_its_token_forbids() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    let mut quotas = Amounts::default_limits();
    quotas[Quota::Instances] = 2;
    quotas[Quota::TagBytes] = 100;
    let mut scope = Scope { quotas, ..team_b() };
    scope.allowed_tags.push(("note".into(), "*".into()));
    let token = write_scoped_token(&cluster, "b", scope);
    // The cluster passes this file to each peer.
    fs::copy(token, cluster.path().join("join.token")).unwrap();
    let secret = cluster.path().join("secret");
    fs::write(&secret, "secret").unwrap();
    let options = "--http 0 --accept-tag-changes --service web:80 --service b-api:81 --campaign cron --shard-group queue:4";
    let consul = if cfg!(feature = "consul") { &["--consul", "0"][..] } else { &[] };
    let options =
        options.split(' ').chain(consul.iter().copied()).chain(["--http-token", secret.to_str().unwrap()]);
    cluster.cluster.layout.peer_args.extend(options.map(str::to_owned));
    let peer = cluster.add_peer();
    let at = http_address(&cluster, peer);
    let leader = Candidate::start_with(at, "/v1/elections/b-cron/candidates?ttl=60s", AUTHORIZATION);
    let led = leader.expect("leading");
    let owner = Candidate::start_with(at, "/v1/shard-groups/b-1/candidates?shards=1&ttl=60s", AUTHORIZATION);
    owner.expect("leading");

    let no_web = "the token does not allow service web; it allows b-*";
    let no_cron = "the token does not allow election cron; it allows b-*";
    let no_queue = "the token does not allow shard group queue; it allows b-*";
    let no_name = "the token does not allow the tag name=db; it allows zone=*, note=*, team=b";
    let fixed = "the token fixes the tag team=b";
    let over_quota = "would exceed the token's quota instances=2";
    let large_tags = json!({"team": "b", "note": "x".repeat(100)}).to_string();
    for (request, body, status, text) in [
        ("PUT /v1/registrations/w", r#"{"service": "web"}"#, 403, no_web),
        (
            "PUT /v1/registrations/d",
            r#"{"service": "b-db", "address": "192.0.2.1"}"#,
            403,
            "b-db at 192.0.2.1",
        ),
        ("PUT /v1/registrations/d", r#"{"service": "b-db"}"#, 204, ""),
        ("PUT /v1/registrations/e", r#"{"service": "b-db"}"#, 409, over_quota),
        ("PUT /v1/registrations/d", r#"{"service": "web"}"#, 403, no_web),
        ("POST /v1/elections/cron/candidates", "", 403, no_cron),
        ("POST /v1/shard-groups/queue/candidates?shards=4", "", 403, no_queue),
        ("PATCH /v1/tags", r#"{"name": "db"}"#, 403, no_name),
        ("PATCH /v1/tags", r#"{"team": "a"}"#, 403, fixed),
        ("PATCH /v1/tags", r#"{"team": null}"#, 403, fixed),
        // The peer undoes this edit, although it repeats a fixed tag. Otherwise the next one would fail too.
        ("PATCH /v1/tags", &large_tags, 409, "quota tag-bytes=100"),
        ("PATCH /v1/tags", r#"{"zone": "1"}"#, 204, ""),
    ] {
        expect(at, request, body, status, text);
    }
    if !consul.is_empty() {
        let consul = cluster.server_address(peer, "consul");
        for (body, status, text) in [
            (r#"{"Name": "web", "ID": "w"}"#, 403, no_web),
            (r#"{"Name": "b-db", "ID": "d", "Address": "192.0.2.1"}"#, 403, "b-db at 192.0.2.1"),
            (r#"{"Name": "b-db", "ID": "e"}"#, 500, over_quota),
            (r#"{"Name": "b-db", "ID": "d", "Port": 5432}"#, 200, ""),
        ] {
            expect(consul, "PUT /v1/agent/service/register", body, status, text);
        }
        let services = json(consul, "/v1/catalog/services");
        let names = Vec::from_iter(services.as_object().unwrap().keys().filter(|name| *name != "consul"));
        assert_eq!(names, ["b-api", "b-db"]);
    }

    let (address, list) = (cluster.address(peer).to_string(), seed_list_path(cluster.path()));
    let operate = |command: &str, args: &[&str]| {
        let output = run(&[&[command, &address, "--config", list.to_str().unwrap()], args].concat());
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (status, stderr) = operate("tag", &["name=db"]);
    assert!(status == Some(1) && stderr.contains(no_name), "{stderr}");
    assert_eq!(operate("tag", &["zone=2"]), (Some(0), String::new()));
    assert_eq!(json(at, "/v1/members")[0]["tags"], json!({"team": "b", "zone": "2"}));
    assert_eq!(json(at, "/v1/elections/b-cron")["leader"]["token"], led.token());
    // The advertisement still has the refused service of the command line.
    expect(at, "PUT /v1/drain", "", 204, "");
    owner.expect("release");
    expect(at, "DELETE /v1/drain", "", 204, "");

    let stderr = || fs::read_to_string(stderr_path(&cluster.cluster.nodes[peer].record)).unwrap();
    for refusal in [no_web, no_cron, no_queue] {
        let line = format!("request refused: {refusal}");
        wait_until(&line, || stderr().contains(&line));
        assert_eq!(stderr().matches(&line).count(), 1, "{}", stderr());
    }
}
