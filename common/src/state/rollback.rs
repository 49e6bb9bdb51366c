//! The rule by which a client finds that all seeds were rolled back to older copies of their data.
//!
//! Such seeds keep their cluster ID, and reuse epochs and fencing tokens. The same two proofs apply to each part of the
//! replicated state that a client follows:
//!
//! 1. [`went_back`]: after a linearizable read, the seed's state is older than the client's was when it sent the read.
//! 2. [`contradicts`]: no single log can have produced both states. This needs no read.
//!
//! A seed that only lags gives neither proof.

use crate::state::record::{TopicContent, TopicState};
use crate::{Epoch, Leaders, MemberId, View};

/// A part of the replicated state, as it was after the log entry at its epoch.
pub trait Replicated: PartialEq {
    /// Returns the index of the entry that last changed this part.
    fn epoch(&self) -> Epoch;

    /// Returns whether further entries can turn this state into `later`, which has a higher epoch.
    fn can_precede(&self, later: &Self) -> bool;
}

/// Returns whether a linearizable read proves a rollback. `before_read` must be taken when the read is sent, because
/// another seed may push newer state before the answer. `after_read` must come from the seed that answered.
pub fn went_back(before_read: Epoch, after_read: Epoch) -> bool {
    after_read < before_read
}

/// Returns whether two states of one cluster prove a rollback. They may come from any seeds, in any order.
pub fn contradicts<T: Replicated>(one: &T, other: &T) -> bool {
    let (earlier, later) = if one.epoch() <= other.epoch() { (one, other) } else { (other, one) };
    if earlier.epoch() == later.epoch() { earlier != later } else { !earlier.can_precede(later) }
}

impl Replicated for View {
    fn epoch(&self) -> Epoch {
        self.epoch
    }

    fn can_precede(&self, later: &Self) -> bool {
        self.is_consistent_with(later, &[])
    }
}

/// Returns whether the work that `holder` had at `epoch` can belong to `later`. An heir keeps the token of its predecessor.
fn is_same_or_heir(holder: MemberId, epoch: Epoch, later: MemberId) -> bool {
    later == holder || later.address == holder.address && later.incarnation.0 > epoch.0
}

impl Replicated for Leaders {
    fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Tokens rise, but in an old log two campaigns of one member can share one. An election without a leader has no
    /// campaigns, so its next token is a later index.
    fn can_precede(&self, later: &Self) -> bool {
        later.elections.iter().all(|(name, new)| match self.elections.get(name) {
            Some(old) => {
                new.token > old.token
                    || new.token == old.token && is_same_or_heir(old.member, self.epoch, new.member)
            }
            None => new.token > self.epoch.0,
        })
    }
}

impl Replicated for TopicState {
    fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// A shard's token is the index of its grant, so this state has every later owner whose token is within its epoch.
    fn can_precede(&self, later: &Self) -> bool {
        let (TopicContent::ShardGroup(table), TopicContent::ShardGroup(later)) =
            (&self.content, &later.content);
        later.owners().filter(|(_, new)| new.token <= self.epoch.0).all(|(shard, new)| {
            table.owner(shard).is_some_and(|old| {
                (old.candidate.number, old.token) == (new.candidate.number, new.token)
                    && is_same_or_heir(old.candidate.member, self.epoch, new.candidate.member)
            })
        })
    }
}
