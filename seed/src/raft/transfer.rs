//! This seed's leadership: whether it leads, and how it transfers leadership to another voter.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::wire::message::SeedId;
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use super::Raft;
use super::links::{Links, ROUND_TRIP_STEP};
use super::server::Server;
use super::store::after;

/// The timeout for a leadership transfer, in addition to three round trips. An ordinary failover takes about as long.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

/// The number of entries by which a seed may lag and still become a voter or the target of a leadership transfer. The
/// target starts its election only after it has caught up, which must fit well within `TRANSFER_TIMEOUT`. The value
/// is not measured.
pub(super) const LAG_MAX: u64 = 64;

/// A handle to this seed's leadership, shared by `Consensus` and the leader watchdog.
#[derive(Clone)]
pub(super) struct Leadership {
    me: SeedId,
    raft: Raft,
    server: Arc<Server>,
    links: Arc<Links>,
}

impl Leadership {
    pub(super) fn new(raft: Raft, server: Arc<Server>, links: Arc<Links>) -> Self {
        Leadership { me: links.me, raft, server, links }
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
        let term = self.raft.metrics().borrow_watched().current_term;
        self.leads() && self.links.has_ended(term)
    }

    /// Returns the time since a quorum last acknowledged this leader, or `None` if this seed does not lead or is the
    /// only voter.
    pub(super) fn unacknowledged_for(&self) -> Option<Duration> {
        if !self.leads() {
            return None;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let acknowledged = metrics.last_quorum_acked?;
        let mut voters = metrics.membership_config.membership().voter_ids();
        voters.any(|id| id != self.me.0).then(|| acknowledged.elapsed())
    }

    /// Whether this seed leads, and a quorum answers on Raft's connections.
    pub(super) fn has_quorum(&self) -> bool {
        self.leads() && self.links.has_quorum(self.links.options.lease())
    }

    /// If this leader reaches a quorum and yet waits for it, returns a number that changes with each step towards the
    /// next commit. A follower that catches up takes such steps.
    pub(super) fn commit_progress(&self) -> Option<u64> {
        if !self.has_quorum() {
            return None;
        }
        let lease = self.links.options.lease();
        let rejects_entries = self.unacknowledged_for().is_some_and(|time| time >= lease);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = after(metrics.local_committed);
        let is_waiting = rejects_entries || metrics.last_log_index.is_some_and(|last| last >= committed);
        let positions =
            metrics.replication.as_ref()?.values().map(|matched| after(*matched).min(committed + 1));
        is_waiting.then(|| positions.fold(self.links.pieces_sent(), u64::wrapping_add))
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

    /// If this seed leads, transfers leadership to a voter that lags by at most `lag_max` entries.
    /// Returns when this seed has stepped down, or after `TRANSFER_TIMEOUT`.
    pub(super) async fn transfer(&self, lag_max: u64) {
        let Some(transfer_target) = self.transfer_target(lag_max) else { return };
        let term = self.raft.metrics().borrow_watched().current_term;
        self.links.end_term(term);
        let transferred = async {
            let _ = self.raft.trigger().transfer_leader(transfer_target).await;
            self.wait_for_leader(|leader| leader != Some(self.me.0)).await
        };
        let _ =
            timeout(TRANSFER_TIMEOUT + 3 * self.links.round_trip(SeedId(transfer_target)), transferred).await;
    }

    /// Returns whether another voter both answers and has caught up. A dead one does not lag while nothing is committed.
    pub(super) fn has_ready_successor(&self) -> bool {
        let target = self.transfer_target(LAG_MAX);
        target.is_some_and(|seed| self.links.has_answered(SeedId(seed), self.links.options.election.1))
    }

    /// Picks a voter that answers and has caught up, and among those the closest to a quorum. A learner cannot be
    /// elected, and a seed that is losing its vote would have to step down again.
    pub(super) fn transfer_target(&self, lag_max: u64) -> Option<u64> {
        if !self.leads() {
            return None;
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        let replication = metrics.replication?;
        let voters = metrics.membership_config.membership().get_joint_config().last()?;
        let others = replication.into_iter().filter(|(id, _)| *id != self.me.0 && voters.contains(id));
        let last = metrics.last_log_index.unwrap_or(0);
        let lags =
            others.map(|(id, matched)| (SeedId(id), last.saturating_sub(matched.map_or(0, |id| id.index))));
        let steps = |time: Duration| time.as_micros() / ROUND_TRIP_STEP.as_micros();
        let best = lags.filter(|(_, lag)| *lag <= lag_max).min_by_key(|&(seed, lag)| {
            let is_silent = !self.links.has_answered(seed, self.links.options.election.1);
            let distance = (steps(self.links.commit_time(seed)), steps(self.links.round_trip(seed)));
            (is_silent, lag.max(LAG_MAX), distance, lag, Reverse(seed))
        });
        best.map(|(seed, _)| seed.0)
    }
}
