//! Released machine-readable output about services, elections and versions, and the routes that change a peer.

use serde_json::Value;

use super::http::request;
use crate::common::Observed;
use crate::common::http::{get, http_address};
use crate::common::{ClusterLogs, TestCluster, became_true, command, manifest, wait_until};

const TEMPLATE: &str = "{% for m in members %}member {{ m.draining }} {{ m.raw_tags.name }} \
    {{ m.services.web.port }} {{ m.services.web.healthy }}\n{% endfor %}\
    {% for s in services.web %}instance {{ s.address }} {{ s.ip }} {{ s.port }} {{ s.member }} {{ s.incarnation > 0 }} \
    {{ s.tags.name is word }} {{ s.raw_tags.name }}\n{% endfor %}";

/// Runs a command in the cluster's directory. It must succeed.
fn stdout(cluster: &TestCluster, arguments: &[&str]) -> String {
    let output = command().args(arguments).current_dir(cluster.path()).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn add_commands(observed: &mut Observed, cluster: &TestCluster) {
    let run = |line: &str| stdout(cluster, &line.split(' ').collect::<Vec<_>>());
    for command in ["members", "members --versions", "services", "elections", "elections scheduler", "status"]
    {
        let line = format!("{command} --format json");
        observed.add_json(&line, &serde_json::from_str::<Value>(&run(&line)).unwrap());
    }
    for line in ["members --versions --format csv", "services --format csv"] {
        for (position, column) in run(line).lines().next().unwrap().split(',').enumerate() {
            observed.add(format!("{line} column {position} {column}"));
        }
    }
}

/// Records the variables that `coterie lead` sets, with `N` for each number.
fn add_lead_variables(observed: &mut Observed, cluster: &TestCluster) {
    let address = format!("{}:0", cluster.ip);
    let variables = stdout(cluster, &["lead", "backup", "--address", &address, "--", "env"]);
    for variable in variables.lines().filter(|line| line.starts_with("COTERIE_LEAD_")) {
        let mut form: Vec<char> =
            variable.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
        form.dedup_by(|next, previous| (*next, *previous) == ('0', '0'));
        observed.add(format!("lead {}", String::from_iter(form).replace('0', "N")));
    }
}

#[test]
fn released_output_of_services_and_elections_is_produced() {
    let directory = tempfile::tempdir().unwrap();
    let [template, rendered] = ["template", "rendered"].map(|name| directory.path().join(name));
    std::fs::write(&template, TEMPLATE).unwrap();
    let template = format!("--template={}:{}", template.display(), rendered.display());
    let peer = ["--http=0", "--http-monitor=0", "--messages=0", "--tag=name=one", "--service=web:80"];
    let peer = [&peer[..], &["--campaign=scheduler", &template]].concat();
    let mut cluster = TestCluster::prepare(1, 1, &["--http=0"], &peer);
    cluster.start_all();
    cluster.wait_for_all("SERVICES", &[0]);
    // In a new cluster, the seeds can name a candidate once before its lease arrives.
    cluster.wait_for_all("LEADING", &[1]);
    let (ip, peer) = (cluster.ip, cluster.address(1));
    let expected = format!("member false one 80 true\ninstance {ip}:80 {ip} 80 {peer} true true one\n");
    wait_until("the template", || {
        std::fs::read_to_string(&rendered).unwrap_or_default().to_lowercase() == expected
    });

    let mut observed = Observed::default();
    add_commands(&mut observed, &cluster);
    for (role, node) in [("seed", 0), ("peer", 1)] {
        for (route, body) in
            [("PUT /v1/drain", ""), ("DELETE /v1/drain", ""), ("PATCH /v1/tags", r#"{"a": null}"#)]
        {
            request(&mut observed, http_address(&cluster, node), &format!("{role} {route}"), route, body);
        }
    }
    let listening = cluster.whole_log(1).into_iter().find(|event| event.event == "LISTENING").unwrap();
    let monitor = listening.get("http_monitor").parse().unwrap();
    for path in ["/health", "/ready", "/metrics"] {
        wait_until(&format!("{path} on the monitoring port"), || get(monitor, path).0 == 200);
    }
    // The template fails for a member without the service, so this member joins last.
    add_lead_variables(&mut observed, &cluster);
    observed.assert_covers("output.txt", "");
}

#[test]
fn released_template_of_instances_is_rendered() {
    let directory = tempfile::tempdir().unwrap();
    let rendered = directory.path().join("rendered");
    let template = manifest::record("instances.j2");
    let template = format!("--template={}:{}", template.display(), rendered.display());
    let services =
        "--service=web:81,id=a,tag=canary,meta.version=2,weight=5,web:none,id=b,address=web.invalid";
    let tags = ["--tag=ports=80,443", "--literal-tag=query=a=1,b=2"];
    let cluster = TestCluster::form_with_long_timeouts(1, 1, &[&template, services, tags[0], tags[1]]);
    let expected = manifest::lines("instances.txt").join("\n");
    let expected =
        expected.replace("$PEER", &cluster.address(1).to_string()).replace("$IP", &cluster.ip.to_string());
    let read = || std::fs::read_to_string(&rendered).unwrap_or_default().trim().to_lowercase();
    assert!(became_true(|| read() == expected), "{}", read());
}
