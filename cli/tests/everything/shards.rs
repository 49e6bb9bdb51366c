//! The command and the routes of shard groups. `web` owns all shards, because the other candidate is draining.

use serde_json::{Value, json};

use super::fixture::{Fixture, WEB};
use super::reports::{wait_for_json, wait_for_lines};

fn group_json(fixture: &Fixture) -> Value {
    let candidate =
        json!({"address": fixture.cluster.address(WEB).to_string(), "owned": 4, "hanging": false});
    json!({"group": "jobs", "shards": 4, "unowned": 0, "releasing": 0, "candidates": [candidate]})
}

fn owners_json(fixture: &Fixture) -> Value {
    let web = fixture.members.iter().find(|it| it.address == fixture.cluster.address(WEB)).unwrap();
    let owner =
        json!({"address": web.address.to_string(), "incarnation": web.incarnation, "releasing": false});
    json!({"owners": Value::from_iter((0..4).map(|shard| json!({"shard": shard, "owner": owner})))})
}

pub(super) fn text(fixture: &mut Fixture, name: &str) {
    let web = fixture.cluster.address(WEB);
    let group = "jobs shards=4 candidates=1 unowned=0 releasing=0 epoch=*".to_owned();
    wait_for_lines(fixture, name, [group.clone()]);
    let candidate = format!("{web} incarnation=* owned=4 releasing=0 name=web");
    wait_for_lines(fixture, &format!("{name} jobs"), [group, candidate]);
    wait_for_lines(fixture, &format!("{name} jobs --key a"), [format!("jobs shard=* owner={web} *")]);
    fixture.assert_fails(&format!("{name} jobs --shard 4"), "its shards are 0 to 3");
}

pub(super) fn json(fixture: &mut Fixture, name: &str) {
    wait_for_json(fixture, &format!("{name} --linearizable"), &json!({"groups": [group_json(fixture)]}));
    wait_for_json(fixture, &format!("{name} jobs --owners"), &owners_json(fixture));
}

pub(super) fn groups(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_json(name, &json!({"groups": [group_json(fixture)]}));
}

pub(super) fn group(fixture: &mut Fixture, name: &str) {
    fixture.wait_for_json(&name.replace("{name}", "jobs"), &group_json(fixture));
    fixture.wait_for_json(&name.replace("{name}", "absent"), &json!({"shards": 0, "candidates": []}));
}

pub(super) fn owners(fixture: &mut Fixture, _: &str) {
    wait_for_owners(fixture);
}

/// Waits until every seed and peer names the present incarnation of `web` as the owner of all shards.
pub(super) fn wait_for_owners(fixture: &Fixture) {
    fixture.wait_for_json("GET /v1/shard-groups/jobs/owners?epoch=0&wait=10s", &owners_json(fixture));
}
