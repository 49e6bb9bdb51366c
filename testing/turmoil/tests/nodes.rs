//! Tests of real nodes on simulated time, network and disks; see `coterie_simulator_nodes`.
//!
//! Run `(cd testing/turmoil && cargo test)`, because only builds in that directory are simulated.

#![cfg(coterie_simulated)]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

use std::process::{Command, Output};

use coterie_test_support::manifest;

fn simulate(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulate-nodes"));
    command.args(["--threads", "1"]).args(args).output().expect("the program runs")
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn assert_invariants_hold(from: u64, count: u64) {
    let output = simulate(&["--from", &from.to_string(), "--runs", &count.to_string()]);
    assert!(output.status.success(), "{}", text(&output));
    println!("{}", text(&output));
}

#[test]
fn runs_0_to_39_keep_invariants() {
    assert_invariants_hold(0, 40);
}

#[test]
fn runs_40_to_79_keep_invariants() {
    assert_invariants_hold(40, 40);
}

/// Two members die at one address within a second, and the leader repeats its ballot until each lease has ended.
#[test]
fn two_lease_waits_at_one_address_are_proportionate() {
    assert_invariants_hold(1_249_565_530, 1);
}

/// A seed is removed just before a dead member's lease ends, so the voters wait for another lease.
#[test]
fn lease_wait_across_a_change_of_voters_is_proportionate() {
    assert_invariants_hold(1_378_679_542, 1);
}

/// In the run that this test repeats, Raft's stream of results for a batch ends before every entry has a result.
#[test]
fn unanswered_batch_does_not_panic() {
    assert_invariants_hold(99_776_933, 1);
}

/// Returns a run's trace without the last line, which contains the elapsed real time.
fn trace(number: u64) -> Vec<String> {
    let output = simulate(&["--runs", "1", "--trace", "--from", &number.to_string()]);
    assert!(output.status.success(), "{}", text(&output));
    let mut lines: Vec<String> = text(&output).lines().map(str::to_owned).collect();
    lines.pop();
    lines
}

#[test]
fn rng_seed_determines_the_run() {
    for number in 5..10 {
        let one = trace(number);
        let other = trace(number);
        assert!(one.len() > 100, "the trace of run {number} is too short");
        let differs = one.iter().zip(&other).find(|(a, b)| a != b);
        assert_eq!(differs, None, "run {number}");
        assert_eq!(one.len(), other.len(), "run {number}");
    }
}

/// A disk that loses synced data breaks Raft's guarantees. Detecting that shows that the invariants see the real logs.
#[test]
fn lying_disks_violate_invariants() {
    let output = simulate(&["--lying-disks", "--from", "0", "--runs", "200"]);
    assert!(!output.status.success(), "one of 200 runs must expose the lying disks");
    let output_text = text(&output);
    let by_an_invariant = output_text.contains(" violates ") && !output_text.contains("violates child");
    assert!(by_an_invariant && !output_text.contains("violates panic"), "{output_text}");
    println!("{}", text(&output));
}

#[test]
fn released_arguments_are_accepted() {
    manifest::assert_accepts_released_arguments(env!("CARGO_BIN_EXE_simulate-nodes"), "simulate-nodes");
}
