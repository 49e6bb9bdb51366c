//! Queries a node with `dig`.

use std::net::SocketAddr;

use crate::common::became_true;
use crate::tool;

/// Returns the output of `dig` for the words of `query`, with tabs and runs of spaces replaced by one space.
pub(super) fn dig(server: SocketAddr, query: &str) -> String {
    let (ip, port) = (format!("@{}", server.ip()), server.port().to_string());
    let output = tool("dig").args(["-r", &ip, "-p", &port]).args(query.split(' ')).output().unwrap();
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
