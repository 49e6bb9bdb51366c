//! Text that a member chooses stays text in every output.

use std::io::{BufRead, BufReader};

use serde_json::Value;

use crate::common::http::{get, http_address, http_request, send};
use crate::common::{ClusterLogs, TestCluster, run, wait_until};

/// Text that would start a line, clear a terminal, reverse the rest of a line and run a command.
const TEXT: &str = "x\nforged\r\u{1b}[2J\u{9b}2J\u{85}\u{2028}\u{202e}\"$(touch ran)";

fn assert_inert(what: &str, output: &str) {
    assert!(output.contains("forged"), "{what} lacks the text: {output:?}");
    let has_control = output.contains(['\r', '\u{1b}', '\u{9b}', '\u{85}', '\u{2028}', '\u{202e}']);
    assert!(!has_control && !output.contains("\nforged"), "{what}: {output:?}");
}

#[test]
fn tags_and_broadcasts_are_escaped_everywhere() {
    let files = tempfile::tempdir().unwrap();
    let at = |name: &str| files.path().join(name).display().to_string();
    let read = |name: &str| std::fs::read_to_string(at(name)).unwrap_or_default();
    std::fs::write(at("in"), "{% for m in members %}server {{ m.tags.name }}\n{% endfor %}").unwrap();
    let template = format!("{}:{}", at("in"), at("out"));
    let on_event = format!("cd {}; env > environment; cat >> events", at(""));
    let hooks = ["--template", &template, "--hosts-file", &at("hosts"), "--on-event", &on_event];
    let on_death = ["--on-death", &format!("cat > {}", at("death")), "--http", "0"];
    let tags = [format!("name={TEXT}"), format!("@{TEXT}=1")];
    let peer_args = ["--tag", &tags[0], "--tag", &tags[1], "--campaign", "jobs", "--messages", "0"];
    let mut cluster = TestCluster::prepare(1, 2, &[&hooks[..], &on_death].concat(), &peer_args);
    cluster.start_all();
    let (seed, http) = (cluster.socket(0).to_string(), http_address(&cluster, 0));
    let output = |args: &[&str]| String::from_utf8(run(&[args, &["--seed", &seed]].concat()).stdout).unwrap();

    wait_until("a leader", || output(&["elections"]).contains("token="));
    for args in [
        &["members"][..],
        &["members", "--format", "json"],
        &["members", "--format", "csv"],
        &["elections"],
        &["elections", "--format", "json"],
        &["top"],
    ] {
        assert_inert(&args.join(" "), &output(args));
    }
    let members: Value = serde_json::from_str(&output(&["members", "--format", "json"])).unwrap();
    assert_eq!(members["members"][0]["tags"]["name"], TEXT);
    assert!(output(&["members", "--format", "csv"]).contains(r#","""@x"#), "a cell must not start with @");

    let mut stream = BufReader::new(send(http, "GET /v1/events HTTP/1.1", "")).lines().map_while(Result::ok);
    assert_inert("the event stream", &stream.find(|line| line.starts_with("data: ")).unwrap());
    assert!(!get(http, "/metrics").2.contains("forged") && !get(http, "/v1/view").1.contains("forged"));

    wait_until("the broadcast", || {
        http_request(http, "POST /v1/broadcast HTTP/1.1", TEXT);
        cluster.whole_log(1).iter().any(|event| event.event == "GOSSIP" && event.get("content") == TEXT)
    });
    assert_inert("the event log", &std::fs::read_to_string(&cluster.cluster.nodes[1].record.log).unwrap());

    cluster.kill(2);
    wait_until("the hooks", || read("death").ends_with('\n') && read("events").contains("\"died\""));
    ["out", "events", "death"].into_iter().for_each(|file| assert_inert(file, &read(file)));
    assert_eq!(serde_json::from_str::<Value>(&read("death")).unwrap()["tags"]["name"], TEXT);
    assert!(read("hosts").contains("\tpeer-127-") && !read("hosts").contains("forged"));
    assert!(!read("environment").contains("forged") && !files.path().join("ran").exists());
    assert!(!cluster.stderr().contains("\nforged"));
}
