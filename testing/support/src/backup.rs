//! Saves and restores the backup of a test cluster.

use std::fs;
use std::path::{Path, PathBuf};

use coterie_local_cluster::directory::seed_list_path;

use crate::{TestCluster, succeed, wait_for_success};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Saves a backup in the cluster's directory, and returns the file.
pub fn save(cluster: &TestCluster) -> PathBuf {
    let file = cluster.path().join("cluster.backup");
    wait_for_success(&["backup", "save", text(&file), "--config", text(&seed_list_path(cluster.path()))]);
    file
}

/// Kills the running seeds and deletes their data directories.
pub fn lose_seeds(cluster: &mut TestCluster) {
    for seed in cluster.seeds() {
        if cluster.cluster.is_alive(seed) {
            cluster.kill(seed);
            fs::remove_dir_all(cluster.data_dir(seed)).unwrap();
        }
    }
}

/// Restores `file` into the first seed's directory, starts that seed, and returns the first epoch.
pub fn restore(cluster: &mut TestCluster, file: &Path) -> u64 {
    let address = cluster.address(0).to_string();
    let data = cluster.data_dir(0);
    let printed =
        succeed(&["backup", "restore", text(file), "--address", &address, "--data-dir", text(&data)]);
    cluster.start(0);
    epoch_in(&printed)
}

/// Returns the number that follows `epoch` in a command's output.
pub fn epoch_in(printed: &str) -> u64 {
    let rest = printed.split_once("epoch ").unwrap().1;
    rest.split([',', '\n']).next().unwrap().parse().unwrap()
}
