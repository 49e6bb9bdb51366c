//! Data directories that were copied, restored, swapped or damaged.

use std::path::{Path, PathBuf};

use crate::common::{ClusterLogs, DEADLINE, TestCluster, run, status, wait_for_success, wait_until};
use coterie_local_cluster::directory::{seed_list_path, stderr_path};

/// Replaces the directory `to` with a copy of the files in `from`.
pub(crate) fn copy_dir(from: &Path, to: &Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).unwrap();
    }
    std::fs::create_dir_all(to).unwrap();
    for file in std::fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// Raises the number of seed starts that a copied directory records above that of the original. Then only missing data
/// can reveal the copy.
pub(crate) fn raise_start_count(directory: &Path) {
    let store = coterie_seed::raft::Store::open(directory).unwrap();
    let runs: Vec<u64> = (0..9).map(|_| store.begin_run().unwrap()).collect();
    assert!(runs.is_sorted() && runs[8] >= 9, "{runs:?}");
}

/// Kills a seed and keeps a copy of its directory.
fn kill_and_copy(cluster: &mut TestCluster, seed: usize) -> PathBuf {
    cluster.kill(seed);
    let copied = cluster.path().join(format!("copy-of-{seed}"));
    copy_dir(&cluster.data_dir(seed), &copied);
    copied
}

/// Kills the first peer and waits until the seeds in `by` have applied its death.
fn kill_peer_and_confirm(cluster: &mut TestCluster, by: &[usize]) {
    let mark = cluster.mark();
    let dead = cluster.peers()[0];
    cluster.kill(dead);
    cluster.wait_for_death(mark, cluster.address(dead), by);
}

/// Starts a seed, asserts that it exits with 1, and returns the last line of its stderr.
fn start_and_expect_exit(cluster: &mut TestCluster, seed: usize) -> String {
    cluster.start(seed);
    let mut process = cluster.cluster.nodes[seed].process.take().unwrap();
    assert_eq!(process.wait_or_kill(DEADLINE), Some(1));
    let printed = std::fs::read_to_string(stderr_path(&cluster.cluster.nodes[seed].record)).unwrap();
    let last = printed.lines().last().unwrap_or_default().to_owned();
    let logged = cluster.whole_log(seed).last().cloned().unwrap();
    assert!(logged.event == "SHUTTING_DOWN" && !logged.get("reason").is_empty(), "{}", logged.line);
    last
}

/// Starts a seed and waits until the seed `by` has completed the handshake with it.
fn start_and_handshake(cluster: &mut TestCluster, seed: usize, by: usize) {
    let mark = cluster.mark();
    let name = cluster.address(seed).to_string();
    cluster.start(seed);
    cluster.wait_for("the seed to reconnect", mark, &[by], |_, e| {
        e.event == "SEED_CONNECTED" && e.get("seed") == name
    });
}

/// Waits until all of `seeds` have applied the same index.
fn wait_until_caught_up(cluster: &TestCluster, seeds: &[usize]) {
    wait_until("the seeds to have the same log", || {
        let applied = |seed: &usize| {
            let status_text = status(cluster.socket(*seed));
            status_text.split("applied ").nth(1).and_then(|rest| rest.split(',').next()).map(str::to_owned)
        };
        let all: Vec<_> = seeds.iter().map(applied).collect();
        all.iter().all(|one| one.is_some() && *one == all[0])
    });
}

/// A follower restored from an older copy would stay behind forever while it still counted towards the quorum.
#[test]
fn stale_directory_is_rejected_and_replaced() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let leader = cluster.leader();
    let old = (0..3).find(|seed| *seed != leader).unwrap();
    let copied = kill_and_copy(&mut cluster, old);
    start_and_handshake(&mut cluster, old, leader);
    kill_peer_and_confirm(&mut cluster, &[0, 1, 2]);
    // A killed seed may not have reported its last log position. Its handshake after a restart does report it.
    cluster.kill(old);
    start_and_handshake(&mut cluster, old, leader);
    cluster.kill(old);
    copy_dir(&copied, &cluster.data_dir(old));
    // The other follower may have missed the last start, and would reject the copy for its start count instead.
    raise_start_count(&cluster.data_dir(old));
    let printed = start_and_expect_exit(&mut cluster, old);
    let own = cluster.address(old).to_string();
    assert!(printed.contains("is a copy of another: its log ends at entry "), "{printed}");
    let advice =
        format!("shows a leader without this seed, move the directory away, run coterie seed-replace {own}");
    assert!(printed.contains(&advice) && printed.contains("Otherwise keep every directory"), "{printed}");
    // Follow the advice.
    std::fs::remove_dir_all(cluster.data_dir(old)).unwrap();
    let list = seed_list_path(cluster.path()).display().to_string();
    let replaced = run(&["seed-replace", &own, "--config", &list]);
    assert!(replaced.status.success(), "{}", String::from_utf8_lossy(&replaced.stderr));
    cluster.start(old);
    let socket = cluster.socket(leader);
    wait_until("the seed to become a voter", || status(socket).contains("3 of 3 voters"));
}

/// Seeds persist each other's log positions, so they detect a stale copy even after all of them have restarted.
#[test]
fn stale_directory_is_rejected_after_full_restart() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0"]);
    let copied = kill_and_copy(&mut cluster, 2);
    start_and_handshake(&mut cluster, 2, 0);
    kill_peer_and_confirm(&mut cluster, &[0, 1, 2]);
    wait_until_caught_up(&cluster, &[0, 1, 2]);
    // A seed reports its log position ten times a second, and at once in its handshake.
    cluster.kill(2);
    start_and_handshake(&mut cluster, 2, 0);
    // A graceful stop persists the positions that were reported in the last second.
    for seed in 0..3 {
        cluster.stop(seed);
    }
    copy_dir(&copied, &cluster.data_dir(2));
    raise_start_count(&cluster.data_dir(2));
    cluster.start(0);
    let printed = start_and_expect_exit(&mut cluster, 2);
    // If an election happened in between, the copy also has an old term, which the seeds check first.
    let reasons = ["its log ends at entry ", "it is in term "];
    let has_reason = |reason: &str| printed.contains(&format!("is a copy of another: {reason}"));
    assert!(reasons.into_iter().any(has_reason), "{printed}");
}

/// A directory gets its ID before bootstrap. A copy from that time is empty, but its ID matches the seed record.
#[test]
fn copy_from_before_bootstrap_is_rejected() {
    let mut cluster = TestCluster::prepare(3, 2, &[], &["--messages", "0"]);
    cluster.start(0);
    wait_until("the first seed's directory", || cluster.data_dir(0).join("log.redb").exists());
    let socket = cluster.socket(0);
    wait_until("the first seed", || run(&["status", "--seed", &socket.to_string()]).status.success());
    let copied = kill_and_copy(&mut cluster, 0);
    cluster.start_all();
    cluster.kill(0);
    copy_dir(&copied, &cluster.data_dir(0));
    raise_start_count(&cluster.data_dir(0));
    let printed = start_and_expect_exit(&mut cluster, 0);
    assert!(printed.contains("is a copy of another: its log ends at entry 0 of term 0"), "{printed}");
}

/// Even a complete copy is unsafe, because two processes could vote as one seed.
#[test]
fn copy_with_same_start_count_is_rejected() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let leader = cluster.leader();
    let twin = (0..3).find(|seed| *seed != leader).unwrap();
    let copied = kill_and_copy(&mut cluster, twin);
    start_and_handshake(&mut cluster, twin, leader);
    cluster.kill(twin);
    copy_dir(&copied, &cluster.data_dir(twin));
    let printed = start_and_expect_exit(&mut cluster, twin);
    // If an election happened in between, the stated reason is missing data instead.
    assert!(printed.contains("is a copy of another"), "{printed}");
    // The copy stays marked. Otherwise repeated restarts would raise its start count above the original's.
    let again = start_and_expect_exit(&mut cluster, twin);
    assert_eq!(again, printed);
}

#[test]
fn swapped_directories_stop_both_seeds() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    cluster.kill(0);
    cluster.kill(1);
    let first = cluster.data_dir(0);
    let second = cluster.data_dir(1);
    let aside = cluster.path().join("aside");
    std::fs::rename(&first, &aside).unwrap();
    std::fs::rename(&second, &first).unwrap();
    std::fs::rename(&aside, &second).unwrap();
    let names = [0, 1].map(|seed| cluster.address(seed).to_string());
    for (seed, of) in [(0, 1), (1, 0)] {
        cluster.start(seed);
        let mut process = cluster.cluster.nodes[seed].process.take().unwrap();
        assert_eq!(process.wait_or_kill(DEADLINE), Some(1));
        let printed = std::fs::read_to_string(stderr_path(&cluster.cluster.nodes[seed].record)).unwrap();
        let expected = format!("it belongs to seed {}, but this seed is {}", names[of], names[seed]);
        assert!(printed.contains(&expected), "{printed}");
    }
    // After the directories are swapped back, both seeds work again.
    std::fs::rename(&first, &aside).unwrap();
    std::fs::rename(&second, &first).unwrap();
    std::fs::rename(&aside, &second).unwrap();
    cluster.start(0);
    cluster.start(1);
    kill_peer_and_confirm(&mut cluster, &[0, 1, 2]);
}

/// Starts a seed that rejects its directory before it opens its log. Returns the message.
fn rejection_at_start(cluster: &mut TestCluster, seed: usize) -> String {
    cluster.start(seed);
    let mut process = cluster.cluster.nodes[seed].process.take().unwrap();
    assert_eq!(process.wait_or_kill(DEADLINE), Some(1));
    let printed = std::fs::read_to_string(stderr_path(&cluster.cluster.nodes[seed].record)).unwrap();
    printed.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn clear_copy_mark_option_applies_only_once() {
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    let mark = |cluster: &mut TestCluster| {
        cluster.stop(0);
        coterie_seed::raft::Store::open(&cluster.data_dir(0))
            .unwrap()
            .mark_as_copy("a false report")
            .unwrap();
        rejection_at_start(cluster, 0)
    };
    let printed = mark(&mut cluster);
    assert!(
        printed.contains("a false report. If the report is wrong, start this seed with --clear-copy-mark 1."),
        "{printed}"
    );
    cluster.cluster.layout.seed_args = ["--clear-copy-mark", "1"].map(str::to_owned).to_vec();
    cluster.start(0);
    let seed = cluster.socket(0).to_string();
    wait_for_success(&["seed", "--check", &seed]);
    assert!(status(cluster.socket(0)).contains("1 members"));
    // The option is still there, as if left in a unit file.
    let printed = mark(&mut cluster);
    assert!(printed.contains("--clear-copy-mark 2."), "{printed}");
}

#[test]
fn damaged_store_is_rejected_and_replaced() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0", "--tag", "marker=AAAAAAAAAAAAAAAA"]);
    cluster.stop(2);
    let file = cluster.data_dir(2).join("log.redb");
    let mut bytes = std::fs::read(&file).unwrap();
    let markers: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(&[b'A'; 16])).collect();
    markers.into_iter().for_each(|at| bytes[at + 8] ^= 2);
    std::fs::write(&file, bytes).unwrap();
    let printed = rejection_at_start(&mut cluster, 2);
    let own = cluster.address(2).to_string();
    assert!(
        printed.contains("the store is damaged") && printed.contains(&format!("coterie seed-replace {own}")),
        "{printed}"
    );
    std::fs::rename(cluster.data_dir(2), cluster.path().join("damaged")).unwrap();
    wait_for_success(&[
        "seed-replace",
        &own,
        "--config",
        &seed_list_path(cluster.path()).display().to_string(),
    ]);
    cluster.start(2);
    let socket = cluster.socket(0);
    wait_until("the seed to become a voter", || status(socket).contains("3 of 3 voters"));
}
