//! The ownership of one shard.

use coterie_common::MemberId;
use coterie_peer::core::LossReason;
use coterie_peer::tokio_shell::{ShardHandle, ShardState};

use crate::member::LocalMember;

/// This member's ownership of one shard of a group, returned by [`Candidacy::next`](crate::Candidacy::next).
///
/// Dropping it releases the shard, so stop your work first. Finish the work in progress when a release is requested, and
/// abort it on a loss. A shard that you drop without a request is granted again, possibly to this member.
///
/// If you drop a shard that way five times in a row, each within 5 s of taking it, its work counts as failing. This
/// candidacy then does not get it for a pause that doubles from 1 s to a minute. Another
/// candidate owns it meanwhile. Slower work counts as failing only if you call [`fail`](Self::fail), or a
/// panic drops the shard.
///
/// No other owner starts before a deadline from [`LocalMember::active_until`] unless you drop the shard. That
/// holds even if the shard is lost earlier. The handle keeps the member running, as a clone of the [`LocalMember`] does.
#[derive(Debug)]
#[must_use = "dropping a `Shard` releases it"]
pub struct Shard {
    /// Declared before the member, so that the release precedes a stop.
    handle: ShardHandle,
    _member: LocalMember,
}

impl Shard {
    pub(super) fn new(handle: ShardHandle, member: LocalMember) -> Self {
        Shard { handle, _member: member }
    }

    /// Returns the index of the shard, from 0.
    pub fn index(&self) -> u32 {
        self.handle.index()
    }

    /// Returns the fencing token, which is higher than that of every earlier owner of this shard.
    ///
    /// Send it with every request to a shared resource, and make the resource reject a token that is lower than the highest
    /// it has seen for this shard. Different shards can have the same token.
    pub fn token(&self) -> u64 {
        self.handle.token()
    }

    /// Returns the ID under which this member owns the shard.
    pub fn id(&self) -> MemberId {
        self.handle.member()
    }

    /// Returns whether this member still owns the shard. Once the result is `false`, it stays `false`.
    ///
    /// The call compares the lease with the clock, and is never `true` for one shard on two
    /// members at once. It is not a fence: the process may pause right after the check. Use the [`token`](Self::token).
    pub fn is_owner(&self) -> bool {
        !matches!(self.handle.state(), ShardState::Lost(_))
    }

    /// Returns whether you should start no further work on the shard, and drop it. That is also the case after a loss.
    pub fn is_release_requested(&self) -> bool {
        self.handle.state() != ShardState::Owned
    }

    /// Waits without a time limit until [`is_release_requested`](Self::is_release_requested) is `true`.
    ///
    /// # Cancellation
    ///
    /// Dropping the future is safe, and releases nothing.
    pub async fn release_requested(&self) {
        self.handle.wait_for(|state| state != ShardState::Owned).await;
    }

    /// Waits without a time limit until the shard is lost, and returns the reason. A request to release it is no loss.
    ///
    /// In a paused or overloaded process it can complete after the next owner has started.
    ///
    /// # Cancellation
    ///
    /// Dropping the future is safe, and releases nothing.
    pub async fn lost(&self) -> LossReason {
        match self.handle.wait_for(|_| false).await {
            ShardState::Lost(reason) => reason,
            ShardState::Owned | ShardState::ReleaseRequested => LossReason::Left,
        }
    }

    /// Releases the shard, and reports that its work has failed. Stop the work first.
    ///
    /// The seeds grant the shard again, usually to this member. After five failures in a row, each within 5
    /// minutes of the one before, another candidate gets it for a growing pause. A panic that drops the shard
    /// has the same effect.
    pub fn fail(self) {
        self.end(true);
    }

    /// Releases the shard without consuming the handle. Stop the work first. Only the first end counts.
    ///
    /// If `has_failed`, it has the effect of [`fail`](Self::fail). Unless the shard was lost before, [`lost`](Self::lost)
    /// then returns [`LossReason::Resigned`].
    pub fn end(&self, has_failed: bool) {
        if has_failed {
            self.handle.mark_failed();
        }
        self.handle.release();
    }
}
