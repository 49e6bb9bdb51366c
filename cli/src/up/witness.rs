//! Makes `coterie up` the witness of the peers that it kills, so that no successor waits for their leases.

use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::exit_report::report_exit;
use coterie_common::wire::message::{ExitReport, Witness};
use coterie_common::{Address, Role};
use coterie_local_cluster::{Cluster, Node};
use coterie_peer::tokio_shell::statement_of_ended_peer;

/// Reports the exit of the peer at `address`, once the lock in its state directory proves it.
pub(super) fn report_kill(cluster: &Cluster, address: Address) {
    let entry = |Node { record, .. }: &Node| SeedEntry {
        host: record.address.ip().to_string(),
        port: record.address.port(),
        key: record.key.as_ref().and_then(|key| key.parse().ok()),
    };
    let seeds: Vec<_> = cluster.nodes.iter().filter(|it| it.record.role() == Role::Seed).map(entry).collect();
    let path = cluster.directory.state_path(address);
    tokio::spawn(async move {
        let proof =
            async { Some(ExitReport::new(statement_of_ended_peer(&path).await?, Witness::Supervisor)) };
        report_exit(&seeds, proof).await;
    });
}
