//! `--http-read-token`, on the HTTP API and the Consul API of seeds and peers.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;

use coterie_common::Role;
use serde_json::Value;

use crate::common::http::{http_address, http_request, json, send};
use crate::common::{TestCluster, command, wait_until};

const READ_ONLY: &str = "this token allows only reads; a write needs the token from --http-token";

/// Returns the head of a request with `token`.
fn with_token(request: &str, token: &str) -> String {
    format!("{request} HTTP/1.1\r\nAuthorization: Bearer {token}")
}

fn status(at: SocketAddr, request: &str, token: &str) -> u16 {
    http_request(at, &with_token(request, token), "").0
}

/// Checks that the read token allows no method but `GET` on any documented path.
fn check_documented_writes(at: SocketAddr) {
    let document = json(at, "/openapi.json");
    for (path, item) in document["paths"].as_object().unwrap() {
        let path = path.replace(['{', '}'], "");
        for method in item.as_object().unwrap().keys().filter(|method| *method != "get") {
            let request = format!("{} {path}", method.to_uppercase());
            let (status, _, body) = http_request(at, &with_token(&request, "reader"), "");
            assert!(status == 403 && body.contains(READ_ONLY), "{request}: {status} {body}");
        }
    }
}

#[test]
fn http_read_token_allows_only_reads() {
    let files = tempfile::tempdir().unwrap();
    let [write, read] = ["write", "read"].map(|name| files.path().join(name).display().to_string());
    fs::write(&write, "writer\n").unwrap();
    fs::write(&read, "\u{feff}reader\r\n").unwrap();
    let options = ["--http", "0", "--consul", "0", "--http-token", &write, "--http-read-token", &read];
    let mut cluster = TestCluster::form_secure_with(1, 1, &options);
    for node in [0, 1] {
        let (api, consul) = (http_address(&cluster, node), cluster.server_address(node, "consul"));
        wait_until("a read with the read token", || status(api, "GET /v1/members", "reader") == 200);
        for (at, request) in [(api, "GET /v1/members"), (consul, "GET /v1/catalog/nodes")] {
            assert_eq!(
                ["reader", "writer", "reade"].map(|token| status(at, request, token)),
                [200, 200, 403]
            );
        }
        let stream = BufReader::new(send(api, &with_token("GET /v1/events", "reader"), ""));
        assert_eq!(stream.lines().next().unwrap().unwrap(), "HTTP/1.1 200 OK");
        check_documented_writes(api);
        let refusal = |head: &str| {
            let body: Value = serde_json::from_str(&http_request(api, head, "").2).unwrap();
            format!("{} {}", body["code"], body["accepts"])
        };
        let named = if node == 0 { r#","named""# } else { "" };
        assert_eq!(
            refusal(&with_token("GET /v1/members", "reade")),
            format!(r#""token_needed" ["write","read"{named}]"#)
        );
        assert_eq!(refusal(&with_token("POST /v1/broadcast", "reader")), r#""read_only_token" ["write"]"#);
        assert_eq!(
            refusal("POST /v1/broadcast HTTP/1.1\r\nOrigin: http://other"),
            r#""cross_origin" ["write"]"#
        );
        for request in [
            "PUT /v1/agent/service/register HTTP/1.1\r\nX-Consul-Token: reader",
            "PUT /v1/agent/maintenance?enable=true&token=reader HTTP/1.1",
        ] {
            let (status, _, body) = http_request(consul, request, "");
            assert_eq!((status, body.as_str()), (403, READ_ONLY), "{request}");
        }
    }
    let api = http_address(&cluster, 1);
    assert_eq!(http_request(api, &with_token("POST /v1/broadcast", "writer"), "hello").0, 202);
    assert_eq!(status(api, "GET /v1/messages", "reade"), 403);
    for token in ["reader", "writer"] {
        let stream = BufReader::new(send(api, &with_token("GET /v1/messages", token), ""));
        assert_eq!(stream.lines().next().unwrap().unwrap(), "HTTP/1.1 200 OK");
    }
    fs::write(&read, "renewed").unwrap();
    wait_until("the new token", || status(api, "GET /v1/members", "renewed") == 200);
    assert_eq!(status(api, "GET /v1/members", "reader"), 403);

    let unstarted = cluster.cluster.add(Role::Peer).unwrap();
    let empty = files.path().join("empty").display().to_string();
    fs::write(&empty, "\n").unwrap();
    for (file, expected) in [(&write, "hold the same token"), (&empty, "the file is empty")] {
        let mut peer = command();
        peer.args(["peer", &cluster.address(unstarted).to_string(), "--http", "0", "--http-token", &write]);
        let output = peer.env("COTERIE_HTTP_READ_TOKEN", file).current_dir(cluster.path()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        let names_cause = error.contains("--http-read-token") && error.contains(expected);
        assert!(output.status.code() == Some(2) && names_cause, "{output:?}");
    }
}
