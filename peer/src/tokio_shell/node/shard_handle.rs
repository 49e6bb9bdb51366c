//! The application's handle to one shard that it holds.

use std::sync::atomic::{AtomicBool, Ordering};

use coterie_common::MemberId;
use tokio::sync::{mpsc, watch};

use super::activity::ActiveUntil;
use crate::core::{CandidacyId, CandidacyRequest, LossReason};

/// The state of a shard that the application holds. It only moves forward, in the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardState {
    /// The application owns the shard.
    Owned,
    /// The application still owns the shard, and should finish its work and release it.
    ReleaseRequested,
    /// The application must stop its work at once.
    Lost(LossReason),
}

/// The queue of requests to the node. It has no bound, because `drop` cannot wait. Each handle sends at most three.
pub(super) type Requests = mpsc::UnboundedSender<(CandidacyId, CandidacyRequest)>;

/// One shard of this peer. Dropping it releases the shard, and during a panic that is a failure.
#[derive(Debug)]
pub struct ShardHandle {
    pub(super) candidacy: CandidacyId,
    pub(super) index: u32,
    pub(super) token: u64,
    pub(super) member: MemberId,
    /// The lease on which the ownership depends.
    pub(super) lease: ActiveUntil,
    /// Whether a caller has found the lease expired. The shard stays lost, even if the lease is renewed.
    pub(super) has_lapsed: AtomicBool,
    /// Whether the application has reported a failure of the work.
    pub(super) has_failed: AtomicBool,
    pub(super) is_released: AtomicBool,
    pub(super) state: watch::Receiver<ShardState>,
    pub(super) requests: Requests,
}

impl ShardHandle {
    /// Returns the index of the shard.
    pub fn index(&self) -> u32 {
        self.index
    }

    /// Returns the fencing token.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns the ID under which this peer owns the shard.
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Makes the release of the shard report that its work has failed.
    pub fn mark_failed(&self) {
        self.has_failed.store(true, Ordering::Release);
    }

    /// Releases the shard now. Unless it was lost before, its state is then a loss with the reason `Resigned`.
    pub fn release(&self) {
        if !self.is_released.swap(true, Ordering::AcqRel) {
            let has_failed = self.has_failed.load(Ordering::Acquire) || std::thread::panicking();
            let release =
                if has_failed { CandidacyRequest::ReleaseFailed } else { CandidacyRequest::Release };
            let _ = self.requests.send((self.candidacy, release(vec![(self.index, self.token)])));
        }
    }

    /// Returns the state at this moment. It reads the clock, so the ownership ends with its lease even if the peer's
    /// thread is stalled.
    pub fn state(&self) -> ShardState {
        let is_stopped = self.state.has_changed().is_err();
        let state = *self.state.borrow();
        let is_released = self.is_released.load(Ordering::Acquire);
        if !matches!(state, ShardState::Lost(_))
            && !is_stopped
            && !is_released
            && self.lease.get().is_none_or(|(incarnation, _)| incarnation != self.member.incarnation)
            && !self.has_lapsed.swap(true, Ordering::AcqRel)
        {
            // A release would claim that the caller has already stopped its work.
            let expired = CandidacyRequest::LeaseExpired { shard: self.index, token: self.token };
            let _ = self.requests.send((self.candidacy, expired));
        }
        match state {
            _ if self.has_lapsed.load(Ordering::Acquire) => ShardState::Lost(LossReason::LeaseLapsed),
            ShardState::Owned | ShardState::ReleaseRequested if is_released => {
                ShardState::Lost(LossReason::Resigned)
            }
            ShardState::Owned | ShardState::ReleaseRequested if is_stopped => {
                ShardState::Lost(LossReason::Left)
            }
            state => state,
        }
    }

    /// Waits until the state satisfies `is_wanted` or the shard is lost, and returns the state.
    pub async fn wait_for(&self, is_wanted: impl Fn(ShardState) -> bool) -> ShardState {
        let mut changes = self.state.clone();
        loop {
            changes.mark_unchanged();
            let state = self.state();
            if is_wanted(state) || matches!(state, ShardState::Lost(_)) {
                return state;
            }
            // If the peer has stopped, the next state is a loss.
            let _ = changes.changed().await;
        }
    }
}

impl Drop for ShardHandle {
    fn drop(&mut self) {
        self.release();
    }
}
