//! Services come from the files of `--services-dir`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use super::{Fixture, PEER, expect, register};
use crate::common::http::{get, json};
use crate::common::{ClusterLogs, command, wait_until};

fn start(directory: &Path, more: &[&str]) -> Fixture {
    Fixture::start(&[], &[&["--consul", "0", "--services-dir", directory.to_str().unwrap()], more].concat())
}

fn service(id: &str, rest: &str) -> String {
    format!("service {{\n  name = \"web\"\n  id = \"{id}\"\n  {rest}\n}}\n")
}

fn wait_for_warnings(fixture: &Fixture, count: usize) {
    let line = format!("coterie_health_warnings {count}\n");
    wait_until(&line, || get(fixture.http(), "/metrics").2.contains(&line));
}

/// Replaces all files at once, as Kubernetes updates a mounted ConfigMap.
fn mount(directory: &Path, generation: u32, files: &[(&str, String)]) {
    let data = format!("..{generation}");
    fs::create_dir(directory.join(&data)).unwrap();
    for (name, text) in files {
        fs::write(directory.join(&data).join(name), text).unwrap();
    }
    symlink(data, directory.join("..data_tmp")).unwrap();
    fs::rename(directory.join("..data_tmp"), directory.join("..data")).unwrap();
    for (name, _) in files.iter().filter(|(name, _)| !directory.join(name).exists()) {
        symlink(format!("..data/{name}"), directory.join(name)).unwrap();
    }
}

#[test]
fn edits_apply_and_leave_other_instances_alone() {
    let directory = tempfile::tempdir().unwrap();
    let with_ttl = service("a", "check { ttl = \"1h\" }");
    mount(directory.path(), 1, &[("a.hcl", with_ttl.clone()), ("b.hcl", service("b", ""))]);
    let fixture = start(directory.path(), &[]);
    fixture.wait_for(&["a unhealthy", "b healthy"]);
    expect(fixture.http(), "PUT /v1/registrations/a/health", "", 204, "");
    expect(fixture.http(), "DELETE /v1/registrations/a", "", 409, "belongs to --services-dir");
    expect(fixture.http(), "PUT /v1/registrations/b", r#"{"service": "web"}"#, 409, "edit its file");

    let invalid =
        [("a.hcl", with_ttl.clone()), ("b.hcl", service("c", "")), ("z.hcl", service("z", "prot = 1"))];
    mount(directory.path(), 2, &invalid);
    wait_until("the warning", || {
        fixture.cluster.stderr().contains(r#"z.hcl:4: the field "prot" is unknown"#)
    });
    wait_for_warnings(&fixture, 1);
    assert_eq!(json(fixture.http(), "/v1/registrations")[1]["id"], "b");

    fs::remove_file(directory.path().join("z.hcl")).unwrap();
    fixture.wait_for(&["a healthy", "c healthy"]);
    wait_for_warnings(&fixture, 0);
    let log = fixture.cluster.whole_log(PEER);
    assert_eq!(
        log.iter().filter(|it| it.event == "INSTANCE_REGISTERED" && it.get("instance") == "a").count(),
        1
    );
}

#[test]
fn conflict_with_a_registration_changes_nothing_until_that_is_gone() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = start(directory.path(), &[]);
    register(
        fixture.http(),
        "x",
        &serde_json::json!({"service": "web", "checks": [{"id": "up", "ttl": "1h"}]}),
    );
    let text = service("a", "") + &service("b", "check { id = \"up\" ttl = \"1h\" status = \"passing\" }");
    fs::write(directory.path().join("web.hcl"), text).unwrap();
    wait_until("the warning", || {
        fixture.cluster.stderr().contains("web.hcl:6: instance \"x\" already has a check")
    });
    assert_eq!(json(fixture.http(), "/v1/registrations").as_array().unwrap().len(), 1);
    expect(fixture.http(), "DELETE /v1/registrations/x", "", 204, "");
    fixture.wait_for(&["a healthy", "b healthy"]);
}

#[test]
fn exit_status_of_a_script_is_the_health() {
    let directory = tempfile::tempdir().unwrap();
    let script = |status: u8| {
        let check =
            format!("check {{ args = [\"sh\", \"-c\", \"echo result; exit {status}\"] interval = \"1s\" }}");
        service(&status.to_string(), &check)
    };
    fs::write(directory.path().join("web.hcl"), [0, 1, 2].map(script).concat()).unwrap();
    let fixture = start(directory.path(), &["--enable-script-checks"]);
    fixture.wait_for(&["0 healthy", "1 degraded", "2 unhealthy"]);
    let check = &json(fixture.http(), "/v1/registrations/0")["checks"][0];
    assert_eq!([&check["kind"], &check["output"]], ["script", "result"]);
}

#[test]
fn restart_keeps_the_state_of_declared_instances_but_no_definition() {
    let (directory, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (definitions, file) = (directory.path().join("web.hcl"), state.path().join("file"));
    let with_ttl = service("a", "check { ttl = \"1h\" }");
    fs::write(&definitions, with_ttl.clone() + &service("b", "")).unwrap();
    let mut fixture = start(directory.path(), &["--registrations-file", file.to_str().unwrap()]);
    let consul = fixture.cluster.server_address(PEER, "consul");
    for path in
        ["check/pass/service:a", "service/maintenance/a?enable=true", "service/maintenance/b?enable=true"]
    {
        expect(consul, &format!("PUT /v1/agent/{path}"), "", 200, "");
    }
    register(fixture.http(), "c", &serde_json::json!({"service": "web", "checks": [{"ttl": "1h"}]}));
    fixture.cluster.stop(PEER);
    fixture.wait_for(&[]);
    fs::write(&definitions, with_ttl + &service("c", "")).unwrap();
    fixture.start_peer();
    fixture.wait_for(&["a healthy draining", "c healthy"]);
}

#[test]
fn doctor_and_peer_name_the_mistake_without_a_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let run = |args: &[&str]| {
        let output = command()
            .args(args)
            .args(["--services-dir", "."])
            .current_dir(directory.path())
            .output()
            .unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let windows = "\u{feff}{\"service\": {\"name\": \"web\"}}\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    fs::write(directory.path().join("a.json"), Vec::from_iter(windows)).unwrap();
    fs::write(directory.path().join("b.yaml"), "").unwrap();
    let valid = "WARN  ./b.yaml: ignored, because it is not a .json or .hcl file\n\
        ok    . is valid (files: 1, instances: 1, checks: 0)\n";
    assert_eq!(run(&["doctor"]), (Some(0), valid.to_owned()));
    fs::write(directory.path().join("c.hcl"), service("c", "port = \"80\"")).unwrap();
    for (args, code) in [(&["doctor"][..], 1), (&["peer", "6001", "--seeds", "127.0.0.1:1"], 2)] {
        let (status, text) = run(args);
        assert!(status == Some(code) && text.contains("./c.hcl:4: field Port: invalid type"), "{text}");
    }
}
