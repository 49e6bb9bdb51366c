//! Tests of services, health checks, maintenance mode and tag changes, as users of the programs see them.

pub(crate) mod backend;
mod changes;
mod check_commands;
mod checks;
#[cfg(feature = "dns")]
mod dns_limits;
mod instance_changes;
mod instances;
mod outages;
pub(crate) mod wrapped;

use std::process::Output;

use serde_json::Value;

use crate::common::{LONG_TIMEOUTS, TestCluster, run, wait_until};

/// Starts one more peer with `args`, and waits until it has joined.
fn add_peer(cluster: &mut TestCluster, args: &[&str]) -> usize {
    let args = [&["--messages", "0", "--http", "0"], &LONG_TIMEOUTS[..], args].concat();
    cluster.cluster.layout.peer_args.extend(args.iter().map(|arg| (*arg).to_owned()));
    let peer = cluster.add_peer();
    let peer_args = &mut cluster.cluster.layout.peer_args;
    peer_args.truncate(peer_args.len() - args.len());
    let listed = format!("{} ", cluster.address(peer));
    wait_until("the seed to list the peer", || stdout(cluster, &["members"]).contains(&listed));
    peer
}

/// Starts a cluster that has only seeds.
fn seeds(count: usize, args: &[&str]) -> TestCluster {
    let mut cluster = TestCluster::prepare(count, 0, &[&LONG_TIMEOUTS[..], args].concat(), &[]);
    cluster.start_all();
    cluster
}

/// Runs an operator's command with only the seed list.
fn operate(cluster: &TestCluster, args: &[&str]) -> Output {
    run(&[args, &["--config", cluster.path().join("config.csv").to_str().unwrap()]].concat())
}

#[track_caller]
fn stdout(cluster: &TestCluster, args: &[&str]) -> String {
    let output = operate(cluster, args);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Asserts that a command exited with `code` and one line that contains `cause`.
#[track_caller]
fn assert_fails(output: &Output, code: i32, cause: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && stderr.contains(cause), "{cause}: {output:?}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
}

/// Returns the first instance of `service` that the seeds have committed, or null.
fn instance(cluster: &TestCluster, service: &str) -> Value {
    let output = stdout(cluster, &["services", service, "--linearizable", "--format", "json"]);
    serde_json::from_str::<Value>(&output).unwrap()["services"][0]["instances"][0].clone()
}

fn wait_for_health(cluster: &TestCluster, service: &str, is_healthy: bool) {
    wait_until(&format!("healthy={is_healthy} for {service}"), || {
        instance(cluster, service)["healthy"] == is_healthy
    });
}
