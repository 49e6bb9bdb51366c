//! The commands that only read.

use coterie_common::Version;
use coterie_common::identity::seed_list::SeedList;
use serde_json::{Value, json};

use super::fixture::{Expected, Fixture, LEASE, Protocol, RELEASE, fits, latest_build};

/// Returns whether `text` matches `pattern`, in which `*` stands for any text.
fn matches(text: &str, pattern: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return text == pattern };
    let Some(text) = text.strip_prefix(start) else { return false };
    (0..=text.len()).filter_map(|skipped| text.get(skipped..)).any(|text| matches(text, rest))
}

/// Waits until a command prints exactly one line for each pattern.
#[track_caller]
pub(super) fn wait_for_lines(fixture: &Fixture, line: &str, patterns: impl IntoIterator<Item = String>) {
    let patterns: Vec<String> = patterns.into_iter().collect();
    let is_expected = |text: &String| {
        text.lines().count() == patterns.len()
            && text.lines().zip(&patterns).all(|(line, it)| matches(line, it))
    };
    fixture.wait_for(&patterns, || fixture.stdout(line), is_expected);
}

/// Waits until each pattern matches one of a command's lines.
#[track_caller]
fn wait_for_some_lines(fixture: &Fixture, line: &str, patterns: impl IntoIterator<Item = String>) {
    let patterns: Vec<String> = patterns.into_iter().collect();
    let is_expected = |text: &String| patterns.iter().all(|it| text.lines().any(|line| matches(line, it)));
    fixture.wait_for(&patterns, || fixture.stdout(line), is_expected);
}

#[track_caller]
pub(super) fn wait_for_json(fixture: &Fixture, line: &str, expected: &Value) -> Value {
    let read = || serde_json::from_str::<Value>(&fixture.stdout(line)).unwrap();
    fixture.wait_for(expected.to_string(), read, |found| fits(found, expected))
}

fn with_head(head: &str, rows: impl Iterator<Item = String>) -> Vec<String> {
    [head.to_owned()].into_iter().chain(rows).collect()
}

fn latest_versions() -> String {
    format!("versions={}-{} release={RELEASE}", Version::OLDEST, Version::LATEST)
}

pub(super) fn check_seeds(fixture: &mut Fixture, name: &str) {
    for seed in fixture.seed_names() {
        fixture.wait_for_success(&format!("{name} --check {seed}"));
    }
}

pub(super) fn check_peers(fixture: &mut Fixture, name: &str) {
    for member in fixture.members.iter().filter(|member| member.protocol != Protocol::Json) {
        fixture.wait_for_success(&format!("{name} --check {}", member.address));
    }
    assert_eq!(fixture.run(&format!("{name} --check {}", fixture.dead.address)).status.code(), Some(1));
}

pub(super) fn members_table(fixture: &mut Fixture, name: &str) {
    let row = |member: &Expected| {
        let Expected { address, incarnation, .. } = member;
        let versions = match member.protocol {
            Protocol::Latest => latest_versions(),
            Protocol::Oldest => format!("versions={} release={RELEASE}", Version::OLDEST),
            Protocol::Json => "versions=json release=json".to_owned(),
        };
        let draining = if member.is_draining { " draining" } else { "" };
        // The upgrade has made every member a holder.
        let lease = format!(" lease={LEASE}");
        format!(
            "{address} incarnation={incarnation} degree=* {versions}{lease}{draining}{}",
            member.tags_text()
        )
    };
    let head = format!("epoch *, {} members", fixture.members.len());
    wait_for_lines(fixture, &format!("{name} --versions"), with_head(&head, fixture.members.iter().map(row)));
}

pub(super) fn members_json(fixture: &mut Fixture, name: &str) {
    wait_for_json(fixture, &format!("{name} --linearizable"), &fixture.view_json());
    let line = format!("{name} --versions --tag name=older");
    let older = fixture.member("older");
    let expected = json!({"members": [{"address": older.address.to_string(), "build": older.build_json()}]});
    wait_for_json(fixture, &line, &expected);
}

pub(super) fn members_csv(fixture: &mut Fixture, name: &str) {
    let row = |it: &Expected| format!("{},{},*,{}", it.address, it.incarnation, it.tags_text().trim());
    wait_for_lines(
        fixture,
        name,
        with_head("address,incarnation,degree,tags", fixture.members.iter().map(row)),
    );
}

pub(super) fn services_table(fixture: &mut Fixture, name: &str) {
    let row = |member: &Expected| {
        let Expected { address, is_draining, .. } = member;
        let (instance, tags) = (member.instance_address(), member.tags_text());
        format!("web {instance} member={address} healthy=true draining={is_draining}{tags}")
    };
    let count = fixture.instances().count();
    let head = format!("epoch *, {count} instances, {} available", count - 1);
    wait_for_lines(fixture, name, with_head(&head, fixture.instances().map(row)));
}

pub(super) fn services_json(fixture: &mut Fixture, name: &str) {
    wait_for_json(fixture, &format!("{name} --linearizable"), &json!({"services": [fixture.service_json()]}));
    wait_for_json(fixture, &format!("{name} api"), &json!({"services": []}));
}

pub(super) fn services_csv(fixture: &mut Fixture, name: &str) {
    let row = |it: &Expected| {
        format!("web,{},{},{},true,{}", it.instance_address(), it.address, it.incarnation, it.is_draining)
    };
    let head = "service,address,member,incarnation,healthy,draining";
    wait_for_lines(fixture, name, with_head(head, fixture.instances().map(row)));
}

pub(super) fn elections_text(fixture: &mut Fixture, name: &str) {
    let row = |leader: &Expected| {
        let Expected { address, incarnation, .. } = leader;
        format!(
            "{} leader={address} incarnation={incarnation} token=*{}",
            leader.leads.unwrap(),
            leader.tags_text()
        )
    };
    wait_for_lines(fixture, name, fixture.leaders().into_iter().map(row));
}

pub(super) fn elections_json(fixture: &mut Fixture, name: &str) {
    wait_for_json(fixture, &format!("{name} --linearizable"), &fixture.elections_json());
    let expected = fixture.member("web").election_json();
    let election = wait_for_json(fixture, &format!("{name} scheduler"), &expected);
    let is_first_leader = |event: &&(usize, coterie_local_cluster::LogEvent)| event.1.event == "LEADING";
    let (_, former) = fixture.cluster.seen.iter().find(is_first_leader).unwrap();
    assert!(
        election["leader"]["token"].as_u64() > former.number("token"),
        "{election} after {}",
        former.line
    );
}

pub(super) fn status_text(fixture: &mut Fixture, name: &str) {
    let summary = [
        "3 of 3 voters available".to_owned(),
        format!("epoch *, {} members, * sessions", fixture.members.len()),
        format!("versions: cluster version {}", Version::LATEST),
    ];
    let seeds = fixture.seed_names().into_iter().map(|seed| format!("  {seed} {}", latest_versions()));
    wait_for_some_lines(fixture, &format!("{name} --explain"), seeds.chain(summary));
}

pub(super) fn status_json(fixture: &mut Fixture, name: &str) {
    let seeds = vec![json!({"votes": true, "build": latest_build(), "error": null}); 3];
    let expected = json!({"members": fixture.members.len(), "voters": 3, "voters_available": 3, "seeds": seeds,
        "cluster_version": Version::LATEST.0, "health_warnings": [], "suspected": []});
    wait_for_json(fixture, name, &expected);
}

pub(super) fn status_seed_list(fixture: &mut Fixture, name: &str) {
    let parse = |text: &str| {
        let seeds = SeedList::parse("config.csv", text).unwrap().seeds;
        seeds.iter().map(|seed| (seed.to_string(), seed.key)).collect::<std::collections::BTreeMap<_, _>>()
    };
    let file = std::fs::read_to_string(fixture.cluster.path().join("config.csv")).unwrap();
    assert_eq!(parse(&fixture.stdout(name)), parse(&file));
}

/// Returns the first event of the last shard, which `web` got as the first candidate.
fn shard_history(fixture: &mut Fixture) -> Value {
    let owner = json!({"address": fixture.member("web").address.to_string()});
    json!({"gaps": [], "events": [{"kind": "shards_granted", "shards": [3], "member": owner}]})
}

pub(super) fn history_route(fixture: &mut Fixture, name: &str) {
    let expected = shard_history(fixture);
    fixture.wait_for_json(&format!("{name}?shard_group=jobs&shard=3&limit=1"), &expected);
}

pub(super) fn explain_text(fixture: &mut Fixture, name: &str) {
    let text = fixture.stdout(name);
    assert!(text.lines().next().unwrap().contains(&fixture.dead.address.to_string()), "{text}");
    let voters = fixture.seed_names().into_iter().filter(|seed| text.contains(seed));
    assert!(voters.count() >= 2, "{text}");
    let alive = fixture.member("web").address;
    fixture.assert_fails(&format!("{name} {alive}"), "has no record of that death");
    let upgrade =
        format!("*: the cluster version rose to {}; cause: an operator's request; actor: *", Version::LATEST);
    wait_for_some_lines(fixture, &format!("{name} --cluster"), [upgrade]);
}

pub(super) fn explain_json(fixture: &mut Fixture, name: &str) {
    let read = || {
        serde_json::from_str::<Value>(&fixture.stdout(&format!("{name} {}", fixture.dead.address))).unwrap()
    };
    fixture.wait_for("the evidence", read, |evidence| is_evidence(fixture, evidence));
}

/// Returns whether `evidence` has a quorum's findings on the dead member, and the times from the Rust members.
pub(super) fn is_evidence(fixture: &Fixture, evidence: &Value) -> bool {
    let Expected { address, incarnation, .. } = fixture.dead;
    let list = |key: &str| evidence[key].as_array().into_iter().flatten();
    let was_member = |member: &&Expected| Some(member.incarnation) < evidence["epoch"].as_u64();
    let has_confirmed =
        |member: &Expected| list("confirmed").any(|it| it["node"] == member.address.to_string());
    fits(evidence, &json!({"address": address.to_string(), "incarnation": incarnation}))
        && list("seeds").filter(|seed| seed["finding"] == "refused").count() >= 2
        && fixture.members.iter().filter(was_member).all(has_confirmed)
}

pub(super) fn explain_perfetto(fixture: &mut Fixture, name: &str) {
    let trace: Value = serde_json::from_str(&fixture.stdout(name)).unwrap();
    let spans = trace["traceEvents"].as_array().unwrap().iter().filter(|event| event["ph"] == "X");
    assert!(spans.count() >= 2, "{trace}");
    assert!(fixture.seed_names().iter().any(|seed| trace.to_string().contains(seed)), "{trace}");
}

pub(super) fn explain_shiviz(fixture: &mut Fixture, name: &str) {
    let log = fixture.stdout(name);
    assert!(log.lines().last().unwrap().starts_with("commits epoch "), "{log}");
    assert!(fixture.seed_names().iter().any(|seed| log.contains(seed)), "{log}");
}

pub(super) fn top(fixture: &mut Fixture, name: &str) {
    let row = |it: &Expected| format!("{} * {} *{}", it.address, it.incarnation, it.tags_text());
    let mut patterns = with_head("3 of 3 seeds answer, leader *", fixture.members.iter().map(row));
    patterns.push(format!("epoch *, {} members, *", fixture.members.len()));
    wait_for_some_lines(fixture, name, patterns);
}

pub(super) fn reach(fixture: &mut Fixture, name: &str) {
    let nodes = fixture.seeds.len() + fixture.members.len();
    let text = fixture.wait_for_success(name);
    assert!(text.starts_with(&format!("{nodes} of {nodes} nodes are ready")), "{text}");
}

pub(super) fn rtt(fixture: &mut Fixture, name: &str) {
    let from = fixture.member("drained").address;
    for Expected { address: to, protocol, .. } in
        fixture.members.iter().filter(|member| member.address != from)
    {
        let back = if *protocol == Protocol::Json { "not measured*" } else { "* ms" };
        let text = fixture.wait_for_success(&format!("{name} {from} {to}"));
        assert!(matches(&text, &format!("{from} to {to}: * ms\n{to} to {from}: {back}\n")), "{text}");
    }
}

pub(super) fn tokens_text(fixture: &mut Fixture, name: &str) {
    let text = fixture.stdout(name);
    // The read-only token may be listed first.
    let line = text.lines().find(|line| line.contains(" unscoped ")).unwrap_or_else(|| panic!("{text}"));
    let row: Vec<&str> = line.split_whitespace().collect();
    assert_eq!([row[2], row[3], row[7]], ["unscoped", "valid", &fixture.members.len().to_string()], "{text}");
}

pub(super) fn tokens_json(fixture: &mut Fixture, name: &str) {
    let list: Value = serde_json::from_str(&fixture.stdout(name)).unwrap();
    let members: Vec<String> = fixture.members.iter().map(|member| member.address.to_string()).collect();
    let of_tokens = list["tokens"].as_array().unwrap().iter().map(|token| &token["members"]);
    assert_eq!(of_tokens.filter(|it| **it != json!([])).collect::<Vec<_>>(), [&json!(members)]);
}

/// The checks of the host, such as the permission to send ICMP, may fail.
pub(super) fn doctor(fixture: &mut Fixture, name: &str) {
    let is_fine = |text: &str, seed: &String| {
        text.contains(&format!("ok    {seed} answers and agrees"))
            && !text.lines().any(|line| line.starts_with("FAIL") && line.contains(seed))
    };
    let read = || String::from_utf8(fixture.run(name).stdout).unwrap();
    fixture.wait_for("no fault of a seed", read, |text| {
        fixture.seed_names().iter().all(|seed| is_fine(text, seed))
    });
}

pub(super) fn can_stop(fixture: &mut Fixture, name: &str) {
    for seed in fixture.seed_names() {
        assert_eq!(fixture.wait_for_success(&format!("{name} {seed}")), format!("{seed} can be stopped\n"));
    }
}
