//! The members that operators have asked this seed to revoke.
//!
//! A seed's revocation stays in the registry until a majority has added theirs, so it never expires. The seed therefore
//! never grants such a member a lease again, and withholds the revocation until its last grant has ended.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::MemberId;
use coterie_common::wire::message::Revoked;

use crate::core::effect::SessionId;

/// The revocations of this run of the seed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Revocations {
    /// The members that get no more grants.
    members: BTreeSet<MemberId>,
    /// The revocations that wait for a grant to end, with the sessions that wait for the result.
    withheld: BTreeMap<MemberId, BTreeSet<(SessionId, Revoked)>>,
}

impl Revocations {
    /// Stops granting leases to `member` for good, because an operator revokes it.
    pub(crate) fn insert(&mut self, member: MemberId) {
        self.members.insert(member);
    }

    /// Returns whether an operator has asked this seed to revoke `member`.
    pub(crate) fn contains(&self, member: MemberId) -> bool {
        self.members.contains(&member)
    }

    /// Keeps the revocation that a session asked for until the grant to `member` has ended. Drops closed sessions
    /// first, so that repeated requests do not pile up.
    pub(crate) fn withhold(
        &mut self,
        member: MemberId,
        request: (SessionId, Revoked),
        is_open: impl Fn(SessionId) -> bool,
    ) {
        let sessions = self.withheld.entry(member).or_default();
        sessions.retain(|(session, _)| is_open(*session));
        sessions.insert(request);
    }

    /// Returns the members whose revocation is withheld.
    pub(crate) fn withheld(&self) -> Vec<MemberId> {
        self.withheld.keys().copied().collect()
    }

    /// Stops withholding the revocation of `member`, and returns the sessions with their requests.
    pub(crate) fn release(&mut self, member: MemberId) -> BTreeSet<(SessionId, Revoked)> {
        self.withheld.remove(&member).unwrap_or_default()
    }

    /// Forgets a member that has ended. Sessions that wait for its revocation still get their answer.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.members.remove(&member);
    }
}
