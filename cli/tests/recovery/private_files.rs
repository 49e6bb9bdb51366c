//! Other users of a host cannot read a node's store, state or log.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use coterie_common::net::platform::older_log;

use crate::common::{ClusterLogs, TestCluster, command, wait_until};

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

/// Returns the logs and directories of a seed and a peer, with the files in those directories.
fn own_paths(cluster: &TestCluster) -> Vec<PathBuf> {
    let directories = [cluster.data_dir(0), cluster.cluster.directory.state_path(cluster.address(1))];
    let files = directories.iter().flat_map(|it| fs::read_dir(it).unwrap()).map(|it| it.unwrap().path());
    let logs = cluster.cluster.nodes.iter().map(|node| node.record.log.clone());
    files.chain(logs).chain(directories.clone()).collect()
}

#[track_caller]
fn assert_private(paths: &[PathBuf]) {
    let shared = Vec::from_iter(paths.iter().filter(|path| mode(path) & 0o077 != 0));
    assert!(shared.is_empty(), "{shared:?}");
}

#[test]
fn new_and_readable_files_become_private_but_a_generated_file_does_not() {
    let mut cluster = TestCluster::form_secure_with(1, 1, &["--on-death=true", "--hosts-file=hosts"]);
    let drain = ["drain", &cluster.address(1).to_string()];
    wait_until("the drain", || {
        command().current_dir(cluster.path()).args(drain).output().unwrap().status.success()
    });
    for name in ["log.redb", "last-ready", "peer.lock", "registrations.json", "on-death", "on-death.time"] {
        wait_until(name, || own_paths(&cluster).iter().any(|path| path.ends_with(name)));
    }
    cluster.cluster.stop_all();
    let mut paths = own_paths(&cluster);
    assert_private(&paths);

    let (older, hosts) = (older_log(&cluster.cluster.nodes[0].record.log), cluster.path().join("hosts"));
    fs::write(&older, "").unwrap();
    paths.push(older);
    for path in paths.iter().chain([&hosts]) {
        fs::set_permissions(path, Permissions::from_mode(if path.is_dir() { 0o755 } else { 0o644 })).unwrap();
    }
    let (mark, old_hosts) = (cluster.mark(), fs::read(&hosts).unwrap());
    cluster.cluster.start_all().unwrap();
    cluster.wait_for("the join", mark, &[1], |_, event| event.event == "JOINED");
    cluster.add_peer();
    wait_until("a new hosts file", || fs::read(&hosts).unwrap() != old_hosts);
    cluster.cluster.stop_all();
    assert_private(&paths);
    assert_eq!(mode(&hosts), 0o644);
}

#[test]
fn log_mode_shares_the_log_and_its_successor() {
    let mut cluster = TestCluster::form(1, 1, &["--messages=0", "--log-mode=640"]);
    let log = cluster.cluster.nodes[1].record.log.clone();
    assert_eq!(mode(&log), 0o640);
    fs::remove_file(&log).unwrap();
    cluster.add_peer();
    wait_until("the next file", || log.metadata().is_ok_and(|it| it.len() > 0));
    assert_eq!(mode(&log), 0o640);
}
