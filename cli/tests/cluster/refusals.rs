//! How a peer reports refused HTTP clients: programs in the list of problems, and the page's visitors in the log.

use std::fs;
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use coterie_common::health::warnings::PROGRAMS_REFUSED;
use serde_json::json;

use crate::common::http::{get, http_address, http_request, json};
use crate::common::{TestCluster, wait_until};

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Adds a peer that has `--http-token`, and returns its index.
fn add_peer(cluster: &mut TestCluster) -> usize {
    let peer = cluster.add_peer();
    wait_until("the peer", || get(http_address(cluster, peer), "/ready").0 == 200);
    peer
}

fn form() -> TestCluster {
    let mut cluster = TestCluster::form_secure_with(1, 0, &["--http", "0"]);
    let secret = cluster.path().join("secret");
    fs::write(&secret, "present").unwrap();
    let consul = if cfg!(feature = "consul") { &["--consul", "0"][..] } else { &[] };
    let options = ["--http-token", secret.to_str().unwrap()].into_iter().chain(consul.iter().copied());
    cluster.cluster.layout.peer_args.extend(options.map(str::to_owned));
    cluster
}

#[test]
fn each_cause_names_its_peer_and_a_browser_does_not() {
    let mut cluster = form();
    let register = "PUT /v1/registrations/web HTTP/1.1";
    let outdated = format!("{register}\r\nAuthorization: Bearer outdated");
    let browser = format!("{outdated}\r\nSec-Fetch-Site: same-origin");
    // The access rules admit this request, and its route refuses it.
    let indirect =
        "POST /v1/elections/cron/candidates?ttl=60s&ends_with_pid=1 HTTP/1.1\r\nCoterie-Token: present";
    let consul = "PUT /v1/agent/service/register HTTP/1.1\r\nX-Consul-Token: outdated";
    let mut clients = vec![
        ("http", browser.as_str(), None),
        ("http", outdated.as_str(), Some("wrong or outdated")),
        ("http", register, Some("no HTTP token")),
        ("http", indirect, Some("a right that is missing")),
    ];
    clients.extend(cfg!(feature = "consul").then_some(("consul", consul, Some("wrong or outdated"))));
    let peers: Vec<_> = clients.iter().map(|_| add_peer(&mut cluster)).collect();
    wait_until("each refused program, and no other client", || {
        sleep_thread(RETRY_PAUSE);
        for ((server, head, _), peer) in clients.iter().zip(&peers) {
            assert_eq!(http_request(cluster.server_address(*peer, server), head, "").0, 403, "{head}");
        }
        let list = json(http_address(&cluster, 0), "/v1/problems");
        clients.iter().zip(&peers).all(|((.., cause), peer)| {
            let name = json!(cluster.address(*peer).to_string());
            let problems = list["problems"].as_array().unwrap().iter();
            let detail = problems
                .filter(|it| it["names"].as_array().unwrap().contains(&name))
                .find_map(|it| it["detail"].as_str().filter(|it| it.contains(PROGRAMS_REFUSED.key)));
            cause.map_or(detail.is_none(), |cause| detail.is_some_and(|it| it.contains(cause)))
        })
    });
}

#[test]
fn login_of_the_page_logs_only_a_wrong_token() {
    let mut cluster = form();
    let peer = add_peer(&mut cluster);
    let at = http_address(&cluster, peer);
    let login = |headers: &str| http_request(at, &format!("GET /page/login HTTP/1.1{headers}"), "");
    let join_token = fs::read_to_string(cluster.path().join("join.token")).unwrap();
    let signed = format!("\r\nVia: proxy\r\nCoterie-Token: {}", join_token.trim());
    for (headers, status, text) in [
        ("", 403, r#""accepts":["write"]"#),
        ("\r\nVia: proxy", 403, r#""accepts":["write"]"#),
        ("\r\nVia: proxy\r\nAuthorization: Bearer sso\r\nCoterie-Token: present", 200, "read and write"),
        // Each of the following is a denial.
        ("\r\nVia: proxy\r\nCoterie-Token: wrong", 403, "token_needed"),
        ("\r\nAuthorization: Bearer wrong", 403, "token_needed"),
        (&signed, 403, "only a seed"),
    ] {
        let (answered, head, body) = login(headers);
        assert!(answered == status && body.contains(text), "{headers}: {answered} {body}");
        assert!(head.contains("cache-control: no-store"), "{head}");
    }
    let denials = || cluster.whole_log(peer).into_iter().filter(|it| it.event == "ACCESS_DENIED");
    wait_until("the last denial", || denials().any(|it| it.get("reason").contains("only a seed")));
    assert_eq!(denials().count(), 3);
}
