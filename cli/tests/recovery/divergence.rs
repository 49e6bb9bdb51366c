//! Seeds whose committed logs or states differ, and the repairs that their errors give.

use coterie_common::net::Authenticator;
use coterie_common::net::observer::Observer;
use coterie_common::wire::message::SeedStatus;
use coterie_local_cluster::directory::{seed_list_path, stderr_path};
use redb::{ReadableTable, TableDefinition};

use super::directories::{copy_dir, raise_start_count};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, run, wait_for_success, wait_until};

/// The seed that keeps the entries that the others lose.
const WITNESS: usize = 0;
const OTHERS: [usize; 2] = [1, 2];

/// Waits until `seed` is ready with `members` members, and returns its status.
fn ready_status(cluster: &TestCluster, seed: usize, members: u64) -> SeedStatus {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let name = cluster.address(seed).to_string();
    let mut status = None;
    wait_until("the seed to be ready", || {
        let query =
            async { Observer::open(&Authenticator::default(), &name).await.ok()?.status().await.ok() };
        status = runtime.block_on(query).filter(|it| it.leader.is_some() && it.members == members);
        status.is_some()
    });
    status.unwrap()
}

/// Returns the output of `coterie doctor` once it contains `expected`.
fn wait_for_finding(cluster: &TestCluster, expected: &str) -> String {
    let list = seed_list_path(cluster.path()).display().to_string();
    let mut output = String::new();
    wait_until(expected, || {
        output = String::from_utf8(run(&["doctor", "--config", &list]).stdout).unwrap();
        output.contains(expected)
    });
    output
}

fn assert_witness_exits(cluster: &mut TestCluster, id: &str) {
    cluster.start(WITNESS);
    let node = &mut cluster.cluster.nodes[WITNESS];
    assert_eq!(node.process.take().unwrap().wait_or_kill(DEADLINE), Some(1));
    let printed = std::fs::read_to_string(stderr_path(&node.record)).unwrap();
    let error = printed.lines().last().unwrap();
    let repairs =
        [format!("coterie seed-replace {}", node.record.address), format!("--force-new-cluster {id}")];
    for part in ["has diverged", "may hold the only copy", &repairs[0], &repairs[1]] {
        assert!(error.contains(part), "{part}: {error}");
    }
}

/// Commits the join of a peer, and lets the other seeds continue from older copies. The witness then exits. Returns the
/// cluster, in which the peer is paused, and its ID.
fn diverged_cluster() -> (TestCluster, String) {
    let mut cluster = TestCluster::form_with_long_timeouts(3, 0, &[]);
    let copy = |cluster: &TestCluster, seed: usize| cluster.path().join(format!("copy-{seed}"));
    for seed in cluster.seeds() {
        ready_status(&cluster, seed, 0);
    }
    // Both copies are of one moment. A later copy would know that the earlier one has lost a vote or an entry.
    OTHERS.into_iter().for_each(|seed| cluster.kill(seed));
    for seed in OTHERS {
        copy_dir(&cluster.data_dir(seed), &copy(&cluster, seed));
        cluster.start(seed);
    }
    let peer = cluster.add_peer();
    let lost = ready_status(&cluster, WITNESS, 1);
    OTHERS.into_iter().for_each(|seed| cluster.kill(seed));
    cluster.stop(WITNESS);
    cluster.pause(peer);
    for seed in OTHERS {
        copy_dir(&copy(&cluster, seed), &cluster.data_dir(seed));
        raise_start_count(&cluster.data_dir(seed));
    }
    // Each election adds a term and an entry. With more of both, the copies pass the witness's check.
    cluster.cluster.layout.seed_args.clear();
    loop {
        OTHERS.into_iter().for_each(|seed| cluster.start(seed));
        let statuses = OTHERS.map(|seed| ready_status(&cluster, seed, 0));
        if statuses.iter().all(|it| it.term > lost.term + 1 && it.applied > lost.applied + 1) {
            break;
        }
        OTHERS.into_iter().for_each(|seed| cluster.kill(seed));
    }
    let id = lost.cluster.unwrap().to_string();
    assert_witness_exits(&mut cluster, &id);
    (cluster, id)
}

#[test]
fn diverged_seed_stops_and_is_replaced() {
    let (mut cluster, _) = diverged_cluster();
    std::fs::rename(cluster.data_dir(WITNESS), cluster.path().join("kept")).unwrap();
    let [own, other] = [WITNESS, OTHERS[0]].map(|seed| cluster.address(seed).to_string());
    wait_for_success(&["seed-replace", &own, "--seed", &other]);
    cluster.start(WITNESS);
    wait_for_finding(&cluster, "ok    3 seeds have the same state at entry ");
}

#[test]
fn diverged_seed_stays_stopped_and_recovers_without_a_quorum() {
    let (mut cluster, id) = diverged_cluster();
    OTHERS.into_iter().for_each(|seed| cluster.kill(seed));
    assert_witness_exits(&mut cluster, &id);
    cluster.cluster.layout.seed_args = vec!["--force-new-cluster".to_owned(), id];
    let mark = cluster.mark();
    cluster.start(WITNESS);
    // The peer is paused, so only the kept entry can have made it a member.
    cluster.wait_for_death(mark, cluster.address(cluster.peers()[0]), &[WITNESS]);
}

/// A seed of an earlier release can have diverged long ago. Its latest entries then equal the leader's.
#[test]
fn doctor_names_the_seed_with_another_state() {
    let mut cluster = TestCluster::form_with_long_timeouts(3, 1, &["--tag", "colour=green"]);
    cluster.add_peer();
    ready_status(&cluster, WITNESS, 2);
    cluster.stop(WITNESS);
    let database = redb::Database::open(cluster.data_dir(WITNESS).join("log.redb")).unwrap();
    let write = database.begin_write().unwrap();
    {
        let mut log = write.open_table(TableDefinition::<u64, &[u8]>::new("log")).unwrap();
        let changed = log.iter().unwrap().map(Result::unwrap).find_map(|(index, row)| {
            let mut row = row.value().to_vec();
            let at = row.windows(5).position(|it| it == b"green")?;
            row[at..at + 5].copy_from_slice(b"brown");
            Some((index.value(), row))
        });
        let (index, row) = changed.unwrap();
        log.insert(index, row.as_slice()).unwrap();
    }
    write.commit().unwrap();
    drop(database);
    cluster.start(WITNESS);
    let output = wait_for_finding(&cluster, "FAIL  the seeds have diverged: at entry ");
    assert!(output.contains(&format!("[{}]", cluster.address(WITNESS))), "{output}");
}
