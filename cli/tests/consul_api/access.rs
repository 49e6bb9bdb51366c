//! The options of the port, and who may use it.

use serde_json::json;

use super::{form, free_address, port, read, wait_for_view};
use crate::common::http::http_request;
use crate::common::{TestCluster, command, run};

/// A write that passes the access rules is then refused as unsupported.
const ADMITTED: u16 = 501;

#[test]
fn consul_port_rejects_foreign_writes_without_a_token() {
    let cluster = form(1);
    let status =
        |headers: &str| http_request(port(&cluster, 0), &format!("PUT /v1/kv/a HTTP/1.1{headers}"), "").0;
    assert_eq!(["", "\r\nX-Consul-Token: unused"].map(status), [ADMITTED; 2]);
    assert_eq!(["\r\nOrigin: http://other.example", "\r\nX-Forwarded-For: 10.0.0.9"].map(status), [403; 2]);
}

#[test]
fn secure_cluster_needs_the_token_on_the_consul_port() {
    let mut cluster = TestCluster::form_secure(1, 0);
    let token = cluster.path().join("token");
    std::fs::write(&token, "secret\r\n").unwrap();
    let token = token.to_str().unwrap();
    let options = ["--consul", "0", "--http-token", token, "--consul-datacenter", "EU-1"];
    cluster.restart_seed(&options);
    cluster.cluster.layout.peer_args.extend(options.map(str::to_owned));
    let peer = cluster.add_peer();
    for at in [0, peer].map(|node| port(&cluster, node)) {
        wait_for_view(at);
        assert_eq!(read(at, "catalog/datacenters?dc=eu-1").json(), json!(["eu-1"]));
        assert_eq!(read(at, "catalog/nodes?consistent").column("/Datacenter"), ["eu-1"]);
        assert_eq!(read(at, "status/leader").json(), cluster.address(0).to_string());
        for (query, header, is_valid) in [
            ("", "X-Consul-Token: secret", true),
            ("", "Authorization: Bearer secret", true),
            ("?token=secret", "X-Consul-Token:", true),
            ("", "X-Consul-Token: secre", false),
            ("?token=wrong", "Accept: */*", false),
            ("", "Accept: */*", false),
        ] {
            let read = format!("GET /v1/catalog/nodes{query} HTTP/1.1\r\n{header}");
            let write = format!("PUT /v1/kv/a{query} HTTP/1.1\r\n{header}");
            for (request, success) in [(read, 200), (write, ADMITTED)] {
                let (status, _, body) = http_request(at, &request, "");
                assert_eq!(status, if is_valid { success } else { 403 }, "{request}");
                assert_eq!(body.contains("X-Consul-Token"), !is_valid, "{body}");
            }
        }
    }

    let list = coterie_local_cluster::directory::seed_list_path(cluster.path());
    let mut exposed = command();
    exposed.args(["peer", &free_address(&cluster), "--config"]).arg(list).env("COTERIE_CONSUL", "0.0.0.0:0");
    let output = exposed.current_dir(cluster.path()).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && error.contains("only on loopback"), "{output:?}");
}

#[test]
fn invalid_consul_options_are_reported() {
    let cluster = form(1);
    let (own, seed, taken) =
        (free_address(&cluster), cluster.address(0).to_string(), port(&cluster, 0).to_string());
    for (options, cause) in [
        (&["--consul", &taken][..], "cannot listen"),
        (&["--consul", &taken, "--http", &taken], "--http has this address"),
        (&["--consul", "0", "--consul-datacenter", "a.b"], "expected a name such as dc1"),
        (&["--http-token", "token"], "--consul"),
    ] {
        let output = run(&[&["peer", &own, "--seeds", &seed], options].concat());
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(cause),
            "{output:?}"
        );
    }
}
