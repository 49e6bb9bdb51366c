//! Data directories that were copied, restored, swapped or damaged.

use std::path::{Path, PathBuf};

use crate::common::{DEADLINE, TestCluster, Watched, run, status, wait_for_success, wait_until};
use coterie_local_cluster::directory::{seeds_of, stderr_of};

pub(crate) fn data(cluster: &TestCluster, seed: usize) -> PathBuf {
    cluster.cluster.nodes[seed].record.data.clone().expect("a seed has a directory")
}

/// Replaces the directory `to` with a copy of the files in `from`.
pub(crate) fn copy(from: &Path, to: &Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).unwrap();
    }
    std::fs::create_dir_all(to).unwrap();
    for file in std::fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// Raises a copy's start count above its original's, so that only missing data can reveal the copy.
fn count_more_starts(directory: &Path) {
    let store = coterie_seed::raft::Store::open(directory).unwrap();
    let runs: Vec<u64> = (0..9).map(|_| store.begin_run().unwrap()).collect();
    assert!(runs.is_sorted() && runs[8] >= 9, "{runs:?}");
}

/// Kills a seed and keeps a copy of its directory.
fn kill_and_copy(cluster: &mut TestCluster, seed: usize) -> PathBuf {
    cluster.kill(seed);
    let copied = cluster.path().join(format!("copy-of-{seed}"));
    copy(&data(cluster, seed), &copied);
    copied
}

/// Kills the first peer and waits until the seeds in `by` have applied its death.
fn have_a_death_confirmed(cluster: &mut TestCluster, by: &[usize]) {
    let mark = cluster.mark();
    let dead = cluster.peers()[0];
    cluster.kill(dead);
    cluster.wait_for_death(mark, cluster.address(dead), by);
}

/// Starts a seed, asserts that it exits with 1, and returns the last line of its stderr.
fn start_and_end(cluster: &mut TestCluster, seed: usize) -> String {
    cluster.start(seed);
    let mut process = cluster.cluster.nodes[seed].process.take().unwrap();
    assert_eq!(process.wait_or_kill(DEADLINE), Some(1));
    let said = std::fs::read_to_string(stderr_of(&cluster.cluster.nodes[seed].record)).unwrap();
    let last = said.lines().last().unwrap_or_default().to_owned();
    let logged = cluster.whole_log(seed).last().cloned().unwrap();
    assert!(logged.event == "SHUTTING_DOWN" && !logged.get("reason").is_empty(), "{}", logged.line);
    last
}

/// Starts a seed and waits until the seed `by` has completed the handshake with it.
fn start_and_be_greeted(cluster: &mut TestCluster, seed: usize, by: usize) {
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
            let told = status(cluster.socket(*seed));
            told.split("applied ").nth(1).and_then(|rest| rest.split(',').next()).map(str::to_owned)
        };
        let all: Vec<_> = seeds.iter().map(applied).collect();
        all.iter().all(|one| one.is_some() && *one == all[0])
    });
}

/// A follower restored from an older copy would stay behind forever while it still counted towards the quorum.
#[test]
fn an_older_copy_of_a_seeds_directory_is_refused_with_the_reason_and_replaced() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let leader = cluster.leader();
    let old = (0..3).find(|seed| *seed != leader).unwrap();
    let copied = kill_and_copy(&mut cluster, old);
    start_and_be_greeted(&mut cluster, old, leader);
    have_a_death_confirmed(&mut cluster, &[0, 1, 2]);
    // A killed seed may not have reported its last log position. Its handshake after a restart does report it.
    cluster.kill(old);
    start_and_be_greeted(&mut cluster, old, leader);
    cluster.kill(old);
    copy(&copied, &data(&cluster, old));
    let said = start_and_end(&mut cluster, old);
    let own = cluster.address(old).to_string();
    assert!(said.contains("is a copy of another: its log ends at entry "), "{said}");
    let advice =
        format!("shows a leader without this seed, move the directory away, run coterie seed-replace {own}");
    assert!(said.contains(&advice) && said.contains("Otherwise keep every directory"), "{said}");
    // Follow the advice.
    std::fs::remove_dir_all(data(&cluster, old)).unwrap();
    let list = seeds_of(cluster.path()).display().to_string();
    let replaced = run(&["seed-replace", &own, "--config", &list]);
    assert!(replaced.status.success(), "{}", String::from_utf8_lossy(&replaced.stderr));
    cluster.start(old);
    let socket = cluster.socket(leader);
    wait_until("the seed to become a voter", || status(socket).contains("3 of 3 voters"));
}

/// Seeds persist each other's log positions, so they detect a stale copy even after all of them have restarted.
#[test]
fn an_older_copy_is_refused_by_seeds_that_were_started_since() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0"]);
    let copied = kill_and_copy(&mut cluster, 2);
    start_and_be_greeted(&mut cluster, 2, 0);
    have_a_death_confirmed(&mut cluster, &[0, 1, 2]);
    wait_until_caught_up(&cluster, &[0, 1, 2]);
    // A seed reports its log position ten times a second, and at once in its handshake.
    cluster.kill(2);
    start_and_be_greeted(&mut cluster, 2, 0);
    // A graceful stop persists the positions that were reported in the last second.
    for seed in 0..3 {
        cluster.stop(seed);
    }
    copy(&copied, &data(&cluster, 2));
    count_more_starts(&data(&cluster, 2));
    cluster.start(0);
    let said = start_and_end(&mut cluster, 2);
    // If an election happened in between, the copy also has an old term, which the seeds check first.
    let reasons = ["its log ends at entry ", "it is in term "];
    let is_told = |reason: &str| said.contains(&format!("is a copy of another: {reason}"));
    assert!(reasons.into_iter().any(is_told), "{said}");
}

/// A directory gets its ID before bootstrap. A copy from that time is empty, but its ID matches the seed record.
#[test]
fn a_copy_of_before_the_cluster_began_is_refused() {
    let mut cluster = TestCluster::prepare(3, 2, &[], &["--messages", "0"]);
    cluster.start(0);
    wait_until("the first seed's directory", || data(&cluster, 0).join("log.redb").exists());
    let socket = cluster.socket(0);
    wait_until("the first seed", || run(&["status", "--seed", &socket.to_string()]).status.success());
    let copied = kill_and_copy(&mut cluster, 0);
    cluster.start_all();
    cluster.kill(0);
    copy(&copied, &data(&cluster, 0));
    count_more_starts(&data(&cluster, 0));
    let said = start_and_end(&mut cluster, 0);
    assert!(said.contains("is a copy of another: its log ends at entry 0 of term 0"), "{said}");
}

/// Even a complete copy is unsafe, because two processes could vote as one seed.
#[test]
fn of_two_copies_that_count_their_starts_alike_one_is_refused() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let leader = cluster.leader();
    let twin = (0..3).find(|seed| *seed != leader).unwrap();
    let copied = kill_and_copy(&mut cluster, twin);
    start_and_be_greeted(&mut cluster, twin, leader);
    cluster.kill(twin);
    copy(&copied, &data(&cluster, twin));
    let said = start_and_end(&mut cluster, twin);
    // If an election happened in between, the stated reason is missing data instead.
    assert!(said.contains("is a copy of another"), "{said}");
    // The copy stays marked. Otherwise repeated restarts would raise its start count above the original's.
    let again = start_and_end(&mut cluster, twin);
    assert_eq!(again, said);
}

#[test]
fn two_seeds_whose_directories_were_swapped_end_with_the_names_of_both() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    cluster.kill(0);
    cluster.kill(1);
    let first = data(&cluster, 0);
    let second = data(&cluster, 1);
    let aside = cluster.path().join("aside");
    std::fs::rename(&first, &aside).unwrap();
    std::fs::rename(&second, &first).unwrap();
    std::fs::rename(&aside, &second).unwrap();
    let names = [0, 1].map(|seed| cluster.address(seed).to_string());
    for (seed, of) in [(0, 1), (1, 0)] {
        cluster.start(seed);
        let mut process = cluster.cluster.nodes[seed].process.take().unwrap();
        assert_eq!(process.wait_or_kill(DEADLINE), Some(1));
        let said = std::fs::read_to_string(stderr_of(&cluster.cluster.nodes[seed].record)).unwrap();
        let expected = format!("it belongs to seed {}, but this seed is {}", names[of], names[seed]);
        assert!(said.contains(&expected), "{said}");
    }
    // After the directories are swapped back, both seeds work again.
    std::fs::rename(&first, &aside).unwrap();
    std::fs::rename(&second, &first).unwrap();
    std::fs::rename(&aside, &second).unwrap();
    cluster.start(0);
    cluster.start(1);
    have_a_death_confirmed(&mut cluster, &[0, 1, 2]);
}

/// Starts a seed that rejects its directory before it opens its log. Returns the message.
fn refusal_at_start(cluster: &mut TestCluster, seed: usize) -> String {
    cluster.start(seed);
    let mut process = cluster.cluster.nodes[seed].process.take().unwrap();
    assert_eq!(process.wait_or_kill(DEADLINE), Some(1));
    let said = std::fs::read_to_string(stderr_of(&cluster.cluster.nodes[seed].record)).unwrap();
    said.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn operator_clears_a_wrong_copy_mark_once() {
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    let mark = |cluster: &mut TestCluster| {
        cluster.stop(0);
        coterie_seed::raft::Store::open(&data(cluster, 0)).unwrap().mark_as_copy("a false report").unwrap();
        refusal_at_start(cluster, 0)
    };
    let said = mark(&mut cluster);
    assert!(
        said.contains("a false report. If the report is wrong, start this seed with --clear-copy-mark 1."),
        "{said}"
    );
    cluster.cluster.layout.seed_args = ["--clear-copy-mark", "1"].map(str::to_owned).to_vec();
    cluster.start(0);
    let seed = cluster.socket(0).to_string();
    wait_for_success(&["seed", "--check", &seed]);
    assert!(status(cluster.socket(0)).contains("1 members"));
    // The option is still there, as if left in a unit file.
    let said = mark(&mut cluster);
    assert!(said.contains("--clear-copy-mark 2."), "{said}");
}

#[test]
fn damaged_store_is_refused_and_the_advice_recovers_the_seed() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0", "--tag", "marker=AAAAAAAAAAAAAAAA"]);
    cluster.stop(2);
    let file = data(&cluster, 2).join("log.redb");
    let mut bytes = std::fs::read(&file).unwrap();
    let markers: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(&[b'A'; 16])).collect();
    markers.into_iter().for_each(|at| bytes[at + 8] ^= 2);
    std::fs::write(&file, bytes).unwrap();
    let said = refusal_at_start(&mut cluster, 2);
    let own = cluster.address(2).to_string();
    assert!(
        said.contains("the store is damaged") && said.contains(&format!("coterie seed-replace {own}")),
        "{said}"
    );
    std::fs::rename(data(&cluster, 2), cluster.path().join("damaged")).unwrap();
    wait_for_success(&["seed-replace", &own, "--config", &seeds_of(cluster.path()).display().to_string()]);
    cluster.start(2);
    let socket = cluster.socket(0);
    wait_until("the seed to become a voter", || status(socket).contains("3 of 3 voters"));
}
