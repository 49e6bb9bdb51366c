//! Which registries there can be.
//!
//! Checked here and refused, not asserted: a registry comes from a disk or from another seed. What is consistent in
//! itself passes; that it is the one that was decided, only the log can tell.

use std::sync::Arc;

use coterie_common::limits::{ALL_TAGS_BYTES_MAX, REVOCATIONS_KEPT};
use coterie_common::{Address, Member, Refusal, Why, tag_bytes};

use super::{Registry, revocations};

impl Registry {
    /// Whether there may be so `many` more bytes of tags: every new member is sent all of them.
    pub fn check_all_tags(&self, many: usize) -> Result<(), Refusal> {
        match self.tag_bytes + many > ALL_TAGS_BYTES_MAX {
            true => Err(Refusal::new(
                Why::Limit,
                format!("the tags of all members would exceed the limit of {ALL_TAGS_BYTES_MAX} bytes"),
            )),
            false => Ok(()),
        }
    }

    /// Whether it is a registry that some log could have made; if not, why. A snapshot comes from a disk or from
    /// another seed, so it is asked this before it is anybody's registry.
    pub fn check(&self) -> Result<(), String> {
        let is_misplaced = |(address, member): &(&Address, &Arc<Member>)| {
            let last = member.updated.0.max(member.id.incarnation.0);
            member.id.address != **address || last > self.applied
        };
        let misplaced = self.members.iter().find(is_misplaced);
        // The promise that a life which ended is never admitted again.
        let came_back = self.members.values().find(|m| self.is_ended(m.id.address, m.life));
        let tags: usize = self.members.values().map(|member| tag_bytes(&member.tags)).sum();
        match () {
            () if self.tag_bytes != tags => {
                Err(format!("tag size mismatch: stored {} bytes, actual {tags}", self.tag_bytes))
            }
            () if self.epoch.0 > self.applied => {
                Err(format!("epoch {} is ahead of the last applied entry {}", self.epoch, self.applied))
            }
            () if self.cluster.is_none() && !self.members.is_empty() => {
                Err(format!("{} members exist before bootstrap", self.members.len()))
            }
            () => match (misplaced, came_back) {
                (Some((address, member)), _) => Err(format!(
                    "member {} at {address} has a wrong address or is newer than the last applied entry {}",
                    member.id, self.applied
                )),
                (None, Some(member)) => Err(format!("{} was removed but is still a member", member.id)),
                (None, None) if revocations::most_of_one_seed(self) > REVOCATIONS_KEPT => {
                    Err(format!("too many pending revocations ({})", self.revocations.len()))
                }
                (None, None) => self.ended.check().and_then(|()| self.admissions.check_count()),
            },
        }
    }

    /// Checks what must hold between entries.
    ///
    /// # Panics
    /// If it does not.
    pub fn verify(&self) {
        let checked = self.check();
        assert_eq!(checked, Ok(()), "a registry that no log makes");
    }
}
