//! A cluster's baseline state, to which it must return after abusive traffic.

use super::shared::{assert_detects_death, assert_memory_bounded, assert_no_panics, resident_kib_per_node};
use crate::common::{ClusterLogs, TestCluster};

pub(crate) struct Baseline {
    memory: Vec<u64>,
}

impl Baseline {
    pub(crate) fn record(cluster: &mut TestCluster) -> Self {
        assert_gossip_arrives(cluster);
        Baseline { memory: resident_kib_per_node(cluster) }
    }

    /// Checks that all nodes are alive, their memory is bounded, gossip still arrives, and a death is detected.
    pub(crate) fn assert_restored(self, cluster: &mut TestCluster) {
        assert_no_panics(cluster);
        assert_memory_bounded(cluster, &self.memory);
        assert_gossip_arrives(cluster);
        assert_detects_death(cluster);
    }
}

fn assert_gossip_arrives(cluster: &mut TestCluster) {
    let mark = cluster.mark();
    let peers = cluster.peers();
    let message = format!("message {mark}");
    cluster.write_stdin(peers[0], &message);
    cluster.wait_for("the message at every peer", mark, &peers, |_, event| event.get("content") == message);
}
