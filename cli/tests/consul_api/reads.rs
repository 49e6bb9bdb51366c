//! The results of the read routes, their parameters, and the errors.

use coterie_common::Role;
use serde_json::{Value, json};

use super::{add_peer, form, metric, port, read, wait_for_items};
use crate::common::ClusterLogs;
use crate::common::http::http_request;
use crate::http::backend::{Backend, block_on};

#[test]
fn seeds_and_peers_describe_nodes_services_and_checks() {
    let mut cluster = form(1);
    let peer = add_peer(&mut cluster, "--service web:81 --tag name=One --tag zone=a");
    let twin = add_peer(&mut cluster, "--service web:82 --service db:83 --tag name=one");
    let ip = cluster.ip.to_string();
    let generated = format!("peer-{}-{}", ip.replace('.', "-"), cluster.address(twin).port());
    for node in [0, peer, twin] {
        let at = port(&cluster, node);
        let health = wait_for_items(at, "health/service/WEB?passing", 2);
        assert_eq!(health.column("/Node/Node"), ["One", &generated], "node names are unique");
        assert_eq!(
            (health.header("x-consul-knownleader"), health.header("content-type")),
            ("true", "application/json")
        );
        let first = &health.json()[0];
        let tags = json!(["name=One", "zone=a"]);
        for (field, expected) in [
            ("/Node/Address", json!(ip)),
            ("/Node/Datacenter", json!("dc1")),
            ("/Node/Meta", json!({"name": "One", "zone": "a"})),
            ("/Service/ID", json!("web")),
            ("/Service/Address", json!("")),
            ("/Service/Port", json!(81)),
            ("/Service/Tags", tags.clone()),
            ("/Service/Meta", json!({})),
            ("/Checks/0/CheckID", json!("serfHealth")),
            ("/Checks/1/CheckID", json!("service:web")),
            ("/Checks/1/ServiceTags", tags.clone()),
        ] {
            assert_eq!(first.pointer(field), Some(&expected), "{field}");
        }
        let services = json!({"db": ["name=one"], "web": ["name=One", "name=one", "zone=a"]});
        assert_eq!(read(at, "catalog/services").json(), services);
        let listed = &read(at, "catalog/service/web").json()[0];
        assert_eq!(
            (&listed["Node"], &listed["ServicePort"], &listed["ServiceTags"]),
            (&json!("One"), &json!(81), &tags)
        );
        assert_eq!(read(at, "catalog/nodes").json()[0], first["Node"]);
        for name in ["one", first["Node"]["ID"].as_str().unwrap()] {
            let expected = json!({"Node": first["Node"], "Services": {"web": first["Service"]}});
            assert_eq!(read(at, &format!("catalog/node/{name}")).json(), expected);
        }
        assert_eq!(read(at, "catalog/node-services/one").json()["Services"], json!([first["Service"]]));
        assert_eq!(read(at, "catalog/node/nobody").json(), Value::Null);
        assert_eq!(read(at, "health/node/one").json(), first["Checks"]);
        assert_eq!(read(at, "health/checks/db").column("/Node"), [generated.as_str()]);
        assert_eq!(read(at, "health/state/any").column("/Status"), ["passing"; 5]);
        assert_eq!(read(at, "health/service/no_such.service").json(), json!([]));
        assert_eq!(read(at, "catalog/datacenters").json(), json!(["dc1"]));
        assert_eq!(read(at, "status/leader").json(), cluster.address(0).to_string());
        assert_eq!(read(at, "status/peers").json(), json!([cluster.address(0).to_string()]));
        assert_eq!(read(at, "agent/members?segment=_all").column("/Tags/role"), ["node"; 2]);
    }
    let seed = format!("seed-{}-{}", ip.replace('.', "-"), cluster.address(0).port());
    for (node, name) in [(0, seed.as_str()), (peer, "One"), (twin, &generated)] {
        let config = &read(port(&cluster, node), "agent/self").json()["Config"];
        let is_seed = cluster.cluster.indexes_of(Role::Seed).contains(&node);
        assert_eq!((&config["NodeName"], &config["Server"]), (&json!(name), &json!(is_seed)));
    }
    let nearest = read(port(&cluster, twin), "health/service/web?near=_agent");
    assert_eq!(nearest.column("/Node/Node"), [&generated, "One"]);
    cluster.stop(peer);
    assert_eq!(wait_for_items(port(&cluster, 0), "catalog/service/web", 1).column("/Node"), ["one"]);
}

#[test]
fn parameters_select_and_order_instances() {
    let mut cluster = form(1);
    let at = port(&cluster, 0);
    // A plain service has its member's tags. A registered instance has only its own.
    add_peer(&mut cluster, "--service web:80 --tag name=a,zone=x");
    let [sick, draining] = [("b", "x"), ("c", "y")].map(|(name, zone)| {
        let backend = Backend::start(&cluster, &[("name", name), ("zone", zone)]);
        let instance = coterie::ServiceInstance::new("web", backend.at.port());
        block_on(
            backend
                .member
                .register(instance.with_tag(format!("name={name}")).with_tag(format!("zone={zone}"))),
        );
        backend
    });
    wait_for_items(at, "health/service/web", 3);
    block_on(sick.member.set_instance_health("web", coterie::Health::Unhealthy));
    block_on(draining.member.set_draining(true));
    let critical = read(at, "health/state/critical?consistent");
    assert_eq!(critical.column("/CheckID"), ["service:web", "_node_maintenance"]);
    assert_eq!(critical.header("x-consul-effective-consistency"), "consistent");
    for (query, nodes) in [
        ("", "abc"),
        ("passing", "a"),
        ("passing=1", "a"),
        ("passing=True&stale=", "a"),
        ("passing=false", "abc"),
        ("tag=zone%3Dx", "ab"),
        ("tag=ZONE=x&tag=name=b", "b"),
        ("tag=zone", ""),
        ("node-meta=zone:y", "c"),
        ("node-meta=zone:x&node-meta=name:a", "a"),
        ("node-meta=zone", ""),
        ("near=c", "cab"),
        ("near=nobody", "abc"),
        ("dc=dc1&ns=default&partition=&filter=&peer=&token=&index=&wait=", "abc"),
        ("cached&pretty", "abc"),
        ("max_stale=1ms", "abc"),
        ("merge-central-config&Cache-Control=max-age%3D30", "abc"),
        ("filter=Node.Meta.zone==x+and+not+Checks.Status==critical", "a"),
    ] {
        let answer = read(at, &format!("health/service/web?{query}"));
        assert_eq!(answer.column("/Node/Node").concat(), nodes, "{query}");
    }
    for route in [
        "catalog/service/web?passing&filter=NodeMeta.zone==y",
        "catalog/nodes?tag=a&filter=Meta.zone==y",
        "health/checks/web?filter=%22zone=y%22+in+ServiceTags",
        "health/state/any?filter=Type==maintenance",
        "health/node/c?filter=CheckID==serfHealth",
    ] {
        assert_eq!(read(at, route).column("/Node"), ["c"], "{route}");
    }
    for (service, count) in [("web", 1), ("db", 0)] {
        let services = read(at, &format!("catalog/services?filter=ServiceName=={service}")).json();
        let node = read(at, &format!("catalog/node/a?filter=Service=={service}")).json();
        assert_eq!([&services, &node["Services"]].map(|it| it.as_object().unwrap().len()), [count; 2]);
    }
    let own_check =
        crate::common::http::get(at, "/v1/health/service/web?filter=Checks.CheckID+matches+ready");
    assert!(own_check.0 == 400 && own_check.2.contains("matches no CheckID"), "{own_check:?}");
    assert_eq!(read(at, "catalog/service/web?tag=zone=y").column("/Node"), ["c"]);
    assert_eq!(read(at, "catalog/nodes?node-meta=zone:x&near=b").column("/Node"), ["b", "a"]);
    assert_eq!(read(at, "catalog/services?node-meta=zone:z").json(), json!({}));
    assert_eq!(read(at, "health/state/critical?node-meta=zone:y").column("/Node"), ["c"]);
}

#[test]
fn registered_instance_has_only_its_own_tags_and_shows_its_drain() {
    let mut cluster = form(1);
    let peer = add_peer(&mut cluster, "--tag zone=a");
    let at = port(&cluster, peer);
    let write = |route: &str, body: &str| {
        let (status, _, error) = http_request(at, &format!("PUT /v1/agent/service/{route} HTTP/1.1"), body);
        assert_eq!(status, 200, "{error}");
    };
    write(
        "register",
        r#"{"ID": "web-1", "Name": "web", "Address": "10.0.0.9", "Tags": ["v2"], "Meta": {"k": "v"}}"#,
    );
    let service = &read(at, "health/service/web?passing&tag=v2&node-meta=zone:a").json()[0]["Service"];
    assert_eq!(
        [&service["Tags"], &service["Address"], &service["Meta"]],
        [&json!(["v2"]), &json!("10.0.0.9"), &json!({"k": "v"})]
    );
    write("maintenance/web-1?enable=true", "");
    let checks = wait_for_items(at, "health/checks/web", 2);
    assert_eq!(checks.column("/CheckID"), ["_service_maintenance:web-1", "service:web-1"]);
    assert_eq!(checks.column("/Name")[0], "Service Maintenance Mode", "Spring Cloud looks for this name");
    assert_eq!(read(at, "health/service/web?passing").json(), json!([]));
}

#[test]
fn unsupported_requests_get_an_error_that_names_the_cause() {
    let cluster = form(1);
    let at = port(&cluster, 0);
    let errors_before = metric(&cluster, 0, "errors_total");
    let cases = [
        ("GET /v1/health/service/web?filter=Port==1", 400, "the field \"Port\" is unknown"),
        ("GET /v1/agent/members?filter=Port==1", 400, "has no `filter`"),
        ("GET /v1/health/service/web?ns=team", 400, "namespaces are not supported"),
        ("GET /v1/health/service/web?partition=team", 400, "partitions are not supported"),
        ("GET /v1/health/service/web?peer=other", 400, "peering is not supported"),
        ("GET /v1/health/service/web?sameness-group=g", 400, "peering is not supported"),
        ("GET /v1/health/service/web?passing=%1b%0a", 400, "\"\\u{1b}\\n\""),
        ("GET /v1/health/service/web?passing=maybe", 400, "use true or false"),
        ("GET /v1/health/service/web?passing=0&passing=1", 400, "several values"),
        ("GET /v1/health/service/web?index=-1", 400, "invalid index"),
        ("GET /v1/health/service/web?wait=5", 400, "invalid duration"),
        ("GET /v1/health/service/web?stale&consistent", 400, "conflicts"),
        ("GET /v1/health/service/web?cached&consistent", 400, "conflicts"),
        ("GET /v1/health/service/web?dc=dc2", 500, "unknown datacenter \"dc2\""),
        ("GET /v1/health/service/%ff", 400, "UTF-8"),
        ("GET /v1/health/service/", 400, "add a name"),
        ("GET /v1/health/state/well", 400, "unknown state"),
        ("GET /v1/status/leader?dc=dc2", 500, "unknown datacenter"),
        ("GET /v1/agent/members?wan=1", 400, "federation is not supported"),
        ("GET /v1/kv/", 400, "no key"),
        ("PUT /v1/kv/a/b?acquire=1", 501, "no key-value store"),
        ("DELETE /v1/kv/a", 501, "no key-value store"),
        ("PUT /v1/session/create", 501, "no sessions"),
        ("PUT /v1/catalog/register", 501, "/v1/agent/service/register"),
        ("GET /v1/health/connect/web", 501, "no service mesh"),
        ("GET /v1/coordinate/nodes", 501, "is not supported"),
        ("POST /v1/catalog/services", 405, "method POST is not allowed"),
        ("GET /v1/members", 404, "--http"),
    ];
    for (request, status, cause) in cases {
        let (actual, head, body) = http_request(at, &format!("{request} HTTP/1.1"), "");
        assert!(actual == status && body.contains(cause), "{request}: {actual} {body}");
        assert!(head.contains("content-type: text/plain"), "{request}: {head}");
        assert_eq!(head.contains("allow: get"), status == 405, "{request}: {head}");
    }
    for route in ["kv/a/b", "kv/a/?recurse=", "kv/?recurse=1", "kv/a?keys&separator=%2F", "kv/a?raw"] {
        let answer = read(at, route);
        assert_eq!((answer.status, answer.index(), answer.body.as_str()), (404, 1, ""), "{route}");
    }
    assert_eq!(read(at, "kv/?keys").json(), json!([]));
    assert_eq!(metric(&cluster, 0, "errors_total") - errors_before, cases.len());
    let with_namespace = "GET /v1/catalog/services HTTP/1.1\r\nX-Consul-Namespace: team";
    assert_eq!(http_request(at, with_namespace, "").0, 400);
}

#[test]
fn each_kind_of_unsupported_request_is_logged_once() {
    let mut cluster = form(1);
    let peer = add_peer(&mut cluster, "");
    let register = "PUT /v1/agent/service/register";
    let requests = [
        ("GET /v1/kv/secret", "", Some("GET /v1/kv")),
        ("GET /v1/kv/secret/other", "", None),
        ("PUT /v1/kv/secret", "", Some("PUT /v1/kv")),
        ("PUT /v1/session/renew/secret", "", Some("PUT /v1/session")),
        ("PUT /v1/session/create?token=secret", "", None),
        ("GET /v1/health/service/web?ns=team", "", Some("GET /v1/health/service")),
        ("GET /v1/health/service/web?wait=5", "", None),
        (register, r#"{"Port": 80}"#, None),
        (register, r#"{"Name": "a", "Connect": {"Native": true}}"#, Some(register)),
        (register, r#"{"Name": "a", "Check": {"Args": ["secret"], "Interval": "1s"}}"#, Some(register)),
        ("PUT /v1/txn", "", Some("PUT /v1/txn")),
    ];
    for (request, body, _) in requests {
        http_request(port(&cluster, peer), &format!("{request} HTTP/1.1"), body);
    }
    cluster.wait_for("the last line", 0, &[peer], |_, it| it.get("request") == "PUT /v1/txn");
    let mut log = cluster.whole_log(peer);
    log.retain(|it| it.event == "CONSUL_UNSUPPORTED");
    assert!(log.iter().all(|it| !it.line.contains("secret") && it.get("from") == "127.0.0.1"), "{log:?}");
    let logged: Vec<_> = log.iter().map(|it| it.get("request")).collect();
    assert_eq!(logged, Vec::from_iter(requests.iter().filter_map(|it| it.2)));
}
