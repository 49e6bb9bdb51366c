//! Runs the cases of `cli/tests/everything` with two Python members in the cluster, and tests Python clients of a peer's socket.
//!
//! This program needs `python3` with `cryptography`, and the package built in `clients/python`. So `cargo test --workspace` omits it and `.ci/run` names it.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

#[path = "../everything/mod.rs"]
mod everything;
mod socket_clients;

use std::path::Path;
use std::process::Command;

use coterie_test_support as common;
use everything::{Expected, Fixture, Protocol};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Returns the command that runs `member.py` on the client in the directory `client`.
fn python(client: &Path, member: &Expected) -> Command {
    let mut command = Command::new("python3");
    command.args([
        "-B",
        "-u",
        &format!("{ROOT}/cli/tests/with_python/member.py"),
        &member.address.to_string(),
    ]);
    command.env("PYTHONPATH", client);
    command
}

#[test]
fn every_command_and_route_works_with_python_members() {
    let has_tools = Command::new("python3").args(["-c", "import cryptography"]).status();
    assert!(has_tools.is_ok_and(|status| status.success()), "this test needs python3 with `cryptography`");
    let mut fixture = Fixture::start();

    let member = fixture.new_member(Protocol::Latest, Some("python"));
    let member = Expected { web_port: Some(8_003), leads: Some("reports"), ..member };
    let mut command = python(&Path::new(ROOT).join("clients/python"), &member);
    fixture.add_member(command.args(["python", "8003", "reports"]), member);

    // This client shares no code with the nodes, not even TLS.
    let client = tempfile::tempdir().unwrap();
    let archive = format!("{ROOT}/testing/released/independent-json-client.tar.gz");
    assert!(Command::new("tar").args(["-xzf", &archive]).current_dir(&client).status().unwrap().success());
    let member = fixture.new_member(Protocol::Json, None);
    fixture.add_member(&mut python(client.path(), &member), member);

    everything::run_cases(fixture);
}
