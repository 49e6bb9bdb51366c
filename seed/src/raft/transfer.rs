//! This seed's leadership: whether it leads, and how it transfers leadership to another voter.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coterie_common::message::SeedId;
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use super::Raft;
use super::network::Server;

/// The timeout for a leadership transfer. An ordinary failover takes about as long.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

/// A handle to this seed's leadership, shared by `Consensus` and the leader watchdog.
#[derive(Clone)]
pub(super) struct Leadership {
    me: SeedId,
    raft: Raft,
    server: Server,
    /// The last term in which this seed began to transfer its leadership, or 0.
    transferred_in: Arc<AtomicU64>,
}

impl Leadership {
    pub(super) fn new(me: SeedId, raft: Raft, server: Server) -> Self {
        Leadership { me, raft, server, transferred_in: Arc::default() }
    }

    /// Whether this seed leads and has received nothing from a later leader.
    pub(super) fn leads(&self) -> bool {
        let metrics = self.raft.metrics();
        let latest_leader = *self.server.latest_leader().borrow();
        let metrics = metrics.borrow_watched();
        metrics.current_leader == Some(self.me.0)
            && latest_leader.is_none_or(|(term, _)| term < metrics.current_term)
    }

    /// Whether this seed still leads in a term in which it began to transfer its leadership.
    pub(super) fn is_transferring(&self) -> bool {
        self.leads()
            && self.transferred_in.load(Ordering::Relaxed)
                == self.raft.metrics().borrow_watched().current_term
    }

    /// Waits until this seed is the leader. Returns false if Raft has stopped.
    pub(super) async fn wait_until_elected(&self) -> bool {
        self.wait_for_leader(|leader| leader == Some(self.me.0)).await
    }

    /// Waits until the current leader satisfies `is_expected`. Returns false if Raft has stopped.
    async fn wait_for_leader(&self, is_expected: impl Fn(Option<u64>) -> bool) -> bool {
        let mut metrics = self.raft.server_metrics();
        while !is_expected(metrics.borrow_watched().current_leader) {
            if metrics.changed().await.is_err() {
                return false;
            }
        }
        true
    }

    /// If this seed leads, transfers leadership to the voter with the longest log, provided that it lags by at most
    /// `lag_max` entries. Returns when this seed has stepped down, or after `TRANSFER_TIMEOUT`.
    pub(super) async fn transfer(&self, lag_max: u64) {
        let Some(transfer_target) = self.transfer_target(lag_max) else { return };
        let term = self.raft.metrics().borrow_watched().current_term;
        self.transferred_in.store(term, Ordering::Relaxed);
        let transferred = async {
            let _ = self.raft.trigger().transfer_leader(transfer_target).await;
            self.wait_for_leader(|leader| leader != Some(self.me.0)).await
        };
        let _ = timeout(TRANSFER_TIMEOUT, transferred).await;
    }

    /// Picks the voter with the longest log, because it is most likely alive. A transfer to a dead seed would leave the
    /// cluster without a leader for longer than an ordinary failover. A learner cannot be elected, and a seed that is
    /// losing its vote would have to step down again.
    pub(super) fn transfer_target(&self, lag_max: u64) -> Option<u64> {
        if !self.leads() {
            return None;
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        let replication = metrics.replication?;
        let voters = metrics.membership_config.membership().get_joint_config().last()?;
        let others = replication.into_iter().filter(|(id, _)| *id != self.me.0 && voters.contains(id));
        let (transfer_target, matched) = others.max_by_key(|(_, matched)| matched.map(|id| id.index))?;
        let lag = metrics.last_log_index.unwrap_or(0).saturating_sub(matched.map_or(0, |id| id.index));
        (lag <= lag_max).then_some(transfer_target)
    }
}
