//! Released formats of membership changes: server-sent events, hook input, templates and the hosts file.

use std::io::{BufRead, BufReader};

use coterie_bench::stub_peer::StubPeer;
use coterie_common::RunId;
use coterie_common::net::Authenticator;
use coterie_common::net::observer::Observer;
use coterie_common::wire::message::{Joiner, Registration, SessionMessage};
use serde_json::Value;

use super::http::kill_with_jury;
use crate::common::Observed;
use crate::common::http::{http_address, json, member_count, send};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, wait_until};

const TEMPLATE: &str = "{{ epoch > 0 }};{% for m in members %}\
    {{ m.address }} {{ m.ip }} {{ m.port }} {{ m.incarnation > 0 }} {{ m.tags.name }};{% endfor %}";

/// Causes a join, a tag update, a new service, a new instance, a replacement and a leave, in that order.
async fn change_members(cluster: &TestCluster) {
    let seed = cluster.address(0).to_string();
    let member = coterie::join(format!("{}:0", cluster.ip)).seeds([&seed]).tag("name", "a").await.unwrap();
    member.set_tags([("name", "b")]).await.unwrap();
    member.register(coterie::ServiceInstance::new("web", 80)).await.unwrap();
    let mut instance =
        coterie::ServiceInstance::new("api", 81).with_tag("canary").with_metadata("version", "2");
    (instance.health, instance.reason) = (coterie::Health::Degraded, Some("slow".to_owned()));
    member.register(instance).await.unwrap();
    let stub = StubPeer::bind((cluster.ip, 0).into()).unwrap();
    for run in [RunId(1), RunId(2)] {
        stub.set_run_id(run);
        let mut joiner = Joiner::new(stub.address(), run);
        joiner.tags.insert("name".to_owned(), "c".to_owned());
        let is_admitted = |message| match message {
            SessionMessage::Registered(answer) => Some(matches!(answer, Registration::Admitted { .. })),
            _ => None,
        };
        let mut session = Observer::open(&Authenticator::default(), &seed).await.unwrap();
        while !session.request(SessionMessage::Register(joiner.clone()), is_admitted).await.unwrap() {}
    }
    member.leave().await;
}

/// Records an event, and each of its changes under the name of its kind.
fn add_event(observed: &mut Observed, source: &str, name: &str, mut event: Value) {
    let changes = event.get_mut("changes").and_then(Value::as_array_mut).map(std::mem::take);
    for change in changes.unwrap_or_default() {
        observed.add_json(&format!("{source} change {}", change["what"].as_str().unwrap()), &change);
    }
    observed.add_json(&format!("{source} event {name}"), &event);
}

#[test]
fn released_event_and_hook_formats_are_produced() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    let read = |name: &str| std::fs::read_to_string(file(name)).unwrap_or_default();
    std::fs::write(file("template"), TEMPLATE).unwrap();
    let arguments = [
        "--http=0".to_owned(),
        format!("--on-event=cat >> {}", file("events")),
        format!("--on-death=cat >> {}", file("deaths")),
        format!("--on-death-file={}", file("checkpoint")),
        format!("--on-file-change=cat >> {}", file("writes")),
        format!("--template={}:{}", file("template"), file("rendered")),
        format!("--hosts-file={}", file("hosts")),
    ];
    let seed_arguments = arguments.each_ref().map(String::as_str);
    let mut cluster = TestCluster::prepare(1, 3, &seed_arguments, &["--messages=0", "--tag=name=web"]);
    cluster.start_all();
    // --on-event gets one whole view, at the seed's start. After a restart that view has members.
    cluster.stop(0);
    let mark = cluster.mark();
    cluster.start(0);
    cluster.wait_for("the seed to lead again", mark, &[0], |_, event| event.event == "LEADER");
    let seed = http_address(&cluster, 0);
    wait_until("the hooks to start", || member_count(seed) == 3 && !read("checkpoint").is_empty());
    let peer = cluster.address(1);
    let line = format!(";{peer} {} {} true web;", peer.ip(), peer.port());
    wait_until("the template", || {
        let rendered = read("rendered").to_lowercase();
        rendered.starts_with("true;") && rendered.contains(&line)
    });
    wait_until("the hosts file", || read("hosts").contains(&format!("{}\tweb\n", peer.ip())));

    let stream = BufReader::new(send(seed, "GET /v1/events HTTP/1.1", ""));
    let mut lines = stream.lines().map(Result::unwrap).peekable();
    // The stream must have sent its first view before anything changes.
    while !lines.peek().unwrap().starts_with("event: ") {
        lines.next();
    }
    let death = kill_with_jury(&mut cluster, 3, seed);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async { tokio::time::timeout(DEADLINE, change_members(&cluster)).await.unwrap() });

    let mut observed = Observed::default();
    let mut name = String::new();
    let mut first_id = None;
    for line in lines {
        match line.split_once(": ") {
            Some(("event", value)) => value.clone_into(&mut name),
            Some(("id", id)) => drop(first_id.get_or_insert(id.to_owned())),
            Some(("data", data)) => {
                add_event(&mut observed, "sse", &name, serde_json::from_str(data).unwrap());
                if data.contains("\"left\"") {
                    break;
                }
            }
            _ => {}
        }
    }
    let resume = format!("GET /v1/events HTTP/1.1\r\nLast-Event-ID: {}", first_id.unwrap());
    let mut resumed = BufReader::new(send(seed, &resume, "")).lines().map(Result::unwrap);
    observed.add(format!("sse Last-Event-ID {}", resumed.find(|line| line.starts_with("event: ")).unwrap()));
    for end in json(seed, "/v1/ended").as_array().unwrap() {
        observed.add(format!("GET /v1/ended how={}", end["how"].as_str().unwrap()));
    }
    let complete_lines = |name: &str| -> Vec<Value> {
        let text = read(name);
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    wait_until("--on-event to receive the leave", || {
        complete_lines("events").iter().any(|event| event.to_string().contains("\"left\""))
    });
    for event in complete_lines("events") {
        add_event(&mut observed, "on-event", event["event"].clone().as_str().unwrap(), event);
    }
    wait_until("--on-death to receive the death", || {
        complete_lines("deaths").iter().any(|input| input["incarnation"] == death["incarnation"])
    });
    complete_lines("deaths").iter().for_each(|input| observed.add_json("on-death", input));
    wait_until("--on-file-change to run", || !complete_lines("writes").is_empty());
    observed.add_json("on-file-change", &complete_lines("writes")[0]);
    observed.assert_covers("events.txt", "");
}
