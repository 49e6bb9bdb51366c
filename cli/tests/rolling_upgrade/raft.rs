//! Elections and leadership transfers between released and new seeds. Those of fcc609fa use another release of openraft.
//!
//! The event log does not show how a seed became the leader or caught up, so these checks read openraft's diagnostics.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use coterie_local_cluster::Layout;
use coterie_local_cluster::directory::stderr_path;

use crate::common::{ClusterLogs, TestCluster, program, unique_ip, wait_until};
use crate::{E5BB60FF, F8074E71, FCC609FA, Release, node_args, start_seed};

/// The modules of openraft that log votes, transfers and installed snapshots.
const LOG_FILTER: &str = "warn,openraft=off,openraft::engine::engine_impl=info,openraft::core=info";

/// Writes scripts into `directory` that run the program of `release` and the new one with `LOG_FILTER`.
pub(crate) fn old_and_new_programs(release: Release, directory: &Path) -> [PathBuf; 2] {
    let variable = format!("COTERIE_PROGRAM_{}", release.commit.to_uppercase());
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
fn diagnostics(cluster: &TestCluster, seed: usize) -> String {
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

/// The seeds in one change of leader. Only the successor runs the other release, so every vote crosses releases.
#[derive(Clone, Copy)]
struct Change {
    leader: usize,
    term: u64,
    voter: usize,
    successor: usize,
}

impl Change {
    /// Waits until the successor leads, and returns its term.
    fn wait_for_successor(self, cluster: &mut TestCluster) -> u64 {
        cluster.wait_for("another leader", 0, &[self.voter, self.successor], |_, event| {
            event.event == "LEADER" && event.number("term") > Some(self.term)
        });
        let (leader, term) = latest_leader(cluster);
        assert_eq!(leader, self.successor, "{}", cluster.stderr());
        term
    }
}

/// Calls `replace_leader` to pass leadership from an old seed to a new one, and again to pass it back. It must leave
/// the leader stopped. A node that it starts runs the leader's release.
fn in_both_directions(release: Release, replace_leader: impl Fn(&mut TestCluster, Change)) {
    let directory = tempfile::tempdir().unwrap();
    let [old, new] = old_and_new_programs(release, directory.path());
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
        // Of two followers with equal logs, a transfer goes to the higher ID. The IDs follow the addresses.
        let mut followers = [(leader + 1) % 3, (leader + 2) % 3];
        followers.sort_by_key(|seed| cluster.address(*seed).to_string());
        let [voter, successor] = followers;
        for (seed, program) in [(successor, to), (voter, from)] {
            assert_eq!(cluster.stop(seed), Some(0));
            start_seed(&mut cluster, seed, program);
        }
        assert_eq!(latest_leader(&mut cluster), (leader, term), "a follower's restart changed the leader");
        replace_leader(&mut cluster, Change { leader, term, voter, successor });
        // The join commits on one seed of each release.
        cluster.add_peer();
        start_seed(&mut cluster, leader, from);
    }
}

fn elect_each_other(release: Release) {
    in_both_directions(release, |cluster, change| {
        // The voter misses a join, so only the successor can win.
        assert_eq!(cluster.stop(change.voter), Some(0));
        cluster.add_peer();
        cluster.kill(change.leader);
        cluster.start(change.voter);
        change.wait_for_successor(cluster);
    });
}

fn transfer_leadership_to_each_other(release: Release) {
    in_both_directions(release, |cluster, change| {
        assert_eq!(cluster.stop(change.leader), Some(0));
        let term = change.wait_for_successor(cluster);
        assert_eq!(term, change.term + 1, "{}", cluster.stderr());
        wait_until("a vote for the transfer", || {
            [change.leader, change.voter].iter().any(|seed| has_granted_override(cluster, *seed, term))
        });
        // A vote after a crash also overrides the lease, so check that the successor accepted the leader's request.
        let log = diagnostics(cluster, change.successor);
        assert!(log.contains(&format!("Transfer Leader from: <T{}-", change.term)), "{log}");
        assert!(!log.contains("ignore transfer Leader"), "{log}");
    });
}

#[test]
fn seeds_of_fcc609fa_and_new_seeds_elect_each_other() {
    elect_each_other(FCC609FA);
}

#[test]
fn seeds_of_fcc609fa_and_new_seeds_transfer_leadership_to_each_other() {
    transfer_leadership_to_each_other(FCC609FA);
}

#[test]
fn seeds_of_f8074e71_and_new_seeds_elect_each_other() {
    elect_each_other(F8074E71);
}

#[test]
fn seeds_of_f8074e71_and_new_seeds_transfer_leadership_to_each_other() {
    transfer_leadership_to_each_other(F8074E71);
}

#[test]
fn seeds_of_e5bb60ff_and_new_seeds_elect_each_other() {
    elect_each_other(E5BB60FF);
}

#[test]
fn seeds_of_e5bb60ff_and_new_seeds_transfer_leadership_to_each_other() {
    transfer_leadership_to_each_other(E5BB60FF);
}
