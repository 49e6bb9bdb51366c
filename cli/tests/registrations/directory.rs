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

#[test]
fn reload_returns_the_errors_and_an_emptied_file_keeps_its_definitions() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    write("a.hcl", &service("a", ""));
    write("b.hcl", "");
    let fixture = start(directory.path(), &[]);
    fixture.wait_for(&["a healthy"]);
    let consul = fixture.cluster.server_address(PEER, "consul");
    let reload = |status, text| expect(consul, "PUT /v1/agent/reload", "", status, text);
    reload(200, "");
    write("b.hcl", &service("b", "prot = 1"));
    reload(500, "b.hcl:4: the field");
    write("a.hcl", "\n");
    write("b.hcl", &service("b", ""));
    reload(500, "a.hcl:1: the file is empty");
    fixture.wait_for(&["a healthy", "b healthy"]);

    expect(consul, "PUT /v1/agent/service/maintenance/a?enable=true", "", 200, "");
    fs::remove_file(directory.path().join("a.hcl")).unwrap();
    reload(200, "");
    assert_eq!(json(fixture.http(), "/v1/registrations")[0]["id"], "b");
    fixture.wait_for(&["b healthy"]);
    write("a.hcl", &service("a", ""));
    fixture.wait_for(&["a healthy draining", "b healthy"]);
}

#[test]
fn ttl_check_takes_reports_under_our_id_and_under_consuls() {
    let directory = tempfile::tempdir().unwrap();
    let checks =
        |id| format!(r#"checks {{ ttl = "1h" }} check {{ id = "{id}" args = ["true"] interval = "1h" }}"#);
    fs::write(directory.path().join("web.hcl"), service("a", &checks("")) + &service("b", &checks("own")))
        .unwrap();
    let fixture = start(directory.path(), &["--enable-script-checks"]);
    fixture.wait_for(&["a unhealthy", "b unhealthy"]);
    let consul = fixture.cluster.server_address(PEER, "consul");
    for (report, number, expected) in
        [("pass", 1, ["a healthy", "b healthy"]), ("warn", 2, ["a degraded", "b degraded"])]
    {
        for id in ["a", "b"] {
            expect(consul, &format!("PUT /v1/agent/check/{report}/service:{id}:{number}"), "", 200, "");
        }
        fixture.wait_for(&expected);
    }
}

#[test]
fn only_passing_keeps_degraded_instances_out_of_dns() {
    let directory = tempfile::tempdir().unwrap();
    let settings = directory.path().join("agent.hcl");
    let instance = |port, status| {
        service(status, &format!(r#"port = {port} tags = ["t"] check {{ ttl = "1h" status = "{status}" }}"#))
    };
    fs::write(directory.path().join("web.hcl"), instance(80, "passing") + &instance(81, "warning")).unwrap();
    fs::write(&settings, "dns_config { only_passing = true }").unwrap();
    let fixture = start(directory.path(), &["--dns", "0"]);
    fixture.wait_for(&["passing healthy", "warning degraded"]);
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(fixture.cluster.server_address(PEER, "dns")).unwrap();
    socket.set_read_timeout(Some(coterie_test_support::DEADLINE)).unwrap();
    // The number of SRV records without a tag, and with one.
    let counts = || {
        ["", "\x01t"].map(|tag| {
            let mut answer = [0; 512];
            socket
                .send(
                    format!("\0\x01\0\0\0\x01\0\0\0\0\0\0{tag}\x03web\x07service\x07coterie\0\0\x21\0\x01")
                        .as_bytes(),
                )
                .unwrap();
            socket.recv(&mut answer).unwrap();
            answer[7]
        })
    };
    wait_until("one record", || counts() == [1, 1]);
    fs::remove_file(&settings).unwrap();
    wait_until("two records", || counts() == [2, 2]);
    fs::write(&settings, "dns_config { only_passing = true }").unwrap();
    wait_until("one record again", || counts() == [1, 1]);
}
