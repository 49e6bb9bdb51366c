//! A cluster's baseline state, to which it must return after an attack.

use super::shared::{assert_bounded, assert_finds_a_death, assert_nobody_panicked, residents};
use crate::common::{TestCluster, Watched};

pub(crate) struct Usual {
    memory: Vec<u64>,
}

impl Usual {
    pub(crate) fn of(cluster: &mut TestCluster) -> Self {
        assert_gossip_arrives(cluster);
        Usual { memory: residents(cluster) }
    }

    /// Checks that all nodes are alive, none has grown, gossip still arrives, and a death is detected.
    pub(crate) fn returns(self, cluster: &mut TestCluster) {
        assert_nobody_panicked(cluster);
        assert_bounded(cluster, &self.memory);
        assert_gossip_arrives(cluster);
        assert_finds_a_death(cluster);
    }
}

fn assert_gossip_arrives(cluster: &mut TestCluster) {
    let mark = cluster.mark();
    let peers = cluster.peers();
    let message = format!("message {mark}");
    cluster.say(peers[0], &message);
    cluster.wait_for("the message at every peer", mark, &peers, |_, event| event.get("content") == message);
}
