//! Tests of `--service` and `--health-check`.

use coterie_common::base::limits::SERVICES_PER_MEMBER_MAX;
use serde_json::json;

use super::backend::Backend;
use super::{add_peer, assert_fails, instance, seeds, stdout, wait_for_health};
use crate::common::http::{get, http_address, http_request, json};
use crate::common::{ClusterLogs, TestCluster, command, run, wait_until};

/// Checks often. The timeout is long, so that a busy machine fails no check.
pub(super) const OFTEN: [&str; 4] = ["--health-interval", "20ms", "--health-timeout", "20s"];

pub(super) fn wait_for_reason(cluster: &mut TestCluster, peer: usize, event: &str, reason: &str) {
    cluster.wait_for(&format!("{event} with {reason}"), 0, &[peer], |_, e| {
        e.event == event && e.line.contains(reason)
    });
}

#[test]
fn http_and_tcp_checks_follow_their_backends_without_a_death() {
    let mut cluster = seeds(1, &[]);
    let (web, db) = (Backend::start(cluster.ip, 503), Backend::start(cluster.ip, 200));
    let (web_address, db_address) = (web.address, db.address);
    let services = format!("web:{},db:{},plain:9", web_address.port(), db_address.port());
    let args = [&["--service", &services, "--health-check", "web=http:/up,db=tcp"], &OFTEN[..]].concat();
    let peer = add_peer(&mut cluster, &args);
    wait_for_health(&cluster, "db", true);
    wait_for_reason(&mut cluster, peer, "CHECK_FAILED", "answered 503 Test");
    let member = cluster.address(peer);
    let table = stdout(&cluster, &["services"]);
    let expected = format!(
        "3 instances, 2 available\n\
         db {db_address} member={member} healthy=true draining=false\n\
         plain {}:9 member={member} healthy=true draining=false\n\
         web {web_address} member={member} healthy=false draining=false (reason=\"http check: status 503\")\n",
        cluster.ip
    );
    assert!(table.ends_with(&expected), "{table}");
    let incarnation = &instance(&cluster, "web")["incarnation"];
    assert_eq!(
        stdout(&cluster, &["services", "web", "--format", "csv"]),
        format!(
            "service,address,member,incarnation,healthy,draining\nweb,{web_address},{member},{incarnation},false,false\n"
        )
    );
    assert!(stdout(&cluster, &["services", "other"]).ends_with(" 0 instances, 0 available\n"));

    web.set_status(200);
    drop(db);
    wait_for_health(&cluster, "web", true);
    wait_for_health(&cluster, "db", false);
    wait_for_reason(
        &mut cluster,
        peer,
        "SERVICE_UNHEALTHY",
        &format!("{db_address}: refused the connection"),
    );
    let metrics = get(http_address(&cluster, peer), "/metrics").2;
    for line in ["coterie_service_healthy{service=\"web\"} 1", "coterie_service_healthy{service=\"db\"} 0"] {
        assert!(metrics.contains(line), "{metrics}");
    }
    assert_eq!(&instance(&cluster, "web")["incarnation"], incarnation);
    assert!(!cluster.seen.iter().any(|(_, e)| e.event.starts_with("DEAD")));
}

/// `plain` is an advertisement, `detailed` is an instance of `--service` with an attribute, and `api` is a registration.
#[test]
fn option_and_registration_give_one_url_the_same_results_and_events() {
    let mut cluster = seeds(1, &[]);
    let backend = Backend::start(cluster.ip, 302);
    let url = format!("http://{}/up", backend.address);
    let checks = format!("--health-check=plain={url},detailed={url}");
    let peer =
        add_peer(&mut cluster, &[&["--service=plain:9,detailed:9,tag=a", &checks], &OFTEN[..]].concat());
    let at = http_address(&cluster, peer);
    let register = |id: &str| {
        let body =
            json!({"service": "api", "checks": [{"http": url, "interval": "100ms", "timeout": "20s"}]});
        http_request(at, &format!("PUT /v1/registrations/{id} HTTP/1.1"), &body.to_string()).0
    };
    assert_eq!((register("api"), register("plain")), (204, 409));
    assert_eq!(json(at, "/v1/registrations").as_array().unwrap().len(), 1);

    let ids = ["plain", "detailed", "api"];
    let redirect = "302 Test; this check follows no redirect";
    for (status, health, answer) in [
        (302, "unhealthy", redirect),
        (200, "healthy", "200 Test"),
        (429, "degraded", "429 Test"),
        (503, "unhealthy", "503 Test"),
    ] {
        backend.set_status(status);
        let output = format!("{}: answered {answer}", backend.address);
        for id in ids {
            cluster.wait_for(&format!("{status} for {id}"), 0, &[peer], |_, e| {
                e.event == "INSTANCE_CHECK" && e.get("instance") == id && e.line.contains(&output)
            });
            let check = &json(at, &format!("/v1/registrations/{id}"))["checks"][0];
            assert_eq!((&check["health"], &check["output"]), (&json!(health), &json!(output)), "{id}");
            // An advertisement has no degraded state.
            let published = if id == "plain" && status == 429 { "healthy" } else { health };
            wait_until(&format!("{id} to be {published}"), || instance(&cluster, id)["health"] == published);
        }
    }
    for id in ids {
        cluster.wait_for(&format!("the failure of {id}"), 0, &[peer], |_, e| {
            e.event == "SERVICE_UNHEALTHY" && e.get("instance") == id
        });
        let check = format!("{id}:1");
        let own = cluster.seen.iter().filter(|(_, e)| e.get("check") == check);
        let (failures, changes): (Vec<_>, Vec<_>) =
            own.map(|(_, e)| e).partition(|e| e.event == "CHECK_FAILED");
        assert!(failures[0].line.contains(redirect), "{failures:?}");
        let changes: Vec<_> = changes.iter().map(|e| format!("{} {}", e.event, e.get("health"))).collect();
        let expected = "INSTANCE_CHECK unhealthy,INSTANCE_CHECK healthy,SERVICE_HEALTHY ,INSTANCE_CHECK degraded,\
                        INSTANCE_CHECK unhealthy,SERVICE_UNHEALTHY ";
        assert_eq!(changes.join(","), expected, "{id}");
    }
}

#[test]
fn flapping_command_is_held_unhealthy() {
    let mut cluster = seeds(1, &[]);
    let file = cluster.path().join("flap");
    let check =
        format!("cmd:rm {0} 2>/dev/null || ! touch {0} || {{ echo down, again; exit 3; }}", file.display());
    let counts = ["--health-rise", "1", "--health-fall", "1"];
    let args = [&["--service", "web:9", "--health-check", &check], &counts[..], &OFTEN[..]].concat();
    let peer = add_peer(&mut cluster, &args);
    wait_for_reason(&mut cluster, peer, "SERVICE_UNHEALTHY", "hold_seconds=10");
    let failures: Vec<_> =
        cluster.seen.iter().filter(|(_, e)| e.event == "SERVICE_UNHEALTHY").take(4).collect();
    assert_eq!(
        failures.iter().map(|(_, e)| e.get("hold_seconds")).collect::<Vec<_>>(),
        ["0", "0", "5", "10"]
    );
    assert!(failures[0].1.line.contains("the command failed (exit status: 3): down, again"), "{failures:?}");
}

#[test]
fn output_of_a_passing_command_is_not_logged() {
    let mut cluster = seeds(1, &[]);
    let args =
        [&["--service", "web:9", "--health-check", "cmd:echo PRIVATE | tr A-Z a-z"], &OFTEN[..]].concat();
    let peer = add_peer(&mut cluster, &args);
    cluster.wait_for("the result", 0, &[peer], |_, e| {
        e.event == "INSTANCE_CHECK" && e.line.contains("=healthy")
    });
    assert!(cluster.seen.iter().all(|(_, e)| !e.line.contains("private")), "{:?}", cluster.seen);
}

/// Returns whether a process has exited. A zombie has no command line.
pub(super) fn has_ended(id: &str) -> bool {
    std::fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default().is_empty()
}

#[test]
fn hung_command_is_killed_with_its_children() {
    let mut cluster = seeds(1, &[]);
    let file = cluster.path().join("children");
    let check = format!("cmd:sleep 600 & echo $! >> {}; wait", file.display());
    let args = ["--service", "web:9", "--health-check", &check, "--health-timeout", "300ms"];
    let peer = add_peer(&mut cluster, &args);
    wait_for_reason(&mut cluster, peer, "CHECK_FAILED", "the command was killed after 300ms");
    let children = || std::fs::read_to_string(&file).unwrap_or_default();
    wait_until("the end of the first child", || children().lines().next().is_some_and(has_ended));
    wait_for_health(&cluster, "web", false);
    cluster.stop(peer);
}

#[test]
fn running_command_ends_when_its_peer_is_killed() {
    let mut cluster = seeds(1, &[]);
    let file = cluster.path().join("processes");
    let check = format!("cmd:sleep 600 & echo $$ $! > {}; wait", file.display());
    let args = ["--service", "web:9", "--health-check", &check, "--health-timeout", "1h"];
    let peer = add_peer(&mut cluster, &args);
    let read_ids = || std::fs::read_to_string(&file).unwrap_or_default();
    wait_until("the check", || read_ids().ends_with('\n'));
    let ids = read_ids();
    cluster.kill(peer);
    wait_until("the end of the shell and its child", || ids.split_whitespace().all(has_ended));
}

#[test]
fn bad_definition_is_a_one_line_usage_error() {
    let too_many: Vec<String> = (0..=SERVICES_PER_MEMBER_MAX).map(|number| format!("s{number}:80")).collect();
    let too_many = format!("--service={}", too_many.join(","));
    let peer = ["peer", "127.0.0.1:1", "--config", "/nonexistent/config.csv"];
    for (args, cause) in [
        ("--service=web", "expected NAME:PORT"),
        ("--service=web:0", "port 0"),
        ("--service=Web_1:80", "Web_1"),
        ("--service=web:80,web:81", "web is given twice"),
        (&too_many, "the limit is"),
        ("--health-check=tcp", "there is no service; add --service"),
        ("--service=a:1,b:2 --health-check=tcp", "write NAME= before"),
        ("--service=a:1 --health-check=b=tcp", "there is no service b"),
        ("--service=a:1 --health-check=tcp --health-check=http", "already has a check"),
        ("--service=a:1 --health-check=pi\nng", "expected tcp, tcp://HOST:PORT"),
        ("--service=a:1 --health-check=https:a", "expected tcp,"),
        ("--health-interval=9ms", "between 10ms and 1h"),
        ("--health-timeout=61m", "between 10ms and 1h"),
        ("--health-rise=0", "--health-rise"),
        ("--health-fall=101", "--health-fall"),
    ] {
        assert_fails(&run(&peer.into_iter().chain(args.split(' ')).collect::<Vec<_>>()), 2, cause);
    }
    let variables = [("COTERIE_SERVICE", "a:1, b:2"), ("COTERIE_HEALTH_CHECK", "a=cmd:echo 1,2, b=ping")];
    let output = command().args(peer).envs(variables).output().unwrap();
    assert_fails(&output, 2, "--health-check \"b=ping\": expected tcp");
}
