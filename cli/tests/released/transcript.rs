//! Replays recorded requests and commands on the cluster of `team.rs`, and compares the answers with the release's.
//!
//! Each step of a transcript has two lines:
//!
//! ```text
//! ? seed,peer http GET /v1/shard-groups/jobs
//! 200 application/json {"group":"jobs","epoch":"<number>"}
//! ```
//!
//! The first line has the nodes, their server, the request and an optional body, or else `coterie` and its arguments.
//! `!` marks a write, which is sent once. `?` marks a read, which waits until the earlier writes have taken effect.
//! `$SEED`, `$PEER` and `$IP` stand for the nodes' addresses, `$TARGET` for the seed's HTTP address, and `$KEY`
//! for its key file.
//!
//! The second line has the status, the content type and a pattern for the body, as [`matches_pattern`] reads it. If the
//! body is not JSON, the pattern is a string with its first line.

use serde_json::Value;

use super::http::content_type;
use super::team::{self, PEER, READ_TOKEN, SEED, WRITE_TOKEN};
use crate::common::http::{get, http_address, http_request, json};
use crate::common::{TestCluster, became_true, manifest, wait_until};

/// Returns whether `actual` has the values of `pattern`. `"<number>"` and `"<string>"` match any value of that type.
/// An object may have more keys, except those that the pattern marks as `"<absent>"`. An array may have more items
/// only if the pattern ends with `"..."`.
fn matches_pattern(actual: &Value, pattern: &Value) -> bool {
    match (actual, pattern) {
        (Value::Object(actual), Value::Object(pattern)) => pattern
            .iter()
            .all(|(key, value)| actual.get(key).map_or(value == "<absent>", |it| matches_pattern(it, value))),
        (Value::Array(actual), Value::Array(pattern)) => match pattern.split_last() {
            Some((last, items)) if last == "..." => {
                items.iter().all(|item| actual.iter().any(|it| matches_pattern(it, item)))
            }
            _ => {
                actual.len() == pattern.len()
                    && actual.iter().zip(pattern).all(|(it, item)| matches_pattern(it, item))
            }
        },
        (Value::Number(_), _) if pattern == "<number>" => true,
        (Value::String(_), _) if pattern == "<string>" => true,
        _ => actual == pattern,
    }
}

/// Sends a request to `recipient`, or runs a command. Returns the status with the content type, and the body.
fn perform(cluster: &TestCluster, recipient: &str, request: &str) -> (String, Value) {
    let parse = |text: &str| serde_json::from_str(text).unwrap_or_else(|_| text.split('\n').next().into());
    let node = match recipient {
        "seed" => SEED,
        "peer" => PEER,
        "coterie" => {
            let output = team::run(cluster, request);
            let text = if output.status.success() { output.stdout } else { output.stderr };
            return (format!("{} -", output.status.code().unwrap()), parse(&String::from_utf8_lossy(&text)));
        }
        other => panic!("unknown recipient {other}"),
    };
    let mut words = request.splitn(4, ' ');
    let [server, method, path, body] = std::array::from_fn(|_| words.next().unwrap_or_default());
    let server = cluster.server_address(node, server);
    let (status, head, body) = team::request(server, &format!("{method} {path}"), body);
    (format!("{status} {}", content_type(&head)), parse(&body))
}

fn three_parts(line: &str) -> [&str; 3] {
    line.splitn(3, ' ').collect::<Vec<_>>().try_into().unwrap_or_else(|_| panic!("too few words: {line}"))
}

fn replay(cluster: &TestCluster, file: &str) {
    let text = manifest::lines(file)
        .join("\n")
        .replace("$SEED", &cluster.address(SEED).to_string())
        .replace("$PEER", &cluster.address(PEER).to_string())
        .replace("$KEY", &team::key_file(cluster))
        .replace("$IP", &cluster.ip.to_string())
        .replace("$TARGET", &http_address(cluster, SEED).to_string());
    assert!(!text.is_empty(), "{file} has no step");
    for step in text.lines().collect::<Vec<_>>().chunks(2) {
        let [mode, recipients, request] = three_parts(step[0]);
        let [status, kind, pattern] = three_parts(step[1]);
        let pattern: Value = serde_json::from_str(pattern).unwrap();
        for recipient in recipients.split(',') {
            let mut found = String::new();
            let mut is_as_released = || {
                let (head, body) = perform(cluster, recipient, request);
                found = format!("{head} {body}");
                head == format!("{status} {kind}") && matches_pattern(&body, &pattern)
            };
            let is_kept = if mode == "?" { became_true(is_as_released) } else { is_as_released() };
            assert!(is_kept, "{file}: {recipient} {request}\nreleased: {}\nfound: {found}", step[1]);
        }
    }
}

#[test]
fn released_requests_keep_their_answers() {
    replay(&team::start(), "requests.txt");
    replay(&team::start_with_files(), "requests-files.txt");
    replay(&team::start_for_operators(), "requests-operators.txt");
}

#[test]
fn released_consul_requests_keep_their_answers() {
    replay(&team::start(), "consul.txt");
    replay(&team::start_with_files(), "consul-files.txt");
    replay(&team::start_for_operators(), "consul-operators.txt");
}

#[test]
fn released_service_files_define_the_same_instances() {
    let cluster = team::start_with_files();
    for name in ["services/shop.hcl", "services/db.json"] {
        let text = std::fs::read_to_string(manifest::record(name)).unwrap();
        let text = text.replace("$TARGET", &http_address(&cluster, SEED).to_string());
        std::fs::write(cluster.path().join(name), text).unwrap();
    }
    replay(&cluster, "service-files.txt");
    #[cfg(feature = "dns")]
    super::dns::assert_answers(&cluster, "dns-files.txt");
}

#[test]
fn released_seed_list_and_files_of_two_secrets_work() {
    let cluster = team::start();
    let list = String::from_utf8(team::run(&cluster, "status --format seed-list").stdout).unwrap();
    let key = cluster.cluster.nodes[SEED].record.key.as_ref().unwrap();
    assert_eq!(list, format!("{},{},{key}\n", cluster.ip, cluster.address(SEED).port()));

    let files = [
        ("http-token", WRITE_TOKEN, "DELETE /v1/drain", 204),
        ("http-read-token", READ_TOKEN, "GET /v1/view", 200),
    ];
    for (file, secret, ..) in files {
        std::fs::write(cluster.path().join(file), format!("{secret}\nnew-{secret}\n")).unwrap();
    }
    for (_, secret, request, status) in files {
        for secret in [&format!("new-{secret}"), secret] {
            let head =
                format!("{request} HTTP/1.1\r\nAuthorization: Bearer {secret}\r\nX-Forwarded-For: 192.0.2.1");
            wait_until(secret, || http_request(http_address(&cluster, PEER), &head, "").0 == status);
        }
    }
}

#[test]
fn released_named_tokens_allow_http_reads() {
    let cluster = team::start();
    for (name, rights, status) in [
        ("carol", "--read-only", 200),
        ("alice", "--drain", 200),
        ("nightly", "--backup", 200),
        ("joiner", "--service web", 403),
    ] {
        let key = team::key_file(&cluster);
        let signed =
            team::run(&cluster, &format!("token --key-file {key} --name {name} {rights} --to {name}"));
        assert!(signed.status.success(), "{signed:?}");
        let token = std::fs::read_to_string(cluster.path().join(name)).unwrap();
        let head = format!(
            "GET /v1/view HTTP/1.1\r\nAuthorization: Bearer {}\r\nX-Forwarded-For: 192.0.2.1",
            token.trim()
        );
        wait_until(rights, || http_request(http_address(&cluster, SEED), &head, "").0 == status);
    }
}

/// A transcript has no headers, and no request that depends on an earlier answer.
#[test]
fn released_headers_and_long_polls_work() {
    let cluster = team::start();
    for node in [SEED, PEER] {
        let consul = cluster.server_address(node, "consul");
        for header in manifest::entries("consul-headers.txt", "") {
            let (query, header) = header.split_once(' ').unwrap();
            let path = format!("/v1/catalog/services{query}");
            wait_until(header, || get(consul, &path).1.lines().any(|line| line.starts_with(header)));
        }
        let (http, owners) = (http_address(&cluster, node), "/v1/shard-groups/jobs/owners");
        wait_until("a long poll without a change", || {
            get(http, &format!("{owners}?epoch={}&wait=10ms", json(http, owners)["epoch"])).0 == 304
        });
    }
    let consul = cluster.server_address(PEER, "consul");
    for form in
        [" HTTP/1.1\r\nAuthorization: Bearer $", " HTTP/1.1\r\nX-Consul-Token: $", "?token=$ HTTP/1.1"]
    {
        for (token, expected) in [(WRITE_TOKEN, [200, 200]), (READ_TOKEN, [200, 403]), ("other", [403, 403])]
        {
            let rest = format!("{}\r\nX-Forwarded-For: 192.0.2.1", form.replace('$', token));
            let statuses = ["GET /v1/agent/services", "PUT /v1/agent/service/deregister/unknown"]
                .map(|request| http_request(consul, &format!("{request}{rest}"), "").0);
            assert_eq!(statuses, expected, "{rest}");
        }
    }
}

#[test]
fn patterns_accept_only_additions() {
    for (actual, pattern, expected) in [
        (r#"{"a": 1, "b": "x", "c": 2}"#, r#"{"a": "<number>", "b": "<string>"}"#, true),
        (r#"{"a": "1"}"#, r#"{"a": "<number>"}"#, false),
        (r#"{"a": 1}"#, r#"{"a": "<string>"}"#, false),
        ("{}", r#"{"a": null}"#, false),
        ("{}", r#"{"a": "<absent>"}"#, true),
        (r#"{"a": null}"#, r#"{"a": "<absent>"}"#, false),
        ("[2]", "[1]", false),
        ("[1, 2]", "[1]", false),
        ("[1, 2]", r#"[2, "..."]"#, true),
        ("[1]", r#"[2, "..."]"#, false),
    ] {
        let found = matches_pattern(&actual.parse().unwrap(), &pattern.parse().unwrap());
        assert_eq!(found, expected, "{actual} and {pattern}");
    }
}
