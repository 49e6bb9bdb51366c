//! Pending linearizable reads.
//!
//! They use the read index of Ongaro's thesis, section 6.4. The leader confirms that it still leads and returns its
//! commit index. Any seed may answer once it has applied that index. Lease-based reads are not implemented, because
//! they depend on clocks.

use std::collections::BTreeMap;

use coterie_common::base::limits::REGISTRATION_TIME_MAX;
use coterie_common::wire::message::{PermitSubject, Revoked};
use coterie_common::{Instant, MemberId, Token};

use crate::core::effect::SessionId;

/// The subject of a read.
#[derive(Clone, Debug)]
pub(crate) enum Query {
    /// The whole view.
    View,
    /// Whether this is still a member.
    Member(MemberId),
    /// What this member has inherited, with the number of its request.
    Inheritance(MemberId, u64),
    /// The whole registry.
    Backup,
    /// The lease and the members, on which this revocation depends.
    Revocation(Revoked),
    /// Whether this token still allows this change.
    Permit(Box<(Token, PermitSubject)>),
}

/// The reads that are not answered yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Reads {
    pending: BTreeMap<u64, Read>,
    /// The ID of the last read.
    last_id: u64,
}

#[derive(Clone, Debug)]
struct Read {
    session: SessionId,
    query: Query,
    /// The index to wait for, once Raft has returned it.
    index: Option<u64>,
    /// Whether no leader could confirm the read, and it is to be repeated.
    needs_retry: bool,
    /// The deadline. A read needs one because a seed with a hung disk applies nothing.
    deadline: Instant,
}

impl Reads {
    /// Adds a read, and returns its ID.
    pub(super) fn begin(&mut self, now: Instant, session: SessionId, query: Query) -> u64 {
        self.last_id += 1;
        let deadline = now + REGISTRATION_TIME_MAX.get();
        self.pending.insert(self.last_id, Read { session, query, index: None, needs_retry: false, deadline });
        self.last_id
    }

    /// Sets the index that a read waits for. It may already be applied, so the caller must then call `take_due`.
    pub(super) fn wait_for(&mut self, read: u64, index: u64) {
        if let Some(read) = self.pending.get_mut(&read) {
            read.index = Some(index);
        }
    }

    /// Removes a read that no leader could confirm. Returns its session, or `None` if the read has already ended.
    ///
    /// The read of a revocation stays and is repeated, because an operator's request waits for an election.
    pub(super) fn fail(&mut self, id: u64) -> Option<SessionId> {
        let read = self.pending.get_mut(&id)?;
        read.needs_retry = matches!(read.query, Query::Revocation(_));
        if read.needs_retry { None } else { self.pending.remove(&id).map(|read| read.session) }
    }

    /// Returns the IDs of the failed reads that must be repeated, each once per failure.
    pub(super) fn take_retries(&mut self) -> Vec<u64> {
        let pending = self.pending.iter_mut();
        pending.filter_map(|(id, read)| std::mem::take(&mut read.needs_retry).then_some(*id)).collect()
    }

    /// Removes and returns the reads that have timed out.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<(SessionId, Query)> {
        let expired = self.pending.extract_if(.., |_, read| now >= read.deadline);
        expired.map(|(_, read)| (read.session, read.query)).collect()
    }

    /// Removes and returns the reads whose index is at most `applied`. The caller must check that each session is still
    /// open.
    pub(super) fn take_due(&mut self, applied: u64) -> Vec<(SessionId, Query)> {
        let due = self.pending.extract_if(.., |_, read| read.index.is_some_and(|index| index <= applied));
        due.map(|(_, read)| (read.session, read.query)).collect()
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// If a read that is due is still pending.
    pub(super) fn verify(&self, applied: u64) {
        let is_due = |read: &&Read| read.index.is_some_and(|index| index <= applied);
        let overdue = self.pending.values().find(is_due);
        assert!(
            overdue.is_none(),
            "a read is still pending although entry {applied} is applied: {overdue:?}"
        );
    }
}
