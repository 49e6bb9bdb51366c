//! Recovery from the permanent loss of a quorum with `--force-new-cluster`, as in `docs/operate/recovery.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::common::{ClusterLogs, DEADLINE, TestCluster, run, status, wait_for_success, wait_until};
use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use coterie_local_cluster::directory::{seed_list_path, stderr_path};

/// Returns the cluster ID as `status` prints it.
fn cluster_id(cluster: &TestCluster, seed: usize) -> String {
    let status_text = status(cluster.socket(seed));
    let after = status_text.split("cluster ").nth(1).unwrap_or_else(|| panic!("{status_text}"));
    after.chars().take_while(char::is_ascii_hexdigit).collect()
}

/// Returns whether a seed's status contains `expected`. Returns false if the seed does not answer yet.
fn status_contains(seed: std::net::SocketAddr, expected: &str) -> bool {
    String::from_utf8_lossy(&run(&["status", "--seed", &seed.to_string()]).stdout).contains(expected)
}

/// Returns the epoch of a seed's view and the incarnation of each member.
fn members(cluster: &TestCluster, seed: usize) -> (u64, BTreeMap<String, String>) {
    let output = run(&["members", "--seed", &cluster.socket(seed).to_string()]);
    let text = String::from_utf8(output.stdout).unwrap();
    let epoch = text.split("epoch ").nth(1).and_then(|rest| rest.split([',', ' ', '\n']).next());
    let member = |line: &str| {
        let mut words = line.split_whitespace();
        Some((words.next()?.to_owned(), words.next()?.to_owned()))
    };
    let all = text.lines().filter(|line| line.starts_with("127.")).filter_map(member).collect();
    (epoch.and_then(|epoch| epoch.parse().ok()).unwrap_or_else(|| panic!("{text}")), all)
}

/// Starts a seed with `--force-new-cluster`, asserts that it exits with 1, and returns the last line of its stderr.
fn force_and_expect_exit(cluster: &mut TestCluster, seed: usize, name: &str) -> String {
    cluster.cluster.layout.seed_args = ["--force-new-cluster", name].map(str::to_owned).to_vec();
    cluster.start(seed);
    let mut process = cluster.cluster.nodes[seed].process.take().unwrap();
    assert_eq!(process.wait_or_kill(DEADLINE), Some(1));
    cluster.cluster.layout.seed_args.clear();
    let printed = std::fs::read_to_string(stderr_path(&cluster.cluster.nodes[seed].record)).unwrap();
    printed.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn forced_recovery_keeps_members() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let former = cluster_id(&cluster, 0);
    let (epoch, before) = members(&cluster, 0);
    assert_eq!(before.len(), 3, "{before:?}");
    for seed in [1, 2] {
        cluster.kill(seed);
    }
    // One disk is lost for good. The other reappears later.
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    let found_again = cluster.path().join("found-again");
    std::fs::rename(cluster.data_dir(2), &found_again).unwrap();
    assert_eq!(cluster.stop(0), Some(0));
    let mark = cluster.mark();
    cluster.cluster.layout.seed_args = ["--force-new-cluster", &former].map(str::to_owned).to_vec();
    cluster.start(0);
    // Members keep their run IDs and incarnations, and no epoch is reused.
    let peers = cluster.peers();
    cluster.wait_for("peers to follow", mark, &peers, |_, e| e.event == "CLUSTER_CHANGED");
    // The peers learn of the new cluster before the seed becomes leader.
    let seed = cluster.socket(0).to_string();
    wait_for_success(&["seed", "--check", &seed]);
    let (after_epoch, after) = members(&cluster, 0);
    assert_eq!(after, before);
    assert!(after_epoch >= epoch + 1_000_000, "{after_epoch} after {epoch}");
    let successor = cluster_id(&cluster, 0);
    assert_ne!(successor, former);
    // The recovered cluster commits a death and stays ready.
    cluster.kill(peers[0]);
    cluster.wait_for_death(mark, cluster.address(peers[0]), &[0, peers[1], peers[2]]);
    wait_for_success(&["seed", "--check", &seed]);
    // The operator adds an empty seed at one of the old addresses.
    let list = seed_list_path(cluster.path()).display().to_string();
    let second = cluster.address(1).to_string();
    let added = run(&["seed-add", &second, "--config", &list]);
    assert!(added.status.success(), "{}", String::from_utf8_lossy(&added.stderr));
    cluster.cluster.layout.seed_args.clear();
    cluster.start(1);
    let socket = cluster.socket(0);
    wait_until("the seed to become a voter", || status_contains(socket, "2 of 2 voters"));
    // The directory that reappeared belongs to the former cluster, so it is rejected and changes nothing.
    std::fs::rename(&found_again, cluster.data_dir(2)).unwrap();
    cluster.start(2);
    wait_until("the rejection", || {
        let printed = std::fs::read_to_string(stderr_path(&cluster.cluster.nodes[2].record)).unwrap();
        let third = cluster.address(2);
        printed.contains(&format!(
            "cluster {successor} has replaced cluster {former} and does not include {third}; empty"
        ))
    });
    assert_eq!(cluster_id(&cluster, 0), successor);
    let (_, last) = members(&cluster, 0);
    assert_eq!(last.len(), 2, "{last:?}");
    assert_eq!(cluster_id(&cluster, 2), former);
    assert!(!run(&["seed", "--check", &cluster.socket(2).to_string()]).status.success());
}

/// `--force-new-cluster` takes effect once. It fails for another cluster ID, for a cluster that still has a quorum, and
/// for an empty directory.
#[test]
fn force_new_cluster_is_guarded_and_idempotent() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let former = cluster_id(&cluster, 0);
    assert_eq!(cluster.stop(0), Some(0));
    let other = if former == "0000" { "0001" } else { "0000" };
    let printed = force_and_expect_exit(&mut cluster, 0, other);
    assert!(printed.contains(&format!("belongs to cluster {former}")), "{printed}");
    let printed = force_and_expect_exit(&mut cluster, 0, &former);
    assert!(printed.contains("still has a quorum, so no recovery is needed"), "{printed}");
    let aside = cluster.path().join("aside");
    std::fs::rename(cluster.data_dir(0), &aside).unwrap();
    let printed = force_and_expect_exit(&mut cluster, 0, &former);
    assert!(printed.contains("has no cluster data to recover"), "{printed}");
    std::fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    std::fs::rename(&aside, cluster.data_dir(0)).unwrap();
    // The rejected attempts have changed nothing.
    cluster.start(0);
    let socket = cluster.socket(0);
    wait_until("the seed to rejoin", || status_contains(socket, "3 of 3 voters"));
    for seed in 0..3 {
        cluster.kill(seed);
    }
    // If the option stays in a unit file, a restart does not create another cluster.
    cluster.cluster.layout.seed_args = ["--force-new-cluster", &former].map(str::to_owned).to_vec();
    cluster.start(0);
    wait_until("the seed to lead alone", || status_contains(socket, "1 of 1 voters"));
    let successor = cluster_id(&cluster, 0);
    cluster.kill(0);
    cluster.start(0);
    wait_until("the seed to lead again", || status_contains(socket, "1 of 1 voters"));
    assert_eq!(cluster_id(&cluster, 0), successor);
    let printed = std::fs::read_to_string(stderr_path(&cluster.cluster.nodes[0].record)).unwrap();
    assert!(printed.contains(&format!("already recovered as cluster {successor}")), "{printed}");
}

/// Recovers the cluster `former` from `seed`, and returns the epoch at which the successor starts.
fn recover(cluster: &mut TestCluster, seed: usize, former: &str, options: &[&str]) -> u64 {
    let arguments = [&["--force-new-cluster", former], options].concat();
    cluster.cluster.layout.seed_args = arguments.into_iter().map(str::to_owned).collect();
    cluster.start(seed);
    wait_for_success(&["seed", "--check", &cluster.socket(seed).to_string()]);
    members(cluster, seed).0
}

/// The second survivor knows nothing of the first recovery. It has also never recorded a lease, so only its option can
/// make it wait longer than the 6 s of its check for a quorum.
#[test]
fn second_recovery_waits_for_the_configured_lease_and_reuses_no_epoch() {
    let mut cluster = TestCluster::form(3, 0, &["--messages", "0"]);
    // A ready seed has applied the bootstrap entry.
    (0..3).for_each(|seed| drop(wait_for_success(&["seed", "--check", &cluster.socket(seed).to_string()])));
    let former = cluster_id(&cluster, 0);
    // The option also accepts the whole ID, which JSON output and backups show.
    let printed = run(&["status", "--format", "json", "--seed", &cluster.socket(0).to_string()]).stdout;
    let printed: serde_json::Value = serde_json::from_slice(&printed).unwrap();
    let whole_id = printed["cluster_id"].as_str().unwrap();
    (0..3).for_each(|seed| cluster.kill(seed));
    recover(&mut cluster, 0, &former, &[]);
    let peer = cluster.add_peer();
    let (used, _) = members(&cluster, 0);
    cluster.kill(peer);
    cluster.kill(0);

    let clock = Clock::start();
    let first = recover(&mut cluster, 1, whole_id, &["--lease", "8s"]);
    assert!(clock.now() >= Instant::START + Duration::from_secs(8));
    assert!(first > used, "the second recovery starts at {first}, but the first has used {used}");
}
