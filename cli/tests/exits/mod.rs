//! Proved exits, with real processes. Those of `coterie lead` are in `elections::lead`, and those of HTTP clients in
//! `with_python`.

mod inheritance;
#[cfg(all(feature = "dns", feature = "consul"))]
mod saved_view;
mod socket;
mod state_dir;

use coterie_common::Address;
use coterie_local_cluster::Layout;
use coterie_local_cluster::directory::seed_list_path;

use crate::common::{ClusterLogs, TestCluster, program, run, unique_ip};

/// Starts three seeds whose lease outlasts every wait of a test, so that only a proof can remove a member.
pub(crate) fn form(secure: bool) -> TestCluster {
    let layout = Layout {
        ip: unique_ip(),
        seed_args: ["--lease=60s", "--pause-tolerance=0s"].map(str::to_owned).into(),
        program: program(),
        secure,
        ..Layout::for_current_exe(3, 0).unwrap()
    };
    let mut cluster = TestCluster::from_layout(tempfile::tempdir().unwrap(), layout);
    cluster.start_all();
    cluster
}

/// Sets the options of the peers that start from now on. They hold leases.
fn set_options(cluster: &mut TestCluster, options: &[&str]) {
    cluster.cluster.layout.peer_args =
        ["--messages=0", "--lease=60s"].iter().chain(options).map(|it| (*it).to_owned()).collect();
}

/// Adds a peer with `options`, and waits until it has a lease.
fn add_peer(cluster: &mut TestCluster, options: &[&str]) -> usize {
    set_options(cluster, options);
    let peer = cluster.add_peer();
    cluster.wait_for_all("ACTIVE", &[peer]);
    peer
}

/// Returns the output of `coterie explain`.
pub(crate) fn explain(cluster: &TestCluster, args: &[&str]) -> String {
    let config = seed_list_path(cluster.path());
    String::from_utf8(run(&[&["explain", "--config", config.to_str().unwrap()], args].concat()).stdout)
        .unwrap()
}

/// Waits until the seeds have twice left the removal of `member` to its lease, and asserts that they have no proof.
pub(crate) fn assert_lease_holds(cluster: &mut TestCluster, member: Address) {
    let (mark, member) = (cluster.mark(), member.to_string());
    cluster.wait("two more rounds of withheld votes", mark, |events| {
        let withheld = events.iter().map(|(_, it)| it).filter(|it| it.get("reason").starts_with("promised"));
        let rounds = withheld.filter(|it| it.event == "DEAD_VOTE" && it.get("dead") == member);
        rounds.map(|it| it.get("ballot")).collect::<std::collections::BTreeSet<_>>().len() >= 2
    });
    assert_no_proof(cluster);
}

fn assert_no_proof(cluster: &mut TestCluster) {
    cluster.poll_logs();
    let proof =
        cluster.seen.iter().find(|(_, it)| ["EXIT_PROVED", "DEAD_CONFIRMED"].contains(&it.event.as_str()));
    assert!(proof.is_none(), "{proof:?}");
}
