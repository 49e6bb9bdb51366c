//! No seed continues after it has forgotten what it acknowledged, and no node mixes two clusters.
//!
//! A seed that has seen a state of a data directory never accepts an older state of it. Seeds of different clusters
//! reject each other's handshakes. A peer takes all its views from one cluster, or moves on to its successor.

use std::collections::BTreeMap;

use coterie_common::wire::message::{ClusterId, DirectoryState};
use coterie_common::{Address, Instant};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;
use crate::model::host::Host;

#[derive(Default)]
pub(super) struct OneHistory {
    /// The newest state that each host has seen of each data directory.
    seen: BTreeMap<(Host, u64), DirectoryState>,
    /// The cluster from which each peer process, by address and start number, has taken views.
    clusters: BTreeMap<(Address, u64), ClusterId>,
}

impl Invariant for OneHistory {
    fn name(&self) -> &'static str {
        "one_history"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::HandshakeAccepted { by, clusters: (Some(own), Some(other)), .. } if own != other => {
                return Err(format!("{by} belongs to cluster {own} but accepted a seed of cluster {other}"));
            }
            Observed::ViewChanged { peer, start, source_cluster: Some(cluster), .. } => {
                let known = self.clusters.insert((*peer, *start), *cluster).unwrap_or(*cluster);
                let registry = truth.registry();
                let is_successor =
                    registry.cluster() == Some(*cluster) && registry.predecessors().contains(&known);
                if known != *cluster && !is_successor {
                    return Err(format!(
                        "{peer} took a view from cluster {known} and then from cluster {cluster}"
                    ));
                }
            }
            Observed::HandshakeAccepted { by, directory_id, state, .. } => {
                let had = self.seen.get(&(*by, *directory_id)).copied().unwrap_or_default();
                if state.last < had.committed || state.term < had.term || state.run < had.run {
                    return Err(format!(
                        "{by} accepted data directory {directory_id} in state {state:?}, although it had \
                         seen the state {had:?}"
                    ));
                }
                self.record_state(*by, *directory_id, state);
            }
            Observed::DirectoryStateReceived { by, directory_id, state } => {
                self.record_state(*by, *directory_id, state);
            }
            // The seed stored what it had seen in its former data directory.
            Observed::DirectoryReplaced { host } => self.seen.retain(|(by, _), _| by != host),
            _ => {}
        }
        Ok(())
    }
}

impl OneHistory {
    fn record_state(&mut self, by: Host, directory_id: u64, state: &DirectoryState) {
        let known = self.seen.entry((by, directory_id)).or_insert(*state);
        known.committed = known.committed.max(state.committed);
        known.term = known.term.max(state.term);
        known.run = known.run.max(state.run);
    }
}
