//! The new program meets a cluster of the previous release whose operator has not run `coterie upgrade`.

use std::path::{Path, PathBuf};
use std::process::Command;

use coterie_common::Role;
use coterie_local_cluster::Layout;
use serde_json::Value;

use crate::common::http::{get, http_address, json};
use crate::common::{ClusterLogs, TestCluster, became_true, unique_ip, wait_until};
use crate::raft::{diagnostics, old_and_new_programs};
use crate::{node_args, start_seed, text};

const REMEDY: &str = "`coterie upgrade`";

/// The index of the peer that leads `jobs`.
const LEADER: usize = 3;

/// Three seeds and one peer of the previous release, at cluster version 7.
struct OldCluster {
    cluster: TestCluster,
    old: PathBuf,
    new: PathBuf,
    /// The leader of `jobs`, with its fencing token.
    leader: Value,
}

impl OldCluster {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [old, new] = old_and_new_programs(directory.path());
        let layout = Layout {
            ip: unique_ip(),
            seed_args: node_args(&["--max-cluster-version=7"]),
            peer_args: node_args(&["--messages=0", "--campaign=jobs"]),
            program: old.clone(),
            ..Layout::for_current_exe(3, 1).unwrap()
        };
        let mut cluster = TestCluster::from_layout(directory, layout);
        // One seed with the option holds the bootstrap at its version.
        cluster.start(0);
        cluster.cluster.layout.seed_args = node_args(&[]);
        cluster.start_all();
        cluster.wait_for_all("LEADING", &[LEADER]);
        assert_eq!(cluster.stop(0), Some(0));
        start_seed(&mut cluster, 0, &old);
        let leader = json(http_address(&cluster, LEADER), "/v1/elections/jobs")["leader"].take();
        assert!(leader["token"].is_u64(), "{leader}");
        OldCluster { cluster, old, new, leader }
    }

    /// Repeats a command of `program` until it exits with `code` and prints `part`.
    fn expect(&self, program: &Path, line: &str, code: i32, part: &str) {
        let mut command = Command::new(program);
        command.args(line.split(' ')).current_dir(self.cluster.path());
        let mut last = None;
        let is_found = became_true(|| {
            let output = last.insert(command.output().unwrap());
            output.status.code() == Some(code) && text(output).contains(part)
        });
        assert!(is_found, "{line}: {last:?}");
    }

    /// Starts a stopped node with the new program, and waits until it names the remedy.
    fn start_refused(&mut self, node: usize) {
        self.cluster.cluster.layout.program = self.new.clone();
        self.cluster.start(node);
        let names_remedy = became_true(|| diagnostics(&self.cluster, node).contains(REMEDY));
        assert!(names_remedy, "{}", diagnostics(&self.cluster, node));
    }

    /// Replaces the first seed's program. The other seeds reject it.
    fn replace_first_seed(&mut self) {
        assert_eq!(self.cluster.stop(0), Some(0));
        self.start_refused(0);
        assert_eq!(get(http_address(&self.cluster, 0), "/ready").0, 503);
    }

    /// Checks that the cluster is at version 8 with three seeds, and that the peer has kept its leadership.
    fn assert_raised(&mut self) {
        self.expect(&self.new, "status", 0, "3 of 3 voters");
        self.expect(&self.new, "status", 0, "cluster version 8");
        for seed in self.cluster.seeds() {
            let http = http_address(&self.cluster, seed);
            wait_until("the seed's view", || get(http, "/v1/elections/jobs").0 == 200);
            assert_eq!(json(http, "/v1/elections/jobs")["leader"], self.leader);
        }
        assert!(self.cluster.whole_log(LEADER).iter().all(|event| event.event != "LEADERSHIP_ENDED"));
    }
}

#[test]
fn cluster_at_version_7_gets_a_remedy_that_works() {
    let mut it = OldCluster::start();
    for line in ["status", "members", "upgrade"] {
        it.expect(&it.new, line, 1, "run `coterie upgrade` with the program of release 0.5.0");
    }
    it.replace_first_seed();

    // The old program opens the store again. Its upgrade needs every seed.
    assert_eq!(it.cluster.stop(0), Some(0));
    start_seed(&mut it.cluster, 0, &it.old);
    it.expect(&it.old, "upgrade", 0, "from version 7 to version 8");
    assert_eq!(it.cluster.stop(0), Some(0));
    start_seed(&mut it.cluster, 0, &it.new);
    it.assert_raised();
}

#[test]
fn new_member_joins_a_cluster_at_version_7_only_after_the_upgrade() {
    let mut it = OldCluster::start();
    let peer = it.cluster.cluster.add(Role::Peer).unwrap();
    it.start_refused(peer);
    assert!(it.cluster.whole_log(peer).iter().all(|event| event.event != "JOINED"));
    it.expect(&it.old, "upgrade", 0, "from version 7 to version 8");
    wait_until("the join", || {
        // This starts the peer only if the refusal has ended it.
        it.cluster.start(peer);
        it.cluster.whole_log(peer).iter().any(|event| event.event == "JOINED")
    });
}

#[test]
fn quorum_of_new_seeds_raises_a_cluster_at_version_7() {
    let mut it = OldCluster::start();
    it.replace_first_seed();
    assert_eq!(it.cluster.stop(1), Some(0));
    start_seed(&mut it.cluster, 1, &it.new);
    it.cluster.wait_for("the new version", 0, &[0, 1], |_, event| {
        event.event == "UPGRADED" && [event.get("from"), event.get("to")] == ["7", "8"]
    });
    // The third seed is still at version 7, so it rejects the others until it is replaced.
    assert_eq!(it.cluster.stop(2), Some(0));
    start_seed(&mut it.cluster, 2, &it.new);
    it.assert_raised();
}
