//! Queries a node with `dig`, which `.ci/run` installs.

use std::net::SocketAddr;
use std::process::Command;

use crate::common::{TestCluster, became_true};

/// Returns a node's DNS address, from its latest `LISTENING` event.
pub(super) fn dns_address(cluster: &TestCluster, node: usize) -> SocketAddr {
    let log = cluster.whole_log(node);
    log.iter().rev().find(|event| event.event == "LISTENING").unwrap().get("dns").parse().unwrap()
}

/// Returns whether `program` is installed. If it is not, says so.
pub(super) fn is_installed(program: &str) -> bool {
    let is_installed = Command::new(program).arg("-v").output().is_ok();
    if !is_installed {
        eprintln!("{program} is not installed; `.ci/run` installs it");
    }
    is_installed
}

/// Returns the output of `dig` for the words of `query`, with tabs and runs of spaces replaced by one space.
pub(super) fn dig(server: SocketAddr, query: &str) -> String {
    let (ip, port) = (format!("@{}", server.ip()), server.port().to_string());
    let output = Command::new("dig").args(["-r", &ip, "-p", &port]).args(query.split(' ')).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(!text.contains("malformed") && !text.contains("extra bytes"), "{text}");
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n").collect()
}

/// Waits until the answers to `query` are `expected`, in any order.
pub(super) fn wait_for_answers(server: SocketAddr, query: &str, expected: &[String]) {
    let mut expected = expected.to_vec();
    expected.sort();
    let mut answers = Vec::new();
    became_true(|| {
        answers = dig(server, &format!("+short {query}")).lines().map(str::to_owned).collect();
        answers.sort();
        answers == expected
    });
    assert_eq!(answers, expected, "{query} at {server}");
}

#[track_caller]
pub(super) fn assert_dig(server: SocketAddr, query: &str, parts: &[&str]) {
    let output = dig(server, query);
    assert!(parts.iter().all(|part| output.contains(part)), "expected {parts:?} in {output}");
}
