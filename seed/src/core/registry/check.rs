//! Consistency checks of the registry.
//!
//! They return errors instead of panicking, because a snapshot comes from disk or from another seed. They prove only
//! that the registry is consistent, not that the log produced it.

use std::sync::Arc;

use coterie_common::base::limits::REVOCATIONS_KEPT;
use coterie_common::{Address, Member, tag_bytes};

use super::capacity::ViewSize;
use super::{Registry, revocations};

impl Registry {
    /// Checks that some log could have produced this registry. Every snapshot must pass before it is installed.
    pub fn check(&self) -> Result<(), String> {
        let is_misplaced = |(address, member): &(&Address, &Arc<Member>)| {
            let last = member.updated.0.max(member.id.incarnation.0);
            member.id.address != **address || last > self.applied
        };
        let misplaced = self.members.iter().find(is_misplaced);
        // A removed run ID must never be admitted again.
        let readmitted = self.members.values().find(|m| self.is_ended(m.id.address, m.life));
        let tags: usize = self.members.values().map(|member| tag_bytes(&member.tags)).sum();
        if self.tag_bytes != tags {
            Err(format!("tag size mismatch: stored {} bytes, actual {tags}", self.tag_bytes))
        } else if self.epoch.0 > self.applied {
            Err(format!("epoch {} is ahead of the last applied entry {}", self.epoch, self.applied))
        } else if self.cluster.is_none() && !self.members.is_empty() {
            Err(format!("{} members exist before bootstrap", self.members.len()))
        } else if let Some((address, member)) = misplaced {
            Err(format!(
                "member {} at {address} has a wrong address or is newer than the last applied entry {}",
                member.id, self.applied
            ))
        } else if let Some(member) = readmitted {
            Err(format!("{} was removed but is still a member", member.id))
        } else if let Some(former) = self.holders().find(|member| self.member(*member).is_none()) {
            Err(format!("{former} was removed but still holds a lease"))
        } else if revocations::max_per_seed(self) > REVOCATIONS_KEPT {
            Err(format!("too many pending revocations ({})", self.revocations.len()))
        } else {
            self.ended.check()?;
            self.admissions.check_count()?;
            self.reusable_tokens.check(|address| self.at(address).is_some())?;
            self.bars.check()?;
            self.history.check()?;
            self.renewed_tokens.check(|address| self.at(address).is_some())?;
            self.recorded_tokens.check(|address| self.at(address).is_some())?;
            self.check_services()?;
            self.check_scopes()?;
            self.records.check(|member| self.member(member).is_some())?;
            self.programs.check(|member| self.member(member).is_some())?;
            self.marks.check(|member| self.member(member).is_some())?;
            self.elections.check(|member| self.member(member).is_some())?;
            let size = ViewSize::total(self.members.values().map(AsRef::as_ref));
            if self.view_size == size {
                Ok(())
            } else {
                Err(format!("view size mismatch: cached {:?}, actual {size:?}", self.view_size))
            }
        }
    }

    /// Checks the registry's invariants.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn verify(&self) {
        assert_eq!(self.check(), Ok(()), "inconsistent registry");
    }
}
