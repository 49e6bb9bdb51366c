//! The members that hold leases, and the length of a lease.
//!
//! A seed grants a lease only to a recorded *holder*, and never a longer one than the record allows. A seed keeps its
//! grants only in memory. After a restart, it reads from the records which members may hold a lease, and how long it must
//! wait. The registry keeps a record until it removes the member.
//!
//! Below cluster version 9 the log names no holders. A seed with `--lease` then grants a lease to every member.

use std::time::Duration;

use coterie_common::base::limits::{LEASE_DEFAULT, LEASE_RANGE};
use coterie_common::{Member, MemberId, RejectReason, RunId, Version, Wire};

use super::Registry;
use crate::core::entry::Applied;

/// The name of the snapshot's section.
pub(super) const SECTION: &str = "lease holders";

/// The record of a member that accepts the seeds' length.
pub(crate) const ANY_LEASE: Duration = *LEASE_RANGE.end();

impl Registry {
    pub(super) fn record_holder(&mut self, member: MemberId, time: Duration) -> Applied {
        if self.member(member).is_none() {
            return Applied::Rejected(RejectReason::NotMember.into());
        }
        self.add_holder(member, time);
        Applied::LeaseRecorded
    }

    pub(super) fn add_holder(&mut self, member: MemberId, time: Duration) {
        self.holders.entry(member).or_insert(time.clamp(*LEASE_RANGE.start(), ANY_LEASE));
    }

    /// Raises the cluster version. The members of version 8 stay holders, because their grants may still last.
    pub(super) fn upgrade(&mut self, version: Version) -> Applied {
        if !self.names_holders() && version >= Version::NINTH {
            let members = self.members.values().filter(|member| is_implicit_holder(member));
            self.holders = members.map(|member| (member.id, ANY_LEASE)).collect();
        }
        self.version = self.version.max(version);
        Applied::Upgraded
    }

    /// Returns whether the log names the holders.
    pub fn names_holders(&self) -> bool {
        self.version >= Version::NINTH
    }

    /// Returns the recorded holders.
    pub fn holders(&self) -> impl ExactSizeIterator<Item = MemberId> {
        self.holders.keys().copied()
    }

    /// Returns the longest lease that a seed may grant `member`, or `None` if it is no holder.
    pub fn lease_limit(&self, member: MemberId) -> Option<Duration> {
        if self.names_holders() {
            self.holders.get(&member).copied()
        } else {
            self.member(member).is_some_and(is_implicit_holder).then_some(ANY_LEASE)
        }
    }

    /// Returns the longest lease that the log allows, or zero if it has recorded none.
    pub fn lease(&self) -> Duration {
        self.voters.lease
    }

    /// Returns the lease that a seed offers if its `--lease` is `configured`, which is zero without that option.
    ///
    /// The length belongs to the cluster, so a restart without the option does not raise it.
    pub fn offered_lease(&self, configured: Duration) -> Duration {
        if configured.is_zero() && self.names_holders() { self.longest_lease(configured) } else { configured }
    }

    /// Returns the longest lease that a member may hold, as far as a seed with the `configured` lease can know. Its log
    /// may lack the entry that recorded a longer lease, but the seeds share their configuration.
    pub fn longest_lease(&self, configured: Duration) -> Duration {
        Some(self.lease().max(configured)).filter(|it| !it.is_zero()).unwrap_or(LEASE_DEFAULT)
    }

    /// Returns the members whose lapse would move work: the leaders of elections, and the candidates in shard groups. A
    /// member that waits in a queue blocks no election until it is first.
    pub(crate) fn workers(&self) -> impl Iterator<Item = MemberId> {
        let leaders = self.campaigns().values().filter_map(|queue| Some(queue.first()?.member));
        leaders.chain(self.records.lease_holders())
    }
}

/// Returns whether `member` may have a grant at cluster version 8. Release 0.5.0 grants one to a JSON member with a run ID.
fn is_implicit_holder(member: &Member) -> bool {
    member.wire == Wire::Native || member.life != RunId::NONE
}
