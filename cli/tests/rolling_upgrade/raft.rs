//! Elections and leadership transfers between released and new seeds.
//!
//! The event log does not show how a seed became the leader or caught up, so these checks read openraft's diagnostics.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use coterie_local_cluster::Layout;
use coterie_local_cluster::directory::stderr_path;

use crate::common::{ClusterLogs, TestCluster, program, unique_ip, wait_until};
use crate::{RELEASE, node_args, start_seed};

/// The modules of openraft that log votes, transfers and installed snapshots.
const LOG_FILTER: &str = "warn,openraft=off,openraft::engine::engine_impl=info,openraft::core=info";

/// Writes scripts into `directory` that run the program of the release and the new one with `LOG_FILTER`.
pub(crate) fn old_and_new_programs(directory: &Path) -> [PathBuf; 2] {
    let variable = format!("COTERIE_PROGRAM_{}", RELEASE.to_uppercase());
    let old = std::env::var_os(&variable).unwrap_or_else(|| panic!("{variable} is not set"));
    [("old", PathBuf::from(old)), ("new", program())].map(|(name, program)| {
        let script = directory.join(name);
        let text = format!("#!/bin/sh\nexport RUST_LOG={LOG_FILTER}\nexec '{}' \"$@\"\n", program.display());
        fs::write(&script, text).unwrap();
        fs::set_permissions(&script, Permissions::from_mode(0o755)).unwrap();
        script
    })
}

/// Returns what `seed` has written to stderr in all its runs.
pub(crate) fn diagnostics(cluster: &TestCluster, seed: usize) -> String {
    fs::read_to_string(stderr_path(&cluster.cluster.nodes[seed].record)).unwrap()
}

/// Returns the number of snapshots that `seed` has installed from a leader.
pub(crate) fn snapshots_installed(cluster: &TestCluster, seed: usize) -> usize {
    diagnostics(cluster, seed).matches("Done install complete snapshot").count()
}

/// Whether `seed` has granted a vote in `term` that overrode its leader's lease.
fn has_granted_override(cluster: &TestCluster, seed: usize, term: u64) -> bool {
    let request = format!("handle vote request result: req: {{vote:<T{term}-");
    diagnostics(cluster, seed).lines().any(|line| {
        let overrides =
            line.contains("leadership_transfer:true") || line.contains("leadership_transfer_from:<");
        line.contains(&request) && overrides && line.contains("result: Ok")
    })
}

/// Returns the leader of the highest term, and that term.
fn latest_leader(cluster: &mut TestCluster) -> (usize, u64) {
    cluster.mark();
    let leaders = cluster.seen.iter().map(|(_, event)| event).filter(|event| event.event == "LEADER");
    let latest = leaders.max_by_key(|event| event.number("term")).unwrap();
    (cluster.cluster.find(latest.get("leader")).unwrap(), latest.number("term").unwrap())
}

/// The seeds in one change of leader.
#[derive(Clone, Copy)]
struct Change<'a> {
    leader: usize,
    term: u64,
    followers: [usize; 2],
    /// The program of the leader's release, and that of the other one.
    programs: [&'a Path; 2],
}

impl Change<'_> {
    /// Restarts each follower with its program.
    fn restart_followers(self, cluster: &mut TestCluster, programs: [&Path; 2]) {
        for (seed, program) in self.followers.into_iter().zip(programs) {
            assert_eq!(cluster.stop(seed), Some(0));
            start_seed(cluster, seed, program);
        }
        assert_eq!(
            latest_leader(cluster),
            (self.leader, self.term),
            "a follower's restart changed the leader"
        );
    }

    /// Waits until a follower leads, and returns it with its term.
    fn wait_for_successor(self, cluster: &mut TestCluster) -> (usize, u64) {
        cluster.wait_for("another leader", 0, &self.followers, |_, event| {
            event.event == "LEADER" && event.number("term") > Some(self.term)
        });
        latest_leader(cluster)
    }
}

/// Calls `replace_leader` to pass leadership from an old seed to a new one, and again to pass it back. It must leave
/// the leader stopped.
fn in_both_directions(replace_leader: impl Fn(&mut TestCluster, Change<'_>)) {
    let directory = tempfile::tempdir().unwrap();
    let [old, new] = old_and_new_programs(directory.path());
    let layout = Layout {
        ip: unique_ip(),
        seed_args: node_args(&[]),
        peer_args: node_args(&["--messages", "0"]),
        program: old.clone(),
        ..Layout::for_current_exe(3, 1).unwrap()
    };
    let mut cluster = TestCluster::from_layout(directory, layout);
    cluster.start_all();
    for (from, to) in [(&old, &new), (&new, &old)] {
        let (leader, term) = latest_leader(&mut cluster);
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        replace_leader(&mut cluster, Change { leader, term, followers, programs: [from, to] });
        // The successor commits a join without the former leader.
        cluster.add_peer();
        start_seed(&mut cluster, leader, from);
    }
}

/// Only the successor runs the other release, so its vote and its first join cross releases.
#[test]
fn old_and_new_seeds_elect_each_other() {
    in_both_directions(|cluster, change| {
        let ([successor, voter], [from, to]) = (change.followers, change.programs);
        change.restart_followers(cluster, [to, from]);
        // The voter misses a join, so only the successor can win.
        assert_eq!(cluster.stop(voter), Some(0));
        cluster.add_peer();
        cluster.kill(change.leader);
        cluster.start(voter);
        assert_eq!(change.wait_for_successor(cluster).0, successor, "{}", cluster.stderr());
    });
}

/// The leader chooses its successor by measured round trips, so both followers run the other release.
#[test]
fn old_and_new_seeds_transfer_leadership_to_each_other() {
    in_both_directions(|cluster, change| {
        change.restart_followers(cluster, [change.programs[1]; 2]);
        assert_eq!(cluster.stop(change.leader), Some(0));
        let (successor, term) = change.wait_for_successor(cluster);
        assert_eq!(term, change.term + 1, "{}", cluster.stderr());
        wait_until("the former leader's vote", || has_granted_override(cluster, change.leader, term));
        // A vote after a crash also overrides the lease, so check that the successor accepted the leader's request.
        let log = diagnostics(cluster, successor);
        assert!(log.contains(&format!("Transfer Leader from: <T{}-", change.term)), "{log}");
        assert!(!log.contains("ignore transfer Leader"), "{log}");
    });
}
