//! Operations on a local cluster that several benchmarks share.

use std::path::Path;

use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::Failure;
use coterie_common::{Address, Role};
use coterie_local_cluster::{Cluster, Directory, Layout, TimesArgs};

use crate::fault::reap;
use crate::in_directory;

/// The option with which the seeds remove a silent member as soon as their probes have failed.
pub(crate) const NO_TOLERANCE: &str = "--pause-tolerance=0s";

/// Prepares a cluster in the requested or a temporary directory, calls `measure`, and then stops all nodes.
pub(crate) fn with_cluster<T>(
    requested: Option<&Path>,
    layout: Layout,
    measure: impl FnOnce(&mut Cluster) -> Result<T, Failure>,
) -> Result<T, Failure> {
    in_directory(requested, |directory| {
        let mut cluster = Cluster::prepare(Directory::open_fresh(directory)?, layout)?;
        let result = measure(&mut cluster);
        cluster.stop_all();
        result
    })
}

/// Returns the arguments for peers that generate no broadcasts. They ask for a lease if `times` sets a length.
pub(crate) fn quiet_peer_args(times: TimesArgs) -> Vec<String> {
    let lease = times.for_seeds().into_iter().skip_while(|arg| arg != "--lease").take(2);
    times.for_peers().into_iter().chain(lease).chain(["--messages=0".to_owned()]).collect()
}

/// Replaces the killed or paused process of node `index` with a new one.
pub(crate) fn restart(cluster: &mut Cluster, index: usize) -> Result<(), Failure> {
    if let Some(mut process) = cluster.nodes[index].process.take() {
        reap(&mut process);
    }
    Ok(cluster.start(index)?)
}

/// Returns a failure that states `problem` and the directory of the cluster's logs.
pub(crate) fn failure_with_logs(cluster: &Cluster, problem: &str) -> Failure {
    Failure::running(format!("{problem}; the logs are in {}", cluster.directory.path().display()))
}

pub(crate) fn seed_addresses(cluster: &Cluster) -> Vec<Address> {
    cluster.indexes_of(Role::Seed).iter().map(|seed| cluster.nodes[*seed].record.address).collect()
}

/// Returns the seed list entry for the seed at `address` in an insecure cluster.
pub(crate) fn seed_entry(address: Address) -> SeedEntry {
    SeedEntry { host: address.ip().to_string(), port: address.port(), key: None }
}
