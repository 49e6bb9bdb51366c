//! The HTTP routes that change nothing. Every seed and peer must give the same answer.

use std::fmt::Display;

use coterie_common::Version;
use serde_json::{Value, json};

use super::fixture::{DRAINED, Expected, Fixture, Protocol, WEB, fits, latest_build};
use super::reports::is_evidence;
use crate::common::http::get;

/// Replaces the parameter at the end of a route.
fn with(route: &str, value: impl Display) -> String {
    format!("{}{value}", route.split_once('{').unwrap().0)
}

fn parse(body: &str) -> Value {
    serde_json::from_str(body).unwrap()
}

pub(super) fn health(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_body(name, "ok", |body| body == "ok\n");
}

pub(super) fn ready(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_body(name, "ready", |body| body == "ready\n");
}

pub(super) fn metrics(fixture: &mut Fixture, name: &str) {
    let members = format!("\ncoterie_members {}\n", fixture.members.len());
    fixture.wait_for_body(name, &members, |body| {
        body.contains(&members) && body.contains("\ncoterie_ready 1\n")
    });
    for (node, sample) in [
        (0, format!("coterie_cluster_version {}\n", Version::LATEST)),
        (0, "coterie_members_died_total 1\n".to_owned()),
        (0, "coterie_election_leader{election=\"scheduler\"".to_owned()),
        (WEB, "coterie_election_leading{election=\"scheduler\"} 1\n".to_owned()),
        (WEB, "coterie_service_healthy{service=\"web\"} 1\n".to_owned()),
        (WEB, "coterie_draining 0\n".to_owned()),
        (DRAINED, "coterie_draining 1\n".to_owned()),
    ] {
        let read = || get(fixture.http(node), "/metrics").2;
        fixture.wait_for(&sample, read, |body| body.contains(&format!("\n{sample}")));
    }
}

pub(super) fn view(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_json(name, &fixture.view_json());
    let first = parse(&get(fixture.http(0), "/v1/view").2);
    assert!(first["cluster_id"].is_string(), "{first}");
    fixture.wait_for_json(&format!("{name}?epoch=0&wait=10s"), &first);
}

pub(super) fn members(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_json(name, &fixture.view_json()["members"]);
    let drained = fixture.member("drained").json();
    fixture.wait_for_json(&format!("{name}?tag=name=drained"), &json!([drained]));
}

pub(super) fn member(fixture: &mut Fixture, name: &str) {
    for member in &fixture.members {
        fixture.wait_for_json(&with(name, member.address), &member.json());
    }
    let expected = json!({"incarnation": null, "ended": [death_json(fixture)]});
    fixture.wait_for_json(&with(name, fixture.dead.address), &expected);
}

pub(super) fn services(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_json(name, &json!({"services": [fixture.service_json()]}));
}

pub(super) fn service(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_json(&with(name, "web"), &fixture.service_json());
    let available = fixture.instances().filter(|member| !member.is_draining).map(Expected::instance_json);
    fixture
        .wait_for_json(&with(name, "web?available=true"), &json!({"instances": Value::from_iter(available)}));
    fixture.wait_for_json(&with(name, "api"), &json!({"instances": []}));
}

pub(super) fn targets(fixture: &mut Fixture, name: &str) {
    let group = |member: &Expected| {
        json!({"targets": [member.instance_address()], "labels": {
            "__meta_coterie_service": "web",
            "__meta_coterie_member": member.address.to_string(),
            "__meta_coterie_available": (!member.is_draining).to_string(),
            "__meta_coterie_tag_name": member.name,
        }})
    };
    fixture.wait_for_json(name, &fixture.instances().map(group).collect());
}

pub(super) fn elections(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_json(&format!("{name}?epoch=0&wait=10s"), &fixture.elections_json());
}

pub(super) fn election(fixture: &mut Fixture, name: &str) {
    for leader in fixture.leaders() {
        fixture.wait_for_json(&with(name, leader.leads.unwrap()), &leader.election_json());
    }
    fixture.wait_for_json(&with(name, "vacant"), &json!({"leader": null}));
}

fn death_json(fixture: &Fixture) -> Value {
    let dead = &fixture.dead;
    json!({"address": dead.address.to_string(), "incarnation": dead.incarnation, "tags": dead.tags(), "how": "died",
        "certainty": "refused"})
}

pub(super) fn departures(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_json(name, &json!([death_json(fixture)]));
}

pub(super) fn death(fixture: &mut Fixture, name: &str) {
    let request = with(name, fixture.dead.incarnation);
    fixture.wait_for_body(&request, "the evidence", |body| is_evidence(fixture, &parse(body)));
}

/// A member's incarnation is the epoch of its join.
pub(super) fn epochs(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_body(name, "the time of each join", |body| {
        let epochs = parse(body);
        let has_time = |member: &Expected| {
            epochs
                .as_array()
                .unwrap()
                .iter()
                .any(|it| it["epoch"] == member.incarnation && it["at"].is_string())
        };
        fixture.members.iter().all(has_time)
    });
}

/// Returns whether the list `key` of `body` has one entry for each of `expected`, in any order.
fn has_entries(body: &Value, key: &str, expected: &[Value]) -> bool {
    let found = body[key].as_array().unwrap();
    found.len() == expected.len() && expected.iter().all(|entry| found.iter().any(|found| fits(found, entry)))
}

pub(super) fn seeds(fixture: &mut Fixture, name: &str) {
    let status = json!({"members": fixture.members.len(), "cluster_version": Version::LATEST.0,
        "build": latest_build(), "health_warnings": []});
    let names = fixture.seed_names();
    let seeds: Vec<Value> =
        names.iter().map(|seed| json!({"seed": seed, "votes": true, "status": status})).collect();
    fixture.wait_for_body(name, &seeds, |body| {
        let body = parse(body);
        has_entries(&body, "seeds", &seeds) && names.iter().any(|seed| body["leader"] == *seed)
    });
}

pub(super) fn problems(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_body(name, "only the dead member's service, and notes", |body| {
        let is_expected = |it: &Value| it["severity"] == "note" || it["names"] == json!(["api"]);
        let list = parse(body);
        let problems = list["problems"].as_array().unwrap();
        problems.iter().all(is_expected) && problems.iter().any(|it| it["names"] == json!(["api"]))
    });
}

pub(super) fn versions(fixture: &mut Fixture, name: &str) {
    let member = |it: &Expected| json!({"address": it.address.to_string(), "build": it.build_json()});
    let members: Value = fixture.members.iter().map(member).collect();
    let seeds = vec![json!({"build": latest_build()}); 3];
    fixture.wait_for_json(
        name,
        &json!({"cluster_version": Version::LATEST.0, "seeds": seeds, "members": members}),
    );
}

/// Members that use the JSON protocol report no links.
pub(super) fn overlay(fixture: &mut Fixture, name: &str) {
    let is_member =
        |address: &Value| fixture.members.iter().any(|member| *address == member.address.to_string());
    fixture.wait_for_body(name, "links between members", |body| {
        let links = parse(body);
        let is_linked = |member: &Expected| {
            links[member.address.to_string()]
                .as_array()
                .is_some_and(|to| !to.is_empty() && to.iter().all(is_member))
        };
        fixture.members.iter().filter(|member| member.protocol != Protocol::Json).all(is_linked)
    });
}

pub(super) fn agreement(fixture: &mut Fixture, name: &str) {
    let without_digest = fixture.members.iter().filter(|member| member.protocol == Protocol::Json);
    let unverified: Value = without_digest.map(|member| member.address.to_string()).collect();
    let nodes = fixture.seeds.len() + fixture.members.len();
    fixture.wait_for_json(
        name,
        &json!({"nodes": nodes, "behind": [], "diverged": [], "unverified": unverified}),
    );
}

pub(super) fn orders(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_json(name, &json!({"taken": false, "names": {}}));
}

pub(super) fn order(fixture: &mut Fixture, name: &str) {
    for node in fixture.servers() {
        let (status, body) = fixture.write(node, name, "kill p1");
        assert!(status == 404 && body.contains("only on seeds that `coterie up` started"), "{status} {body}");
    }
}
