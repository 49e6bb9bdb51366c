//! Services in the HTTP API. Library members register them.

use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;

use serde_json::{Value, json};

use super::backend::{Backend, block_on};
use crate::common::http::{cluster, get, http_address, http_request, json, member_count, send};
use crate::common::{TestCluster, wait_until};

/// Waits until `/v1/services/web` with `query` lists exactly `backends`.
fn wait_for_web(at: SocketAddr, query: &str, backends: &[&Backend]) {
    let mut expected: Vec<String> = backends.iter().map(|backend| backend.at.to_string()).collect();
    expected.sort();
    wait_until(&format!("{query} to list {expected:?}"), || {
        let service = json(at, &format!("/v1/services/web?{query}"));
        let instances = service["instances"].as_array().unwrap().iter();
        let mut listed: Vec<&str> = instances.map(|it| it["address"].as_str().unwrap()).collect();
        listed.sort_unstable();
        listed == expected
    });
}

/// Starts a seed and a peer, and returns their HTTP addresses once both have a view.
fn seed_and_peer() -> (TestCluster, [SocketAddr; 2]) {
    let cluster = cluster(1, 1);
    let nodes = [0, 1].map(|node| http_address(&cluster, node));
    wait_until("both views", || nodes.iter().all(|at| member_count(*at) == 1));
    (cluster, nodes)
}

#[test]
fn seeds_and_peers_list_and_filter_instances() {
    let (cluster, nodes) = seed_and_peer();
    let [well, sick, draining] = ["a", "a", "b"].map(|zone| Backend::start(&cluster, &[("zone", zone)]));
    block_on(well.member.register(coterie::ServiceInstance::new("admin", 9)));
    block_on(sick.member.set_instance_health("web", coterie::Health::Unhealthy));
    block_on(draining.member.set_draining(true));
    for at in nodes {
        wait_for_web(at, "draining=true", &[&draining]);
        wait_for_web(at, "", &[&well, &sick, &draining]);
        wait_for_web(at, "available=true", &[&well]);
        wait_for_web(at, "available=false", &[&sick, &draining]);
        wait_for_web(at, "healthy=true", &[&well, &draining]);
        wait_for_web(at, "tag=zone=a&healthy=false", &[&sick]);
        wait_for_web(at, "tag=zone=a&tag=zone=b", &[]);
        let id = draining.member.id().unwrap();
        let instance = json!({
            "address": draining.at.to_string(), "member": id.address.to_string(), "incarnation": id.incarnation.0,
            "healthy": true, "draining": true, "available": false, "tags": { "zone": "b" },
            "id": "web", "host": draining.at.ip(), "port": draining.at.port(), "instance_tags": [], "metadata": {},
            "weight": 1, "health": "healthy",
        });
        let listed = json(at, "/v1/services?tag=zone=b");
        assert_eq!(listed["services"], json!([{ "service": "web", "instances": [instance] }]));
        assert_eq!(listed["epoch"], json(at, "/v1/view")["epoch"]);
        assert_eq!(json(at, "/v1/services")["services"][0]["service"], "admin");
        assert_eq!(json(at, "/v1/services/absent")["instances"], json!([]));

        let services = json!({ "web": { "port": draining.at.port(), "healthy": true } });
        let members = json(at, "/v1/view")["members"].as_array().unwrap().clone();
        for member in [
            &json(at, "/v1/members?tag=zone=b")[0],
            &json(at, &format!("/v1/members/{}", id.address)),
            members.iter().find(|member| member["tags"]["zone"] == "b").unwrap(),
        ] {
            assert_eq!((&member["services"], &member["draining"]), (&services, &json!(true)), "{member}");
        }
        let plain = members.iter().find(|member| member["tags"]["zone"].is_null()).unwrap();
        assert_eq!((&plain["services"], &plain["draining"]), (&json!({}), &json!(false)));

        let count = |query| json(at, &format!("/v1/prometheus/targets?{query}")).as_array().unwrap().len();
        let queries = ["", "service=web", "service=web&available=true", "tag=zone=b", "service=absent"];
        assert_eq!(queries.map(count), [4, 3, 1, 1, 0]);
        for (path, detail) in [
            ("/v1/services/Web", "Web"),
            ("/v1/services?available=yes", "`true` or `false`"),
            ("/v1/services/web?tag=zone", "expected KEY=VALUE"),
            ("/v1/services?wait=long", "wait=long"),
            ("/v1/prometheus/targets?service=a..b", "a..b"),
        ] {
            let (status, _, body) = get(at, path);
            assert!(status == 400 && body.contains(detail), "{path}: {status} {body}");
        }
    }
}

#[test]
fn service_poll_ends_only_when_its_instances_change() {
    let (cluster, nodes) = seed_and_peer();
    let backend = Backend::start(&cluster, &[]);
    let path = "/v1/services/web?available=true";
    for (round, at) in (1..).zip(nodes) {
        block_on(backend.member.set_instance_health("web", coterie::Health::Healthy));
        wait_for_web(at, "available=true", &[&backend]);
        let (_, head, _) = get(at, path);
        let etag = head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
        let poll = |wait| format!("GET {path}&wait={wait} HTTP/1.1\r\nIf-None-Match: {etag}");
        let mut waiting = send(at, &format!("{}\r\nConnection: close", poll("50s")), "");

        block_on(backend.member.register(coterie::ServiceInstance::new("other", round)));
        let other = || json(at, "/v1/services/other");
        wait_until("the other service", || {
            other()["instances"][0]["address"] == format!("{}:{round}", cluster.ip)
        });
        assert_eq!(http_request(at, &poll("10ms"), "").0, 304);
        let epoch = other()["epoch"].as_u64().unwrap();
        assert_eq!(get(at, &format!("{path}&epoch={epoch}&wait=10ms")).0, 304);
        assert_eq!(get(at, &format!("{path}&epoch={}&wait=50s", epoch - 1)).0, 200);

        block_on(backend.member.set_instance_health("web", coterie::Health::Unhealthy));
        let mut response = String::new();
        waiting.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 200") && response.contains(r#""instances":[]"#), "{response}");
        // Otherwise the next round could start from a node's older state.
        nodes.iter().for_each(|at| wait_for_web(*at, "available=true", &[]));
    }
}

#[test]
fn events_and_hook_input_carry_services() {
    let files = tempfile::tempdir().unwrap();
    let input = files.path().join("input");
    let options = ["--http", "0", "--on-event", &format!("cat >> {}", input.display())];
    let mut cluster = TestCluster::prepare(1, 1, &options, &["--http", "0"]);
    cluster.start_all();
    let backend = Backend::start(&cluster, &[]);
    let expected = json!({ "web": { "port": backend.at.port(), "healthy": true } });
    let streams = [0, 1].map(|node| {
        let at = http_address(&cluster, node);
        wait_until("the view", || member_count(at) == 2);
        wait_for_web(at, "", &[&backend]);
        let lines = BufReader::new(send(at, "GET /v1/events HTTP/1.1", "")).lines().map_while(Result::ok);
        let mut events =
            lines.filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
        let view = events.next().unwrap();
        assert!(view["members"].as_array().unwrap().iter().any(|it| it["services"] == expected), "{view}");
        events
    });
    // Otherwise the hook's first view may already contain the drain.
    let port = format!("\"port\":{}", backend.at.port());
    wait_until("the service in the hook's input", || {
        std::fs::read_to_string(&input).is_ok_and(|text| text.contains(&port))
    });
    block_on(backend.member.set_draining(true));
    let is_drain = |event: &Value| {
        let (what, member) = (&event["changes"][0]["what"], &event["changes"][0]["member"]);
        what == "updated" && member["draining"] == true && member["services"] == expected
    };
    for mut events in streams {
        let event = events.next().unwrap();
        assert!(is_drain(&event), "{event}");
    }
    wait_until("the hook's input", || {
        let text = std::fs::read_to_string(&input).unwrap_or_default();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).any(|event| is_drain(&event))
    });
}

#[test]
fn services_are_unavailable_without_a_view() {
    let mut cluster = TestCluster::prepare(1, 1, &["--http", "0"], &["--http", "0"]);
    let paths = ["/v1/services", "/v1/services/web", "/v1/prometheus/targets"];
    cluster.start(1);
    wait_until("the peer to listen", || cluster.whole_log(1).iter().any(|event| event.event == "LISTENING"));
    assert_eq!(paths.map(|path| get(http_address(&cluster, 1), path).0), [503; 3]);
    cluster.start(0);
    wait_until("the peer's view", || get(http_address(&cluster, 1), paths[0]).0 == 200);
}

/// The paused peer finds several changes in its socket, and applies all of them before its hooks see the first.
#[test]
fn each_epoch_has_its_own_catalog_on_a_peer_that_lags() {
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("events");
    let hook = format!("cat >> {}", file.display());
    let mut cluster = TestCluster::form_with_long_timeouts(1, 1, &["--on-event", &hook]);
    let reader = cluster.peers()[0];
    let member = block_on(coterie::join(format!("{}:0", cluster.ip)).seeds([cluster.address(0).to_string()]));
    let changes = || {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let events = serde_json::Deserializer::from_str(&text).into_iter::<Value>().flatten();
        let draining = |event: Value| {
            Some((
                event["epoch"].as_u64()?,
                event["changes"].as_array()?.last()?["member"]["draining"].as_bool()?,
            ))
        };
        events.filter_map(draining).collect::<Vec<_>>()
    };
    let mut committed = std::collections::BTreeMap::new();
    block_on(member.register(coterie::ServiceInstance::new("web", 80)));
    for _ in 0..3 {
        cluster.pause(reader);
        for is_draining in [true, false, true, false] {
            block_on(member.set_draining(is_draining));
            committed.insert(member.catalog().epoch.0, is_draining);
        }
        cluster.resume(reader);
        wait_until("the last change", || changes().last().map(|it| it.0) == Some(member.catalog().epoch.0));
    }
    let changes = changes();
    assert!(changes.iter().any(|(_, is_draining)| *is_draining), "{changes:?}");
    for (epoch, is_draining) in changes {
        assert_eq!(committed.get(&epoch).is_some_and(|it| *it), is_draining, "epoch {epoch}");
    }
}
