//! Tests of instances with an ID, an address, tags, metadata and a weight, from `--service` to every reader.

use std::io::Read;
use std::net::{IpAddr, Ipv4Addr};

use coterie_common::base::limits::{INSTANCE_BYTES_MAX, INSTANCES_PER_MEMBER_MAX};
use serde_json::{Value, json};

use super::backend::Backend;
use super::{add_peer, assert_fails, seeds, stdout};
use crate::common::http::{get, http_address, json, send};
use crate::common::{ClusterLogs, command, run, wait_until};

/// A plain service, and instances at the member's address, at another IP address, at a host name and without a port.
const SERVICES: &str = r"web:80,web:81,id=second,tag=a\,b,tag=<i>,meta.my-key=x y,weight=7,
    web:82,id=other,address=127.0.0.9,web:83,id=named,address=db.example,job:none";

/// Returns the values of `key` in a list of objects.
fn column(list: &Value, key: &str) -> Value {
    list.as_array().map_or_default(|list| list.iter().map(|item| item[key].clone()).collect())
}

#[test]
fn every_reader_shows_the_instances_of_the_command_line() {
    let files = tempfile::tempdir().unwrap();
    let [template, output, events] = ["in", "out", "events"].map(|name| files.path().join(name));
    let source = "{% for i in instances.web %}{{ i.id }}@{{ i.address }}*{{ i.weight }} {% endfor %}";
    std::fs::write(&template, source).unwrap();
    let (render, hook) =
        (format!("{}:{}", template.display(), output.display()), format!("cat >> {}", events.display()));
    let mut cluster = seeds(1, &["--http", "0", "--template", &render, "--on-event", &hook]);
    let peer = add_peer(&mut cluster, &["--service", SERVICES, "--tag", "zone=a"]);
    let (ip, member) = (cluster.ip, cluster.address(peer));
    let ids = json!(["job", "named", "other", "second", "web"]);
    for at in [0, peer].map(|node| http_address(&cluster, node)) {
        wait_until("the instances", || {
            get(at, "/v1/members").0 == 200 && column(&json(at, "/v1/members")[0]["instances"], "id") == ids
        });
        let entry = json(at, &format!("/v1/members/{member}"));
        assert_eq!(column(&entry["instances"], "port"), json!([null, 83, 82, 81, 80]));
        assert_eq!(entry["services"], json!({"web": {"port": 80, "healthy": true}}));
        let addresses = json!(["db.example:83", "127.0.0.9:82", format!("{ip}:81"), format!("{ip}:80")]);
        let web = json(at, "/v1/services/web");
        assert_eq!(column(&web["instances"], "address"), addresses);
        assert_eq!(web.get("other_instances"), None);
        let second = json!({
            "address": format!("{ip}:81"), "member": member.to_string(), "incarnation": entry["incarnation"],
            "healthy": true, "draining": false, "available": true, "tags": {"zone": "a"}, "id": "second",
            "host": ip.to_string(), "port": 81, "instance_tags": ["a,b", "<i>"], "metadata": {"my-key": "x y"},
            "weight": 7, "health": "healthy",
        });
        for filter in ["instance_tag=a,b&instance_tag=%3Ci%3E", "metadata=my-key=x+y&tag=zone=a"] {
            assert_eq!(json(at, &format!("/v1/services/web?{filter}"))["instances"], json!([second]));
        }
        assert_eq!(json(at, "/v1/services?instance_tag=a")["services"], json!([]));
        assert!(get(at, "/v1/services?metadata=x").2.contains("invalid metadata=x: expected KEY=VALUE"));
        let job = &json(at, "/v1/services")["services"][0];
        assert_eq!(column(&job["instances"], "id"), json!(["job"]));
        assert_eq!(job["instances"][0].get("address"), None);

        let targets = json(at, "/v1/prometheus/targets");
        let first_targets = targets.as_array().unwrap().iter().map(|group| group["targets"][0].clone());
        assert_eq!(Value::from_iter(first_targets), addresses);
        let label = |name: &str| column(&column(&targets, "labels"), &format!("__meta_coterie_{name}"));
        assert_eq!(label("ip"), json!([null, "127.0.0.9", ip, ip]));
        assert_eq!(label("instance_tags"), json!([null, null, ",a,b,<i>,", null]));
        assert_eq!(label("metadata_my_key"), json!([null, null, "x y", null]));
    }

    let state = format!("member={member} healthy=true draining=false");
    let expected = format!(
        "5 instances, 5 available\n\
         job {ip} {state} zone=a\n\
         web db.example:83 {state} (id=named) zone=a\n\
         web 127.0.0.9:82 {state} (id=other) zone=a\n\
         web {ip}:81 {state} (id=second weight=7 tag=a,b tag=<i> meta.my-key=\"x y\") zone=a\n\
         web {ip}:80 {state} zone=a\n"
    );
    let table = stdout(&cluster, &["services"]);
    assert!(table.ends_with(&expected), "{table}");
    let csv = stdout(&cluster, &["services", "--format", "csv", "--details"]);
    let details = format!(",true,false,second,{ip},81,7,healthy,\"a,b <i>\",\"my-key=\"\"x y\"\"\"\n");
    assert!(csv.contains(&details) && csv.contains(&format!("\njob,,{member},")), "{csv}");
    let parse = |args: &[&str]| serde_json::from_str::<Value>(&stdout(&cluster, args)).unwrap();
    assert_eq!(
        column(&parse(&["services", "job", "--format", "json"])["services"], "service"),
        json!(["job"])
    );
    assert_eq!(column(&parse(&["members", "--format", "json"])["members"][0]["instances"], "id"), ids);
    assert!(stdout(&cluster, &["status"]).contains("service web: 4 of 4 instances available"));
    let seed_metrics = get(http_address(&cluster, 0), "/metrics").2;
    assert!(seed_metrics.contains("coterie_service_instances{service=\"web\"} 4"), "{seed_metrics}");
    let read = |file| std::fs::read_to_string(file).unwrap_or_default();
    let rendered = format!("named@db.example:83*1 other@127.0.0.9:82*1 second@{ip}:81*7 web@{ip}:80*1 ");
    wait_until("the template", || read(&output) == rendered);

    stdout(&cluster, &["drain", &member.to_string()]);
    wait_until("the empty template", || read(&output).is_empty());
    wait_until("the drain in the hook's input", || {
        read(&events).lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).any(|event| {
            column(&event["changes"][0]["member"]["instances"], "draining") == Value::from([true; 5].to_vec())
        })
    });
    let metrics = get(http_address(&cluster, peer), "/metrics").2;
    assert!(metrics.contains("coterie_service_instance_draining{service=\"job\",id=\"job\"} 1"), "{metrics}");
}

#[test]
fn check_finds_its_instance_by_id_and_connects_to_its_address() {
    let mut cluster = seeds(1, &["--http", "0"]);
    let other_ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
    assert_ne!(other_ip, cluster.ip);
    let (near, far) = (Backend::start(cluster.ip, 200), Backend::start(other_ip, 200));
    let services =
        format!("web:{},id=near,web:{},id=far,address={other_ip}", near.address.port(), far.address.port());
    let checks =
        ["--health-check", "near=http:/up,far=http:/up", "--health-interval=20ms", "--health-timeout=20s"];
    let peer = add_peer(&mut cluster, &[&["--service", &services], &checks[..]].concat());
    let (seed, path) = (http_address(&cluster, 0), "/v1/services/web?available=true");
    wait_until("both instances", || {
        get(seed, path).0 == 200 && column(&json(seed, path)["instances"], "id") == json!(["far", "near"])
    });

    let head = get(seed, path).1;
    let etag = head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    let poll = format!("GET {path}&wait=50s HTTP/1.1\r\nIf-None-Match: {etag}\r\nConnection: close");
    let mut waiting = send(seed, &poll, "");
    far.set_status(503);
    let mut response = String::new();
    waiting.read_to_string(&mut response).unwrap();
    assert!(response.contains(r#""id":"near""#) && !response.contains(r#""id":"far""#), "{response}");
    cluster.wait_for("the failure", 0, &[peer], |_, e| {
        e.event == "SERVICE_UNHEALTHY"
            && e.line.contains(&format!("service=web instance=far reason=\"{}", far.address))
    });
    let metrics = get(http_address(&cluster, peer), "/metrics").2;
    for line in [
        "coterie_service_healthy{service=\"web\"} 0",
        "coterie_service_instance_healthy{service=\"web\",id=\"far\"} 0",
        "coterie_service_instance_healthy{service=\"web\",id=\"near\"} 1",
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
}

#[test]
fn bad_instance_is_a_one_line_usage_error() {
    let too_many =
        Vec::from_iter((0..=INSTANCES_PER_MEMBER_MAX).map(|number| format!("web:80,id=i{number}")));
    let too_many = format!("--service={}", too_many.join(","));
    let too_large = format!("--service=web:80,tag={}", "a".repeat(INSTANCE_BYTES_MAX));
    let peer = ["peer", "127.0.0.1:1", "--config", "/nonexistent/config.csv"];
    for (args, cause) in [
        ("--service=web:80,tag=a,web:81,tag=b", "web is given twice"),
        ("--service=web:80 --service=api:81,id=web", "web is given twice"),
        ("--service=web:80 --service=tag=a", "expected NAME:PORT"),
        ("--service=web:80,tags=a", "unknown attribute \"tags\""),
        ("--service=web:80,tag=a\nb", "control character"),
        ("--service=web:80,id=a --health-check=web=tcp", "the id of an instance of web, such as a"),
        ("--service=job:none --health-check=tcp", "the instance has no port"),
        (&too_many, "at most 128 instances"),
        (&too_large, "the limit is 8192"),
    ] {
        assert_fails(&run(&peer.into_iter().chain(args.split(' ')).collect::<Vec<_>>()), 2, cause);
    }
    let variables =
        [("COTERIE_SERVICE", "a:1, id=x,\r\n a:2,id=y,\r"), ("COTERIE_HEALTH_CHECK", "x=tcp,y=ping")];
    assert_fails(&command().args(peer).envs(variables).output().unwrap(), 2, "\"y=ping\": expected tcp");
    for (option, cause) in [("--dns-prefer=zone", "a seed has no tags"), ("--dns-prefer==a", "KEY=VALUE")] {
        assert_fails(
            &run(&["seed", "127.0.0.1:1", "--config=/nonexistent/config.csv", "--dns=0", option]),
            2,
            cause,
        );
    }
}
